//! The switch in XDP, on a real interface, with the switch in Rust behind it as in `hovercraft-switch --in-kernel`.

use core::net::SocketAddr;
use core::sync::atomic::Ordering::Relaxed;
use core::time::Duration;
use std::collections::BTreeMap;
use std::net::UdpSocket;

use anyhow::{Context as _, Result};
use hovercraft::middlebox::Sent;
use hovercraft::switch::Switch;
use hovercraft::wire::PACKET_MAX;
use hovercraft_kernel::switch::{Card, Front, TOTALS};

use crate::cable::{Cable, HOST, frame};
use crate::run::{Implementation, Setup, keep};
use crate::vector::Datagram;

/// See the module.
#[derive(Debug)]
pub struct Xdp {
    cable: Cable,
    card: Card,
    now: Duration,
    switches: BTreeMap<SocketAddr, (UdpSocket, Front, Switch)>,
    /// Longer datagrams are the process' own, for switches that start from now on.
    pub longest: usize,
}

impl Xdp {
    /// On the host of this cable.
    ///
    /// # Errors
    ///
    /// What the kernel refused.
    pub fn new(cable: Cable) -> Result<Self> {
        let card = Card::attach(HOST.into())?;
        Ok(Self {
            cable,
            card,
            now: Duration::ZERO,
            switches: BTreeMap::new(),
            longest: PACKET_MAX,
        })
    }

    /// Packets that never came to the process.
    #[must_use]
    pub fn taken(&self) -> u64 {
        self.card.program().shared()[TOTALS[0].1].load(Relaxed)
    }

    /// A total of all switches: the program's part, and the process'.
    #[must_use]
    pub fn total(&self, name: &str) -> (u64, u64) {
        self.switches.values().fold((0, 0), |sum, (_, front, switch)| {
            let own = switch.totals().find(|total| total.0 == name).map_or(0, |total| total.1);
            (sum.0 + front.total(name), sum.1 + own)
        })
    }
}

impl Implementation for Xdp {
    fn start(&mut self, at: SocketAddr, setup: &Setup) -> Result<()> {
        // A child that another thread starts may hold a socket for a moment: none is bound twice.
        let socket =
            self.switches.remove(&at).map_or_else(|| UdpSocket::bind(at), |old| Ok(old.0))?;
        socket.set_nonblocking(true)?;
        setup.hosts.iter().try_for_each(|&host| self.cable.knows(host))?;
        let front = self.card.front(at, setup.settings.as_ref(), self.longest)?;
        self.switches.insert(at, (socket, front, Switch::new(None, setup.settings.clone())));
        Ok(())
    }

    fn take(&mut self, packet: &Datagram) -> Result<Vec<Datagram>> {
        let (socket, front, switch) =
            self.switches.get_mut(&packet.to).context("no switch is there")?;
        self.card.set_time(self.now);
        let mut left = self.cable.exchange(&frame(packet)?)?;
        let mut bytes = [0; 2_048];
        while let Ok((len, from)) = socket.recv_from(&mut bytes) {
            let mut send = |sent: Sent<'_>| keep(&mut left, packet.to, sent);
            front.receive(switch, self.now, from, &bytes[..len], &mut send);
        }
        Ok(left)
    }

    fn wait(&mut self, time: Duration) -> Result<Vec<Datagram>> {
        self.now += time;
        let mut left = Vec::new();
        for (&at, (_, _, switch)) in &mut self.switches {
            switch.tick(self.now, &mut |sent: Sent<'_>| keep(&mut left, at, sent));
        }
        Ok(left)
    }
}
