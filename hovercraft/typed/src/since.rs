//! A field that a later version of a service adds.
//!
//! Invariants:
//! - V1. The value is its type's default until its version is in force. Snapshots of earlier versions can therefore omit
//!   it, and releases with and without the field agree.

use core::ops::Deref;

use crate::interface::{Shape, Types};
use crate::state::{Decoder, Encoder, LoadError, State, newest};
use crate::{Context, TypedService};

/// A named field that `VERSION` of the service adds, such as `frozen: Since<2, Set<u32>>`.
///
/// It starts as the default of `T`, and cannot change before that version is in force. It dereferences to `T`. A release
/// whose oldest version is `VERSION` can replace it with a plain `T`.
///
/// It does not implement serde's traits, because a message must mean the same to all releases.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Since<const VERSION: u16, T>(T);

impl<const VERSION: u16, T> Since<VERSION, T> {
    /// The value, to change it. `None` while an earlier version is in force.
    pub fn get_mut<S: TypedService>(&mut self, context: &Context<'_, S>) -> Option<&mut T> {
        (context.version() >= VERSION).then_some(&mut self.0)
    }
}

impl<const VERSION: u16, T> Deref for Since<VERSION, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<const VERSION: u16, T: State + Default> State for Since<VERSION, T> {
    const SINCE: u16 = VERSION;
    const NEWEST: u16 = newest(&[VERSION, T::NEWEST]);
    const COPIED: Option<&'static str> = T::COPIED;

    fn shape(types: &mut Types) -> Shape {
        T::shape(types)
    }

    fn save(&self, output: &mut Encoder) {
        self.0.save(output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        T::load(input).map(Self)
    }

    fn omitted_in(version: u16) -> Option<Self> {
        (version < VERSION).then(Self::default)
    }

    #[inline]
    fn commit(&mut self) {
        self.0.commit();
    }
}
