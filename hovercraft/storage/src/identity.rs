//! The identity file, which records a data directory's owner. It is a text file that is written once.

use raft_core::ids::{Incarnation, NodeId};

use crate::error::{Damage, StorageError};
use crate::files::{Files, Name};
use crate::sector::BLOCK;

/// The version of the storage format that this release writes.
pub const FORMAT: u64 = 1;

/// Maximum length of a log file, in bytes.
const FILE_MAX: u64 = 64 << 20;

/// The node that may use a data directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Owner {
    /// The cluster's name.
    pub cluster: String,
    /// The group's name.
    pub group: String,
    /// The node's member ID.
    pub member: NodeId,
    /// `raft` or `hovercraft`.
    pub mode: String,
    /// The service's name.
    pub service: String,
}

/// The immutable properties of a data directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Identity {
    /// The node that may use the directory.
    pub owner: Owner,
    /// The incarnation that the directory holds (HC11d).
    pub incarnation: Incarnation,
    /// The length of each log file, in bytes. A multiple of the block size.
    pub file_bytes: u64,
}

impl Owner {
    fn lines(&self) -> [(&'static str, String); 5] {
        [
            ("cluster", self.cluster.clone()),
            ("group", self.group.clone()),
            ("member", self.member.number().to_string()),
            ("mode", self.mode.clone()),
            ("service", self.service.clone()),
        ]
    }

    pub(crate) fn must_be(&self, node: &Self) -> Result<(), StorageError> {
        match self.lines().into_iter().zip(node.lines()).find(|(found, wanted)| found != wanted) {
            Some(((what, found), (_, wanted))) => {
                Err(StorageError::Foreign { what, found, wanted })
            }
            None => Ok(()),
        }
    }
}

impl Identity {
    /// Creates the identity of a new directory. The file size gives about eight log files between two snapshots.
    #[must_use]
    pub fn new(owner: Owner, incarnation: Incarnation, snapshot_after: u64) -> Self {
        let file_bytes = (snapshot_after / 8).clamp(1, FILE_MAX).next_multiple_of(BLOCK as u64);
        Self { owner, incarnation, file_bytes }
    }

    pub(crate) fn to_text(&self) -> String {
        let owner = self.owner.lines().map(|(name, value)| format!("{name} {value}\n")).concat();
        let (incarnation, bytes) = (self.incarnation.to_wire(), self.file_bytes);
        let text = format!(
            "hovercraft-storage {FORMAT}\n{owner}incarnation {incarnation:016x}\nfile-bytes {bytes}\n"
        );
        format!("{text}{}", last_line(&text))
    }

    pub(crate) fn read(files: &mut impl Files) -> Result<Self, StorageError> {
        let damaged = |what| Damage::new(Name::Identity, 0, what);
        let mut bytes = [0; BLOCK];
        let len = files.read(Name::Identity, 0, &mut bytes)?;
        let text = checked(&bytes[..len]).ok_or_else(|| damaged("checksum mismatch"))?;
        let mut lines = text.lines();
        let mut value = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
        match value("hovercraft-storage").and_then(|format| format.parse().ok()) {
            Some(FORMAT) => Ok(Self::parse(value).ok_or_else(|| damaged("a line is invalid"))?),
            Some(later) => Err(StorageError::Later(later)),
            None => Err(damaged("the format line is missing").into()),
        }
    }

    fn parse<'a>(mut value: impl FnMut(&str) -> Option<&'a str>) -> Option<Self> {
        let owner = Owner {
            cluster: value("cluster")?.to_owned(),
            group: value("group")?.to_owned(),
            member: NodeId::new(value("member")?.parse().ok()?)?,
            mode: value("mode")?.to_owned(),
            service: value("service")?.to_owned(),
        };
        let incarnation =
            Incarnation::from_wire(u64::from_str_radix(value("incarnation")?, 16).ok()?);
        let file_bytes: u64 = value("file-bytes")?.parse().ok()?;
        let sound = (1..=FILE_MAX).contains(&file_bytes) && file_bytes.is_multiple_of(BLOCK as u64);
        sound.then_some(Self { owner, incarnation, file_bytes })
    }

    /// The file and the offset of a log position.
    pub(crate) fn locate(&self, position: u64) -> (Name, u64) {
        (Name::Log(position / self.file_bytes), position % self.file_bytes)
    }
}

fn last_line(text: &str) -> String {
    format!("crc32 {:08x}\n", crc32fast::hash(text.as_bytes()))
}

/// The text before the last line, if that line is its checksum.
fn checked(bytes: &[u8]) -> Option<&str> {
    let all = str::from_utf8(bytes).ok()?;
    let (text, last) = all.split_at(all.rfind("crc32 ")?);
    (last == last_line(text)).then_some(text)
}
