//! Cluster keys: 32-byte secrets that nodes, switches and tools share (HC13).
//!
//! ```text
//! # Empty lines and lines that begin with `#` are ignored.
//! 64 hex digits: the node authenticates outgoing messages with this key
//! 64 hex digits: optional, the node also accepts messages authenticated with this key
//! ```
//!
//! Key rotation without downtime has three steps. Finish each step on all nodes before the next: add the new key as the
//! second, swap the two, then remove the old key. [`KeyFile::follows`] prevents a node from skipping a step.
//!
//! A cluster gets its first key in the same way. The old key is then the line `none`, for messages without a MAC.
//!
//! Any user who can read the file can impersonate a node, so a file that all users can read is refused.

use core::fmt;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use hovercraft_types::keys::{ClusterKeys, Encryption, KeyCheck};
use thiserror::Error;
use zeroize::Zeroizing;

use crate::secret_file::{ExposedSecret, check_secret_file};
use crate::text;

/// A cluster key. `Debug` does not show it.
#[derive(Clone, Eq, PartialEq)]
pub struct ClusterKey {
    bytes: [u8; 32],
    /// The line `none`. Its bytes are zeros.
    is_none: bool,
    /// The setting of the cluster.ron that names the key's file.
    encryption: Encryption,
}

/// The keys of one file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct KeyFile {
    /// The key for sending. It is also accepted.
    pub first: ClusterKey,
    /// An additional key that is accepted.
    pub second: Option<ClusterKey>,
}

/// The remedy for a key file that is malformed. A new key would not replace one that is in use.
const REPAIR: &str = "if the key is in use, repair the file or restore it from a copy. Otherwise delete it, and \
                      generate a key with `(umask 077; openssl rand -hex 32 > FILE)`";

/// The remedy for a key file that cannot be read.
fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => {
            "copy it from another node, because all nodes need the same key. For a new cluster, generate it with \
             `(umask 077; openssl rand -hex 32 > FILE)`"
        }
        io::ErrorKind::FileTooLarge | io::ErrorKind::IsADirectory => {
            "a key file has one or two lines of 64 hex digits"
        }
        _ => "make it readable for the user that runs this program, or run it as the file's owner",
    }
}

/// An error in a key file.
#[derive(Debug, Error)]
pub enum KeyError {
    /// It could not be read.
    #[error("cannot be read: {0}; {todo}", todo = remedy(.0))]
    Unreadable(#[from] io::Error),
    /// All users can read or write it.
    #[error(transparent)]
    Exposed(#[from] ExposedSecret),
    /// The file contains no key.
    #[error("contains no key; {REPAIR}")]
    Empty,
    /// Too few or too many digits.
    #[error("line {line}: has {found} characters, must have 64 hex digits; {REPAIR}")]
    Length {
        /// The line number, from 1.
        line: usize,
        /// The number of characters, without surrounding whitespace.
        found: usize,
    },
    /// A character is not a hex digit.
    #[error("line {line}: character {at} is not a hex digit; {REPAIR}")]
    Digit {
        /// The line number, from 1.
        line: usize,
        /// The character's position, from 1.
        at: usize,
    },
    /// The second key equals the first.
    #[error("line {line}: repeats the first key; remove it, or use a different key")]
    Twice {
        /// The line number, from 1.
        line: usize,
    },
    /// A third key.
    #[error(
        "line {line}: a third key, but at most two are allowed; remove the key that no node sends with any more"
    )]
    Third {
        /// The line number, from 1.
        line: usize,
    },
}

/// A reloaded key file skips a rotation step. The node and its peers would reject each other's messages.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum StepError {
    /// The first key is one that this node does not accept now.
    #[error(
        "the first key, {first}, is not accepted by this node yet. If the leader already sends with it, this node has \
         missed a rotation: restart only this node, with {first} first and {sends} second. Otherwise put the current \
         key {sends} first and {first} second on every node. Then swap them"
    )]
    Unknown {
        /// The first key in the file.
        first: KeyCheck,
        /// The node's current sending key.
        sends: KeyCheck,
    },
    /// A key that the node still needs is not in the file.
    #[error(
        "{sends} is still in use, but is not in the file. Keep it as the second key until every node sends with \
         {first}, and `hovercraft-ctl status` reports that it may be dropped"
    )]
    Dropped {
        /// The first key in the file.
        first: KeyCheck,
        /// The node's current sending key, or the key that encrypts the hash key.
        sends: KeyCheck,
    },
}

impl KeyFile {
    /// Parses the text of a key file.
    ///
    /// # Errors
    ///
    /// [`KeyError`] with the line number. It never includes the text.
    pub fn from_text(text: &str) -> Result<Self, KeyError> {
        let lines = text.lines().enumerate().map(|(at, line)| (at + 1, line.trim()));
        let mut lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let Some((line, digits)) = lines.next() else { return Err(KeyError::Empty) };
        let first = ClusterKey::from_digits(line, digits)?;
        let mut second = None;
        if let Some((line, digits)) = lines.next() {
            let key = ClusterKey::from_digits(line, digits)?;
            if key.bytes == first.bytes {
                return Err(KeyError::Twice { line });
            }
            second = Some(key);
        }
        match lines.next() {
            Some((line, _)) => Err(KeyError::Third { line }),
            None if first.is_none && second.is_none() => Err(KeyError::Empty),
            None => Ok(Self { first, second }),
        }
    }

    /// Reads the keys.
    ///
    /// # Errors
    ///
    /// [`KeyError`] when the file cannot be read, holds no keys, or is open to all users.
    pub fn load(path: &Path) -> Result<Self, KeyError> {
        let keys = Self::from_text(&Zeroizing::new(text::read(path)?))?;
        check_secret_file(path)?;
        Ok(keys)
    }

    /// The keys in the form that the replica uses.
    #[must_use]
    pub fn keys(&self) -> ClusterKeys {
        let line = |key: &ClusterKey| (!key.is_none).then_some(key.bytes);
        let second = self.second.as_ref().map(line);
        ClusterKeys::listed(line(&self.first), second, self.first.encryption)
    }

    pub(crate) fn used_with(self, encryption: Encryption) -> Self {
        let used = |key| ClusterKey { encryption, ..key };
        Self { first: used(self.first), second: self.second.map(used) }
    }

    /// Checks that a running node may switch from the keys `now` to these. It may keep the first key with any second
    /// key, swap the two keys, or drop the second.
    ///
    /// # Errors
    ///
    /// [`StepError`] if a rotation step was skipped.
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
    /// Creates a key from its bytes.
    #[must_use]
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self { bytes, is_none: false, encryption: Encryption::Off }
    }

    /// Its bytes.
    #[must_use]
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.bytes
    }

    /// Parses one line: 64 hex digits, or `none`.
    fn from_digits(line: usize, digits: &str) -> Result<Self, KeyError> {
        if digits.eq_ignore_ascii_case("none") {
            return Ok(Self { is_none: true, ..Self::new([0; 32]) });
        }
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
        Ok(Self::new(bytes))
    }

    /// Writes the key to a new file that only its owner may read.
    ///
    /// # Errors
    ///
    /// When the file exists or cannot be written.
    pub fn save_new(&self, path: &Path) -> io::Result<()> {
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        writeln!(file, "{}", hex::encode(self.bytes))
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;
    use std::os::unix::fs::PermissionsExt as _;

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
    fn the_first_key_replaces_none_by_the_steps_of_a_rotation() {
        let [added, swapped, alone] = [format!("none\n{HEX}"), format!("{HEX}\nNone"), HEX.into()]
            .map(|text| KeyFile::from_text(&text).unwrap());
        let state =
            |file: &KeyFile| (file.keys().sending_key().is_some(), file.keys().accepts_none());
        assert_eq!(
            [&added, &swapped, &alone].map(state),
            [(false, true), (true, true), (true, false)]
        );
        assert_eq!(swapped.follows(&added.keys()).and(alone.follows(&swapped.keys())), Ok(()));
        let skipped = alone.follows(&added.keys()).unwrap_err().to_string();
        assert!(skipped.starts_with("none is still in use"), "{skipped}");
        assert_matches!(KeyFile::from_text("none"), Err(KeyError::Empty));
        let zeros = KeyFile::from_text(&"0".repeat(64)).unwrap();
        assert_eq!(state(&zeros), (true, false), "a key of zeros stays a key");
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
            format!("line 1: has 4 characters, must have 64 hex digits; {REPAIR}")
        );
        assert_eq!(
            text(&format!("# old\n{}", HEX.replace("0a", "0g"))),
            format!("line 2: character 22 is not a hex digit; {REPAIR}")
        );
        assert_eq!(
            text(&format!("{HEX}\n{}é", &HEX[1..])),
            text(&format!("{HEX}\n{}g", &HEX[1..]))
        );
        assert_eq!(text(" \n# nothing\n"), format!("contains no key; {REPAIR}"));
        let twice = text(&format!("{HEX}\n\n{}", HEX.to_lowercase()));
        assert_eq!(twice, "line 3: repeats the first key; remove it, or use a different key");
        let third = text(&format!("{HEX}\n{}\n{}", second(), "33".repeat(32)));
        assert!(third.starts_with("line 3: a third key, but at most two are allowed"), "{third}");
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
        let missed = format!("restart only this node, with {} first", check(2));
        assert!(unknown.to_string().contains(&missed), "{unknown}");
        let dropped = StepError::Dropped { first: check(2), sends: check(1) };
        assert_eq!(file(2, None).follows(&file(1, Some(2)).keys()), Err(dropped));
        assert!(dropped.to_string().starts_with(&check(1).to_string()));
    }

    #[test]
    fn a_saved_key_is_its_owners_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cluster.key");
        let key = ClusterKey::new([7; 32]);
        key.save_new(&path).unwrap();
        let file = KeyFile { first: key.clone(), second: None };
        assert_eq!(KeyFile::load(&path).unwrap(), file);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert_matches!(KeyFile::load(&path), Err(KeyError::Exposed(_)));
        assert!(key.save_new(&path).is_err());
    }
}
