//! The cluster's record of its observers (design HC25e).
//!
//! Each member has a [`Register`]. Observers report to it, and members send it to each other. It is not in the log, so
//! it also works without a leader and beside members of release 0.3.0. Times are ages, so clocks need not agree.
//!
//! Invariants:
//! - R1. There is one entry for each admin address, and at most [`OBSERVERS_MAX`] in all.
//! - R2. Each change of an entry raises its generation, and the higher generation wins a merge. A removed entry stays
//!   as a tombstone, so an outdated member does not bring it back.
//! - R3. Only a report from after a removal undoes that removal.
//! - R4. An age is never reset by a restart of one member, or by a merge without a newer report.

use core::cmp::Reverse;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::milliseconds;

pub const OBSERVERS_MAX: usize = 64;

/// How often an observer reports to its sources, and a member sends its register to the others.
pub const REPORT_EVERY: Duration = Duration::from_secs(5);

/// An observer is missing after this time without a report.
pub const MISSING_MS: u64 = 30_000;

/// An age that another node has sent can be too low by the duration of its request.
const TRANSIT_MS: u64 = 2_000;

/// What the cluster knows about one observer.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct KnownObserver {
    /// The admin address at which tools reach it.
    pub address: SocketAddr,
    /// The incarnation of its data directory, or of its process if it has none.
    pub id: String,
    /// The incarnation of its process.
    process: String,
    /// The check value of its first cluster key.
    pub sends: String,
    /// That of its second key.
    pub accepts: Option<String>,
    /// The time since its last report, or since its removal.
    pub silent_ms: u64,
    /// False if it has not reported since the members restarted. `silent_ms` then counts from that restart.
    pub has_reported: bool,
    pub is_removed: bool,
    generation: u64,
}

impl KnownObserver {
    /// An observer's report on itself.
    pub fn new(
        address: SocketAddr,
        [id, process]: [u64; 2],
        sends: String,
        accepts: Option<String>,
    ) -> Self {
        Self {
            address,
            id: format!("{id:016x}"),
            process: format!("{process:016x}"),
            sends,
            accepts,
            silent_ms: 0,
            has_reported: true,
            is_removed: false,
            generation: 0,
        }
    }

    /// Whether it has reported recently. It may still be stale.
    pub fn is_connected(&self) -> bool {
        !self.is_removed && self.has_reported && self.silent_ms < MISSING_MS
    }

    /// After a restart of all members, an observer is at first neither connected nor missing.
    pub fn is_missing(&self) -> bool {
        !self.is_removed && self.silent_ms >= MISSING_MS
    }

    /// The check values of its one or two cluster keys.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        [Some(self.sends.as_str()), self.accepts.as_deref()].into_iter().flatten()
    }

    /// Its silence in words.
    pub fn silence(&self) -> String {
        let bound = if self.has_reported { "" } else { "at least " };
        format!("{bound}{} s", self.silent_ms / 1_000)
    }

    fn is_valid(&self) -> bool {
        let is_word = |it: &str| it.len() <= 16 && it.bytes().all(|it| it.is_ascii_alphanumeric());
        self.keys().chain([self.id.as_str(), self.process.as_str()]).all(is_word)
    }

    /// The part that outlasts a restart.
    fn lasting(&self) -> Self {
        Self { silent_ms: 0, has_reported: false, ..self.clone() }
    }

    /// The higher rank wins a merge. Of two lower bounds of an age, the higher one says more.
    fn rank(&self, transit_ms: u64) -> impl Ord + use<> {
        let age = self.has_reported.then_some(Reverse(self.silent_ms.saturating_add(transit_ms)));
        (self.generation, self.is_removed, age, self.silent_ms)
    }

    fn remove(&mut self) {
        if !self.is_removed {
            self.generation = self.generation.saturating_add(1);
            (self.is_removed, self.has_reported, self.silent_ms) = (true, true, 0);
        }
    }
}

/// The best of the members' entries for each address, including tombstones, ordered by address.
pub fn merged<'a>(entries: impl IntoIterator<Item = &'a KnownObserver>) -> Vec<KnownObserver> {
    let mut all = Vec::from_iter(entries.into_iter().cloned());
    all.sort_by_key(|it| (it.address, Reverse(it.rank(0))));
    all.dedup_by_key(|it| it.address);
    all
}

/// One node's copy of the record.
#[derive(Debug, Default)]
pub struct Register {
    entries: Vec<KnownObserver>,
    now_ms: u64,
}

impl Register {
    /// Lets the entries age. Call it before each other method.
    pub fn advance(&mut self, now: Duration) {
        let passed = milliseconds(now).saturating_sub(self.now_ms);
        self.now_ms += passed;
        for entry in &mut self.entries {
            entry.silent_ms = entry.silent_ms.saturating_add(passed);
        }
    }

    /// Including tombstones, ordered by address.
    pub fn entries(&self) -> &[KnownObserver] {
        &self.entries
    }

    /// What a node stores. It changes only when an observer starts, gets other keys or is removed.
    pub fn lasting(&self) -> Vec<KnownObserver> {
        self.entries.iter().map(KnownObserver::lasting).collect()
    }

    /// Takes an observer's report, which another observer may have relayed.
    pub fn on_report(&mut self, mut report: KnownObserver) {
        if !report.is_valid() || !report.is_connected() {
            return;
        }
        let known = self.entries.iter().find(|it| it.address == report.address);
        let same_process = known.filter(|it| it.process == report.process);
        let transit_ms = if same_process.is_some_and(|it| it.is_removed) { TRANSIT_MS } else { 0 };
        if known.is_some_and(|it| it.silent_ms < report.silent_ms + transit_ms) {
            return; // R3
        }
        report.generation = known.map_or(0, |it| it.generation);
        if known.is_none_or(|it| it.lasting() != report.lasting()) {
            report.generation = report.generation.saturating_add(1); // R2
        }
        // The observer has moved. If it runs on a copy of a directory instead, the original's next report undoes this.
        if same_process.is_none() {
            let is_earlier =
                |it: &&mut KnownObserver| it.id == report.id && it.process != report.process;
            self.entries.iter_mut().filter(is_earlier).for_each(KnownObserver::remove);
        }
        self.insert(report);
    }

    /// Takes an entry of another member, or a stored one.
    pub fn merge(&mut self, entry: KnownObserver) {
        let known = self.entries.iter().find(|it| it.address == entry.address);
        if entry.is_valid() && known.is_none_or(|it| entry.rank(TRANSIT_MS) > it.rank(0)) {
            self.insert(entry);
        }
    }

    pub fn remove(&mut self, address: SocketAddr) {
        self.entries.iter_mut().filter(|it| it.address == address).for_each(KnownObserver::remove);
    }

    /// R1: a full register drops its oldest tombstone, or else the observer that has been silent the longest.
    fn insert(&mut self, entry: KnownObserver) {
        self.entries.retain(|it| it.address != entry.address);
        self.entries.push(entry);
        self.entries.sort_by_key(|it| (it.is_removed, !it.has_reported, it.silent_ms));
        self.entries.truncate(OBSERVERS_MAX);
        self.entries.sort_by_key(|it| it.address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(port: u16, ids: [u64; 2], key: &str) -> KnownObserver {
        KnownObserver::new(([10, 0, 0, 9], port).into(), ids, key.to_owned(), None)
    }

    fn with(entries: &[KnownObserver]) -> Register {
        let mut register = Register::default();
        entries.iter().for_each(|it| register.merge(it.clone()));
        register
    }

    fn knowing_one() -> Register {
        let mut register = Register::default();
        register.on_report(report(1, [1, 1], "old"));
        register
    }

    fn ports(register: &Register) -> Vec<u16> {
        register.entries().iter().filter(|it| !it.is_removed).map(|it| it.address.port()).collect()
    }

    fn wait(register: &mut Register, seconds: u64) {
        register.advance(Duration::from_millis(register.now_ms + 1_000 * seconds));
    }

    #[test]
    fn r4_a_restart_neither_raises_nor_clears_the_alarm() {
        let mut running = knowing_one();
        let mut restarted = with(&running.lasting());
        let state = |it: &KnownObserver| (it.is_connected(), it.is_missing());
        assert_eq!(state(&restarted.entries()[0]), (false, false));
        wait(&mut running, 30);
        running.merge(restarted.entries()[0].clone());
        assert_eq!(state(&running.entries()[0]), (false, true));
        assert_eq!(merged(restarted.entries().iter().chain(running.entries())), running.entries());
        wait(&mut restarted, 30);
        assert_eq!(state(&restarted.entries()[0]), (false, true));
        restarted.on_report(report(1, [1, 1], "old"));
        running.merge(restarted.entries()[0].clone());
        assert_eq!(state(&running.entries()[0]), (true, false));
    }

    #[test]
    fn r4_the_delay_of_a_merge_does_not_lower_an_age() {
        let mut register = knowing_one();
        wait(&mut register, 29);
        let echo = register.entries()[0].clone();
        wait(&mut register, 1);
        register.merge(echo);
        assert!(register.entries()[0].is_missing());
    }

    #[test]
    fn r2_a_stored_change_wins_against_an_outdated_member() {
        let (mut current, outdated) = (knowing_one(), knowing_one());
        current.on_report(report(1, [1, 1], "new"));
        let mut current = with(&current.lasting());
        current.merge(outdated.entries()[0].clone());
        assert_eq!(current.entries()[0].sends, "new");
        let mut other = knowing_one();
        other.remove(outdated.entries()[0].address);
        let mut other = with(&other.lasting());
        other.merge(outdated.entries()[0].clone());
        assert!(ports(&other).is_empty());
    }

    #[test]
    fn r3_only_a_later_report_undoes_a_removal() {
        let (mut register, mut relay) = (knowing_one(), knowing_one());
        register.remove(relay.entries()[0].address);
        let tombstone = register.entries()[0].clone();
        wait(&mut register, 5);
        wait(&mut relay, 4);
        register.on_report(relay.entries()[0].clone());
        assert!(ports(&register).is_empty());
        register.on_report(report(1, [1, 1], "old"));
        register.merge(tombstone);
        assert_eq!(ports(&register), [1]);
    }

    #[test]
    fn a_move_or_an_empty_directory_leaves_one_entry() {
        let mut register = knowing_one();
        register.on_report(report(1, [2, 2], "old"));
        register.on_report(report(2, [2, 3], "old"));
        assert_eq!(ports(&register), [2]);
        // The original still runs, so this was a copy.
        wait(&mut register, 5);
        register.on_report(report(1, [2, 2], "old"));
        register.on_report(report(2, [2, 3], "old"));
        assert_eq!(ports(&register), [1, 2]);
    }

    #[test]
    fn r1_a_full_register_drops_tombstones_and_then_the_oldest() {
        let mut register = Register::default();
        for port in 1..=66 {
            wait(&mut register, 1);
            register.on_report(report(port, [port.into(); 2], "old"));
            register.remove(report(9, [9, 9], "old").address);
        }
        register.on_report(report(67, [67; 2], &"long".repeat(5)));
        assert_eq!(ports(&register), Vec::from_iter((2..=66).filter(|&port| port != 9)));
    }
}
