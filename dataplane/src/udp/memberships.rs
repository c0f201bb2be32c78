//! Rejoins multicast groups after their interface was recreated.
//!
//! The kernel drops a membership together with its interface, and does not notify the socket. After a VLAN, a bond or a
//! container's network is set up again, the process therefore receives no multicast. A thread other than the polling
//! one should renew the memberships periodically. The kernel rejects the renewal of an active membership, without side
//! effects.

use core::net::{Ipv4Addr, SocketAddrV4};
use std::io;

use socket2::{InterfaceIndexOrAddress, Socket};

/// A handle with which another thread can renew a queue's multicast memberships.
#[derive(Debug)]
pub struct Memberships {
    interface: Ipv4Addr,
    sockets: Vec<(Socket, SocketAddrV4)>,
}

impl Memberships {
    pub(super) fn new(interface: Ipv4Addr, sockets: Vec<(Socket, SocketAddrV4)>) -> Self {
        Self { interface, sockets }
    }

    /// Rejoins the groups that the kernel has dropped, and returns their number.
    ///
    /// # Errors
    ///
    /// Fails if a group cannot be rejoined, for example because no interface has the address.
    pub fn renew(&self) -> io::Result<usize> {
        let interface = InterfaceIndexOrAddress::Address(self.interface);
        let mut renewed = 0;
        for (socket, group) in &self.sockets {
            match socket.join_multicast_v4_n(group.ip(), &interface) {
                Ok(()) => renewed += 1,
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => {
                    // The socket still has a membership for the old interface. A new interface with the same index
                    // would be mistaken for it.
                    let _ = socket.leave_multicast_v4_n(group.ip(), &interface);
                    return Err(error);
                }
            }
        }
        Ok(renewed)
    }
}
