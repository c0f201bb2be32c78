//! What the kernel knows of interfaces and ways. The only file of this module that calls libc; no pointer is kept.

use core::mem::{size_of, zeroed};
use core::net::Ipv4Addr;
use core::ptr::null_mut;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// The MTU of the way to where the socket is connected.
pub(super) fn path_mtu(socket: BorrowedFd<'_>) -> io::Result<usize> {
    let mut mtu: libc::c_int = 0;
    let mut len = LENGTH_OF_INT;
    // SAFETY: the kernel writes at most `len` bytes to `mtu`, which is so long; both live until the return.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_IP,
            libc::IP_MTU,
            (&raw mut mtu).cast(),
            &raw mut len,
        )
    };
    if result == 0 {
        usize::try_from(mtu).map_err(io::Error::other)
    } else {
        Err(io::Error::last_os_error())
    }
}

/// The IPv4 addresses that interfaces have, each with its interface's name.
pub(super) fn addresses() -> io::Result<Vec<(String, Ipv4Addr)>> {
    let mut first: *mut libc::ifaddrs = null_mut();
    // SAFETY: the call writes a list of its own to `first`, which lives until the return.
    if unsafe { libc::getifaddrs(&raw mut first) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let (mut found, mut next) = (Vec::new(), first);
    // SAFETY: `next` is null or an element of the list, which is freed below and not before; a name ends with a zero; an address
    // is null, or as long as its family says.
    while let Some(one) = unsafe { next.as_ref() } {
        next = one.ifa_next;
        // SAFETY: as above.
        let is_ipv4 = unsafe { one.ifa_addr.as_ref() }
            .is_some_and(|one| i32::from(one.sa_family) == libc::AF_INET);
        if is_ipv4 {
            // SAFETY: as above.
            let (address, name) = unsafe {
                let address = one.ifa_addr.cast::<libc::sockaddr_in>().read_unaligned();
                (address, core::ffi::CStr::from_ptr(one.ifa_name))
            };
            let address = Ipv4Addr::from_bits(u32::from_be(address.sin_addr.s_addr));
            found.push((name.to_string_lossy().into_owned(), address));
        }
    }
    // SAFETY: the list is the call's, freed once, and nothing of it is kept.
    unsafe { libc::freeifaddrs(first) };
    Ok(found)
}

/// The number of the interface of this name.
///
/// # Errors
///
/// There is none.
#[cfg(feature = "xdp")]
pub fn interface_number(name: &str) -> io::Result<u32> {
    let name = std::ffi::CString::new(name)?;
    // SAFETY: ends with a zero, and lives until the return.
    match unsafe { libc::if_nametoindex(name.as_ptr()) } {
        0 => Err(io::Error::last_os_error()),
        number => Ok(number),
    }
}

/// The MTU of an interface, by its name.
pub(super) fn interface_mtu(socket: BorrowedFd<'_>, name: &str) -> io::Result<usize> {
    let mut asked = ask_of(name);
    // SAFETY: the kernel reads the name and writes the MTU, both in `asked`, which lives until the return.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFMTU, &raw mut asked) };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has written this field.
    usize::try_from(unsafe { asked.ifr_ifru.ifru_mtu }).map_err(io::Error::other)
}

/// Whether an interface is up and has a carrier.
pub(super) fn is_running(socket: BorrowedFd<'_>, name: &str) -> io::Result<bool> {
    let mut asked = ask_of(name);
    // SAFETY: the kernel reads the name and writes the flags, both in `asked`, which lives until the return.
    if unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFFLAGS, &raw mut asked) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has written this field.
    Ok(i32::from(unsafe { asked.ifr_ifru.ifru_flags }) & libc::IFF_RUNNING != 0)
}

/// The name of an interface's driver, and the address of its device on a bus.
pub(super) fn driver(socket: BorrowedFd<'_>, name: &str) -> io::Result<(String, String)> {
    // SAFETY: integers and bytes: all zero is a value.
    let mut info: DriverInfo = unsafe { zeroed() };
    info.command = ETHTOOL_GDRVINFO;
    let mut asked = ask_of(name);
    asked.ifr_ifru.ifru_data = (&raw mut info).cast();
    // SAFETY: the kernel reads the name, and writes no more than a `DriverInfo` to `info`; both live until the return.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), SIOCETHTOOL, &raw mut asked) };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    let text = |bytes: &[u8]| {
        bytes.iter().take_while(|&&byte| byte != 0).map(|&byte| char::from(byte)).collect()
    };
    Ok((text(&info.driver), text(&info.bus)))
}

/// The Ethernet address of an interface, by its name.
#[cfg(feature = "xdp")]
pub(super) fn mac(socket: BorrowedFd<'_>, name: &str) -> io::Result<[u8; 6]> {
    let mut asked = ask_of(name);
    // SAFETY: the kernel reads the name and writes the address, both in `asked`, which lives until the return.
    if unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFHWADDR, &raw mut asked) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has written this field.
    let address = unsafe { asked.ifr_ifru.ifru_hwaddr.sa_data };
    Ok(core::array::from_fn(|place| {
        let [byte] = address[place].to_be_bytes();
        byte
    }))
}

/// How many receive queues an interface has, by its name.
#[cfg(feature = "xdp")]
pub(super) fn receive_queues(socket: BorrowedFd<'_>, name: &str) -> io::Result<u32> {
    let mut channels = [ETHTOOL_GCHANNELS, 0, 0, 0, 0, 0, 0, 0, 0];
    let mut asked = ask_of(name);
    asked.ifr_ifru.ifru_data = channels.as_mut_ptr().cast();
    // SAFETY: the kernel reads the name, and writes no more than a `struct ethtool_channels`, nine numbers; both live until the return.
    if unsafe { libc::ioctl(socket.as_raw_fd(), SIOCETHTOOL, &raw mut asked) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // `rx_count` and `combined_count`.
    Ok(channels[5] + channels[8])
}

#[cfg(feature = "xdp")]
const ETHTOOL_GCHANNELS: u32 = 0x3c;

/// include/uapi/linux/sockios.h and ethtool.h: `struct ethtool_drvinfo`.
const SIOCETHTOOL: libc::Ioctl = 0x8946;
const ETHTOOL_GDRVINFO: u32 = 3;
#[repr(C)]
struct DriverInfo {
    command: u32,
    driver: [u8; 32],
    versions: [u8; 64],
    bus: [u8; 32],
    rest: [u8; 64],
}
const _: () = assert!(size_of::<DriverInfo>() == 196);

/// A question about an interface.
fn ask_of(name: &str) -> libc::ifreq {
    // SAFETY: a plain C struct of integers and bytes: all zero is a value of it.
    let mut asked: libc::ifreq = unsafe { zeroed() };
    // The last byte stays zero, and ends the name.
    let room = asked.ifr_name.len() - 1;
    for (place, byte) in asked.ifr_name.iter_mut().take(room).zip(name.bytes()) {
        *place = libc::c_char::from_be_bytes([byte]);
    }
    asked
}

#[allow(clippy::cast_possible_truncation, reason = "4")]
const LENGTH_OF_INT: libc::socklen_t = size_of::<libc::c_int>() as libc::socklen_t;
