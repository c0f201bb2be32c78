//! The table of a description's named types. It keeps a description short, and lets a type contain itself.

use core::any::type_name;
use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Field, Shape, trace};
use crate::State;

/// Collects the types of one version.
pub struct Types {
    version: u16,
    pub(super) shapes: BTreeMap<String, Shape>,
    /// The entry of each Rust type, by its full name.
    names: BTreeMap<(Encoding, &'static str), String>,
}

/// One Rust type can have two forms, for example with `#[serde(rename)]`.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Encoding {
    State,
    Message,
}

impl Types {
    pub(super) fn new(version: u16) -> Self {
        Self { version, shapes: BTreeMap::new(), names: BTreeMap::new() }
    }

    /// The shape of a type in messages.
    pub fn of_message<T: Deserialize<'static>>(&mut self) -> Shape {
        trace::shape(self, |probe| T::deserialize(probe).map(drop))
    }

    /// The shape of a type that derives `State`. `build` runs once.
    pub fn of_derived<T>(&mut self, name: &str, build: fn(&mut Self) -> Shape) -> Shape {
        self.named((Encoding::State, type_name::<T>()), name, build)
    }

    /// A field of such a type, unless a later version adds it.
    pub fn field<T: State>(&mut self, name: &str) -> Option<Field> {
        (T::SINCE <= self.version).then(|| Field::new(name, T::shape(self)))
    }

    pub(super) fn named(
        &mut self,
        key: (Encoding, &'static str),
        short_name: &str,
        build: impl FnOnce(&mut Self) -> Shape,
    ) -> Shape {
        if let Some(name) = self.names.get(&key) {
            return Shape::Named(name.clone());
        }
        let candidate = |number: usize| {
            if number == 1 { short_name.to_owned() } else { format!("{short_name}{number}") }
        };
        let number =
            (1..).find(|&number| !self.shapes.contains_key(&candidate(number))).unwrap_or_default();
        let mut name = candidate(number);
        self.names.insert(key, name.clone());
        self.shapes.insert(name.clone(), Shape::Unknown);
        let shape = build(self);
        // An equal shape cannot refer to the new name, so that name is free again.
        if let Some(same) =
            (1..number).map(candidate).find(|other| self.shapes.get(other) == Some(&shape))
        {
            self.shapes.remove(&name);
            self.names.insert(key, same.clone());
            name = same;
        }
        self.shapes.insert(name.clone(), shape);
        Shape::Named(name)
    }
}
