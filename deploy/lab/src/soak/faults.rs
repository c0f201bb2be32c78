//! The faults of the soak test. One is active at a time, and none requires a node to be restarted.
//!
//! Packets are dropped and links are taken down in the kernel, not in the lab's switch. The nodes therefore see send
//! errors and lost carriers, which exercises the paths on which packet buffers can leak.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::Soak;
use super::generators::COUNT;
use crate::action::{Action, Target};
use crate::cli::WireName;
use crate::network::{LinkEnd, LossPoint, Namespaces};

/// The host number of the clients' link.
const CLIENTS: u8 = 0;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Drops this percentage of the packets.
    Loss(LossPoint, u8),
    LinkDown(LinkEnd),
    /// Stops this node with `SIGSTOP`.
    Pause(u8),
    /// Kills the generator with this index.
    KillGenerator(usize),
    KillSwitch,
}

impl Fault {
    /// The key under which the report counts this fault.
    const fn name(self) -> &'static str {
        match self {
            Self::Loss(LossPoint::Bridge, _) => "loss",
            Self::Loss(LossPoint::Clients, _) => "clients-loss",
            Self::LinkDown(LinkEnd::Outer(CLIENTS)) => "clients-link",
            Self::LinkDown(LinkEnd::Outer(_)) => "node-link",
            Self::LinkDown(LinkEnd::Inner(_)) => "own-end",
            Self::Pause(_) => "stop",
            Self::KillGenerator(_) => "generator",
            Self::KillSwitch => "switch",
        }
    }
}

/// Selects faults and their timing from a seed.
pub(super) struct Injector {
    wire: WireName,
    random: StdRng,
    active: Option<Fault>,
    /// When the active fault ends or the next one begins.
    next_change: Instant,
}

impl Injector {
    pub(super) fn new(wire: WireName, seed: u64) -> Self {
        Self {
            wire,
            random: StdRng::seed_from_u64(seed),
            active: None,
            next_change: Instant::now(),
        }
    }

    /// Draws a fault that is possible on this wire. Returns `None` if no node is left.
    fn draw(&mut self, nodes: &[u8]) -> Option<Fault> {
        let node = *nodes.get(self.random.random_range(0..nodes.len().max(1)))?;
        let percent = self.random.random_range(5..=30);
        let mut faults = vec![
            Fault::LinkDown(LinkEnd::Outer(CLIENTS)),
            Fault::Pause(node),
            Fault::KillGenerator(self.random.random_range(0..COUNT)),
        ];
        // A fault that is listed twice is twice as likely.
        if self.wire == WireName::Vhost {
            let loss = Fault::Loss(LossPoint::Clients, percent);
            faults.extend([loss, Fault::KillSwitch, Fault::KillSwitch]);
        } else {
            let loss = Fault::Loss(LossPoint::Bridge, percent);
            let link = Fault::LinkDown(LinkEnd::Outer(node));
            faults.extend([loss, loss, link, link]);
        }
        // On kernel UDP, taking a node's own interface down would also delete its multicast route.
        if self.wire == WireName::AfPacket {
            faults.push(Fault::LinkDown(LinkEnd::Inner(node)));
        }
        Some(faults[self.random.random_range(0..faults.len())])
    }
}

impl Soak {
    /// Begins or ends a fault if that is due. Faults and the pauses between them last 1 to 4 seconds.
    pub(super) fn advance_faults(&mut self) -> anyhow::Result<()> {
        if Instant::now() < self.injector.next_change {
            return Ok(());
        }
        if self.injector.active.is_some() {
            self.end_fault();
        } else if let Some(fault) = self.injector.draw(&self.lab.view.living()) {
            self.inject(fault).with_context(|| format!("cannot inject `{}`", fault.name()))?;
            self.observed.count(fault.name());
            self.injector.active = Some(fault);
        }
        let seconds = self.injector.random.random_range(1..=4);
        self.injector.next_change = Instant::now() + Duration::from_secs(seconds);
        Ok(())
    }

    /// Ends the active fault, if there is one.
    pub(super) fn end_fault(&mut self) {
        if let Some(fault) = self.injector.active.take()
            && let Err(error) = self.undo(fault)
        {
            self.observed.fail(format!("cannot undo `{}`: {error:#}", fault.name()));
        }
    }

    fn inject(&mut self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Loss(point, percent) => self.namespaces()?.start_loss(point, percent),
            Fault::LinkDown(end) => self.namespaces()?.set_link(end, false),
            Fault::Pause(node) => self.act(&Action::Pause { node: Target::Node(node) }),
            Fault::KillGenerator(index) => self.generators.kill(index),
            Fault::KillSwitch => self.act(&Action::Kill { node: Target::Switch }),
        }
    }

    fn undo(&mut self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Loss(point, _) => self.namespaces()?.stop_loss(point),
            Fault::LinkDown(end) => self.namespaces()?.set_link(end, true),
            Fault::Pause(node) => self.act(&Action::Resume { node: Target::Node(node) }),
            Fault::KillGenerator(_) => self.generators.start_missing(&self.lab),
            Fault::KillSwitch => self.act(&Action::Restart { node: Target::Switch }),
        }
    }

    fn act(&mut self, action: &Action) -> anyhow::Result<()> {
        self.lab.act(action).map(drop)
    }

    fn namespaces(&self) -> anyhow::Result<&Namespaces> {
        self.lab.view.state.namespaces.as_ref().context("the lab has no namespaces")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_wire_gets_the_faults_that_are_possible_on_it() {
        let drawn = |wire| {
            let mut injector = Injector::new(wire, 1);
            let names: BTreeSet<&str> =
                (0..200).map(|_| injector.draw(&[1, 3]).unwrap().name()).collect();
            Vec::from_iter(names).join(" ")
        };
        assert_eq!(drawn(WireName::AfPacket), "clients-link generator loss node-link own-end stop");
        assert_eq!(drawn(WireName::Udp), "clients-link generator loss node-link stop");
        assert_eq!(drawn(WireName::Vhost), "clients-link clients-loss generator stop switch");
        assert!(Injector::new(WireName::Udp, 1).draw(&[]).is_none());
    }
}
