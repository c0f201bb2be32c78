//! The format of a log stream. All numbers are big endian.
//!
//! ```text
//! frame:     kind 1 · length 4 · payload · MAC 16
//! 1 position:     cluster ID 8 · applied 8 · oldest 8 · hops 1 · leads 1, and bytes that later releases may add
//! 2 entries:      records, each: index 8 · length 4 · entry 64 · body or configuration
//! 3 snapshot:     the next bytes of a snapshot
//! 4 snapshot end: nothing
//! 5 error:        text, after which the stream ends
//! ```
//!
//! A MAC covers a label, the previous MAC, and the frame's kind, length and payload. The chain starts with the MAC of
//! the request, which has the observer's nonce. So frames cannot be changed, reordered, removed or replayed. Without a
//! cluster key, the MAC is a checksum under the zero key.

use std::io::{self, ErrorKind, Read, Write};

use hovercraft::entry::ENTRY_LEN;
use hovercraft::wire::{MAC_LEN, MacKey};
use hovercraft_health::observer::Position;

/// The limit on a payload. It holds the longest entry.
pub(crate) const PAYLOAD_MAX: usize = 17 << 20;

/// No message between nodes and no admin command has this prefix.
const LABEL: &[u8] = b"hovercraft log stream\0";

/// Where a frame starts in the input of its MAC.
const START: usize = LABEL.len() + MAC_LEN;

/// The length of a frame's kind and length.
const HEAD_LEN: usize = 5;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Frame<'a> {
    Position(Position),
    Entries(&'a [u8]),
    Snapshot(&'a [u8]),
    SnapshotEnd,
    Error(&'a str),
}

/// One applied entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    pub(crate) index: u64,
    pub(crate) entry: &'a [u8; ENTRY_LEN],
    pub(crate) bytes: &'a [u8],
}

impl<'a> Record<'a> {
    /// The first record and the bytes after it. `None` if there is no complete record.
    pub(crate) fn split(records: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (index, rest) = records.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (entry, rest) = rest.split_first_chunk()?;
        let (bytes, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        Some((Self { index: u64::from_be_bytes(*index), entry, bytes }, rest))
    }

    pub(crate) fn write(&self, records: &mut Vec<u8>) {
        records.extend(self.index.to_be_bytes());
        records.extend(u32::try_from(self.bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
        records.extend_from_slice(self.entry);
        records.extend_from_slice(self.bytes);
    }

    /// The complete records in these bytes.
    pub(crate) fn all(records: &'a [u8]) -> impl Iterator<Item = Self> {
        core::iter::successors(Self::split(records), |&(_, rest)| Self::split(rest)).map(|it| it.0)
    }

    /// The index after these records. `None` unless they are complete and consecutive from `next` on.
    pub(crate) fn end_of(mut records: &[u8], mut next: u64) -> Option<u64> {
        while !records.is_empty() {
            let (_, rest) = Record::split(records).filter(|(record, _)| record.index == next)?;
            (next, records) = (next.checked_add(1)?, rest);
        }
        Some(next)
    }
}

fn parse_position(bytes: &[u8]) -> Option<Position> {
    let (numbers, &[hops, leads, ..]) = bytes.split_first_chunk::<24>()? else { return None };
    let &[cluster_id, applied, oldest] = numbers.as_chunks().0 else { return None };
    let [cluster_id, applied, oldest] = [cluster_id, applied, oldest].map(u64::from_be_bytes);
    let mut position = Position::new(cluster_id, applied, hops);
    position.oldest = oldest;
    position.leads = leads != 0;
    Some(position)
}

/// The label, the previous MAC and the current frame.
struct Chain {
    key: MacKey,
    buffer: Vec<u8>,
}

impl Chain {
    fn new(key: MacKey, seed: &str) -> Self {
        let first = key.mac(&[LABEL, &[0; MAC_LEN + 1], seed.as_bytes()].concat());
        Self { key, buffer: [LABEL, &first].concat() }
    }

    fn advance(&mut self, mac: &[u8; MAC_LEN]) {
        self.buffer[LABEL.len()..START].copy_from_slice(mac);
    }
}

/// Writes frames. Each is flushed.
pub(crate) struct FrameWriter<W> {
    chain: Chain,
    out: W,
}

impl<W: Write> FrameWriter<W> {
    /// The reader must have the same key and seed.
    pub(crate) fn new(out: W, key: MacKey, seed: &str) -> Self {
        Self { chain: Chain::new(key, seed), out }
    }

    pub(crate) fn key(&self) -> &MacKey {
        &self.chain.key
    }

    pub(crate) fn write(&mut self, frame: Frame<'_>) -> io::Result<()> {
        match frame {
            Frame::Position(Position { cluster_id, applied, oldest, hops, leads, .. }) => {
                let numbers = [cluster_id, applied, oldest].map(u64::to_be_bytes);
                self.write_parts(1, [numbers.as_flattened(), &[hops, leads.into()]])
            }
            Frame::Entries(records) => self.write_entries([records]),
            Frame::Snapshot(bytes) => self.write_parts(3, [bytes]),
            Frame::SnapshotEnd => self.write_parts(4, []),
            Frame::Error(text) => self.write_parts(5, [text.as_bytes()]),
        }
    }

    /// Writes these runs of records as one frame.
    pub(crate) fn write_entries<'a>(
        &mut self,
        runs: impl IntoIterator<Item = &'a [u8]>,
    ) -> io::Result<()> {
        self.write_parts(2, runs)
    }

    fn write_parts<'a>(
        &mut self,
        kind: u8,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> io::Result<()> {
        let buffer = &mut self.chain.buffer;
        buffer.truncate(START);
        buffer.extend([kind, 0, 0, 0, 0]);
        parts.into_iter().for_each(|part| buffer.extend_from_slice(part));
        let len = u32::try_from(buffer.len() - START - HEAD_LEN).map_err(io::Error::other)?;
        buffer[START + 1..START + HEAD_LEN].copy_from_slice(&len.to_be_bytes());
        let mac = self.chain.key.mac(buffer);
        buffer.extend(mac);
        self.chain.advance(&mac);
        self.out.write_all(&self.chain.buffer[START..])?;
        self.out.flush()
    }
}

/// Reads and verifies frames. It must not be used after an error.
pub(crate) struct FrameReader<R> {
    chain: Chain,
    input: R,
}

pub(crate) fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

impl<R: Read> FrameReader<R> {
    pub(crate) fn new(input: R, key: MacKey, seed: &str) -> Self {
        Self { chain: Chain::new(key, seed), input }
    }

    pub(crate) fn get_mut(&mut self) -> &mut R {
        &mut self.input
    }

    pub(crate) fn read(&mut self) -> io::Result<Frame<'_>> {
        let (mut head, mut mac) = ([0; HEAD_LEN], [0; MAC_LEN]);
        self.input.read_exact(&mut head)?;
        let [kind, len @ ..] = head;
        let len = u32::from_be_bytes(len);
        if len as usize > PAYLOAD_MAX {
            return Err(invalid("a frame is too long"));
        }
        let buffer = &mut self.chain.buffer;
        buffer.truncate(START);
        buffer.extend(head);
        (&mut self.input).take(len.into()).read_to_end(buffer)?;
        self.input.read_exact(&mut mac)?;
        if !self.chain.key.is_mac_of(buffer, &mac) {
            return Err(invalid("a frame has a wrong MAC. Do both sides have the same key file?"));
        }
        self.chain.advance(&mac);
        let payload = &self.chain.buffer[START + HEAD_LEN..];
        let frame = match kind {
            1 => parse_position(payload).map(Frame::Position),
            2 => Some(Frame::Entries(payload)),
            3 => Some(Frame::Snapshot(payload)),
            4 => Some(Frame::SnapshotEnd),
            5 => str::from_utf8(payload).ok().map(Frame::Error),
            _ => None,
        };
        frame.ok_or_else(|| invalid("a frame has an unknown format. Upgrade this observer"))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use hovercraft::wire::ClusterKeys;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Records of no-ops at these indexes, each with `len` further bytes.
    pub(crate) fn records(indexes: impl IntoIterator<Item = u64>, len: u32) -> Vec<u8> {
        let rest = vec![0; ENTRY_LEN + len as usize];
        let record = |index: u64| [&index.to_be_bytes()[..], &len.to_be_bytes(), &rest].concat();
        indexes.into_iter().flat_map(record).collect()
    }

    fn key(byte: u8) -> MacKey {
        ClusterKeys::new([byte; 32], None).first_mac()
    }

    fn written(frames: &[Frame<'_>]) -> Vec<u8> {
        let mut writer = FrameWriter::new(Vec::new(), key(1), "nonce");
        frames.iter().for_each(|&frame| writer.write(frame).unwrap());
        writer.out
    }

    /// How many of the frames are read before the first error. Each must be the expected one.
    fn accepted(bytes: &[u8], key: MacKey, seed: &str, frames: &[Frame<'_>]) -> usize {
        let mut reader = FrameReader::new(bytes, key, seed);
        let is_read = |expected: &&Frame<'_>| {
            reader.read().inspect(|frame| assert_eq!(frame, *expected)).is_ok()
        };
        frames.iter().take_while(is_read).count()
    }

    #[test]
    fn a_position_has_the_documented_layout() {
        let mut position = Position::new(7, 258, 1);
        position.oldest = 3;
        position.leads = true;
        let number = |high, low| [0, 0, 0, 0, 0, 0, high, low];
        let payload = [&number(0, 7)[..], &number(1, 2), &number(0, 3), &[1, 1]].concat();
        let bytes = written(&[Frame::Position(position)]);
        assert_eq!(
            (&bytes[..5], &bytes[5..31], bytes.len()),
            (&[1, 0, 0, 0, 26][..], &*payload, 47)
        );
    }

    #[test]
    fn only_the_written_frames_are_read_and_only_in_their_order() {
        let entries = records(1..4, 9);
        let frames = [
            Frame::Position(Position::default()),
            Frame::Snapshot(b"state"),
            Frame::SnapshotEnd,
            Frame::Entries(&entries),
            Frame::Error("the end"),
        ];
        let bytes = written(&frames);
        assert_eq!(accepted(&bytes, key(1), "nonce", &frames), 5);
        assert_eq!(accepted(&bytes, key(2), "nonce", &frames), 0);
        assert_eq!(accepted(&bytes, key(1), "another nonce", &frames), 0);
        assert_eq!(accepted(&bytes[47..], key(1), "nonce", &frames[1..]), 0);
        let mut random = StdRng::seed_from_u64(47);
        for _ in 0..3_000 {
            let (mut damaged, at) = (bytes.clone(), random.random_range(0..bytes.len()));
            match random.random_range(0..3) {
                0 => damaged[at] ^= random.random_range(1..=255),
                1 => _ = damaged.remove(at),
                _ => damaged.truncate(at),
            }
            assert!(accepted(&damaged, key(1), "nonce", &frames) < 5, "byte {at}");
        }
    }

    #[test]
    fn garbage_with_a_valid_mac_causes_no_panic() {
        let (mut random, mut read) = (StdRng::seed_from_u64(48), 0);
        for _ in 0..3_000 {
            let byte = |_| if random.random_bool(0.9) { 0 } else { random.random() };
            let payload: Vec<u8> = (0..200).map(byte).collect();
            let payload = &payload[..random.random_range(0..200)];
            let mut writer = FrameWriter::new(Vec::new(), key(1), "");
            writer.write_parts(random.random_range(0..7), [payload]).unwrap();
            read += usize::from(FrameReader::new(&writer.out[..], key(1), "").read().is_ok());
            assert!(Record::end_of(payload, 0).is_none_or(|end| end <= 2));
        }
        assert!((1_000..2_500).contains(&read), "{read}");
        assert_eq!(Record::end_of(&records(4..7, 3), 4), Some(7));
        assert_eq!(Record::end_of(&records([4, 6], 3), 4), None);
        assert_eq!(Record::end_of(&records([u64::MAX], 3), u64::MAX), None);
    }
}
