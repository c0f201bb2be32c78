//! The format of a checkpoint, and its parser.
//!
//! The format (version 1) is [`MAGIC`] and a sequence of records of the runtime's protocol:
//!
//! | record | `a` | `b` | bytes |
//! |---|---|---|---|
//! | [`CPU`] | | | [`Cpu::to_bytes`] |
//! | [`ENTRY`] | | its size, or 0 for memory | the path of a file in the work directory |
//! | [`CONTENT`] | its offset | | a part of that file. Missing parts are zero. |
//! | [`TRAILER`] | the hash of all earlier records | | |
//!
//! The files are `runtime`, `heap`, `files/{inode}` and `memory-{process}`. The last has runs of pages, each after its
//! address and length, and ends with an empty run.

use std::io::Read;

use crate::Cpu;
use crate::protocol::{Record, mix, mix_bytes, records, word};

pub(crate) const MAGIC: [u8; 8] = *b"HCSERV\x00\x01";
pub(crate) const CPU: u8 = 1;
pub(crate) const ENTRY: u8 = 2;
pub(crate) const CONTENT: u8 = 3;
pub(crate) const TRAILER: u8 = 4;

/// No record is longer.
const RECORD_MAX: u64 = 2 << 20;

pub(crate) const DAMAGED: &str = "the server's checkpoint is damaged";

/// Adds a record to the hash in the trailer.
pub(crate) fn checksum(hash: u64, record: Record<'_>) -> u64 {
    mix_bytes([record.kind.into(), record.a, record.b].into_iter().fold(hash, mix), record.bytes)
}

/// A part of a checkpoint.
#[derive(Debug)]
pub(crate) enum Item<'a> {
    /// Begins a file. Its name is a path inside the work directory.
    File { name: &'a str, size: u64 },
    /// A part of the latest file.
    Content { offset: u64, bytes: &'a [u8] },
    /// The checksum has matched (H3).
    End(Cpu),
}

/// Parses a checkpoint. It holds one record at a time.
pub(crate) struct Reader<'a> {
    source: &'a mut dyn Read,
    bytes: Vec<u8>,
    hash: u64,
    cpu: Option<Cpu>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(source: &'a mut dyn Read) -> Result<Self, String> {
        let mut reader = Self { source, bytes: Vec::new(), hash: 0, cpu: None };
        reader.append(8)?;
        let unknown =
            "the server's checkpoint has an unknown format. A later release may have written it";
        if reader.bytes == MAGIC { Ok(reader) } else { Err(unknown.to_owned()) }
    }

    pub(crate) fn next(&mut self) -> Result<Item<'_>, String> {
        while self.read_record()? == CPU {
            let record = records(&self.bytes).next().ok_or(DAMAGED)?;
            (self.cpu, self.hash) = (Cpu::from_bytes(record.bytes), checksum(self.hash, record));
        }
        let record @ Record { kind, a, b, bytes } = records(&self.bytes).next().ok_or(DAMAGED)?;
        let item = match kind {
            ENTRY => {
                let name = str::from_utf8(bytes).ok().filter(|name| is_known(name));
                name.map(|name| Item::File { name, size: b })
            }
            CONTENT => Some(Item::Content { offset: a, bytes }),
            TRAILER if (a, b, bytes.len()) == (self.hash, 0, 0) => self.cpu.take().map(Item::End),
            _ => None,
        };
        self.hash = checksum(self.hash, record);
        Ok(item.ok_or(DAMAGED)?)
    }

    /// Replaces the buffer with the next record, and returns its kind.
    fn read_record(&mut self) -> Result<u8, String> {
        self.bytes.clear();
        self.append(21)?;
        self.append(word(&self.bytes[17..]).min(RECORD_MAX))?;
        Ok(self.bytes[0])
    }

    fn append(&mut self, len: u64) -> Result<(), String> {
        match self.source.take(len).read_to_end(&mut self.bytes) {
            Ok(got) if got as u64 == len => Ok(()),
            Ok(_) => Err("the server's checkpoint is incomplete".to_owned()),
            Err(error) => Err(format!("the server's checkpoint cannot be read: {error}")),
        }
    }
}

fn is_known(name: &str) -> bool {
    let number = name.strip_prefix("files/").or_else(|| name.strip_prefix("memory-"));
    matches!(name, "runtime" | "heap") || number.is_some_and(|number| number.parse::<u64>().is_ok())
}
