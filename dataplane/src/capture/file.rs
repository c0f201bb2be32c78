//! Writes the blocks of a pcapng file, in big-endian byte order.

use core::fmt;
use core::time::Duration;
use std::fs::File;
use std::io::{self, BufWriter, Write};

use super::{CaptureConfig, CaptureTotals, Direction};
use crate::backend::Instant;

/// Block types.
const SECTION_HEADER: u32 = 0x0a0d_0d0a;
const INTERFACE_DESCRIPTION: u32 = 1;
const INTERFACE_STATISTICS: u32 = 5;
const ENHANCED_PACKET: u32 = 6;

/// Option codes. Each block type has its own.
const END_OF_OPTIONS: u16 = 0;
const SHB_USERAPPL: u16 = 4;
const IF_NAME: u16 = 2;
const IF_TSRESOL: u16 = 9;
const EPB_FLAGS: u16 = 2;
const ISB_IFRECV: u16 = 4;
const ISB_IFDROP: u16 = 5;
const ISB_USRDELIV: u16 = 8;

const BYTE_ORDER_MAGIC: u32 = 0x1a2b_3c4d;
/// Version 1.0 of the format.
const VERSION: [u8; 4] = [0, 1, 0, 0];
const UNKNOWN_SECTION_LENGTH: i64 = -1;
/// The link type, and two reserved bytes.
const ETHERNET: [u8; 4] = [0, 1, 0, 0];
/// The index of the file's only interface.
const INTERFACE: [u8; 4] = [0; 4];
/// Timestamps count units of 10⁻⁹ s.
const NANOSECONDS: u8 = 9;

/// The overhead of an enhanced packet block with its flags option, in bytes.
const PACKET_OVERHEAD: u64 = 44;
/// The space reserved for the interface statistics block.
const END_MAX: u64 = 128;
/// The size of the write buffer.
const BUFFER: usize = 1 << 18;

/// A frame that waits to be written.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) at: Instant,
    direction: Direction,
    len: usize,
    kept: usize,
    bytes: Box<[u8]>,
}

/// The open capture file.
pub(super) struct CaptureFile {
    writer: BufWriter<File>,
    /// The fields and options of the next block.
    body: Vec<u8>,
    /// The Unix time at which the clock started.
    epoch: Duration,
    len: u64,
    len_max: u64,
    last: Instant,
}

impl Record {
    pub(super) fn new(snaplen: usize) -> Self {
        // Fill with non-zero bytes. Zeroed pages would be faulted in at their first write, on the hot path.
        let bytes = vec![0xff; snaplen].into_boxed_slice();
        Self { at: Instant::ZERO, direction: Direction::In, len: 0, kept: 0, bytes }
    }

    pub(super) fn fill(&mut self, at: Instant, direction: Direction, parts: &[&[u8]]) {
        (self.at, self.direction) = (at, direction);
        (self.len, self.kept) = (0, 0);
        for part in parts {
            let space = &mut self.bytes[self.kept..];
            let fits = part.len().min(space.len());
            space[..fits].copy_from_slice(&part[..fits]);
            self.kept += fits;
            self.len += part.len();
        }
    }
}

impl fmt::Debug for CaptureFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CaptureFile").field("len", &self.len).finish_non_exhaustive()
    }
}

impl CaptureFile {
    /// Writes the file header.
    pub(super) fn new(file: File, config: &CaptureConfig, epoch: Duration) -> io::Result<Self> {
        let mut file = Self {
            writer: BufWriter::with_capacity(BUFFER, file),
            body: Vec::new(),
            epoch,
            len: 0,
            len_max: config.bytes_max,
            last: Instant::ZERO,
        };
        file.put(&BYTE_ORDER_MAGIC.to_be_bytes());
        file.put(&VERSION);
        file.put(&UNKNOWN_SECTION_LENGTH.to_be_bytes());
        let program = concat!("hovercraft dataplane ", env!("CARGO_PKG_VERSION"));
        file.put_option(SHB_USERAPPL, program.as_bytes())?;
        file.write_block(SECTION_HEADER)?;

        file.put(&ETHERNET);
        file.put(&u32::from(config.snaplen).to_be_bytes());
        file.put_option(IF_NAME, config.interface.as_bytes())?;
        file.put_option(IF_TSRESOL, &[NANOSECONDS])?;
        file.write_block(INTERFACE_DESCRIPTION)?;
        file.flush()?;
        Ok(file)
    }

    /// Returns false if the frame would exceed the maximum file size.
    pub(super) fn write(&mut self, record: &Record) -> io::Result<bool> {
        let padded = record.kept.next_multiple_of(4) as u64;
        if self.len + padded + PACKET_OVERHEAD + END_MAX > self.len_max {
            return Ok(false);
        }
        let direction: u32 = match record.direction {
            Direction::In => 1,
            Direction::Out => 2,
        };
        self.put(&INTERFACE);
        self.put_time(record.at);
        for len in [record.kept, record.len] {
            self.put(&u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes());
        }
        self.put(&record.bytes[..record.kept]);
        self.put_option(EPB_FLAGS, &direction.to_be_bytes())?;
        let written = self.write_block(ENHANCED_PACKET)?;
        assert_eq!(written, padded + PACKET_OVERHEAD, "W2 relies on this size");
        self.last = self.last.max(record.at);
        Ok(true)
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }

    /// Writes the final block, which counts the missing frames.
    pub(super) fn end(mut self, totals: CaptureTotals) -> io::Result<()> {
        let CaptureTotals { written, dropped, past_limit } = totals;
        self.put(&INTERFACE);
        self.put_time(self.last);
        self.put_option(ISB_IFRECV, &(written + dropped + past_limit).to_be_bytes())?;
        self.put_option(ISB_IFDROP, &(dropped + past_limit).to_be_bytes())?;
        self.put_option(ISB_USRDELIV, &written.to_be_bytes())?;
        let len = self.write_block(INTERFACE_STATISTICS)?;
        assert!(len <= END_MAX, "W2 relies on this size");
        self.flush()
    }

    /// Appends a field to the next block, and pads it to four bytes.
    fn put(&mut self, field: &[u8]) {
        self.body.extend_from_slice(field);
        self.body.resize(self.body.len().next_multiple_of(4), 0);
    }

    fn put_time(&mut self, at: Instant) {
        let nanoseconds = u64::try_from((self.epoch + at).as_nanos()).unwrap_or(u64::MAX);
        self.put(&nanoseconds.to_be_bytes());
    }

    fn put_option(&mut self, code: u16, value: &[u8]) -> io::Result<()> {
        let len = u16::try_from(value.len()).map_err(io::Error::other)?;
        self.body.extend(code.to_be_bytes());
        self.body.extend(len.to_be_bytes());
        self.put(value);
        Ok(())
    }

    /// Ends the options and writes the block. Returns its length.
    fn write_block(&mut self, kind: u32) -> io::Result<u64> {
        self.put_option(END_OF_OPTIONS, &[])?;
        // The type and the length precede the body, and the length follows it again.
        let len = u32::try_from(self.body.len() + 12).map_err(io::Error::other)?;
        let parts = [&kind.to_be_bytes()[..], &len.to_be_bytes(), &self.body, &len.to_be_bytes()];
        let result = parts.iter().try_for_each(|part| self.writer.write_all(part));
        self.body.clear();
        result?;
        self.len += u64::from(len);
        Ok(len.into())
    }
}
