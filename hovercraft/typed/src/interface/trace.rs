//! Builds the shape of a serde type from one probe for each of its parts.
//!
//! docs/internals/decisions.md says why this is not `serde-reflection`.

use core::any::type_name;
use core::cell::Cell;
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::probe::{Form, Found, Names, Probe, Run, Stop};
use super::types::Encoding;
use super::{Field, Shape, Types, Variant};
use crate::Date;

/// A part behind a sample is tried with this many choices of texts and variants.
const ATTEMPTS: usize = 32;

/// Calls the `Deserialize` of the traced type.
type Deserialize = fn(Probe<'_>) -> Result<(), Stop>;

pub(super) fn shape(types: &mut Types, deserialize: Deserialize) -> Shape {
    Tracer { deserialize }.shape(types, &[])
}

#[derive(Clone, Copy)]
struct Tracer {
    deserialize: Deserialize,
}

impl Tracer {
    fn probe(self, path: &[usize], fields: Option<&[&'static str]>) -> Option<Found> {
        for attempt in 0..ATTEMPTS {
            let run = Run { attempt, fields, found: Cell::new(None) };
            // A type may unwrap the error that ends the run.
            let has_panicked =
                catch_unwind(AssertUnwindSafe(|| (self.deserialize)(Probe::new(&run, path))))
                    .is_err();
            let found = run.found.take();
            if found.is_some() || has_panicked {
                return found;
            }
        }
        None
    }

    fn shape(self, types: &mut Types, path: &[usize]) -> Shape {
        self.content(types, path).unwrap_or(Shape::Unknown)
    }

    /// `None` for a variant without fields.
    fn content(self, types: &mut Types, path: &[usize]) -> Option<Shape> {
        let Some(found) = self.probe(path, None) else { return Some(Shape::Unknown) };
        if let Some(known) = well_known(&found) {
            return Some(known);
        }
        Some(match found.name {
            _ if matches!(found.form, Form::Nothing) => return None,
            Some(name) => types.named((Encoding::Message, found.rust_type), name, |types| {
                self.parts(types, path, found)
            }),
            None if self.is_inside_itself(path, &found) => Shape::Unknown,
            None => self.parts(types, path, found),
        })
    }

    /// Whether a type without a name contains itself, as `#[serde(transparent)]` allows. Only a name ends a recursion.
    fn is_inside_itself(self, path: &[usize], found: &Found) -> bool {
        let ancestors = (0..path.len()).rev().filter_map(|len| self.probe(&path[..len], None));
        ancestors
            .take_while(|ancestor| ancestor.name.is_none())
            .any(|ancestor| ancestor.rust_type == found.rust_type)
    }

    fn parts(self, types: &mut Types, path: &[usize], found: Found) -> Shape {
        let below = |step| [path, &[step]].concat();
        let mut part = |step| self.shape(types, &below(step));
        match found.form {
            Form::Leaf(shape) => shape,
            Form::Option => Shape::Option(part(0).into()),
            Form::Newtype => part(0),
            Form::Sequence if base_name(found.rust_type).ends_with("Set") => {
                Shape::Set(part(0).into())
            }
            Form::Sequence => Shape::List(part(0).into()),
            Form::Tuple(len @ 1..) if found.rust_type.starts_with('[') => {
                Shape::Array { item: part(0).into(), len }
            }
            Form::Tuple(len) => Shape::Tuple((0..len).map(part).collect()),
            Form::Map => Shape::Map { key: part(0).into(), value: part(1).into() },
            Form::Struct(names) => {
                let required = self.required(path, names);
                let field = |(step, name): (usize, &&str)| Field {
                    optional: !required.contains(name),
                    ..Field::new(name, part(step))
                };
                Shape::Struct(names.iter().enumerate().map(field).collect())
            }
            Form::Enum(names) => {
                let variant = |(step, name): (usize, &&str)| {
                    Variant::new(name, self.content(types, &below(step)))
                };
                Shape::Enum(names.iter().enumerate().map(variant).collect())
            }
            Form::Nothing | Form::Lacks(_) => Shape::Unknown,
        }
    }

    /// The fields that a struct asks for, one after the other. That is all of them if one accepts no sample.
    fn required(self, path: &[usize], names: Names) -> Vec<&'static str> {
        let mut required = Vec::new();
        loop {
            match self.probe(path, Some(&required)).map(|found| found.form) {
                Some(Form::Lacks(None)) => return required,
                Some(Form::Lacks(Some(name))) if !required.contains(&name) => required.push(name),
                _ => return names.to_vec(),
            }
        }
    }
}

/// The name of a type without its path and its parameters.
fn base_name(rust_type: &str) -> &str {
    let path = rust_type.split('<').next().unwrap_or_default();
    path.rsplit("::").next().unwrap_or_default()
}

/// The types that other languages have too. Serde names none of them, so this goes by the Rust type.
fn well_known(found: &Found) -> Option<Shape> {
    let rust_type = found.rust_type;
    let krate = rust_type.split("::").next().unwrap_or_default();
    match (krate, base_name(rust_type), &found.form) {
        _ if rust_type == type_name::<Date>() => Some(Shape::Date),
        _ if rust_type == type_name::<Duration>() => Some(Shape::Duration),
        ("uuid", "Uuid", Form::Leaf(Shape::Bytes)) => Some(Shape::Uuid),
        ("rust_decimal", "Decimal", Form::Leaf(Shape::Any | Shape::Text)) => Some(Shape::Decimal),
        ("core", "NonZero", Form::Leaf(integer)) => Some(Shape::NonZero(integer.clone().into())),
        _ => None,
    }
}
