//! The socket options that the corrected rules remember, so that the server reads back what it has set.

use crate::abi::{EINVAL, EOPNOTSUPP, Result, ensure};
use crate::kernel::Kernel;
use crate::sys::{read_u32, write_u32, write_user};
use crate::time::{NEVER, split};

const SOCKET: u32 = 1;
const TCP: u32 = 6;
const LINGER: (u32, u32) = (SOCKET, 13);

/// `SO_REUSEADDR`, `SO_BROADCAST`, `SO_KEEPALIVE`, `TCP_NODELAY`, `TCP_CORK` and `IPV6_V6ONLY`. They have no effect.
const SWITCHES: [(u32, u32); 6] =
    [(SOCKET, 2), (SOCKET, 6), (SOCKET, 9), (TCP, 1), (TCP, 3), (41, 26)];

/// An accepted socket inherits them from its listener.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options {
    switches: [bool; SWITCHES.len()],
    /// Whether it is on, and its seconds.
    pub(super) linger: [u32; 2],
}

impl Kernel {
    pub(crate) fn set_option(&mut self, [fd, level, name, at, len]: [u64; 5]) -> Result {
        let (id, option) = (self.socket_id(fd)?, (level as u32, name as u32));
        let socket = self.socket_at(id);
        ensure(socket.domain != super::AF_UNIX || option.0 == SOCKET, EOPNOTSUPP)?;
        if let Some(index) = SWITCHES.iter().position(|&it| it == option) {
            ensure(len as i32 >= 4, EINVAL)?;
            socket.options.switches[index] = read_u32(at)? != 0;
        } else if option == LINGER {
            ensure(len as i32 >= 8, EINVAL)?;
            socket.options.linger = match read_u32(at)? {
                0 => [0, socket.options.linger[1]],
                _ => [1, read_u32(at + 4)?],
            };
        }
        self.setsockopt(fd, level, name, at)
    }

    pub(crate) fn get_option(&mut self, [fd, level, name, at, len_at]: [u64; 5]) -> Result {
        let (id, option) = (self.socket_id(fd)?, (level as u32, name as u32));
        let socket = self.socket_at(id);
        ensure(socket.domain != super::AF_UNIX || option.0 == SOCKET, EOPNOTSUPP)?;
        let (words, len) = match (option, SWITCHES.iter().position(|&it| it == option)) {
            (_, Some(index)) => ([socket.options.switches[index].into(), 0], 4),
            (LINGER, _) => {
                let [is_on, seconds] = socket.options.linger.map(u64::from);
                ([is_on | seconds << 32, 0], 8)
            }
            // The timeouts and SO_PROTOCOL
            ((SOCKET, name @ (20 | 21)), _) => {
                let timeout = socket.timeouts[name as usize - 20];
                (if timeout == NEVER { [0; 2] } else { split(timeout, 1_000) }, 16)
            }
            ((SOCKET, 38), _) if socket.is_tcp() => ([TCP.into(), 0], 4),
            _ => return self.getsockopt(fd, level, name, at, len_at),
        };
        let len = read_u32(len_at)?.min(len);
        write_user(at, &words.map(u64::to_le_bytes).as_flattened()[..len as usize])?;
        write_u32(len_at, len)
    }
}
