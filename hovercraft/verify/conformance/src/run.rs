//! Holds an implementation to a vector.

use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use hovercraft::middlebox::{Sent, Settings};
use hovercraft::switch::Switch;
use hovercraft::wire::{self, NodeMessage};
use thiserror::Error;

use crate::vector::{Datagram, Step, Vector};
use crate::words::words;

/// Whatever takes packets and lets others out.
pub trait Implementation {
    /// A switch, fresh, at this address.
    ///
    /// # Errors
    ///
    /// [`Refused`] when it cannot be such a one; anything else when it cannot be started.
    fn start(&mut self, at: SocketAddr, setup: &Setup) -> Result<()>;

    /// A packet for one; what leaves at once.
    ///
    /// # Errors
    ///
    /// When it does not work any more.
    fn take(&mut self, packet: &Datagram) -> Result<Vec<Datagram>>;

    /// Time passes; what leaves meanwhile.
    ///
    /// # Errors
    ///
    /// When it does not work any more.
    fn wait(&mut self, time: Duration) -> Result<Vec<Datagram>>;
}

/// What a switch has to be told before any packet comes: some learn it from the packets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Setup {
    /// Of a middlebox; none: an aggregator alone.
    pub settings: Option<Settings>,
    /// Id and address of everybody whom an order names.
    pub members: Vec<(u8, SocketAddr)>,
    /// Everybody who sends or gets packets.
    pub hosts: Vec<SocketAddr>,
}

/// An implementation cannot do what is asked of it, by its nature.
#[derive(Clone, Copy, Debug, Error)]
#[error("{0}")]
pub struct Refused(pub &'static str);

/// Where an implementation left the vector.
#[derive(Clone, Debug)]
pub struct Difference {
    /// Place of the step, from 0, and the step.
    pub step: (usize, String),
    /// What should have left and did not.
    pub missing: Vec<Datagram>,
    /// What should not have.
    pub unexpected: Vec<Datagram>,
}

/// Plays a vector to an implementation.
///
/// # Errors
///
/// The first [`Difference`]; and what [`Implementation`]'s functions say.
pub fn check(vector: &Vector, with: &mut impl Implementation) -> Result<()> {
    let mut started = BTreeMap::new();
    for (place, step) in vector.steps.iter().enumerate() {
        let left = match step {
            Step::Switch(at, settings) => {
                let setup = Setup::of(vector, *at, settings.clone());
                with.start(*at, &setup)?;
                started.insert(*at, setup);
                Vec::new()
            }
            Step::Reset(at) => {
                with.start(*at, &started[at])?;
                Vec::new()
            }
            Step::In(packet) => with.take(packet)?,
            Step::Wait(time) => with.wait(*time)?,
            Step::Out(_) => continue,
        };
        let wanted = vector.steps[place + 1..].iter().map_while(|step| match step {
            Step::Out(packet) => Some(packet),
            _ => None,
        });
        Difference::between(wanted, left, || (place, step.to_string()))?;
    }
    Ok(())
}

impl Setup {
    /// For the switch at this address of a vector.
    fn of(vector: &Vector, at: SocketAddr, settings: Option<Settings>) -> Self {
        let (mut members, mut hosts) = (BTreeMap::new(), BTreeSet::new());
        for step in &vector.steps {
            let Step::In(packet) = step else { continue };
            hosts.insert(packet.from);
            let said = wire::parse(&packet.bytes, None).ok().filter(|_| packet.to == at);
            if let Some((_, NodeMessage::Configure(order))) = said {
                let voters = order.voters.iter();
                members.extend(voters.map(|one| (one.member.id.number(), one.address.socket())));
            }
        }
        hosts.extend(members.values().copied());
        hosts.extend(settings.iter().flat_map(|settings| settings.servers.iter().copied()));
        let members = members.into_iter().collect();
        Self { settings, members, hosts: hosts.into_iter().collect() }
    }
}

impl Difference {
    /// None when the same left in any order.
    ///
    /// # Errors
    ///
    /// The difference.
    pub fn between<'a>(
        wanted: impl IntoIterator<Item = &'a Datagram>,
        mut left: Vec<Datagram>,
        step: impl FnOnce() -> (usize, String),
    ) -> Result<(), Box<Self>> {
        let mut missing = Vec::new();
        for wanted in wanted {
            match left.iter().position(|packet| packet == wanted) {
                Some(at) => _ = left.swap_remove(at),
                None => missing.push(wanted.clone()),
            }
        }
        if missing.is_empty() && left.is_empty() {
            return Ok(());
        }
        Err(Box::new(Self { step: step(), missing, unexpected: left }))
    }
}

impl core::error::Error for Difference {}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "step {}: {}", self.step.0 + 1, self.step.1)?;
        for (what, packets) in [("missing", &self.missing), ("unexpected", &self.unexpected)] {
            for packet in packets {
                write!(f, "\n  {what}: {packet}  # {}", words(&packet.bytes))?;
            }
        }
        Ok(())
    }
}

/// The switch in Rust, in this process.
#[derive(Debug, Default)]
pub struct Software {
    now: Duration,
    switches: BTreeMap<SocketAddr, Switch>,
}

impl Software {
    /// A switch, fresh, at this address.
    pub fn put(&mut self, at: SocketAddr, settings: Option<&Settings>) {
        self.switches.insert(at, Switch::new(None, settings.cloned()));
    }

    /// A packet for one; what leaves at once.
    pub fn feed(&mut self, packet: &Datagram) -> Vec<Datagram> {
        let mut left = Vec::new();
        if let Some(switch) = self.switches.get_mut(&packet.to) {
            let mut send = |sent: Sent<'_>| keep(&mut left, packet.to, sent);
            switch.receive(self.now, packet.from, &packet.bytes, &mut send);
        }
        left
    }

    /// Time passes; what leaves meanwhile.
    pub fn pass(&mut self, time: Duration) -> Vec<Datagram> {
        self.now += time;
        let mut left = Vec::new();
        for (&at, switch) in &mut self.switches {
            switch.tick(self.now, &mut |sent: Sent<'_>| keep(&mut left, at, sent));
        }
        left
    }
}

impl Implementation for Software {
    fn start(&mut self, at: SocketAddr, setup: &Setup) -> Result<()> {
        self.put(at, setup.settings.as_ref());
        Ok(())
    }

    fn take(&mut self, packet: &Datagram) -> Result<Vec<Datagram>> {
        Ok(self.feed(packet))
    }

    fn wait(&mut self, time: Duration) -> Result<Vec<Datagram>> {
        Ok(self.pass(time))
    }
}

pub(crate) fn keep(left: &mut Vec<Datagram>, own: SocketAddr, sent: Sent<'_>) {
    let from = sent.from.unwrap_or(own);
    left.extend(sent.to.iter().map(|&to| Datagram { from, to, bytes: sent.bytes.to_vec() }));
}
