//! Short reads, as from a socket.

use std::io::{self, Read};

use r2p2::service::Snapshot;

/// Returns its bytes in chunks. Their sizes vary, and depend only on the number of remaining bytes.
pub(crate) struct Chunked<'a>(pub(crate) &'a [u8]);

impl Read for Chunked<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = buffer.len().min(1 + self.0.len() * 5 % 11 % 4 + self.0.len() / 1_024);
        self.0.read(&mut buffer[..len])
    }
}

impl Snapshot for Chunked<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        Read::read(self, buffer).unwrap_or(0)
    }
}
