//! Unpacks a [`Checkpoint`](crate::Checkpoint) into a work directory.

use std::io::ErrorKind::{AlreadyExists, FileTooLarge, InvalidInput};
use std::io::Read;
use std::os::unix::fs::FileExt;

use crate::format::{DAMAGED, Item, Reader};
use crate::process::WorkDirectory;
use crate::{Cpu, Error};

/// Returns the CPU that the server sees. Nothing runs before the checksum has matched (H3).
pub(crate) fn unpack(source: &mut dyn Read, directory: &WorkDirectory) -> Result<Cpu, Error> {
    let (mut reader, mut file) = (Reader::new(source).map_err(Error::new)?, None);
    loop {
        let written = match reader.next().map_err(Error::new)? {
            Item::File { name, size } => {
                directory.create_file(name).and_then(|new| file.insert(new).set_len(size))
            }
            Item::Content { offset, bytes } => {
                file.as_ref().ok_or_else(|| Error::new(DAMAGED))?.write_all_at(bytes, offset)
            }
            Item::End(cpu) => return Ok(cpu),
        };
        written.map_err(|error| match error.kind() {
            // The record has a wrong name, size or offset.
            AlreadyExists | FileTooLarge | InvalidInput => Error::new(DAMAGED),
            _ => directory.describe(&error),
        })?;
    }
}
