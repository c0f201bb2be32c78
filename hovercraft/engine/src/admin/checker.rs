//! The output checker, for a service with an output hash (design HC26).
//!
//! One thread does both jobs. On the leader it compares the members' output hashes by an [`OutputSchedule`]. On a node
//! that a majority has outvoted, it performs the actions of a [`Repairer`].

use core::time::Duration;
use std::io;
use std::thread;
use std::time::Instant;

use crossbeam_channel::{Receiver, RecvTimeoutError};
use hovercraft::replica::{RepairStatus, Role};
use hovercraft_integrity::repair::{Action, Facts, Repairer};
use hovercraft_integrity::schedule::OutputSchedule;
use raft_core::ids::NodeSet;
use tracing::{info, warn};

use super::hashes::OUTPUT_TIMEOUT;
use crate::admin_client::compare::{Verdict, compare_outputs};
use crate::control_plane::handle::Handle;
use crate::data_path::questions::NetworkQuestion;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The timeout of a request to a member, which may first have to apply the index.
const TIMEOUT: Duration = OUTPUT_TIMEOUT.saturating_add(Duration::from_millis(300));

/// Starts the thread. It runs until `ended` is disconnected.
pub(super) fn start(handle: Handle, ended: Receiver<()>) -> io::Result<()> {
    let mut checker = Checker { handle, started: Instant::now(), repairer: Repairer::default() };
    let run = move || {
        let mut schedule = OutputSchedule::default();
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if schedule.poll(checker.started.elapsed(), checker.leads()) {
                checker.compare();
            }
            checker.repair();
        }
    };
    thread::Builder::new().name("hc-checker".to_owned()).spawn(run).map(drop)
}

struct Checker {
    handle: Handle,
    /// The zero of the state machines' clock.
    started: Instant,
    repairer: Repairer,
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
        if !self.repairer.on_verdict(divergence.is_muted()) {
            return divergence.update_repairs(|it| it.save_failure = None);
        }
        let Ok(view) = self.handle.view() else { return };
        let mut facts = Facts::default();
        facts.sources =
            divergence.repair_sources(view.status.id.number(), view.repair.index.to_wire());
        facts.is_active = view.repair.is_active;
        facts.completed = view.repair.completed;
        match self.repairer.poll(self.started.elapsed(), facts) {
            None => {}
            Some(Action::Save) => self.save_image(),
            Some(Action::Start(sources)) => self.start_repair(sources, facts),
            Some(Action::Cancel) => self.handle.tell_network(NetworkQuestion::CancelRepair),
            Some(Action::Complete) => self.complete(view.repair),
            Some(Action::ReportFailure { pause }) => warn!(
                pause_s = pause.as_secs(),
                "could not restore this node's state. It tries again while a majority outvotes it"
            ),
            Some(other) => unreachable!("{other:?} is not implemented"),
        }
    }

    fn start_repair(&mut self, sources: NodeSet, facts: Facts) {
        // A leader refuses until it has transferred leadership. A request without a reply may still take effect.
        if self.handle.ask_network(|to| NetworkQuestion::Repair(sources, to)) != Ok(false) {
            info!("restoring this node's state from a snapshot of the majority");
            self.repairer.on_started(facts);
        }
    }

    fn complete(&self, status: RepairStatus) {
        let boards = self.handle.boards();
        boards.disk.iter().for_each(|disk| disk.replace_snapshot_after(status.index));
        boards.divergence.update_repairs(|it| {
            (it.completed, it.index) = (status.completed, status.index.to_wire())
        });
        info!(index = status.index.to_wire(), "restored this node's state from the majority");
    }

    fn save_image(&mut self) {
        let path = self.handle.image_path();
        let written = self.handle.save_image(&path);
        let (file, divergence) = (path.display().to_string(), &self.handle.boards().divergence);
        match written {
            Ok(bytes) => {
                self.repairer.on_saved();
                warn!(%file, bytes, "saved this node's diverged state for inspection");
                divergence.update_repairs(|it| (it.image, it.save_failure) = (Some(file), None));
            }
            Err(error) => {
                let pause_s = self.repairer.on_save_failed(self.started.elapsed()).as_secs();
                warn!(%file, pause_s, "cannot save this node's diverged state, so its repair waits: {error}");
                divergence.update_repairs(|it| it.save_failure = Some(format!("{file}: {error}")));
            }
        }
    }
}
