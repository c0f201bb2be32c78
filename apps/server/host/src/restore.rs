//! Unpacks a [`Checkpoint`](crate::Checkpoint) into a work directory.

use std::io::ErrorKind::{AlreadyExists, FileTooLarge, InvalidInput};
use std::io::Read;
use std::os::unix::fs::FileExt;

use crate::checkpoint::{CONTENT, CPU, ENTRY, MAGIC, TRAILER, checksum};
use crate::process::WorkDirectory;
use crate::protocol::{records, word};
use crate::{Cpu, Error};

/// No record is longer.
const RECORD_MAX: u64 = 2 << 20;

/// Returns the CPU that the server sees. Nothing runs before the checksum has matched (H3).
pub(crate) fn unpack(source: &mut dyn Read, directory: &WorkDirectory) -> Result<Cpu, Error> {
    let damaged = |what: &str| Error::new(format!("the server's checkpoint {what}"));
    let mut read = |len: u64, bytes: &mut Vec<u8>| match source.take(len).read_to_end(bytes) {
        Ok(got) if got as u64 == len => Ok(()),
        Ok(_) => Err(damaged("is incomplete")),
        Err(error) => Err(damaged(&format!("cannot be read: {error}"))),
    };
    let (mut bytes, mut hash, mut cpu, mut file) = (Vec::new(), 0, None, None);
    read(8, &mut bytes)?;
    if bytes != MAGIC {
        return Err(damaged("has an unknown format. A later release may have written it"));
    }
    loop {
        bytes.clear();
        read(21, &mut bytes)?;
        read(word(&bytes[17..]).min(RECORD_MAX), &mut bytes)?;
        let record = records(&bytes).next().ok_or_else(|| damaged("is damaged"))?;
        let name = str::from_utf8(record.bytes).ok().filter(|_| record.kind == ENTRY);
        let written = match (record.kind, name.filter(|name| is_known(name)), &file) {
            (CPU, ..) => {
                cpu = Cpu::from_bytes(record.bytes);
                Ok(())
            }
            (ENTRY, Some(name), _) => {
                directory.create_file(name).and_then(|new| file.insert(new).set_len(record.b))
            }
            (CONTENT, _, Some(file)) => file.write_all_at(record.bytes, record.a),
            (TRAILER, ..) if (record.a, record.b, record.bytes.len()) == (hash, 0, 0) => {
                let cpu = cpu.ok_or_else(|| damaged("is damaged"))?;
                return cpu.check_host().map(|()| cpu);
            }
            _ => return Err(damaged("is damaged")),
        };
        written.map_err(|error| match error.kind() {
            // The record has a wrong name, size or offset.
            AlreadyExists | FileTooLarge | InvalidInput => damaged("is damaged"),
            _ => directory.describe(&error),
        })?;
        hash = checksum(hash, record);
    }
}

fn is_known(name: &str) -> bool {
    let number = name.strip_prefix("files/").or_else(|| name.strip_prefix("memory-"));
    matches!(name, "runtime" | "heap") || number.is_some_and(|number| number.parse::<u64>().is_ok())
}
