//! Stores any serde type in a state.

use core::fmt;
use core::ops::{Deref, DerefMut};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::interface::{Shape, Types};
use crate::message::{decode, encode};
use crate::state::{Decoder, Encoder, LoadError, State};

/// A value of another crate's type in a state, such as `Serde<url::Url>`. It dereferences to the value.
///
/// It is stored through serde, and compares and sorts like the value, so it can be the key of a [`Map`](crate::Map). In
/// a message it is the value itself.
///
/// The compiler cannot check the rules of a state for `T`. Equal values must serialize to equal bytes, and deserialize
/// to the same value. A clone must share nothing that can change. So `T` must have no `HashMap`, cell or lock.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(transparent)]
pub struct Serde<T>(pub T);

impl<T> From<T> for Serde<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl<T> Deref for Serde<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Serde<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

/// A map with such keys can be searched by the value.
impl<T> core::borrow::Borrow<T> for Serde<T> {
    fn borrow(&self) -> &T {
        &self.0
    }
}

impl<T: fmt::Display> fmt::Display for Serde<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static> State for Serde<T> {
    fn shape(types: &mut Types) -> Shape {
        Shape::Encoded(types.of_message::<T>().into())
    }

    fn save(&self, output: &mut Encoder) {
        let mut bytes = Vec::new();
        if let Err(error) = encode(&mut bytes, &self.0) {
            panic!("cannot serialize a value of the state: {error}");
        }
        bytes.save(output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        decode(&Vec::<u8>::load(input)?).map(Self).map_err(LoadError::new)
    }
}
