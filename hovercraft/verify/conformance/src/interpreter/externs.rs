//! The externs of both architectures: packets, registers, counters and checksums.
//!
//! Tofino's externs follow its public documentation and example programs. They were not compared with hardware.

use std::rc::Rc;

use anyhow::{Context as _, Result, bail, ensure};

use super::compiler::{Callable, Compiler, Direction, Name};
use super::expressions::Value;
use super::machine::{Array, BitWriter, Code, Place, State, Type, code};
use super::statements::store;

/// A Tofino register has at most this many `RegisterAction`s.
const ACTIONS_MAX: usize = 4;

/// An instance of an extern.
#[derive(Clone)]
pub(super) enum Object {
    /// v1model's `register`: its array and the type of a cell.
    Register(usize, Type),
    /// TNA's `Register`: its array, and the types of a cell and of an index.
    Stateful(usize, Vec<Type>),
    RegisterAction {
        array: usize,
        index: Type,
        result: Type,
        apply: Rc<Callable>,
    },
    /// `this` within a `RegisterAction`, and the type of its result.
    This(Type),
    /// A counter's array, and the type of an index.
    Counter(usize, Type),
    /// TNA's `Checksum`, and the slot of the sum.
    Checksum(usize),
}

fn void(run: impl Fn(&mut State) -> Result<()> + 'static) -> Value {
    Value::new(Type::Void, code(move |state| run(state).map(|()| 0)))
}

/// The Internet checksum of these values, each with its width.
fn checksum(fields: Vec<(Code, u32)>) -> Result<Code> {
    let bits: u32 = fields.iter().map(|field| field.1).sum();
    ensure!(bits.is_multiple_of(16), "a checksum covers {bits} bits, not whole words");
    Ok(code(move |state| {
        let mut data = BitWriter::default();
        for (value, width) in &fields {
            data.push(value(state)?, *width);
        }
        let words = data.bytes.as_chunks().0.iter();
        let mut sum: u64 = words.map(|word| u64::from(u16::from_be_bytes(*word))).sum();
        while sum > 0xFFFF {
            sum = (sum & 0xFFFF) + (sum >> 16);
        }
        Ok(sum ^ 0xFFFF)
    }))
}

/// The validity slot and the layout of each header in `place`.
fn headers(place: &Place, found: &mut Vec<(usize, Vec<(usize, u32)>)>) -> Result<()> {
    if place.is_header() || !matches!(place.kind, Type::Composite(_)) {
        found.push((place.slot, place.layout()?));
        return Ok(());
    }
    place.fields().try_for_each(|(_, field)| headers(&field, found))
}

impl Compiler {
    fn arguments<const N: usize>(&mut self) -> Result<[Value; N]> {
        let arguments = self.list(["(", ")"], Self::expression)?;
        arguments.try_into().ok().with_context(|| format!("expected {N} arguments"))
    }

    /// Reads the instantiation of the extern `of`.
    pub(super) fn object(&mut self, of: &str) -> Result<()> {
        let types = match self.tokens.peek(0) {
            "<" => self.list(["<", ">"], Self::kind)?,
            _ => Vec::new(),
        };
        if of == "RegisterAction" {
            return self.register_action(&types);
        }
        let (arguments, name) =
            (self.list(["(", ")"], Self::expression)?, self.tokens.identifier()?);
        self.tokens.expect(";")?;
        let mut array = |size: &Value, stride: usize| -> Result<usize> {
            let cells = vec![0; usize::try_from(size.known()?)? * stride];
            let array = Array { name: self.qualified(&name), stride, cells, accessed_by: 0 };
            self.initial.arrays.push(array);
            Ok(self.initial.arrays.len() - 1)
        };
        let object = match (of, &types[..], &arguments[..]) {
            ("register", [cell @ Type::Bits(_)], [size]) => {
                Object::Register(array(size, 1)?, cell.clone())
            }
            ("Register", [cell, _], [size]) => {
                Object::Stateful(array(size, cell.slots())?, types.clone())
            }
            ("counter", [], [size, Value { kind: Type::Enum(..), .. }]) => {
                Object::Counter(array(size, 1)?, Type::Bits(32))
            }
            ("Counter", [Type::Bits(64), index], [size, Value { kind: Type::Enum(..), .. }]) => {
                Object::Counter(array(size, 1)?, index.clone())
            }
            ("Checksum", [], []) => Object::Checksum(self.allocate(Type::Bits(16), true).slot),
            _ => bail!("the interpreter does not support `{of}` with these arguments"),
        };
        self.declare(name, Name::Object(object))
    }

    fn register_action(&mut self, types: &[Type]) -> Result<()> {
        self.tokens.expect("(")?;
        let register = self.tokens.identifier()?;
        self.tokens.expect(")")?;
        let (Name::Object(Object::Stateful(array, of_register)), [cell, index, result]) =
            (self.lookup(&register)?, types)
        else {
            bail!("expected RegisterAction<cell, index, result>(register)");
        };
        ensure!(of_register == types[..2], "the types differ from those of `{register}`");
        let names = self.scopes.iter().flat_map(|scope| scope.values());
        let siblings = names.filter(|name| {
            matches!(name, Name::Object(Object::RegisterAction { array: other, .. }) if *other == array)
        });
        ensure!(siblings.count() < ACTIONS_MAX, "`{register}` has more than {ACTIONS_MAX} actions");
        let name = self.tokens.identifier()?;
        ["=", "{", "void", "apply"].iter().try_for_each(|token| self.tokens.expect(token))?;
        let apply = self.scoped(|this| {
            this.declare("this".into(), Name::Object(Object::This(result.clone())))?;
            this.function()
        })?;
        ["}", ";"].iter().try_for_each(|token| self.tokens.expect(token))?;
        let found: Vec<_> = apply.parameters.iter().map(|one| (one.0, &one.1.kind)).collect();
        let wanted = [(Direction::InOut, cell), (Direction::Out, result)];
        let fits = found == wanted || found == wanted[..1];
        ensure!(fits, "expected apply(inout {cell}) or apply(inout {cell}, out {result})");
        let (index, result) = (index.clone(), result.clone());
        self.declare(name, Name::Object(Object::RegisterAction { array, index, result, apply }))
    }

    pub(super) fn method(&mut self, object: &Object) -> Result<Value> {
        self.tokens.expect(".")?;
        Ok(match (object.clone(), &*self.tokens.identifier()?) {
            (Object::Register(array, cell), "read") => {
                let [to, index] = self.arguments()?;
                let (to, index) = (to.convert(&cell)?, index.convert(&Type::Bits(32))?.code);
                let read = code(move |state| {
                    let index = index(state)?;
                    Ok(state.arrays[array].cell(index)?[0])
                });
                Value::new(Type::Void, store(to.writable()?.slot, read))
            }
            (Object::Register(array, cell), "write") => {
                let [index, value] = self.arguments()?;
                let (index, value) = (index.convert(&Type::Bits(32))?, value.convert(&cell)?);
                void(move |state| {
                    let (index, value) = ((index.code)(state)?, (value.code)(state)?);
                    state.arrays[array].cell(index).map(|cell| cell[0] = value)
                })
            }
            (Object::Counter(array, kind), "count") => {
                let [index] = self.arguments()?;
                let index = index.convert(&kind)?.code;
                void(move |state| {
                    let index = index(state)?;
                    state.arrays[array].cell(index).map(|cell| cell[0] += 1)
                })
            }
            (Object::RegisterAction { array, index: kind, result, apply }, "execute") => {
                let [index] = self.arguments()?;
                Value::new(result, execute(array, index.convert(&kind)?.code, apply))
            }
            (Object::This(result), "predicate") => {
                let mut tests =
                    self.list(["(", ")"], |this| this.expression()?.convert(&Type::Bool))?;
                ensure!(matches!(tests.len(), 1 | 2) && result.width()? >= 4, "a wrong predicate");
                let low = tests.remove(0);
                let high = tests.pop().unwrap_or_else(|| Value::constant(Type::Bool, 0));
                low.zip(high, result, |low, high| 1 << (high << 1 | low))
            }
            (Object::Checksum(slot), "add") => {
                let [header] = self.arguments()?;
                let read = |(slot, width)| (code(move |state| Ok(state.slots[slot])), width);
                let mut fields: Vec<_> =
                    header.variable()?.layout()?.into_iter().map(read).collect();
                fields.push(read((slot, 16)));
                let sum = checksum(fields)?;
                Value::new(Type::Void, store(slot, code(move |state| Ok(sum(state)? ^ 0xFFFF))))
            }
            (Object::Checksum(slot), "verify") => {
                let [] = self.arguments()?;
                // The hardware sets a bit if the checksum is wrong.
                Value::new(Type::Bool, code(move |state| Ok((state.slots[slot] != 0xFFFF).into())))
            }
            (Object::Checksum(_), "update") => {
                self.tokens.expect("(")?;
                let sum = self.checksum_of_list()?;
                self.tokens.expect(")")?;
                Value::new(Type::Bits(16), sum)
            }
            (_, name) => bail!("the interpreter does not support the method `{name}` here"),
        })
    }

    fn checksum_of_list(&mut self) -> Result<Code> {
        checksum(self.list(["{", "}"], |this| {
            let field = this.expression()?;
            Ok((field.code, field.kind.width()?))
        })?)
    }

    pub(super) fn extern_function(&mut self, name: &str) -> Result<Value> {
        if name == "max" {
            let [left, right] = self.arguments()?;
            let (left, right) = left.unify(right)?;
            let kind = left.kind.clone();
            return Ok(left.zip(right, kind, u64::max));
        }
        ensure!(matches!(name, "verify_checksum" | "update_checksum"), "`{name}` is no function");
        self.tokens.expect("(")?;
        let condition = self.typed(&Type::Bool)?;
        self.tokens.expect(",")?;
        let sum = self.checksum_of_list()?;
        self.tokens.expect(",")?;
        let field = self.expression()?.convert(&Type::Bits(16))?.writable()?.slot;
        let end = [",", "HashAlgorithm", ".", "csum16", ")"];
        end.iter().try_for_each(|token| self.tokens.expect(token))?;
        let updates = name == "update_checksum";
        Ok(void(move |state| {
            match (condition(state)?, updates) {
                (0, _) => {}
                (_, true) => state.slots[field] = sum(state)?,
                (_, false) => state.checksum_error |= sum(state)? != state.slots[field],
            }
            Ok(())
        }))
    }

    pub(super) fn packet_method(&mut self, of: &Type, name: &str) -> Result<Value> {
        Ok(match (of, name) {
            (Type::PacketIn, "extract") => {
                let [header] = self.arguments()?;
                let header = header.writable()?;
                let (valid, layout) = (header.slot, header.layout()?);
                let bits = layout.iter().map(|field| field.1 as usize).sum();
                void(move |state| {
                    state.require(bits)?;
                    for &(slot, width) in &layout {
                        state.slots[slot] = state.lookahead(width)?;
                        state.consumed += width as usize;
                    }
                    state.slots[valid] = 1;
                    Ok(())
                })
            }
            (Type::PacketIn, "advance") => {
                let [bits] = self.arguments()?;
                let bits = usize::try_from(bits.known()?)?;
                ensure!(bits.is_multiple_of(8), "the interpreter advances by whole bytes only");
                void(move |state| state.require(bits).map(|()| state.consumed += bits))
            }
            (Type::PacketIn, "lookahead") => {
                self.tokens.expect("<")?;
                let width = self.kind()?.width()?;
                [">", "(", ")"].iter().try_for_each(|token| self.tokens.expect(token))?;
                Value::new(Type::Bits(width), code(move |state| state.lookahead(width)))
            }
            (Type::PacketOut, "emit") => {
                let ([all], mut found) = (self.arguments()?, Vec::new());
                headers(&all.variable()?, &mut found)?;
                void(move |state| {
                    let valid = found.iter().filter(|header| state.slots[header.0] != 0);
                    for &(slot, width) in valid.flat_map(|header| &header.1) {
                        state.output.push(state.slots[slot], width);
                    }
                    Ok(())
                })
            }
            _ => bail!("the interpreter does not support {of}.{name}"),
        })
    }
}

/// Runs a `RegisterAction` on one cell. Without an `out` parameter it returns 0.
fn execute(array: usize, index: Code, apply: Rc<Callable>) -> Code {
    let cell = apply.parameters[0].1.range();
    let result = apply.parameters.get(1).map(|parameter| parameter.1.slot);
    code(move |state| {
        let index = index(state)?;
        let register = &mut state.arrays[array];
        ensure!(register.accessed_by != state.packet, "a packet accesses {} twice", register.name);
        register.accessed_by = state.packet;
        state.slots[cell.clone()].copy_from_slice(register.cell(index)?);
        if let Some(slot) = result {
            state.slots[slot] = 0;
        }
        (apply.body)(state)?;
        state.arrays[array].cell(index)?.copy_from_slice(&state.slots[cell.clone()]);
        Ok(result.map_or(0, |slot| state.slots[slot]))
    })
}
