//! The XDP program that redirects a node's datagrams to its rings (`to_node.bpf.c`). It is detached when the process
//! ends, even if the process is killed.
//!
//! The compiled program is in the repository, so a build needs no clang. `deploy/bpf.sh` regenerates it, and CI checks
//! it.
//!
//! A sender on the same machine leaves the UDP checksum to an offload that never runs. In generic mode, the program
//! passes such packets to the socket, because they may also be unsegmented batches (`UDP_SEGMENT`).

use core::net::{IpAddr, SocketAddr};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use aya::maps::{HashMap, MapError, XskMap};
use aya::programs::{ProgramError, Xdp, XdpMode};
use aya::{Ebpf, EbpfError, include_bytes_aligned};

use crate::bpf::flatten_error;

/// The program, attached to one interface.
#[derive(Debug)]
pub(super) struct Program {
    loaded: Ebpf,
    /// Whether it runs in the driver, before the kernel allocates a socket buffer. Otherwise it runs in generic mode.
    pub(super) native: bool,
}

impl Program {
    /// Loads the program and attaches it to the interface with this index. It redirects nothing yet.
    pub(super) fn attach(interface: u32) -> io::Result<Self> {
        let mut loaded = Ebpf::load(include_bytes_aligned!("to_node.bpf.o")).map_err(of_load)?;
        let mut attach = |name, mode| {
            let program = loaded.program_mut(name).ok_or(io::ErrorKind::NotFound)?;
            let program: &mut Xdp = program.try_into().map_err(of_program)?;
            program.load().map_err(of_program)?;
            program.attach(interface, mode).map(drop).map_err(of_program)
        };
        let native = attach("to_node", XdpMode::Driver).is_ok();
        if !native {
            attach("to_node_generic", XdpMode::Skb)?;
        }
        Ok(Self { loaded, native })
    }

    /// Sets the socket for the NIC queue with this number.
    pub(super) fn give(&mut self, queue: u32, socket: BorrowedFd<'_>) -> io::Result<()> {
        let map = self.loaded.map_mut("queues").ok_or(io::ErrorKind::NotFound)?;
        let mut queues = XskMap::try_from(map).map_err(of_map)?;
        queues.set(queue, socket.as_raw_fd(), 0).map_err(of_map)
    }

    /// Starts redirecting the packets for this address.
    pub(super) fn listen(&mut self, address: SocketAddr) -> io::Result<()> {
        match address.ip() {
            IpAddr::V4(ip) => self.insert::<8>("addresses", &ip.octets(), address.port()),
            IpAddr::V6(ip) => self.insert::<20>("addresses6", &ip.octets(), address.port()),
        }
    }

    /// The key of `LEN` bytes consists of the address, the port and two zeros.
    fn insert<const LEN: usize>(&mut self, map: &str, ip: &[u8], port: u16) -> io::Result<()> {
        let map = self.loaded.map_mut(map).ok_or(io::ErrorKind::NotFound)?;
        let mut addresses: HashMap<_, [u8; LEN], u32> = HashMap::try_from(map).map_err(of_map)?;
        let mut key = [0; LEN];
        key[..LEN - 2].copy_from_slice(&[ip, &port.to_be_bytes()].concat());
        addresses.insert(&key, &1, 0).map_err(of_map)
    }
}

fn of_load(error: EbpfError) -> io::Error {
    flatten_error(&error)
}

fn of_program(error: ProgramError) -> io::Error {
    flatten_error(&error)
}

fn of_map(error: MapError) -> io::Error {
    flatten_error(&error)
}
