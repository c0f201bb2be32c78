//! RDB files: the reader of a migration, and the setup at the front of a file.

use std::io::Read;

use redis_machine::setup::{self, Front};

use crate::chunked::Chunked;
use crate::draw::flip_bit;
use crate::resp::commands;

#[path = "../../../../apps/redis/src/rdb/checksum.rs"]
mod checksum;
#[allow(dead_code, reason = "only the parser is fuzzed")]
#[path = "../../../../apps/redis/src/rdb/reader.rs"]
mod reader;

/// The first occurrence stands for 2,100 strings of 63 bytes. The reader splits a collection of that size.
const LARGE: &[u8] = b"<large>";

const SETUP: &[u8] =
    b"*4\r\n$6\r\nconfig\r\n$3\r\nset\r\n$19\r\nlist-compress-depth\r\n$1\r\n2\r\n";

/// The input is a file without its checksum. True if it is valid.
pub(crate) fn rdb(bytes: &[u8]) -> bool {
    let body = match bytes.windows(LARGE.len()).position(|part| part == LARGE) {
        Some(at) => [&bytes[..at], &vec![63; 64 * 2_100], &bytes[at + LARGE.len()..]].concat(),
        None => bytes.to_vec(),
    };
    let (file, with_setup) = (sealed(&body), add_setup(&body));
    let whole = convert(&file[..]);
    assert_eq!(convert(Chunked(&file)), whole, "the segmentation of the stream matters");
    let Ok((out, len)) = whole else { return false };
    for command in commands(&out) {
        let payload = match &command[0][..] {
            b"restore" => &command[3],
            b"import.merge" => &command[2],
            b"select" | b"script" | b"function" | b"pexpireat" => continue,
            other => panic!("the unexpected command {}", other.escape_ascii()),
        };
        assert_eq!(*payload, sealed(&payload[..payload.len() - 8]));
    }
    // A checksum of zero is not checked, and neither are bytes after the end.
    if len == file.len() as u64 && !file.ends_with(&[0; 8]) && body == bytes {
        assert!(convert(&file[..file.len() - 1]).is_err(), "a truncated file");
        let flipped = [&flip_bit(&body).0, &file[body.len()..]].concat();
        assert!(!convert(&flipped[..]).is_ok_and(|it| it.1 == len), "a corrupt file");
        let again = with_setup.map(|body| convert(&sealed(&body)[..]).map(|it| it.0));
        assert_eq!(again, Some(Ok(out)), "a setup changes the data");
    }
    true
}

fn sealed(body: &[u8]) -> Vec<u8> {
    [body, &checksum::update(0, body).to_le_bytes()].concat()
}

/// The commands that recreate a file's data, and the file's length.
fn convert(file: impl Read) -> Result<(Vec<u8>, u64), String> {
    let text = |error: anyhow::Error| format!("{error:#}");
    let (mut reader, mut out) = (reader::Reader::new(file, true).map_err(text)?, Vec::new());
    while reader.next(&mut out).map_err(text)? {}
    Ok((out, reader.position))
}

fn add_setup(mut rest: &[u8]) -> Option<Vec<u8>> {
    let front = Front::read(&mut rest).ok()?;
    for pair in setup::server_arguments(front.setup()).chunks(2) {
        assert!(!pair[1].starts_with("--") && !pair.concat().contains([' ', '\n']), "{pair:?}");
    }
    let body = [&front.with(SETUP)?, rest].concat();
    let again = Front::read(&mut Chunked(&body)).ok()?;
    assert_eq!(again.setup(), [front.setup(), SETUP].concat());
    Some(body)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // A stream has a node, counters, and a group with a pending entry and a consumer.
    let stream = |kind: u8, (counters, of_group, times): (usize, usize, usize), end: &[u8]| {
        let zeros = |len| &[0; 32][..len];
        let group = [b"\x01\x01g", zeros(of_group), &[1], zeros(25), b"\x01\x01c", zeros(times)];
        let front = [&[kind], &b"\x01k\x01\x01i\x01n"[..], zeros(counters)];
        [&front[..], &group, &[&[1], zeros(16), end]].concat().concat()
    };
    let records: [&[u8]; _] = [
        // A database, table sizes, both kinds of expiry, access statistics, and integers.
        b"\xfe\x01\xfb\x02\x02\xfd1234\xf9\x05\x00\xc0\x85\xc1ab\xfc12345678\xf8\x40\x01\x00\xc2abcd\x01v",
        // A compressed key, and long length fields.
        b"\x00\xc3\x08\x10\x01ab\x20\x01\xe0\x02\x00\x80\0\0\0\x01v\x10\x81\0\0\0\0\0\0\0\x01k\x01p",
        // A script, a function, a hash slot, and a module's global data.
        b"\xfa\x03lua\x08return 1\xf5\x04code\xf4\x01\x02\x03\xf7\x01\x02\x02\x031234\x0412345678\x05\x01s\x00",
        // A set, a hash, a sorted set, and both kinds of list.
        b"\x02\x01s\x02\x01a\x01b\x04\x01h\x01\x01f\x01v\x05\x01z\x01\x01m12345678",
        b"\x0e\x01l\x01\x01p\x12\x01m\x01\x02\x01p",
        b"\xfd1234\x02\x01s\x48\x34<large>",
        &stream(15, (3, 2, 8), b""),
        &stream(19, (8, 3, 8), b""),
        &stream(21, (8, 3, 16), b""),
        &stream(27, (8, 3, 16), b"\0\0\0\x01\x01p\x01\x01i\0\0\0\0"),
    ];
    let files = records.map(|records| [b"REDIS0011", records, b"\xff"].concat());
    files.into_iter().chain(add_setup(b"VALKEY080\xff")).collect()
}
