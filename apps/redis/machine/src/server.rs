//! Access to the host server through the Redis module API.

use crate::resp::Value;

#[allow(unsafe_code, reason = "the only FFI boundary to the server; see its header")]
mod ffi;

pub use ffi::on_load;
pub(crate) use ffi::{Filter, Server};

/// The type of a key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Type {
    Missing,
    String,
    List,
    Hash,
    Set,
    SortedSet,
    Stream,
    /// Of Redis 8.8.
    Array,
    /// A module's type, or an unknown one.
    Other,
}

impl Server {
    /// Executes a command and parses its reply.
    pub(crate) fn value(&self, words: &[&[u8]], resp3: bool) -> Value {
        let mut reply = Vec::new();
        self.call(words, resp3, &mut reply);
        Value::take(&mut &reply[..]).unwrap_or(Value::Null)
    }

    /// Executes a command and parses its reply in RESP2.
    pub(crate) fn ask(&self, words: &[&[u8]]) -> Value {
        self.value(words, false)
    }

    /// [`Self::look`] at a key in its own database, which stays selected.
    pub(crate) fn look_up(&self, key: &[u8]) -> (Type, Option<u64>) {
        self.select(key[0]);
        self.look(&key[1..])
    }
}
