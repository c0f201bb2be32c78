//! Finds and ranks the sources of an observer, and keeps a second one ready.

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft_config::Move;
use tracing::info;

use super::Observer;
use super::connection::Connection;
use crate::admin_client::ask_each;
use crate::shipping::HEARTBEAT;
use crate::shipping::frames::Position;

/// The timeout on a network without delay: ten heartbeats.
const TIMEOUT_MIN: Duration = HEARTBEAT.saturating_mul(10);

const TIMEOUT_MAX: Duration = Duration::from_secs(16);

/// How often the standby source is chosen again.
const STANDBY_EVERY: Duration = Duration::from_secs(10);

/// A source that has answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) address: SocketAddr,
    position: Position,
    /// The timeout for this source, from the time that its answer took.
    pub(super) timeout: Duration,
}

/// Asks all sources for their positions.
pub(super) struct Prober {
    timeout: Duration,
}

impl Prober {
    pub(super) fn new() -> Self {
        Self { timeout: TIMEOUT_MIN }
    }

    /// Returns the sources that have or will get new entries, best first, and the reasons against the others.
    pub(super) fn probe(&mut self, observer: &Observer) -> (Vec<Candidate>, Vec<String>) {
        let (addresses, began) = (addresses(observer), Instant::now());
        let answers = ask_each(&addresses, |&address| {
            let opened = Connection::open(observer, address, "", self.timeout);
            let timeout = (TIMEOUT_MIN + 2 * began.elapsed()).min(TIMEOUT_MAX);
            Ok(opened.map(|Connection { position, .. }| Candidate { address, position, timeout }))
        });
        let answers: Vec<_> = answers.into_iter().flatten().collect();
        let slowest = answers.iter().flatten().map(|candidate| candidate.timeout).max();
        let has_timed_out = began.elapsed() >= self.timeout;
        let unanswered = if has_timed_out { 2 * self.timeout } else { self.timeout };
        self.timeout = slowest.unwrap_or(unanswered).min(TIMEOUT_MAX);
        let received = observer.state().received;
        let (mut useful, mut reasons) = (Vec::new(), Vec::new());
        for (address, answer) in addresses.iter().zip(answers) {
            match answer {
                Ok(one) if is_useful(&one.position, received) => useful.push(one),
                Ok(_) => reasons.push(format!("{address}: {NOT_CURRENT}")),
                Err(why) => reasons.push(format!("{address}: {why}")),
            }
        }
        let moves = observer.finder().poll(observer.plan.udp.clock.now(), !useful.is_empty());
        for Move { from, to, .. } in moves {
            info!(%from, %to, "a member's host name resolves to a new address");
        }
        useful.sort_by_key(|candidate| rank(&candidate.position, received));
        (useful, reasons)
    }
}

pub(super) const NOT_CURRENT: &str =
    "it has no leader or is not up to date, and has no newer entries";

/// Whether a source has or will get entries after `received`.
pub(super) fn is_useful(position: &Position, received: u64) -> bool {
    position.is_current() || position.applied > received
}

/// Lower is better: up to date, then no need for a snapshot, then not the leader, then close to a member.
fn rank(position: &Position, received: u64) -> impl Ord + use<> {
    let needs_snapshot = received == 0 || position.oldest > received + 1;
    (!position.is_current(), needs_snapshot, position.leads, position.hops)
}

/// The addresses of `--from`, or else the members of the last configuration and those of the file.
pub(super) fn addresses(observer: &Observer) -> Vec<SocketAddr> {
    if !observer.options.from.is_empty() {
        return observer.options.from.clone();
    }
    let reported = observer.state().members.clone();
    let mut finder = observer.finder();
    finder.set_reported(reported);
    finder.addresses()
}

/// The standby thread. It asks a second source to keep a backlog, so that a fail-over needs no snapshot. It also finds
/// a follower to move to while the source is the leader.
pub(super) fn keep_standby(observer: &Observer) {
    let (mut prober, mut chosen) = (Prober::new(), None);
    while !observer.is_stopped() {
        thread::sleep(HEARTBEAT);
        let (source, connections) = {
            let state = observer.state();
            (state.source.filter(|_| state.cluster_id.is_some()), state.connections)
        };
        let Some((source, position)) = source else { continue };
        let every = if position.leads { TIMEOUT_MIN } else { STANDBY_EVERY };
        if chosen.is_some_and(|(of, at): (u64, Instant)| of == connections && at.elapsed() < every)
        {
            continue;
        }
        let (candidates, _) = prober.probe(observer);
        let standby = candidates.into_iter().find(|one| {
            one.address != source
                && Connection::open(observer, one.address, "&retain", one.timeout).is_ok()
        });
        let mut state = observer.state();
        let is_ready = |Candidate { position, .. }: &Candidate| {
            position.is_current() && !position.leads && position.oldest <= state.received + 1
        };
        // The first answer came before the backlog began, so it does not show what the backlog has.
        let is_second = chosen.is_some_and(|(of, _)| of == connections);
        state.ready_follower =
            standby.filter(|one| is_second && is_ready(one)).map(|one| one.address);
        chosen = Some((connections, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shipping::frames::CUT_OFF;

    #[test]
    fn a_follower_with_the_next_entry_is_the_best_source() {
        let at = |oldest, hops, leads| Position { cluster_id: 1, applied: 90, oldest, hops, leads };
        let best_first = [
            at(51, 0, false),
            at(10, 1, false),
            at(10, 0, true),
            at(52, 0, false),
            at(91, 0, true),
            at(10, CUT_OFF, false),
        ];
        assert!(best_first.is_sorted_by(|one, other| rank(one, 50) < rank(other, 50)));
        assert_eq!([89, 90].map(|received| is_useful(&best_first[5], received)), [true, false]);
    }
}
