//! The BPF program on a card that gives a node its datagrams (`to_node.bpf.c`). It is gone with the process, however that ends.

use core::net::SocketAddrV4;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use aya::maps::{HashMap, MapError, XskMap};
use aya::programs::{ProgramError, Xdp, XdpMode};
use aya::{Ebpf, EbpfError, include_bytes_aligned};

use crate::bpf::told;

/// On one interface.
#[derive(Debug)]
pub(super) struct Program {
    loaded: Ebpf,
    /// By the card's driver, before the kernel makes a packet of it; else a step later.
    pub(super) native: bool,
}

impl Program {
    /// Loads it and attaches it to the interface of this number. Nothing is given to anybody yet.
    pub(super) fn attach(interface: u32) -> io::Result<Self> {
        let mut loaded = Ebpf::load(include_bytes_aligned!("to_node.bpf.o")).map_err(of_load)?;
        let mut attach = |name, mode| {
            let program = loaded.program_mut(name).ok_or(io::ErrorKind::NotFound)?;
            let program: &mut Xdp = program.try_into().map_err(of_program)?;
            program.load().map_err(of_program)?;
            program.attach_to_if_index(interface, mode).map(drop).map_err(of_program)
        };
        let native = attach("to_node", XdpMode::Driver).is_ok();
        if !native {
            attach("to_node_generic", XdpMode::Skb)?;
        }
        Ok(Self { loaded, native })
    }

    /// What comes to the card's queue of this number goes to this socket.
    pub(super) fn give(&mut self, queue: u32, socket: BorrowedFd<'_>) -> io::Result<()> {
        let map = self.loaded.map_mut("queues").ok_or(io::ErrorKind::NotFound)?;
        let mut queues = XskMap::try_from(map).map_err(of_map)?;
        queues.set(queue, socket.as_raw_fd(), 0).map_err(of_map)
    }

    /// From now on what comes to this address is given.
    pub(super) fn listen(&mut self, address: SocketAddrV4) -> io::Result<()> {
        let map = self.loaded.map_mut("addresses").ok_or(io::ErrorKind::NotFound)?;
        let mut addresses: HashMap<_, [u8; 8], u32> = HashMap::try_from(map).map_err(of_map)?;
        let ([a, b, c, d], [high, low]) = (address.ip().octets(), address.port().to_be_bytes());
        addresses.insert([a, b, c, d, high, low, 0, 0], 1, 0).map_err(of_map)
    }
}

fn of_load(error: EbpfError) -> io::Error {
    told(&error)
}

fn of_program(error: ProgramError) -> io::Error {
    told(&error)
}

fn of_map(error: MapError) -> io::Error {
    told(&error)
}
