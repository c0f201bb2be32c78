//! Rejoins multicast groups after their interface was recreated.
//!
//! The kernel drops a membership together with its interface, and does not notify the socket. After a VLAN, a bond or a
//! container's network is set up again, the process therefore receives no multicast. A thread other than the polling
//! one should renew the memberships periodically. The kernel rejects the renewal of an active membership, without side
//! effects.

use core::net::IpAddr;
use core::num::NonZeroU32;
use std::io;
use std::os::fd::AsFd as _;

use socket2::{InterfaceIndexOrAddress, Socket};

use super::ffi;
use crate::interface::index_of;

/// A handle with which another thread can renew a queue's multicast memberships.
#[derive(Debug)]
pub struct Memberships {
    memberships: Vec<Membership>,
}

/// A socket's membership in a group.
#[derive(Debug)]
pub(super) struct Membership {
    pub(super) socket: Socket,
    pub(super) group: IpAddr,
    /// The node's address in the group's family. It selects the interface.
    pub(super) own: IpAddr,
}

/// Joins a group on the interface that has the address `own`.
pub(super) fn join(socket: &Socket, group: IpAddr, own: IpAddr) -> io::Result<()> {
    match (group, own) {
        (IpAddr::V4(group), IpAddr::V4(own)) => {
            socket.join_multicast_v4_n(&group, &InterfaceIndexOrAddress::Address(own))
        }
        (IpAddr::V6(group), IpAddr::V6(_)) => socket.join_multicast_v6(&group, index_of(own)?),
        _ => Err(io::ErrorKind::InvalidInput.into()),
    }
}

impl Membership {
    /// The socket of a link-local IPv6 group is bound to its interface's index, which a recreated interface lacks.
    fn follow_interface(&self) -> io::Result<()> {
        if self.own.is_ipv4() {
            return Ok(());
        }
        let Some(bound) = self.socket.device_index_v6()? else { return Ok(()) };
        let index = NonZeroU32::new(index_of(self.own)?);
        if index != Some(bound) && self.socket.bind_device_by_index_v6(index).is_err() {
            // Changing the interface needs CAP_NET_RAW, but setting one does not. Before Linux 5.7 that fails too, and
            // the socket receives its group on any interface.
            ffi::disconnect(self.socket.as_fd())?;
            if let Err(error) = self.socket.bind_device_by_index_v6(index) {
                return self.socket.device_index_v6()?.map_or(Ok(()), |_| Err(error));
            }
        }
        Ok(())
    }

    fn leave(&self) -> io::Result<()> {
        match (self.group, self.own) {
            (IpAddr::V4(group), IpAddr::V4(own)) => {
                self.socket.leave_multicast_v4_n(&group, &InterfaceIndexOrAddress::Address(own))
            }
            // Index 0 matches any interface.
            (IpAddr::V6(group), _) => self.socket.leave_multicast_v6(&group, 0),
            _ => Ok(()),
        }
    }
}

impl Memberships {
    pub(super) fn new(memberships: Vec<Membership>) -> Self {
        Self { memberships }
    }

    /// Rejoins the groups that the kernel has dropped, and returns their number.
    ///
    /// # Errors
    ///
    /// Fails if a group cannot be rejoined, for example because no interface has the address.
    pub fn renew(&self) -> io::Result<usize> {
        let mut renewed = 0;
        for membership in &self.memberships {
            let Membership { socket, group, own } = membership;
            match membership.follow_interface().and_then(|()| join(socket, *group, *own)) {
                Ok(()) => renewed += 1,
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => {
                    // The socket still has a membership for the old interface. A new interface with the same index
                    // would be mistaken for it.
                    let _ = membership.leave();
                    return Err(error);
                }
            }
        }
        Ok(renewed)
    }
}
