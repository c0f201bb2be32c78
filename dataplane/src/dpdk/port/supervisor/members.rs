//! Recovers a member of a bond that was reset or removed, while the other members carry the traffic.
//!
//! DPDK's bond ignores both events. The supervisor takes the member out of the bond, removes its device, and keeps
//! trying to add it again (P2). The queues pause only while the list of members changes.

use core::sync::atomic::Ordering;
use core::time::Duration;
use std::io;

use super::{GRACE, RETRY, RETRY_MAX, Shared};
use crate::dpdk::port::ffi::{self, Events, PortId};
use crate::dpdk::port::{start, vfio};

/// Empty for a port that is no bond.
pub(super) struct Members(Vec<Member>);

struct Member {
    name: String,
    /// The device string.
    line: String,
    bus: String,
    kernel_driver: Option<String>,
    /// Leaked, because DPDK keeps a pointer to it.
    events: &'static Events,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    InBond(PortId),
    Lost { retry_at: Duration, pause: Duration },
}

impl Members {
    pub(super) fn of(bond: &Shared) -> Self {
        let _held = bond.control();
        let ports = bond.gate.port().filter(|_| bond.first.setup.is_bond).map(ffi::members);
        Self(ports.into_iter().flatten().filter_map(Member::new).collect())
    }

    pub(super) fn supervise(&mut self, bond: &Shared, now: Duration) {
        for member in &mut self.0 {
            let lost = |pause| State::Lost { retry_at: now + pause, pause };
            member.state = match member.state {
                State::InBond(port) if member.remove_if_lost(bond, port) => lost(RETRY),
                State::Lost { retry_at, pause } if now >= retry_at && member.has_its_driver() => {
                    member.recover(bond).map_or(lost(RETRY_MAX.min(2 * pause)), State::InBond)
                }
                unchanged => unchanged,
            };
        }
    }
}

impl Member {
    /// `None` for a port that shares its device with others. Removing the device would close those too.
    fn new(port: PortId) -> Option<Self> {
        let (line, bus) = ffi::given(port).ok()?;
        let name = line.split(',').next()?.to_owned();
        ffi::find(&name).ok().filter(|&found| found == port)?;
        let (kernel_driver, events) = (vfio::kernel_driver(&name), Box::leak(Box::default()));
        let member = Self { name, line, bus, kernel_driver, events, state: State::InBond(port) };
        member.listen(port);
        Some(member)
    }

    /// The bond does not request its members' removal interrupts, so only the bus reports a removal.
    fn listen(&self, port: PortId) {
        let _unable = ffi::listen(port, &self.name, false, self.events);
    }

    fn has_its_driver(&self) -> bool {
        vfio::kernel_driver(&self.name) == self.kernel_driver
    }

    /// Returns whether the member was removed. The last member stays until another has returned, because an empty bond
    /// would go on polling the closed port.
    fn remove_if_lost(&self, bond: &Shared, port: PortId) -> bool {
        if !self.events.removed.load(Ordering::Acquire) {
            return false;
        }
        let _held = bond.control();
        let has_another = bond.gate.port().is_some_and(|it| ffi::members(it).len() > 1);
        if !has_another || change(bond, |it| ffi::remove_member(it, port)).is_err() {
            return false;
        }
        bond.losses.fetch_add(1, Ordering::Relaxed);
        bond.save_stats(port);
        // The driver's handler may still run on the EAL's interrupt thread.
        std::thread::sleep(GRACE);
        ffi::stop(port);
        let _gone_already = ffi::detach(&self.bus, &self.name);
        true
    }

    fn recover(&self, bond: &Shared) -> io::Result<PortId> {
        let _held = bond.control();
        self.events.removed.store(false, Ordering::Release);
        let added = ffi::attach(&self.line).and_then(|()| ffi::find(&self.name)).and_then(|port| {
            self.listen(port);
            change(bond, |it| ffi::add_member(it, port)).map(|()| port)
        });
        let port = added.inspect_err(|_| drop(ffi::detach(&self.bus, &self.name)))?;
        // As at the start, an error does not mean that the VLAN is missing.
        let _refused = bond.first.setup.vlan_filter.map(|vlan| ffi::allow_vlan(port, vlan));
        bond.returns.fetch_add(1, Ordering::Relaxed);
        Ok(port)
    }
}

/// Changes the list of members while no queue is in use. The caller holds `control`.
fn change(bond: &Shared, call: impl FnOnce(PortId) -> io::Result<()>) -> io::Result<()> {
    let port = bond.gate.shut().ok_or(io::ErrorKind::NotFound)?;
    let result = call(port);
    // The bond does not pass its multicast mode on to a new member, or to the successor of a removed one.
    for member in ffi::members(port) {
        start::hear(member, &bond.config, false);
    }
    bond.gate.open(port);
    result
}
