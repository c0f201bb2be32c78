//! Cluster keys: 32 bytes each that nodes, switches and tools share (HC13).
//!
//! ```text
//! # A line that begins with `#`, and an empty one, says nothing.
//! 64 hex digits: what this node sends is authenticated under this key
//! 64 hex digits: what comes under this one is accepted as well; may be left out
//! ```
//!
//! A new key takes the old one's place without a gap in three steps, each on all nodes before the next: it is added as the second, it
//! is made the first, the old one goes. [`KeyFile::follows`] keeps a node from leaving one out.
//!
//! Whoever can read the file can speak as a node, hence the warning when others may.

use core::fmt;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use hovercraft_types::keys::{ClusterKeys, KeyCheck};
use thiserror::Error;

use crate::text;

/// The key, not shown by `Debug`.
#[derive(Clone, Eq, PartialEq)]
pub struct ClusterKey([u8; 32]);

/// The keys of one file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct KeyFile {
    /// To send under, and to accept.
    pub first: ClusterKey,
    /// To accept as well.
    pub second: Option<ClusterKey>,
}

/// What to do about a key file that cannot be read.
fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => {
            "copy it from a node that has it, for all need the same; the first one is made with `openssl rand -hex 32`"
        }
        io::ErrorKind::FileTooLarge | io::ErrorKind::IsADirectory => {
            "a key file has one or two lines of 64 hex digits"
        }
        _ => "let the user read it who runs this",
    }
}

/// Why a file holds no keys.
#[derive(Debug, Error)]
pub enum KeyError {
    /// It could not be read.
    #[error("cannot be read: {0}; {todo}", todo = remedy(.0))]
    Unreadable(#[from] io::Error),
    /// No line with digits.
    #[error("holds no key; create it with `openssl rand -hex 32`")]
    Empty,
    /// Too few or too many digits.
    #[error(
        "line {line}: has {found} characters, must have 64 hex digits; make a key with `openssl rand -hex 32`"
    )]
    Length {
        /// Which, from 1.
        line: usize,
        /// Characters found, without blanks at the ends.
        found: usize,
    },
    /// Something else than a hex digit.
    #[error("line {line}: character {at} is no hex digit; make a key with `openssl rand -hex 32`")]
    Digit {
        /// Which line, from 1.
        line: usize,
        /// Which character, from 1.
        at: usize,
    },
    /// The same key as in a line before.
    #[error("line {line}: the first key again; leave it out, or put another one there")]
    Twice {
        /// Which, from 1.
        line: usize,
    },
    /// A third key.
    #[error(
        "line {line}: a third key, where two are accepted at most; leave out the one that no node sends under any more"
    )]
    Third {
        /// Which, from 1.
        line: usize,
    },
}

/// Why a key file is not taken by a node that runs under other keys: it would no longer understand the others, or they it.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum StepError {
    /// The first key is one that this node does not accept now.
    #[error(
        "the first key, {first}, is one that this node does not accept yet: put {sends}, under which it sends, first and \
         {first} second, on every node; then {first} first"
    )]
    Unknown {
        /// What the file has.
        first: KeyCheck,
        /// What is in force.
        sends: KeyCheck,
    },
    /// The key under which it sends now is not in the file.
    #[error(
        "{sends}, under which this node sends now, is not in it: keep it as the second until every node sends under {first}"
    )]
    Dropped {
        /// What the file has.
        first: KeyCheck,
        /// What is in force.
        sends: KeyCheck,
    },
}

impl KeyFile {
    /// From the text of a file.
    ///
    /// # Errors
    ///
    /// [`KeyError`] with the line, never the text itself.
    pub fn from_text(text: &str) -> Result<Self, KeyError> {
        let lines = text.lines().enumerate().map(|(at, line)| (at + 1, line.trim()));
        let mut lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let Some((line, digits)) = lines.next() else { return Err(KeyError::Empty) };
        let first = ClusterKey::from_digits(line, digits)?;
        let mut second = None;
        if let Some((line, digits)) = lines.next() {
            let key = ClusterKey::from_digits(line, digits)?;
            if key == first {
                return Err(KeyError::Twice { line });
            }
            second = Some(key);
        }
        match lines.next() {
            Some((line, _)) => Err(KeyError::Third { line }),
            None => Ok(Self { first, second }),
        }
    }

    /// Reads the keys, and the file's permission bits when they let others at it.
    ///
    /// # Errors
    ///
    /// [`KeyError`] when the file cannot be read or holds no keys.
    pub fn load(path: &Path) -> Result<(Self, Option<u32>), KeyError> {
        let keys = Self::from_text(&text::read(path)?)?;
        let mode = fs::metadata(path)?.permissions().mode() & 0o777;
        Ok((keys, (mode & ClusterKey::OPEN != 0).then_some(mode)))
    }

    /// As the replica takes them.
    #[must_use]
    pub fn keys(&self) -> ClusterKeys {
        ClusterKeys::new(*self.first.bytes(), self.second.as_ref().map(|key| *key.bytes()))
    }

    /// Whether a running node may go from the keys `now` to these: the first is the same, whatever the second is, or the second
    /// becomes the first and the first the second, or the second is dropped.
    ///
    /// # Errors
    ///
    /// [`StepError`]: a step was left out.
    pub fn follows(&self, now: &ClusterKeys) -> Result<(), StepError> {
        let (first, sends) = (KeyCheck::of(self.first.bytes()), KeyCheck::of(now.first()));
        let second = self.second.as_ref().map(ClusterKey::bytes);
        if self.first.bytes() == now.first() {
            return Ok(());
        }
        if now.second() != Some(self.first.bytes()) {
            return Err(StepError::Unknown { first, sends });
        }
        if second == Some(now.first()) { Ok(()) } else { Err(StepError::Dropped { first, sends }) }
    }
}

impl ClusterKey {
    /// Permission bits that let others read or write.
    const OPEN: u32 = 0o077;

    /// A key of these bytes.
    #[must_use]
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Its bytes.
    #[must_use]
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// From the 64 hex digits of one line.
    fn from_digits(line: usize, digits: &str) -> Result<Self, KeyError> {
        let found = digits.chars().count();
        if found != 64 {
            return Err(KeyError::Length { line, found });
        }
        let mut bytes = [0_u8; 32];
        for (at, digit) in digits.chars().enumerate() {
            let value = digit.to_digit(16).and_then(|value| u8::try_from(value).ok());
            let value = value.ok_or(KeyError::Digit { line, at: at + 1 })?;
            bytes[at / 2] = bytes[at / 2] << 4 | value;
        }
        Ok(Self(bytes))
    }

    /// Writes the key to a new file that only its owner may read.
    ///
    /// # Errors
    ///
    /// When the file exists or cannot be written.
    pub fn save_new(&self, path: &Path) -> io::Result<()> {
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        let hex: String = self.0.iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(file, "{hex}")
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191A1B1C1D1E1F";

    fn second() -> String {
        "5a".repeat(32)
    }

    #[test]
    fn hex_digits_are_bytes_in_order() {
        let file = KeyFile::from_text(&format!(" {HEX}\n")).unwrap();
        assert_eq!(file.first.bytes().to_vec(), (0..32).collect::<Vec<u8>>());
        assert_eq!(file.second, None);
        let text = format!("# of 2026\n\n{HEX}\r\n # of 2025\n{}", second());
        let file = KeyFile::from_text(&text).unwrap();
        assert_eq!(file.second, Some(ClusterKey::new([0x5a; 32])));
        assert_eq!(file.keys().second(), Some(&[0x5a; 32]));
    }

    #[test]
    fn debug_does_not_show_the_key() {
        let key = ClusterKey::new([0xab; 32]);
        assert_eq!(format!("{key:?}"), "ClusterKey(..)");
    }

    #[test]
    fn errors_say_where_and_never_what() {
        let text = |text: &str| KeyFile::from_text(text).unwrap_err().to_string();
        assert_eq!(
            text("0102"),
            "line 1: has 4 characters, must have 64 hex digits; make a key with `openssl rand -hex 32`"
        );
        assert_eq!(
            text(&format!("# old\n{}", HEX.replace("0a", "0g"))),
            "line 2: character 22 is no hex digit; make a key with `openssl rand -hex 32`"
        );
        assert_eq!(
            text(&format!("{HEX}\n{}é", &HEX[1..])),
            text(&format!("{HEX}\n{}g", &HEX[1..]))
        );
        assert_eq!(text(" \n# nothing\n"), "holds no key; create it with `openssl rand -hex 32`");
        let twice = text(&format!("{HEX}\n\n{}", HEX.to_lowercase()));
        assert_eq!(twice, "line 3: the first key again; leave it out, or put another one there");
        let third = text(&format!("{HEX}\n{}\n{}", second(), "33".repeat(32)));
        assert!(
            third.starts_with("line 3: a third key, where two are accepted at most"),
            "{third}"
        );
    }

    #[test]
    fn keys_follow_each_other_step_by_step() {
        let file = |first, second: Option<u8>| KeyFile {
            first: ClusterKey::new([first; 32]),
            second: second.map(|byte| ClusterKey::new([byte; 32])),
        };
        let check = |byte| KeyCheck::of(&[byte; 32]);
        let good = [
            ((1, None), (1, None)),
            ((1, None), (1, Some(2))),
            ((1, Some(2)), (2, Some(1))),
            ((2, Some(1)), (2, None)),
            // Back again, and another choice.
            ((2, Some(1)), (1, Some(2))),
            ((1, Some(2)), (1, None)),
            ((1, Some(2)), (1, Some(3))),
        ];
        for (before, after) in good {
            assert_eq!(file(after.0, after.1).follows(&file(before.0, before.1).keys()), Ok(()));
        }
        let unknown = StepError::Unknown { first: check(2), sends: check(1) };
        assert_eq!(file(2, None).follows(&file(1, None).keys()), Err(unknown));
        assert_eq!(file(2, Some(1)).follows(&file(1, Some(3)).keys()), Err(unknown));
        let dropped = StepError::Dropped { first: check(2), sends: check(1) };
        assert_eq!(file(2, None).follows(&file(1, Some(2)).keys()), Err(dropped));
        assert!(dropped.to_string().starts_with(&check(1).to_string()));
    }

    #[test]
    fn a_saved_key_is_its_owners_alone() {
        let directory = std::env::temp_dir().join(format!("hc-key-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = directory.join("cluster.key");
        let key = ClusterKey::new([7; 32]);
        key.save_new(&path).unwrap();
        let file = KeyFile { first: key.clone(), second: None };
        assert_eq!(KeyFile::load(&path).unwrap(), (file.clone(), None));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        assert_eq!(KeyFile::load(&path).unwrap(), (file, Some(0o640)));
        assert!(key.save_new(&path).is_err());
        fs::remove_dir_all(&directory).unwrap();
    }
}
