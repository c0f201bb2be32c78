//! The kernel of a node on kernel UDP. One core handles interrupts and runs the BPF programs. The node's only thread
//! runs on another core, and sleeps when it has no work.

use core::time::Duration;
use std::collections::VecDeque;

use hovercraft::deputy::{Deputy, Duties, Mandate, RING, Verdict};
use hovercraft::replica::{Arrival, Replica};

use super::network::{Network, Packet};
use super::port::{Port, RECEIVE_QUEUE};

/// The costs and settings of a host on kernel UDP. Such a network has no multicast.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct KernelSetup {
    /// The CPU time for going to sleep and being woken.
    pub wake_up: Duration,
    /// The interrupt core's time per received datagram.
    pub interrupt: Duration,
    /// The time of the ingress program per datagram.
    pub bpf_receive: Duration,
    /// The time of a datagram that a BPF program sends.
    pub bpf_send: Duration,
    /// How long the thread polls after a request before it sleeps.
    pub polls_for: Duration,
    /// Whether tc makes the copies of a broadcast.
    pub has_tc: bool,
    /// The work of the ingress program.
    pub duties: Duties,
}

pub(super) struct Kernel {
    setup: KernelSetup,
    /// Datagrams, each with the time at which the interrupt core has processed it.
    arriving: VecDeque<(Duration, Packet)>,
    interrupts_until: Duration,
    offload: Deputy,
    mandate: Mandate,
    lent_at: Duration,
    /// When the thread last worked on a request, when its work ends, and when it then stops polling.
    request_at: Duration,
    idle_at: Duration,
    sleeps_at: Duration,
    is_waking: bool,
    /// The CPU time of interrupts, wake-ups and polling.
    pub(super) busy: Duration,
}

impl KernelSetup {
    pub(super) fn tc_copy(&self) -> Option<Duration> {
        self.has_tc.then_some(self.bpf_send)
    }
}

impl Kernel {
    pub(super) fn new(setup: KernelSetup, now: Duration) -> Self {
        Self {
            setup,
            arriving: VecDeque::new(),
            interrupts_until: now,
            offload: Deputy::new(RING),
            mandate: Mandate::default(),
            lent_at: now,
            request_at: now,
            idle_at: now,
            sleeps_at: now,
            is_waking: false,
            busy: Duration::ZERO,
        }
    }

    fn has_offload(&self) -> bool {
        self.setup.duties != Duties::default()
    }

    /// Occupies the interrupt core. Returns when it has finished.
    fn interrupt(&mut self, now: Duration, time: Duration) -> Duration {
        self.busy += time;
        self.interrupts_until = self.interrupts_until.max(now) + time;
        self.interrupts_until
    }

    pub(super) fn enqueue(&mut self, now: Duration, packet: Packet) {
        if self.arriving.len() < RECEIVE_QUEUE {
            let program = self.setup.bpf_receive * u32::from(self.has_offload());
            let done = self.interrupt(now, self.setup.interrupt + program);
            self.arriving.push_back((done, packet));
        }
    }

    pub(super) fn next_event(&self) -> Duration {
        self.arriving.front().map_or(Duration::MAX, |(done, _)| *done)
    }

    /// Passes the processed datagrams to the offload or to the socket. Returns whether the offload kept one that the
    /// thread finds before it sleeps.
    pub(super) fn deliver(
        &mut self,
        now: Duration,
        port: &mut Port,
        network: &mut Network,
    ) -> bool {
        let mut is_found = false;
        while let Some((_, packet)) = self.arriving.pop_front_if(|(done, _)| *done <= now) {
            // A polling thread revokes the offload state in each turn.
            let is_polling = self.idle_at < now && now <= self.sleeps_at;
            let is_lent = self.lent_at <= now && !is_polling;
            let is_taken = is_lent && self.offload.look(packet.from, &packet.bytes);
            match if is_taken { self.offload.answer() } else { Verdict::Passes } {
                Verdict::Passes => port.enqueue(now, packet),
                Verdict::Kept => {}
                Verdict::Acknowledged { ack, wakes } => {
                    let sent = self.interrupt(now, self.setup.bpf_send);
                    network.send(sent, packet.to, packet.from, ack.into());
                    if let Some((_, kept)) = self.offload.ring().last().filter(|_| wakes) {
                        port.enqueue(now, Packet { bytes: kept[..].into(), ..packet });
                    }
                }
            }
            is_found |= is_taken && now <= self.idle_at;
        }
        is_found
    }

    /// Call this before a turn. If the thread sleeps, returns the time at which the turn can begin.
    pub(super) fn wake(&mut self, now: Duration) -> Option<Duration> {
        if core::mem::take(&mut self.is_waking) {
            return None;
        }
        self.busy += now.min(self.sleeps_at).saturating_sub(self.idle_at);
        self.is_waking = now > self.sleeps_at;
        self.busy += self.setup.wake_up * u32::from(self.is_waking);
        self.is_waking.then(|| now + self.setup.wake_up)
    }

    /// Records that the thread works from `now` to `until`.
    pub(super) fn works(&mut self, now: Duration, until: Duration, is_request: bool) {
        if is_request {
            self.request_at = now;
        }
        self.idle_at = until;
        self.sleeps_at = until.max(self.request_at + self.setup.polls_for);
    }

    /// Revokes the offload state, and passes the kept packets to `take` (HC17a).
    pub(super) fn recall(&mut self, mut take: impl FnMut(&Arrival<'_>)) {
        for (from, bytes) in &self.offload.recall() {
            take(&Arrival { from: *from, group: false, not_before: self.lent_at, bytes });
        }
    }

    /// Publishes the offload state at the time `at`.
    pub(super) fn lend(&mut self, at: Duration, replica: &Replica) {
        if self.has_offload() && replica.mandate(at, self.setup.duties, &mut self.mandate) {
            self.lent_at = at;
            self.offload.lend(self.mandate.clone());
        }
    }
}
