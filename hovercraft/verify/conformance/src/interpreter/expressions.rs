//! Compiles expressions. As in P4, the operands of an operator must have the same type.

use std::rc::Rc;

use anyhow::{Context as _, Result, bail, ensure};

use super::compiler::{Compiler, Name};
use super::machine::{Code, Place, Type, code, mask};

/// A compiled expression.
#[derive(Clone)]
pub(super) struct Value {
    pub(super) kind: Type,
    pub(super) code: Code,
    constant: Option<u64>,
    place: Option<Place>,
}

impl Value {
    pub(super) fn new(kind: Type, code: Code) -> Self {
        Self { kind, code, constant: None, place: None }
    }

    pub(super) fn constant(kind: Type, value: u64) -> Self {
        Self { constant: Some(value), ..Self::new(kind, code(move |_| Ok(value))) }
    }

    fn of(place: Place) -> Self {
        let (slot, kind) = (place.slot, place.kind.clone());
        Self { place: Some(place), ..Self::new(kind, code(move |state| Ok(state.slots[slot]))) }
    }

    pub(super) fn known(&self) -> Result<u64> {
        self.constant.context("expected a constant")
    }

    pub(super) fn variable(self) -> Result<Place> {
        self.place.context("the interpreter supports only a variable or a field here")
    }

    pub(super) fn writable(self) -> Result<Place> {
        let place = self.variable()?;
        ensure!(place.is_writable, "this parameter or padding cannot be written");
        Ok(place)
    }

    /// The only implicit conversion: from an integer constant to a bit string that holds it.
    pub(super) fn convert(self, to: &Type) -> Result<Self> {
        if let (Type::Integer, Type::Bits(width)) = (&self.kind, to) {
            let value = self.known()?;
            ensure!(value <= mask(*width), "{value} does not fit {to}");
            return Ok(Self::constant(to.clone(), value));
        }
        ensure!(self.kind == *to, "expected {to}, found {}", self.kind);
        Ok(self)
    }

    fn map(self, kind: Type, map: impl Fn(u64) -> u64 + 'static) -> Self {
        match self.constant {
            Some(value) => Self::constant(kind, map(value)),
            None => Self::new(kind, code(move |state| Ok(map((self.code)(state)?)))),
        }
    }

    pub(super) fn zip(
        self,
        other: Self,
        kind: Type,
        f: impl Fn(u64, u64) -> u64 + 'static,
    ) -> Self {
        match self.constant.zip(other.constant) {
            Some((left, right)) => Self::constant(kind, f(left, right)),
            None => {
                Self::new(kind, code(move |state| Ok(f((self.code)(state)?, (other.code)(state)?))))
            }
        }
    }

    /// Converts two operands to their common type.
    pub(super) fn unify(self, other: Self) -> Result<(Self, Self)> {
        let kind = if self.kind == Type::Integer { &other.kind } else { &self.kind }.clone();
        let is_scalar = matches!(kind, Type::Bits(_) | Type::Bool | Type::Integer | Type::Enum(..));
        ensure!(is_scalar, "the interpreter supports no operator on {kind}");
        Ok((self.convert(&kind)?, other.convert(&kind)?))
    }
}

/// How tightly a binary operator binds. 0 for other tokens.
fn precedence(token: &str) -> u8 {
    match token {
        "||" => 1,
        "&&" => 2,
        "==" | "!=" => 3,
        "<" | ">" | "<=" | ">=" => 4,
        "|" => 5,
        "^" => 6,
        "&" => 7,
        "<<" | ">>" => 8,
        "+" | "-" | "++" | "|-|" => 9,
        "*" => 10,
        _ => 0,
    }
}

fn binary(operator: &str, left: Value, right: Value) -> Result<Value> {
    match operator {
        "&&" | "||" => {
            let (left, right) = (left.convert(&Type::Bool)?.code, right.convert(&Type::Bool)?.code);
            let decisive = u64::from(operator == "||");
            let run = code(move |state| match left(state)? {
                value if value == decisive => Ok(value),
                _ => right(state),
            });
            Ok(Value::new(Type::Bool, run))
        }
        "++" => {
            let (high, low) = (left.kind.width()?, right.kind.width()?);
            ensure!(high + low <= 64, "the interpreter supports widths from 1 to 64");
            Ok(left.zip(right, Type::Bits(high + low), move |left, right| left << low | right))
        }
        "<<" | ">>" => {
            let by = u32::try_from(right.known()?)?;
            if (&left.kind, operator) == (&Type::Integer, "<<") {
                return arithmetic("*", left, Value::constant(Type::Integer, 1 << by.min(63)));
            }
            let (kind, all) = (left.kind.clone(), mask(left.kind.width()?));
            let shift = if operator == "<<" { u64::unbounded_shl } else { u64::unbounded_shr };
            Ok(left.map(kind, move |value| shift(value, by) & all))
        }
        "==" | "!=" | "<" | ">" | "<=" | ">=" => {
            let (left, right) = left.unify(right)?;
            let holds: fn(&u64, &u64) -> bool = match operator {
                "==" => u64::eq,
                "!=" => u64::ne,
                "<" => u64::lt,
                ">" => u64::gt,
                "<=" => u64::le,
                _ => u64::ge,
            };
            Ok(left.zip(right, Type::Bool, move |left, right| holds(&left, &right).into()))
        }
        _ => arithmetic(operator, left, right),
    }
}

fn arithmetic(operator: &str, left: Value, right: Value) -> Result<Value> {
    let (left, right) = left.unify(right)?;
    let overflowing: fn(u64, u64) -> (u64, bool) = match operator {
        "+" => u64::overflowing_add,
        "-" => u64::overflowing_sub,
        "*" => u64::overflowing_mul,
        "|-|" => |left, right| (left.saturating_sub(right), false),
        "|" => |left, right| (left | right, false),
        "^" => |left, right| (left ^ right, false),
        "&" => |left, right| (left & right, false),
        _ => bail!("the interpreter does not support `{operator}`"),
    };
    if left.kind == Type::Integer {
        let (value, overflows) = overflowing(left.known()?, right.known()?);
        ensure!(!overflows, "the interpreter supports integers from 0 to 2^64 - 1");
        return Ok(Value::constant(Type::Integer, value));
    }
    let (kind, all) = (left.kind.clone(), mask(left.kind.width()?));
    Ok(left.zip(right, kind, move |left, right| overflowing(left, right).0 & all))
}

fn number(text: &str) -> Result<Value> {
    let (width, digits) = text.split_once('w').map_or((None, text), |(w, d)| (Some(w), d));
    let value =
        digits.strip_prefix("0x").map_or_else(|| digits.parse(), |d| u64::from_str_radix(d, 16));
    let unsupported = || format!("the interpreter does not support the number {text}");
    let value = Value::constant(Type::Integer, value.with_context(unsupported)?);
    let Some(width) = width else { return Ok(value) };
    let width = width.parse().ok().filter(|width| (1..=64).contains(width));
    value.convert(&Type::Bits(width.with_context(unsupported)?))
}

impl Compiler {
    pub(super) fn typed(&mut self, kind: &Type) -> Result<Code> {
        Ok(self.expression()?.convert(kind)?.code)
    }

    pub(super) fn constant(&mut self, kind: &Type) -> Result<u64> {
        self.expression()?.convert(kind)?.known()
    }

    pub(super) fn expression(&mut self) -> Result<Value> {
        let first = self.operation(0)?;
        if !self.tokens.accept("?") {
            return Ok(first);
        }
        let (condition, then) = (first.convert(&Type::Bool)?.code, self.expression()?);
        self.tokens.expect(":")?;
        let (then, otherwise) = then.unify(self.expression()?)?;
        let run = code(move |state| match condition(state)? {
            0 => (otherwise.code)(state),
            _ => (then.code)(state),
        });
        Ok(Value::new(then.kind, run))
    }

    /// Reads operands and the operators that bind more tightly than `above`.
    fn operation(&mut self, above: u8) -> Result<Value> {
        let mut left = self.operand()?;
        loop {
            let is_shift = self.tokens.peek(0) == ">" && self.tokens.peek(1) == ">";
            let binds = precedence(if is_shift { ">>" } else { self.tokens.peek(0) });
            if binds <= above {
                return Ok(left);
            }
            let token = self.tokens.next()?;
            self.tokens.at += usize::from(is_shift);
            left = binary(if is_shift { ">>" } else { &token }, left, self.operation(binds)?)?;
        }
    }

    fn operand(&mut self) -> Result<Value> {
        let token = self.tokens.next()?;
        let mut value = match &*token {
            "!" => return Ok(self.operand()?.convert(&Type::Bool)?.map(Type::Bool, |v| v ^ 1)),
            "(" if self.is_type(self.tokens.peek(0)) => return self.cast(),
            "(" => {
                let inner = self.expression()?;
                self.tokens.expect(")")?;
                inner
            }
            text if text.starts_with(|first: char| first.is_ascii_digit()) => number(text)?,
            name => self.named(name)?,
        };
        loop {
            value = if self.tokens.accept(".") {
                let name = self.tokens.identifier()?;
                self.member(&value.variable()?, &name)?
            } else if self.tokens.accept("[") {
                self.slice(value)?
            } else {
                return Ok(value);
            };
        }
    }

    fn cast(&mut self) -> Result<Value> {
        let to = self.kind()?;
        self.tokens.expect(")")?;
        let (value, width) = (self.operand()?, to.width()?);
        match value.kind {
            Type::Bits(_) => Ok(value.map(to, move |value| value & mask(width))),
            Type::Bool if width == 1 => Ok(value.map(to, |value| value)),
            _ => value.convert(&to),
        }
    }

    fn slice(&mut self, of: Value) -> Result<Value> {
        let high = u32::try_from(self.constant(&Type::Integer)?)?;
        self.tokens.expect(":")?;
        let low = u32::try_from(self.constant(&Type::Integer)?)?;
        self.tokens.expect("]")?;
        ensure!(low <= high && high < of.kind.width()?, "{} has no bits {high}:{low}", of.kind);
        let width = high - low + 1;
        Ok(of.map(Type::Bits(width), move |value| value >> low & mask(width)))
    }

    fn named(&mut self, name: &str) -> Result<Value> {
        match self.lookup(name)? {
            Name::Constant(value) => Ok(value),
            Name::Variable(place) => Ok(Value::of(place)),
            Name::Action(action) => Ok(Value::new(Type::Void, self.call(&action)?)),
            Name::Instance(instance) => {
                [".", "apply"].iter().try_for_each(|token| self.tokens.expect(token))?;
                Ok(Value::new(Type::Void, self.call(&instance)?))
            }
            Name::Table(apply) => {
                [".", "apply", "(", ")"].iter().try_for_each(|token| self.tokens.expect(token))?;
                if !self.tokens.accept(".") {
                    return Ok(Value::new(Type::Void, apply));
                }
                self.tokens.expect("hit")?;
                Ok(Value::new(Type::Bool, apply))
            }
            Name::Type(Type::Enum(name, members)) => {
                self.tokens.expect(".")?;
                let member = self.tokens.identifier()?;
                let number = members.iter().position(|known| *known == member);
                let unknown = || format!("the interpreter does not support {name}.{member}");
                let number = number.with_context(unknown)? as u64;
                Ok(Value::constant(Type::Enum(name, Rc::clone(&members)), number))
            }
            Name::Extern => self.extern_function(name),
            Name::Object(object) => self.method(&object),
            Name::Type(_) | Name::Block(..) | Name::Package(_) => bail!("`{name}` is no value"),
        }
    }

    fn member(&mut self, of: &Place, name: &str) -> Result<Value> {
        if matches!(of.kind, Type::PacketIn | Type::PacketOut) {
            return self.packet_method(&of.kind, name);
        }
        if !self.tokens.accept("(") {
            return of.field(name).map(Value::of);
        }
        self.tokens.expect(")")?;
        ensure!(of.is_header(), "{} has no method `{name}`", of.kind);
        let valid = Value::of(Place { kind: Type::Bool, ..of.clone() });
        let to = match name {
            "isValid" => return Ok(Value::new(Type::Bool, valid.code)),
            "setValid" => 1,
            "setInvalid" => 0,
            _ => bail!("the interpreter does not support the method `{name}`"),
        };
        let set = super::statements::store(valid.writable()?.slot, code(move |_| Ok(to)));
        Ok(Value::new(Type::Void, set))
    }
}
