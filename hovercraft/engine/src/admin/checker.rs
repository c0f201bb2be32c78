//! The output checker, for a service with an output hash (design HC26).
//!
//! One thread does both jobs. On the leader it compares the members' output hashes every second. On a node that a
//! majority has outvoted, it saves the diverged state and restores the majority's.
//!
//! Invariants:
//! - C1. A node repairs itself only from members that formed a majority of the voters in one comparison.
//! - C2. Each attempt doubles the pause before the next one, so a node that keeps diverging costs little.
//! - C3. A repair starts only after the diverged state is on disk.

use core::time::Duration;
use std::io;
use std::thread;
use std::time::Instant;

use crossbeam::channel::{Receiver, RecvTimeoutError};
use hovercraft::replica::{RepairStatus, Role};
use raft_core::ids::NodeSet;
use tracing::{info, warn};

use super::hashes::OUTPUT_TIMEOUT;
use crate::admin_client::compare::{Verdict, compare_outputs};
use crate::control_plane::handle::Handle;
use crate::data_path::questions::NetworkQuestion;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const COMPARE_EVERY: Duration = Duration::from_secs(1);

/// The timeout of a request to a member, which may first have to apply the index.
const TIMEOUT: Duration = OUTPUT_TIMEOUT.saturating_add(Duration::from_millis(300));

/// C2: the first and the longest pause after an attempt.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The pause starts again at [`PAUSE_MIN`] after this long without an attempt.
const FORGET_AFTER: Duration = Duration::from_secs(3_600);

/// Starts the thread. It runs until `ended` is disconnected.
pub(super) fn start(handle: Handle, ended: Receiver<()>) -> io::Result<()> {
    let mut checker =
        Checker { handle, attempt: None, backoff: Backoff::default(), has_image: false };
    let run = move || {
        let mut compared = Instant::now();
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if compared.elapsed() + POLL_INTERVAL / 2 >= COMPARE_EVERY {
                compared = Instant::now();
                if checker.leads() {
                    checker.compare();
                }
            }
            checker.repair();
        }
    };
    thread::Builder::new().name("hc-checker".to_owned()).spawn(run).map(drop)
}

/// C2.
#[derive(Debug, Default)]
struct Backoff(Option<(Instant, Duration)>);

impl Backoff {
    fn allows(&self, now: Instant) -> bool {
        self.0.is_none_or(|(ended, pause)| now >= ended + pause)
    }

    /// Notes the end of an attempt, and returns the pause before the next one.
    fn attempted(&mut self, now: Instant) -> Duration {
        let recent = self.0.filter(|&(ended, _)| now < ended + FORGET_AFTER);
        self.0.insert((now, recent.map_or(PAUSE_MIN, |(_, pause)| (2 * pause).min(PAUSE_MAX)))).1
    }
}

struct Checker {
    handle: Handle,
    /// The repair in progress, as the number of repairs that were completed before it.
    attempt: Option<u64>,
    backoff: Backoff,
    /// Whether it has saved the present diverged state.
    has_image: bool,
}

impl Checker {
    fn leads(&self) -> bool {
        self.handle.boards().network.get("role") == Role::Leader as u64
    }

    fn compare(&self) {
        let (Ok(known), Ok(view)) = (self.handle.members(), self.handle.view()) else { return };
        let at = (&*format!("{:016x}", view.status.cluster_id), view.status.commit.to_wire());
        let keys = self.handle.keys_in_force();
        if compare_outputs(at, &known.members, TIMEOUT, keys.as_ref()).verdict != Verdict::Unknown {
            self.handle.boards().divergence.count_output_comparison();
        }
    }

    fn repair(&mut self) {
        let divergence = &self.handle.boards().divergence;
        if self.attempt.is_none() && !divergence.is_muted() {
            divergence.update_repairs(|it| it.save_failure = None);
            return self.has_image = false;
        }
        let Ok(view) = self.handle.view() else { return };
        let sources =
            divergence.repair_sources(view.status.id.number(), view.repair.index.to_wire());
        match (self.attempt, sources) {
            (Some(before), _) if !view.repair.is_active => self.finish(before, view.repair),
            (Some(_), None) => self.handle.tell_network(NetworkQuestion::CancelRepair), // C1
            (None, Some(sources)) if self.backoff.allows(Instant::now()) => {
                self.begin(sources, view.repair)
            }
            _ => {}
        }
    }

    fn begin(&mut self, sources: NodeSet, status: RepairStatus) {
        if !self.has_image {
            // That takes time, so the next poll checks the alarm again.
            return self.save_image();
        }
        // A leader refuses until it has transferred leadership. A request without a reply may still take effect.
        if self.handle.ask_network(|to| NetworkQuestion::Repair(sources, to)) != Ok(false) {
            info!("restoring this node's state from a snapshot of the majority");
            self.attempt = Some(status.completed);
        }
    }

    fn finish(&mut self, completed_before: u64, status: RepairStatus) {
        self.attempt = None;
        let pause_s = self.backoff.attempted(Instant::now()).as_secs();
        if status.completed == completed_before {
            return warn!(
                pause_s,
                "could not restore this node's state. It tries again while a majority outvotes it"
            );
        }
        self.has_image = false;
        let boards = self.handle.boards();
        boards.disk.iter().for_each(|disk| disk.replace_snapshot_after(status.index));
        boards.divergence.update_repairs(|it| {
            (it.completed, it.index) = (status.completed, status.index.to_wire())
        });
        info!(index = status.index.to_wire(), "restored this node's state from the majority");
    }

    /// C3.
    fn save_image(&mut self) {
        let path = self.handle.image_path();
        let written = self.handle.save_image(&path);
        let (file, divergence) = (path.display().to_string(), &self.handle.boards().divergence);
        self.has_image = written.is_ok();
        match written {
            Ok(bytes) => {
                warn!(%file, bytes, "saved this node's diverged state for inspection");
                divergence.update_repairs(|it| (it.image, it.save_failure) = (Some(file), None));
            }
            Err(error) => {
                let pause_s = self.backoff.attempted(Instant::now()).as_secs();
                warn!(%file, pause_s, "cannot save this node's diverged state, so its repair waits: {error}");
                divergence.update_repairs(|it| it.save_failure = Some(format!("{file}: {error}")));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn c2_the_pause_doubles_up_to_a_limit_and_is_forgotten() {
        let (mut backoff, mut now) = (Backoff::default(), Instant::now());
        for seconds in [5, 10, 20, 40, 80, 160, 320, 600, 600] {
            assert!(backoff.allows(now));
            assert_eq!(backoff.attempted(now).as_secs(), seconds);
            assert!(!backoff.allows(now + Duration::from_secs(seconds - 1)));
            now += Duration::from_secs(seconds);
        }
        assert_eq!(backoff.attempted(now + FORGET_AFTER), PAUSE_MIN);
    }
}
