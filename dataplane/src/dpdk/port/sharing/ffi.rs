//! The calls on a packet socket that `socket2` lacks. The kernel copies each argument during the call.

use core::ffi::c_int;
use core::mem::zeroed;
use std::io;
use std::os::fd::AsRawFd as _;

use socket2::Socket;

fn done(status: c_int) -> io::Result<()> {
    if status < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn len_of<T>(_value: &T) -> libc::socklen_t {
    size_of::<T>().try_into().unwrap_or(0)
}

fn set_option<T>(socket: &Socket, name: c_int, value: &T) -> io::Result<()> {
    let at = core::ptr::from_ref(value).cast();
    // SAFETY: the call only reads `value`, which has the length that is passed.
    done(unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_PACKET, name, at, len_of(value)) })
}

/// Binds the socket to the frames that arrive on an interface.
pub(super) fn listen(socket: &Socket, interface: u32) -> io::Result<()> {
    set_option::<c_int>(socket, libc::PACKET_IGNORE_OUTGOING, &1)?;
    // SAFETY: the structure has only integers, so all zeros is valid.
    let mut address: libc::sockaddr_ll = unsafe { zeroed() };
    address.sll_family = libc::AF_PACKET.try_into().map_err(io::Error::other)?;
    address.sll_protocol = u16::try_from(libc::ETH_P_ALL).map_err(io::Error::other)?.to_be();
    address.sll_ifindex = interface.cast_signed();
    // SAFETY: the call only reads `address`, which has the length that is passed.
    done(unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), len_of(&address)) })
}

/// Makes the interface accept a multicast address, until the socket is closed.
pub(super) fn join(socket: &Socket, interface: u32, [a, b, c, d, e, f]: [u8; 6]) -> io::Result<()> {
    let request = libc::packet_mreq {
        mr_ifindex: interface.cast_signed(),
        mr_type: libc::PACKET_MR_MULTICAST.try_into().map_err(io::Error::other)?,
        mr_alen: 6,
        mr_address: [a, b, c, d, e, f, 0, 0],
    };
    set_option(socket, libc::PACKET_ADD_MEMBERSHIP, &request)
}
