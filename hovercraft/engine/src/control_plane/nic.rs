//! Watches the node's NIC: its link, and queues that send or receive nothing. The control thread calls it once a
//! second.
//!
//! Each problem is logged when it begins and when it ends, and `hovercraft-ctl health` shows it in between.

use core::fmt;
use core::time::Duration;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

#[cfg(feature = "dpdk")]
use dataplane::dpdk::port::{PortWatch, Stall};
use dataplane::udp::{interface_of, link_is_up};
use hovercraft_health::check::Check;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use tracing::{info, warn};

use super::handle::Handle;
use crate::admin_client::responses::Problem;
use crate::data_path::network::{PEER, UNKNOWN};
use crate::http::metrics::describe;

/// Number of checks in which an AF_XDP ring dropped packets and sent none, before that is reported.
const DROPPING_LOOKS: u32 = 3;

fn link_down(name: &str) -> Problem {
    let remedy = "Check the cable, the transceiver and the switch port.";
    Problem::new(Check::Link, format!("the link of {name} is down"), remedy)
}

/// The current problems, readable from any thread.
#[derive(Debug, Default)]
pub(crate) struct Problems {
    all: Mutex<Vec<Problem>>,
    /// The members of a DPDK bond that have no link. The node still serves, so that is no [`Problem`].
    members_down: AtomicU64,
}

impl Problems {
    pub(crate) fn all(&self) -> MutexGuard<'_, Vec<Problem>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For `/metrics`.
    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let count = |check| self.all().iter().filter(|it| it.check() == check).count() as u64;
        let help = "1 while the NIC is present and its link is up";
        describe(encoder, "link_up", help, MetricType::Gauge)?
            .encode_gauge(&u64::from(count(Check::Link) == 0))?;
        let help = "Queues of the NIC that send or receive nothing although they should";
        describe(encoder, "nic_queues_stalled", help, MetricType::Gauge)?
            .encode_gauge(&count(Check::NicQueue))?;
        let help = "Members of the DPDK bond that have no link";
        describe(encoder, "bond_members_down", help, MetricType::Gauge)?
            .encode_gauge(&self.members_down.load(Relaxed))
    }
}

/// Detects that expected events have been missing for a while.
#[derive(Debug, Default)]
struct Silence(Option<Instant>);

impl Silence {
    fn exceeds(&mut self, patience: Duration, is_silent: bool, now: Instant) -> bool {
        self.0 = is_silent.then(|| self.0.unwrap_or(now));
        self.0.is_some_and(|since| now > since + patience)
    }
}

/// The control thread's state between two checks.
#[derive(Debug, Default)]
pub(crate) struct Watcher {
    #[cfg(feature = "dpdk")]
    port: Option<(PortWatch, u64)>,
    /// The AF_XDP counters at the last check: received, sent and dropped.
    rings: [u64; 3],
    ring_silence: Silence,
    dropping_looks: u32,
    offload_silence: Silence,
}

impl Watcher {
    #[cfg(feature = "dpdk")]
    pub(crate) fn of_port(port: Option<PortWatch>) -> Self {
        Self { port: port.map(|port| (port, 0)), ..Self::default() }
    }

    pub(crate) fn look(&mut self, handle: &Handle, now: Instant) {
        let found =
            self.of_dpdk(&handle.boards().nic).unwrap_or_else(|| self.of_kernel(handle, now));
        let before = core::mem::replace(&mut *handle.boards().nic.all(), found.clone());
        for ended in before.iter().filter(|old| !found.contains(old)) {
            match ended.check() {
                Check::Link if found.iter().any(|new| new.check() == Check::Link) => {}
                Check::Link => info!("the link is up"),
                _ => info!("no longer the case: {}", ended.trouble),
            }
        }
        for Problem { trouble, remedy, .. } in found.iter().filter(|new| !before.contains(new)) {
            warn!("{trouble}. {remedy}");
        }
    }

    #[cfg(not(feature = "dpdk"))]
    fn of_dpdk(&mut self, _: &Problems) -> Option<Vec<Problem>> {
        None
    }

    #[cfg(feature = "dpdk")]
    fn of_dpdk(&mut self, board: &Problems) -> Option<Vec<Problem>> {
        let (port, seen) = self.port.as_mut()?;
        let (name, changes) = (port.name(), port.link_changes());
        let missed = changes - core::mem::replace(seen, changes);
        if missed > 1 {
            warn!("the link of {name} changed {missed} times since the last check");
        }
        let down = u64::from(port.members_down());
        match (board.members_down.swap(down, Relaxed) == down, down) {
            (true, _) => {}
            (false, 0) => info!("all members of the bond {name} have a link"),
            (false, _) => warn!("the bond {name} has no link on {down} of its members"),
        }
        Some(if !port.is_present() {
            let remedy = "The node uses it again when it returns with the same kernel driver.";
            vec![Problem::new(Check::Link, format!("the NIC {name} was removed or reset"), remedy)]
        } else if !port.is_up() {
            vec![link_down(name)]
        } else {
            port.stalls().into_iter().map(|stall| stalled(name, stall)).collect()
        })
    }

    fn of_kernel(&mut self, handle: &Handle, now: Instant) -> Vec<Problem> {
        let plan = handle.plan();
        // A follower receives heartbeats, and a leader with followers their answers. They come through the NIC if no
        // member is local.
        let expects_packets = || {
            let numbers = handle.boards().network.read();
            let own = plan.member.id;
            let depths = numbers.iter().filter(|(name, _)| *name == PEER[0]).enumerate();
            let mut followers = depths.filter(|(place, _)| *place != own.place());
            let mut others = plan.group.members.iter().filter(|member| member.id != own);
            (![0, u64::from(own.number())].contains(&numbers.get("leader"))
                || followers.any(|(_, (_, depth))| depth != UNKNOWN))
                && others.all(|member| interface_of(member.data.ip()).is_none())
        };
        let patience = 2 * plan.group.timing.election_max + Duration::from_secs(2);
        if let Some(kernel) = handle.boards().kernel.get() {
            let is_silent = kernel.offload_saw_nothing() && expects_packets();
            kernel.set_bypassed(self.offload_silence.exceeds(patience, is_silent, now));
        }
        let name = interface_of(plan.member.data.ip());
        if let Some(name) = name.filter(|name| link_is_up(name) == Some(false)) {
            return vec![link_down(&name)];
        }
        let Some(card) = &plan.card else { return Vec::new() };
        let boards = [handle.boards().network.read(), handle.boards().application.read()];
        let totals = ["rings_received", "rings_sent", "rings_dropped"]
            .map(|name| boards.iter().map(|board| board.get(name)).sum());
        self.of_rings(card, totals, expects_packets().then_some(patience), now)
    }

    /// `patience` is the longest time between two packets, while any are expected.
    fn of_rings(
        &mut self,
        card: &str,
        totals: [u64; 3],
        patience: Option<Duration>,
        now: Instant,
    ) -> Vec<Problem> {
        let before = core::mem::replace(&mut self.rings, totals);
        let [received, sent, dropped] = [0, 1, 2].map(|at| totals[at] > before[at]);
        self.dropping_looks =
            if sent { 0 } else { self.dropping_looks.saturating_add(dropped.into()) };
        let mut found = Vec::new();
        if self.ring_silence.exceeds(
            patience.unwrap_or_default(),
            patience.is_some() && !received,
            now,
        ) {
            let trouble = format!(
                "the AF_XDP rings of {card} receive nothing, and the node serves through its sockets"
            );
            let remedy = "The packets arrive on another interface, on a queue above the first 16, or from this machine. \
                          Name the right interface, reduce the queues with `ethtool -L`, or start the node with --udp.";
            found.push(Problem::new(Check::NicQueue, trouble, remedy));
        }
        if self.dropping_looks >= DROPPING_LOOKS {
            let trouble = format!("the AF_XDP transmit ring of {card} sends nothing");
            let remedy = "The driver's zero-copy mode is the likely cause. Set `xdp: (zero_copy: false)` in cluster.ron, \
                          or start the node with --udp.";
            found.push(Problem::new(Check::NicQueue, trouble, remedy));
        }
        found
    }
}

#[cfg(feature = "dpdk")]
fn stalled(name: &str, stall: Stall) -> Problem {
    let (trouble, remedy) = match stall {
        Stall::NothingSent(0) => (
            format!("transmit queue 0 of {name} sends nothing"),
            "An offload or the DMA mapping is the likely cause. Set `dpdk: (offloads: false)` in cluster.ron, and look for \
             IOMMU faults in `dmesg`.",
        ),
        Stall::NothingSent(queue) => (
            format!("transmit queue {queue} of {name} sends nothing"),
            "The driver probably advertises a queue that the NIC lacks. Set `dpdk: (transmit_queues: 1)` in cluster.ron.",
        ),
        Stall::NotDelivered => (
            format!("{name} counts arriving frames, and its receive queue delivers none"),
            "The driver probably lacks buffers or fills another queue. Set `dpdk: (transmit_queues: 1, \
             receive_descriptors: 512)` in cluster.ron, and look for IOMMU faults in `dmesg`.",
        ),
        _ => (
            format!("{name} sends frames and receives none"),
            "If other members are running, check `dpdk.vlan` and the switch port. Then set `dpdk: (transmit_queues: 1, \
             offloads: false)` in cluster.ron, and look for IOMMU faults in `dmesg`.",
        ),
    };
    Problem::new(Check::NicQueue, trouble, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rings_that_carry_nothing_are_reported_until_they_do() {
        let (mut watcher, start) = (Watcher::default(), Instant::now());
        let mut look = |second, totals, expects: bool| {
            let patience = expects.then_some(Duration::from_secs(2));
            let found =
                watcher.of_rings("eth0", totals, patience, start + Duration::from_secs(second));
            found.into_iter().map(|problem| problem.trouble).collect::<Vec<_>>().join(", ")
        };
        for second in 0..10 {
            assert_eq!(look(second, [0; 3], false), "", "an idle node");
        }
        assert_eq!(look(10, [0, 0, 1], true) + &look(11, [0, 0, 2], true), "");
        let both = look(13, [0, 0, 3], true);
        assert!(both.contains("receive nothing") && both.contains("sends nothing"), "{both}");
        assert_eq!(look(14, [1, 1, 4], true), "");
    }
}
