//! The socket between `kvctl lock` and its watchdog. The kernel closes an end when its process dies.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::Signal;
use rustix::time::{ClockId, clock_gettime};

use crate::cli::signals::Caught;

/// The time on a clock that both processes share. A delayed message can therefore not extend a deadline.
pub(in crate::cli) fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// When the command gets SIGTERM and SIGKILL, by the clock of [`now`].
#[derive(Clone, Copy)]
pub(in crate::cli) struct Deadlines {
    pub(in crate::cli) term_at: Duration,
    pub(in crate::cli) kill_at: Duration,
}

#[derive(Clone, Copy)]
pub(in crate::cli) enum Message {
    /// From kvctl. They replace the previous ones.
    Deadlines(Deadlines),
    /// From kvctl: a signal to pass on.
    Signal(Caught),
    /// From the watchdog: the command has ended under the lock, with this exit status.
    Exited(u8),
    /// From the watchdog: it has ended the command at a deadline.
    Expired,
}

/// A tag and two numbers.
type Encoded = [[u8; 8]; 3];

impl Message {
    fn encode(self) -> Encoded {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let numbers = match self {
            Self::Deadlines(Deadlines { term_at, kill_at }) => [0, nanos(term_at), nanos(kill_at)],
            Self::Signal(Caught { signal, is_from_keyboard }) => {
                [1, signal.as_raw().cast_unsigned().into(), is_from_keyboard.into()]
            }
            Self::Exited(status) => [2, status.into(), 0],
            Self::Expired => [3, 0, 0],
        };
        numbers.map(u64::to_be_bytes)
    }

    fn decode(bytes: Encoded) -> Option<Self> {
        Some(match bytes.map(u64::from_be_bytes) {
            [0, term_at, kill_at] => Self::Deadlines(Deadlines {
                term_at: Duration::from_nanos(term_at),
                kill_at: Duration::from_nanos(kill_at),
            }),
            [1, signal, is_from_keyboard] => Self::Signal(Caught {
                signal: Signal::from_named_raw(signal.try_into().ok()?)?,
                is_from_keyboard: is_from_keyboard != 0,
            }),
            [2, status, _] => Self::Exited(status.try_into().ok()?),
            [3, ..] => Self::Expired,
            _ => return None,
        })
    }
}

/// The other process has ended.
pub(in crate::cli) struct Closed;

/// One end of the socket. The kernel writes a message of this size whole or not at all.
pub(in crate::cli) struct Channel(UnixStream);

impl Channel {
    /// No child inherits the socket afterwards.
    pub(super) fn new(socket: UnixStream) -> io::Result<Self> {
        fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
        socket.set_nonblocking(true)?;
        Ok(Self(socket))
    }

    /// Never blocks. The message is lost if the other process has ended, or has long stopped reading.
    pub(in crate::cli) fn send(&self, message: Message) {
        let _ = (&self.0).write_all(message.encode().as_flattened());
    }

    /// Never blocks.
    pub(in crate::cli) fn receive(&self) -> Result<Option<Message>, Closed> {
        let mut bytes = Encoded::default();
        match (&self.0).read_exact(bytes.as_flattened_mut()) {
            Ok(()) => Message::decode(bytes).map(Some).ok_or(Closed),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            Err(_) => Err(Closed),
        }
    }
}
