//! A host with BPF programs, in a network namespace of its own, and the other end of its cable.

use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::UdpSocket;

use anyhow::{Context as _, Result};
use etherparse::PacketBuilder;
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};

use crate::bmv2::{ip, mac_of, read, v4};
use crate::ffi;
use crate::vector::Datagram;

/// The host's address, in a network of 8 bits.
pub const HOST: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 99);
/// Who sends the datagram that marks the end.
const LAST: Ipv4Addr = Ipv4Addr::new(10, 255, 0, 1);
const PATIENCE: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Debug)]
pub struct Cable {
    end: File,
    echo: UdpSocket,
    known: BTreeSet<Ipv4Addr>,
}

impl Cable {
    /// The calling thread is on that host from now on, and on one core, where frames keep their order.
    ///
    /// # Errors
    ///
    /// Without root.
    pub fn new() -> Result<Self> {
        ffi::leave_network().context("a network namespace of its own takes root")?;
        let mut core = CpuSet::new();
        core.set(sched_getcpu());
        sched_setaffinity(None, &core)?;
        ip(&format!("link add card address {} type veth peer name hosts", mac_of(HOST)))?;
        for interface in ["card", "hosts"] {
            ip(&format!("link set {interface} up"))?;
        }
        ip(&format!("address add {HOST}/8 dev card"))?;
        let echo = UdpSocket::bind((HOST, 7))?;
        echo.set_read_timeout(Some(PATIENCE))?;
        let mut cable = Self { end: ffi::frames("hosts", PATIENCE)?, echo, known: BTreeSet::new() };
        cable.knows((LAST, 7).into())?;
        Ok(cable)
    }

    /// The host needs no ARP for this one.
    ///
    /// # Errors
    ///
    /// For IPv6.
    pub fn knows(&mut self, other: SocketAddr) -> Result<()> {
        let other = *v4(other)?.ip();
        if self.known.insert(other) {
            ip(&format!("neighbour replace {other} lladdr {} dev card", mac_of(other)))?;
        }
        Ok(())
    }

    /// Sends a frame; what the host's kernel sends because of it, with right lengths, checksums and Ethernet addresses. What goes on
    /// to a socket is there by then.
    ///
    /// # Errors
    ///
    /// For a frame that is wrong, and when the host is silent.
    pub fn exchange(&mut self, sent: &[u8]) -> Result<Vec<Datagram>> {
        self.end.write_all(sent)?;
        let (from, to) = ((LAST, 7).into(), (HOST, 7).into());
        self.end.write_all(&frame(&Datagram { from, to, bytes: Vec::new() })?)?;
        self.echo.recv(&mut []).context("the host hears nothing any more")?;
        self.echo.send_to(&[], from)?;
        let mut left = Vec::new();
        loop {
            let mut frame = [0; 2_048];
            let len = self.end.read(&mut frame).context("the host sends nothing any more")?;
            if frame[..6] == mac_of(LAST).0 {
                return Ok(left);
            }
            // The kernel speaks IPv6 by itself.
            if frame[12..14] != [0x86, 0xDD] {
                left.push(read(&frame[..len])?);
            }
        }
    }
}

/// The frame of a datagram for the host.
///
/// # Errors
///
/// For IPv6.
pub fn frame(packet: &Datagram) -> Result<Vec<u8>> {
    let (from, to) = (v4(packet.from)?, v4(packet.to)?);
    let builder = PacketBuilder::ethernet2(mac_of(*from.ip()).0, mac_of(HOST).0)
        .ipv4(from.ip().octets(), to.ip().octets(), 64)
        .udp(from.port(), to.port());
    let mut frame = Vec::new();
    builder.write(&mut frame, &packet.bytes)?;
    Ok(frame)
}
