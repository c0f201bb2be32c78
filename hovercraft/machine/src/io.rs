//! Adapters between a service's byte interfaces and [`std::io`], for serializers such as `serde_json`.
//!
//! They work in a [`Machine`](crate::Machine) and in a [`Service`](r2p2::service::Service).
//!
//! ```
//! use std::io::{Read as _, Write as _};
//!
//! use hovercraft_machine::io::{ReplyWriter, SnapshotInput};
//! use r2p2::service::{Reply, SnapshotBytes};
//!
//! let mut bytes = Vec::new();
//! write!(ReplyWriter::new(&mut Reply::new(&mut bytes, 64)), "ticket {}", 7)?;
//!
//! let (mut snapshot, mut text) = (SnapshotBytes::new(bytes), String::new());
//! SnapshotInput::new(&mut snapshot).read_to_string(&mut text)?;
//! assert_eq!(text, "ticket 7");
//! # Ok::<(), std::io::Error>(())
//! ```

use std::io::{self, BufRead, Read, Write};

use r2p2::service::{Reply, RestoreError, Snapshot};

/// A [`Reply`] as a [`Write`].
///
/// Writing never fails. If the reply exceeds its limit, the client gets an error and the node logs the full size, as
/// with [`Reply::write`].
pub struct ReplyWriter<'a, 'b>(&'a mut Reply<'b>);

impl<'a, 'b> ReplyWriter<'a, 'b> {
    /// Appends to `reply`.
    pub fn new(reply: &'a mut Reply<'b>) -> Self {
        Self(reply)
    }
}

impl Write for ReplyWriter<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A [`Snapshot`] as a [`Read`] and a [`BufRead`], for `restore`. Use it instead of a
/// [`SnapshotReader`](r2p2::service::SnapshotReader).
///
/// It reads ahead, so it must be the last reader of the snapshot.
pub struct SnapshotInput<'a> {
    snapshot: &'a mut dyn Snapshot,
    buffer: [u8; 4_096],
    /// The part of `buffer` that is not consumed yet.
    unread: core::ops::Range<usize>,
    consumed: u64,
}

impl<'a> SnapshotInput<'a> {
    /// Starts reading at the current position of `snapshot`.
    pub fn new(snapshot: &'a mut dyn Snapshot) -> Self {
        Self { snapshot, buffer: [0; _], unread: 0..0, consumed: 0 }
    }

    /// The error for a snapshot that is invalid at the current offset.
    #[must_use]
    pub fn error(&self) -> RestoreError {
        RestoreError { offset: self.consumed }
    }
}

impl BufRead for SnapshotInput<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.unread.is_empty() {
            self.unread = 0..self.snapshot.read(&mut self.buffer);
        }
        Ok(&self.buffer[self.unread.clone()])
    }

    fn consume(&mut self, len: usize) {
        let len = len.min(self.unread.len());
        self.unread.start += len;
        self.consumed += len as u64;
    }
}

impl Read for SnapshotInput<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(buffer)?;
        self.consume(len);
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use r2p2::service::SnapshotBytes;

    use super::*;

    #[test]
    fn a_reply_above_its_limit_keeps_its_full_size() {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, 4);
        write!(ReplyWriter::new(&mut reply), "abc{}", 1234).unwrap();
        assert_eq!((reply.overflowed(), reply.wanted()), (true, 7));
    }

    #[test]
    fn an_error_has_the_offset_of_the_consumed_bytes() {
        let bytes: Vec<u8> = (0..=250).cycle().take(10_000).collect();
        let mut snapshot = SnapshotBytes::new(bytes.clone());
        let mut input = SnapshotInput::new(&mut snapshot);
        let mut read = vec![0; 5_000];
        input.read_exact(&mut read).unwrap();
        assert_eq!(input.error().offset, 5_000);
        input.read_to_end(&mut read).unwrap();
        assert_eq!((read, input.error().offset), (bytes, 10_000));
    }
}
