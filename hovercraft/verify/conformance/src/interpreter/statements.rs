//! Compiles statements, calls and parser states.

use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};

use super::compiler::{Callable, Compiler, Direction, Name};
use super::machine::{Code, Place, Type, code, sequence};
use super::tables::Cases;

fn clear(place: &Place) -> Code {
    let range = place.range();
    code(move |state| {
        state.slots[range.clone()].fill(0);
        Ok(0)
    })
}

fn copy(from: &Place, to: &Place) -> Result<Code> {
    ensure!(from.kind == to.kind, "expected {}, found {}", to.kind, from.kind);
    let (from, to) = (from.range(), to.slot);
    Ok(code(move |state| {
        state.slots.copy_within(from.clone(), to);
        Ok(0)
    }))
}

pub(super) fn store(slot: usize, value: Code) -> Code {
    code(move |state| {
        state.slots[slot] = value(state)?;
        Ok(0)
    })
}

impl Compiler {
    pub(super) fn block(&mut self) -> Result<Code> {
        self.scoped(|this| this.braced(Self::statement).map(sequence))
    }

    fn statement(&mut self) -> Result<Code> {
        if self.tokens.peek(0) == "{" {
            return self.block();
        }
        if self.tokens.accept("if") {
            self.tokens.expect("(")?;
            let condition = self.typed(&Type::Bool)?;
            self.tokens.expect(")")?;
            let then = self.statement()?;
            let otherwise =
                if self.tokens.accept("else") { self.statement()? } else { code(|_| Ok(0)) };
            return Ok(code(move |state| match condition(state)? {
                0 => otherwise(state),
                _ => then(state),
            }));
        }
        if self.is_type(self.tokens.peek(0)) {
            return self.variable();
        }
        let left = self.expression()?;
        let statement =
            if self.tokens.accept("=") { self.assign(&left.writable()?)? } else { left.code };
        self.tokens.expect(";")?;
        Ok(statement)
    }

    /// Reads the declaration of a variable, and returns the code that initializes it.
    pub(super) fn variable(&mut self) -> Result<Code> {
        let (kind, name) = (self.kind()?, self.tokens.identifier()?);
        let place = self.allocate(kind, true);
        let initialize = if self.tokens.accept("=") { self.assign(&place)? } else { clear(&place) };
        self.tokens.expect(";")?;
        self.declare(name, Name::Variable(place))?;
        Ok(initialize)
    }

    /// Reads a value, and returns the code that stores it in `to`.
    fn assign(&mut self, to: &Place) -> Result<Code> {
        if self.tokens.peek(0) == "{" {
            ensure!(!to.is_header(), "the interpreter does not support a list for a header");
            // The values may depend on the fields that they replace.
            let whole = self.allocate(to.kind.clone(), true);
            let mut fields = whole.fields();
            let mut steps = self.list(["{", "}"], |this| {
                this.assign(&fields.next().context("the list has too many values")?.1)
            })?;
            ensure!(fields.next().is_none(), "the list has too few values");
            steps.push(copy(&whole, to)?);
            return Ok(sequence(steps));
        }
        if matches!(to.kind, Type::Composite(_)) {
            return copy(&self.expression()?.variable()?, to);
        }
        Ok(store(to.slot, self.typed(&to.kind)?))
    }

    /// Reads the arguments of a call, which copies them in and out.
    pub(super) fn call(&mut self, callee: &Callable) -> Result<Code> {
        let (mut parameters, mut after) = (callee.parameters.iter(), Vec::new());
        let mut steps = self.list(["(", ")"], |this| {
            let (direction, parameter) = parameters.next().context("too many arguments")?;
            if matches!(direction, Direction::None | Direction::In) {
                return this.assign(parameter);
            }
            let argument = this.expression()?.writable()?;
            after.push(copy(parameter, &argument)?);
            match direction {
                Direction::Out => Ok(clear(parameter)),
                _ => copy(&argument, parameter),
            }
        })?;
        ensure!(parameters.next().is_none(), "too few arguments");
        steps.push(Rc::clone(&callee.body));
        steps.extend(after);
        Ok(sequence(steps))
    }

    /// Reads the body of a parser state. Its code returns the number of the next state.
    pub(super) fn parser_state(&mut self) -> Result<Code> {
        self.scoped(|this| {
            this.tokens.expect("{")?;
            let mut steps = Vec::new();
            while !this.tokens.accept("transition") {
                steps.push(this.statement()?);
            }
            steps.push(this.transition()?);
            this.tokens.expect("}")?;
            Ok(sequence(steps))
        })
    }

    fn transition(&mut self) -> Result<Code> {
        if !self.tokens.accept("select") {
            return self.next_state();
        }
        let keys = self.list(["(", ")"], Self::expression)?;
        let cases = Cases::read(self, &keys, Self::next_state)?;
        Ok(code(move |state| cases.find(state)?.context("no case of a `select` matches")?(state)))
    }

    fn next_state(&mut self) -> Result<Code> {
        let name = self.tokens.identifier()?;
        self.tokens.expect(";")?;
        let number = self.states.iter().position(|known| *known == name).unwrap_or_else(|| {
            self.states.push(name);
            self.states.len() - 1
        });
        Ok(code(move |_| Ok(number as u64)))
    }
}
