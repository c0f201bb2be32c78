//! The *setup* of an RDB file: commands that give a new cluster its settings, users and scripts.
//!
//! The setup is the file's first auxiliary field, which a standalone server ignores. The members of a bootstrap compare
//! the hashes of their files, so they also agree on the setup.

use std::io::{self, Read};

use crate::extension::{self, Kind};
use crate::machine::Machine;
use crate::resp;

/// The length of a file's magic word and version.
const HEADER: usize = 9;
/// The opcode and name of the field, and the announcement of a 32-bit length.
const FIELD: &[u8] = b"\xfa\x10hovercraft-setup\x80";

/// The first bytes of an RDB file, including its setup.
#[derive(Debug)]
pub struct Front {
    bytes: Vec<u8>,
    /// Where the setup begins, if there is one.
    setup: Option<usize>,
}

impl Front {
    /// Reads it from the start of a file.
    ///
    /// # Errors
    ///
    /// Reading fails.
    pub fn read(file: &mut impl Read) -> io::Result<Self> {
        let mut bytes = Vec::new();
        file.take((HEADER + FIELD.len() + 4) as u64).read_to_end(&mut bytes)?;
        let field = bytes.get(HEADER..).and_then(|rest| rest.strip_prefix(FIELD));
        let len = field.and_then(|len| len.try_into().ok()).map(u32::from_be_bytes);
        let setup = len.map(|_| bytes.len());
        file.take(len.unwrap_or(0).into()).read_to_end(&mut bytes)?;
        Ok(Self { bytes, setup })
    }

    /// The bytes that were read.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The commands, in RESP.
    #[must_use]
    pub fn setup(&self) -> &[u8] {
        self.setup.map_or(&[], |at| &self.bytes[at..])
    }

    /// The replacement for these bytes that appends `commands` to the setup. `None` if the file is too short, or the
    /// setup exceeds 4 GiB.
    #[must_use]
    pub fn with(&self, commands: &[u8]) -> Option<Vec<u8>> {
        let (header, rest) = self.bytes.split_at_checked(HEADER)?;
        let len = u32::try_from(self.setup().len() + commands.len()).ok()?.to_be_bytes();
        let rest = if self.setup.is_some() { &[] } else { rest };
        Some([header, FIELD, &len, self.setup(), commands, rest].concat())
    }
}

/// The setup that recreates a snapshot's settings, users and scripts. `None` if the state cannot be decoded.
#[must_use]
pub fn of_state(state: &[u8]) -> Option<Vec<u8>> {
    Machine::setup_of(state)
}

/// Whether a snapshot was taken while an import was loading or had failed. It then lacks keys of the source.
#[must_use]
pub fn has_incomplete_import(state: &[u8]) -> bool {
    Machine::has_incomplete_import(state)
}

/// The part of [`of_state`] that [`server_arguments`] needs. It decodes only the front of the state.
#[must_use]
pub fn settings_of_state(state: &[u8]) -> Option<Vec<u8>> {
    Machine::settings_of(state)
}

/// Whether a request has the kind [`extension::RECORD_SERVER`].
#[doc(hidden)]
#[must_use]
pub fn is_server_record(mut request: &[u8]) -> bool {
    matches!(extension::take_request(&mut request), Some((Kind::RecordServer, ..)))
}

/// Makes a snapshot's state record this flavour and version of the server.
#[doc(hidden)]
pub fn replace_recorded_server(state: &mut Vec<u8>, name: &str) {
    let mut old = Vec::new();
    extension::recorded_server(state).inspect(|it| extension::put_recorded_server(it, &mut old));
    state.truncate(state.len() - old.len());
    extension::put_recorded_server(name.as_bytes(), state);
}

/// The server's arguments for the settings that decide how it stores the values of its RDB file.
#[must_use]
pub fn server_arguments(mut setup: &[u8]) -> Vec<String> {
    const ENCODINGS: [&str; 6] =
        ["hash-max-", "set-max-", "zset-max-", "list-max-", "list-compress-", "stream-node-max-"];
    let (mut arguments, mut words) = (Vec::new(), Vec::new());
    while resp::words(&mut setup, &mut words).is_some() {
        let is_plain =
            |word: &[u8]| word.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
        if let [b"config", b"set", name, value] = words[..]
            && ENCODINGS.iter().any(|front| name.starts_with(front.as_bytes()))
            && is_plain(name)
            && is_plain(value)
            && !value.starts_with(b"--")
        {
            arguments.push(format!("--{}", name.escape_ascii()));
            arguments.push(value.escape_ascii().to_string());
        }
    }
    arguments
}
