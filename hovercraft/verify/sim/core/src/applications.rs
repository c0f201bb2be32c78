//! The nodes' application halves, stepped.

use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::command::{Command, Execute};

use crate::checks::{Found, Served};
use crate::cluster::Cluster;
use crate::workload::Workload;

/// Makes a node's service slow for the reads of one client.
#[derive(Clone, Copy, Debug)]
pub struct SlowReads {
    client: SocketAddr,
    time: Duration,
    is_running: bool,
    /// The executions that have begun.
    pub begun: u32,
}

impl SlowReads {
    /// Each read of `client` takes `time`.
    #[must_use]
    pub fn new(client: SocketAddr, time: Duration) -> Self {
        Self { client, time, is_running: false, begun: 0 }
    }

    /// The time that must still pass before the service completes its next command.
    fn delay(&mut self, next: &Command) -> Option<Duration> {
        let Command::Execute(Execute { read: true, answer, .. }) = next else { return None };
        // Only a retry makes a node execute a read of which it is not the replier.
        let is_slow = answer.is_none_or(|to| to.client.socket() == self.client);
        self.is_running = is_slow && !self.is_running;
        self.begun += u32::from(self.is_running);
        self.is_running.then_some(self.time)
    }
}

impl<W: Workload> Cluster<W> {
    /// The application halves work at their own pace: some commands now, the rest later.
    pub(crate) fn step_applications(&mut self) -> Found {
        for place in 0..self.nodes.len() {
            let node = &mut self.nodes[place];
            if !node.alive || self.now < node.application_paused_until.max(node.paused_until) {
                continue;
            }
            node.application_ran_at = self.now;
            let now = node.clock.own(self.now);
            node.signer.follow(node.replica.access());
            let heard = node.replica.heard_us();
            let (endpoint, network, cluster_now) = (node.endpoint, &mut self.network, self.now);
            let mut transmit = |to: SocketAddr, head: &[u8], payload: &[u8]| {
                if let Some((to, parts)) = node.signer.sign(to, [head, payload]) {
                    network.send(cluster_now, endpoint, to, &parts.concat());
                }
            };
            // It ticks too.
            node.application.set_link_limit(now, heard, node.replica.link_limit(), &mut transmit);
            let is_due = node.application_due.is_some_and(|due| due <= self.now);
            if is_due && !node.application.waits_for_link() {
                self.serve(place)?;
            }
            let (node, network) = (&mut self.nodes[place], &mut self.network);
            node.application.end_turn(now, &mut |to, head, payload| {
                network.send(cluster_now, endpoint, to, &[head, payload].concat());
            });
            if node.application.link_bytes() != node.link_bytes {
                (node.link_bytes, node.touched) = (node.application.link_bytes(), true);
                node.replica.set_link_bytes(now, node.link_bytes);
            }
        }
        Ok(())
    }

    /// An application half does some of its commands.
    fn serve(&mut self, place: usize) -> Found {
        let (node, cluster_now) = (&mut self.nodes[place], self.now);
        let (now, heard) = (node.clock.own(self.now), node.replica.heard_us());
        let mut busy_for = Duration::ZERO;
        for _ in 0..=self.random.below(W::BATCH_MAX) {
            if let Some(time) =
                node.slow_reads.as_mut().and_then(|it| it.delay(node.commands.front()?))
            {
                node.application_paused_until = cluster_now + time;
                break;
            }
            let Some(command) = node.commands.pop_front() else { break };
            let (mut answered, endpoint) = (None, node.endpoint);
            let served = Served::before(&command);
            let takes_time = matches!(command, Command::Execute(_)) && !node.service_time.is_zero();
            let mut transmit = |to: SocketAddr, head: &[u8], payload: &[u8]| {
                answered = Some(to);
                if let Some((to, parts)) = node.signer.sign(to, [head, payload]) {
                    self.network.send(cluster_now, endpoint, to, &parts.concat());
                }
            };
            node.application.handle(now, heard, command, &mut transmit);
            node.courier.fetch_taken(&mut node.application);
            let service = node.application.service();
            self.checks.serves(cluster_now, place, &served, answered, service)?;
            self.workload.served(cluster_now, node)?;
            if takes_time {
                busy_for = node.service_time;
            }
            if takes_time || node.application.waits_for_link() {
                break;
            }
        }
        let rest = busy_for + Duration::from_micros(1 + self.random.below(20));
        node.application_due = (!node.commands.is_empty()).then(|| self.now + rest);
        node.complete(now);
        // Its loads are light (HC4b). In the other seeds followers answer as under a heavy one.
        if self.knobs.seed.is_multiple_of(3) {
            node.replica.set_short_replies(node.application.replies_are_short());
        }
        // Its links are balanced (HC4d).
        if self.knobs.seed.is_multiple_of(4) {
            node.replica.set_long_reply_bytes(node.application.long_reply_bytes());
        }
        node.touched = true;
        Ok(())
    }
}
