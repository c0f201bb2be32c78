//! The program in `p4/` on BMv2's `simple_switch`, which has a network namespace of its own with one cable: all hosts are at its other end.
//!
//! Behind each packet goes an ARP question for the switch's own address, so that what left before the answer is all that left.

use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use core::time::Duration;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use anyhow::{Context as _, Result, ensure};
use dataplane::net::MacAddress;
use etherparse::{NetHeaders, PacketHeaders, TransportHeader};
use p4_control::bmv2::{Runtime, TICK};
use p4_control::plan::Plan;

use crate::ffi;
use crate::run::{Implementation, Refused, Setup};
use crate::topology::{self, Topology};
use crate::vector::Datagram;

/// Who asks by ARP.
const ASKER: MacAddress = MacAddress([2, 0, 0, 0, 0, 1]);
/// Ethernet's type for it, and the beginning of a question for an IPv4 address.
const ARP: [u8; 10] = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4, 0, 1];
/// Its Thrift port, in a namespace of its own.
const THRIFT: u16 = 9_090;
/// Where it tells of its start, to nobody; there, too.
const NOTIFICATIONS: &str = "tcp://127.0.0.1:9092";
/// Longest wait for the answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Debug)]
pub struct Bmv2 {
    program: PathBuf,
    running: Option<Running>,
    topology: Topology,
}

#[derive(Debug)]
struct Running {
    process: Child,
    runtime: Runtime,
    cable: File,
}

impl Bmv2 {
    /// Runs this compiled program. The calling thread leaves its network namespace.
    ///
    /// # Errors
    ///
    /// Without the rights of root.
    pub fn new(program: &Path) -> Result<Self> {
        ffi::leave_network().context("a network namespace of its own takes root")?;
        for line in ["link set lo up", "link add switch type veth peer name hosts"] {
            ip(line)?;
        }
        fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1").ok();
        for interface in ["switch", "hosts"] {
            fs::write(format!("/proc/sys/net/ipv6/conf/{interface}/disable_ipv6"), "1").ok();
            ip(&format!("link set {interface} up"))?;
        }
        Ok(Self { program: program.to_owned(), running: None, topology: Topology::default() })
    }

    fn power_on(&mut self) -> Result<()> {
        self.running = None;
        let thrift = THRIFT.to_string();
        let mut process = Command::new("simple_switch")
            .args(["-i", "0@switch", "--log-level", "off", "--thrift-port", &thrift])
            .args(["--notifications-addr", NOTIFICATIONS])
            .arg(&self.program)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("simple_switch")?;
        let runtime = (0..100).find_map(|_| {
            thread::sleep(Duration::from_millis(20));
            std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, THRIFT)).ok()?;
            Runtime::connect(THRIFT).ok()
        });
        let Some(runtime) = runtime else {
            let _ = process.kill();
            let _ = process.wait();
            anyhow::bail!("simple_switch does not start: {}", self.program.display());
        };
        let cable = ffi::frames("hosts", PATIENCE)?;
        self.running = Some(Running { process, runtime, cable });
        Ok(())
    }
}

impl Implementation for Bmv2 {
    fn start(&mut self, at: SocketAddr, setup: &Setup) -> Result<()> {
        if self.running.is_none() || self.topology.has(at) {
            self.power_on()?;
        }
        let fabric = self.topology.add(at, setup)?;
        let running = self.running.as_mut().context("it was started")?;
        running.runtime.apply(&Plan::of(&fabric, TICK)?).map(drop)
    }

    fn take(&mut self, packet: &Datagram) -> Result<Vec<Datagram>> {
        let running = self.running.as_mut().context("no switch was started")?;
        running.cable.write_all(&topology::frame(packet)?)?;
        let own = self.topology.address()?.octets();
        let (nobody, padding) = ([0xFF; 6], [0; 18]);
        let question = [&nobody[..], &ASKER.0, &ARP, &ASKER.0, &[0; 4], &nobody, &own, &padding];
        running.cable.write_all(&question.concat())?;
        let mut left = Vec::new();
        loop {
            let mut frame = [0; 2_048];
            let len =
                running.cable.read(&mut frame).context("the switch passes nothing on any more")?;
            if frame[12..14] == ARP[..2] {
                return Ok(left);
            }
            left.push(topology::datagram(&frame[..len])?);
        }
    }

    fn wait(&mut self, time: Duration) -> Result<Vec<Datagram>> {
        thread::sleep(time);
        Ok(Vec::new())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A datagram from its frame, whose addresses and checksums must be right.
pub(crate) fn read(frame: &[u8]) -> Result<Datagram> {
    let headers = PacketHeaders::from_ethernet_slice(frame)?;
    let (Some(NetHeaders::Ipv4(ip, _)), Some(TransportHeader::Udp(udp)), Some(link)) = (
        &headers.net,
        &headers.transport,
        headers.link.and_then(etherparse::LinkHeader::ethernet2),
    ) else {
        anyhow::bail!("no datagram: {frame:02x?}");
    };
    ensure!(ip.header_checksum == ip.calc_header_checksum(), "a wrong IPv4 checksum: {frame:02x?}");
    let to = Ipv4Addr::from(ip.destination);
    ensure!(link.destination == mac_of(to).0, "{to} is at another Ethernet address: {frame:02x?}");
    let bytes = headers.payload.slice();
    ensure!(bytes.len() + 8 == usize::from(udp.length), "a wrong length: {frame:02x?}");
    ensure!(
        udp.checksum == 0 || udp.checksum == udp.calc_checksum_ipv4(ip, bytes)?,
        "a wrong UDP checksum: {frame:02x?}"
    );
    Ok(Datagram {
        from: SocketAddrV4::new(ip.source.into(), udp.source_port).into(),
        to: SocketAddrV4::new(to, udp.destination_port).into(),
        bytes: bytes.to_vec(),
    })
}

pub(crate) fn mac_of(address: Ipv4Addr) -> MacAddress {
    if address.is_multicast() {
        return MacAddress::of_group(address);
    }
    let [a, b, c, d] = address.octets();
    MacAddress([2, 1, a, b, c, d])
}

pub(crate) fn v4(address: SocketAddr) -> Result<SocketAddrV4> {
    match address {
        SocketAddr::V4(address) => Ok(address),
        SocketAddr::V6(_) => Err(Refused("the program knows IPv4 only").into()),
    }
}

pub(crate) fn ip(line: &str) -> Result<()> {
    let done = Command::new("ip").args(line.split(' ')).output().context("ip")?;
    ensure!(done.status.success(), "ip {line}: {}", String::from_utf8_lossy(&done.stderr));
    Ok(())
}
