//! The machine that the runtime presents to a server: its rules, its limits, and what the server uses of them.

use crate::protocol::{self as p, put, word};

/// The limits of a server, in bytes. A system call that would exceed one fails.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Limits {
    /// The limit on [`Usage::memory`].
    pub memory: Option<u64>,
    /// The limit on [`Usage::disk`].
    pub disk: Option<u64>,
}

impl Limits {
    /// Creates the value from its fields.
    #[must_use]
    pub fn new(memory: Option<u64>, disk: Option<u64>) -> Self {
        Self { memory, disk }
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        put(out, p::LIMITS, self.memory.unwrap_or(0), self.disk.unwrap_or(0), &[]);
    }
}

/// What a server uses, in bytes. It is equal on all instances.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Usage {
    /// The writable private mappings of all processes, and shared memory, whether or not they were touched.
    pub memory: u64,
    /// The sizes of the files, each rounded up to 4 KiB. Copies of host files count too.
    pub disk: u64,
}

impl Usage {
    /// Creates the value from its fields.
    #[must_use]
    pub fn new(memory: u64, disk: u64) -> Self {
        Self { memory, disk }
    }

    /// Reads the bytes of [`p::DONE`].
    pub(crate) fn of(done: &[u8]) -> Option<Self> {
        done.get(24..40).map(|bytes| Self::new(word(bytes), word(&bytes[8..])))
    }
}

/// How the runtime answers system calls. A server keeps its rules until a restart that replaces the runtime.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Rules {
    /// As release 0.2.0 does, with its differences from Linux and without limits. Its logs need them.
    Original,
    /// As docs/reference/server-runtime.md describes.
    #[default]
    Corrected,
    /// Like [`Self::Corrected`], for an [`Origin::image`](crate::Origin::image). Only the data directory and the
    /// scratch directories are writable.
    Image,
}

/// The machine that a server sees, apart from its CPU.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Platform {
    /// The rules of its system calls.
    pub rules: Rules,
    /// Its limits at the start. [`Input::Limits`](crate::Input::Limits) changes them.
    pub limits: Limits,
}

impl Platform {
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        let rules = match self.rules {
            Rules::Original => return,
            Rules::Corrected => p::RULES_CORRECTED,
            Rules::Image => p::RULES_IMAGE,
        };
        put(out, p::RULES, rules, 0, &[]);
        self.limits.put(out);
    }
}
