//! The body of an upload. Its client waits for `100 Continue`, so no byte of it arrives with the head.

use std::io::{self, ErrorKind, Write as _};
use std::time::Instant;

use hovercraft_tls::Stream;

use super::Request;
use crate::admin_client::restore::{PATIENCE, PIECE_MAX, UPLOAD};

/// The length of the request's body, if the request may have such a body.
pub(super) fn permitted_len(request: &Request<'_>) -> Option<usize> {
    let waits = request.path == UPLOAD && request.header("expect") == Some("100-continue");
    request.header("content-length")?.parse().ok().filter(|&len| waits && len <= PIECE_MAX)
}

/// Asks for the body, and reads it within [`PATIENCE`].
pub(super) fn read(stream: &mut Stream, len: usize) -> io::Result<Vec<u8>> {
    stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
    stream.flush()?;
    let (mut body, mut filled, end) = (vec![0; len], 0, Instant::now() + PATIENCE);
    while filled < len {
        let left = end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero());
        stream.socket().set_read_timeout(Some(left.ok_or(ErrorKind::TimedOut)?))?;
        match stream.read_once(&mut body[filled..]) {
            Ok(Some(0)) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(read) => filled += read.unwrap_or(0),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(body)
}
