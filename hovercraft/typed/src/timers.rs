//! Gives each typed timer one of the runtime's timer IDs.
//!
//! A timer's *name* is the encoded name of its method, followed by its encoded key.
//!
//! Invariants:
//! - T1. `ids` is the inverse of `names`, and they have exactly the runtime's pending timers.

use std::sync::Arc;

use crate::state::{Decoder, Encoder, LoadError};
use crate::{Context, Map, State, TypedService};

/// Keys have no added fields, so every version encodes them alike.
const ANY_VERSION: u16 = 1;

#[derive(Clone, Default)]
pub(crate) struct Timers {
    names: Map<u64, Arc<[u8]>>,
    ids: Map<Arc<[u8]>, u64>,
}

fn name<K: State>(method: &str, key: &K) -> Vec<u8> {
    const {
        assert!(K::NEWEST == 0, "a timer's key cannot have a field of the type `Since`");
    }
    let mut output = Encoder::new(ANY_VERSION);
    output.text(method);
    key.save(&mut output);
    output.into_bytes()
}

impl Timers {
    /// Returns the ID of a pending timer, or else a new one.
    pub(crate) fn insert(&mut self, method: &str, key: &impl State) -> u64 {
        self.insert_named(name(method, key).into())
    }

    pub(crate) fn insert_named(&mut self, name: Arc<[u8]>) -> u64 {
        *self.ids.entry(Arc::clone(&name)).or_insert_with(|| {
            let id = self.names.last_key_value().map_or(0, |(last, _)| last + 1);
            self.names.insert(id, name);
            id
        })
    }

    pub(crate) fn remove(&mut self, method: &str, key: &impl State) -> Option<u64> {
        let id = self.ids.remove(name(method, key).as_slice())?;
        self.names.remove(&id);
        Some(id)
    }

    /// Removes a timer that has fired, and returns its name.
    pub(crate) fn take(&mut self, id: u64) -> Arc<[u8]> {
        let Some(name) = self.names.remove(&id) else { unreachable!("T1: timer {id} is unknown") };
        self.ids.remove(&name);
        name
    }

    #[inline]
    pub(crate) fn commit(&mut self) {
        self.names.commit();
        self.ids.commit();
    }

    pub(crate) fn save(&self, output: &mut Encoder) {
        self.names.save(output);
    }

    /// Fails if no method of the service takes a timer.
    pub(crate) fn load<S: TypedService>(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        let (names, mut ids) = (Map::<u64, Arc<[u8]>>::load(input)?, Map::new());
        for (&id, name) in &names {
            dispatch::<S>(None, name)?;
            ids.insert(Arc::clone(name), id);
        }
        Ok(Self { names, ids })
    }
}

/// The name of a timer's method.
pub(crate) fn method_of(mut name: &[u8]) -> String {
    Decoder::new(ANY_VERSION, &mut name).text().unwrap_or_default()
}

/// Calls the method of a timer. Without a `target`, it only checks that it could.
pub(crate) fn dispatch<S: TypedService>(
    target: Option<(&mut S, &mut Context<'_, S>)>,
    mut name: &[u8],
) -> Result<(), LoadError> {
    let mut input = Decoder::new(ANY_VERSION, &mut name);
    let method = input.text()?;
    let handler = S::timer(&method).ok_or_else(|| LoadError::new("the service lacks the method"));
    handler.and_then(|handler| handler(target, &mut input)).map_err(|error| {
        LoadError::new(format!("a timer for the `#[timer]` method {method:?} is pending: {error}"))
    })
}
