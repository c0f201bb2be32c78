//! Closes connections without losing their last replies.
//!
//! The kernel resets a closed socket that has unread input or receives more, and discards the output that it has not
//! delivered. So the proxy first shuts down only its output, and discards input until the client closes too.
//!
//! Invariants:
//! - L1. A socket stays for at most [`LINGER`], and at most [`SOCKETS_MAX`] stay, whatever their clients do.
//! - L2. A socket keeps the epoll registration for input that it had as a connection, under the client's ID.

use std::collections::VecDeque;
use std::net::Shutdown;
use std::time::{Duration, Instant};

use socket2::SockRef;

use crate::stream::Stream;

/// How long a client can go on sending before it gets a reset.
const LINGER: Duration = Duration::from_secs(5);

const SOCKETS_MAX: usize = 1_024;

/// A stopping proxy waits only this long for more input, because an idle client does not notice the end of the output.
const QUIET: Duration = Duration::from_millis(200);

#[derive(Debug)]
struct Socket {
    id: u64,
    stream: Stream,
    since: Instant,
    read_at: Instant,
}

/// The sockets whose output has ended, oldest first.
#[derive(Debug, Default)]
pub(super) struct Closing(VecDeque<Socket>);

impl Closing {
    pub(super) fn add(&mut self, id: u64, stream: Stream, now: Instant) {
        if SockRef::from(&stream).shutdown(Shutdown::Write).is_err() {
            return;
        }
        if self.0.len() == SOCKETS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Socket { id, stream, since: now, read_at: now });
    }

    /// Discards a client's input, and closes its socket at the end of that input.
    pub(super) fn read(&mut self, id: u64, buffer: &mut [u8], now: Instant) {
        let Some(at) = self.0.iter().rposition(|socket| socket.id == id) else { return };
        self.0[at].read_at = now;
        if !self.0[at].stream.read(buffer, |_| {}) {
            self.0.remove(at);
        }
    }

    /// L1.
    pub(super) fn expire(&mut self, now: Instant) {
        while self.0.pop_front_if(|socket| now >= socket.since + LINGER).is_some() {}
    }

    /// Whether all clients have stopped sending.
    pub(super) fn is_quiet(&self, now: Instant) -> bool {
        self.0.iter().all(|socket| now >= socket.read_at + QUIET)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn l1_a_socket_stays_until_its_client_closes_or_its_time_is_over() {
        let (mut closing, now) = (Closing::default(), Instant::now());
        let [mut staying, leaving] = [1, 2].map(|id| {
            let (client, own) = UnixStream::pair().unwrap();
            closing.add(id, Stream::Unix(own), now);
            client
        });
        assert_eq!(staying.read(&mut [0]).unwrap(), 0);
        staying.write_all(b"ping").unwrap();
        drop(leaving);
        (1..=2).for_each(|id| closing.read(id, &mut [0; 8], now + QUIET));
        closing.expire(now + LINGER / 2);
        assert_eq!(closing.0.iter().map(|socket| socket.id).collect::<Vec<_>>(), [1]);
        assert!(!closing.is_quiet(now + QUIET) && closing.is_quiet(now + 2 * QUIET));
        closing.expire(now + LINGER);
        assert!(closing.0.is_empty());
    }
}
