//! Follows the remedies that `hovercraft-ctl health` gives (V5).

use hovercraft_health::diagnosis::Health;
use hovercraft_health::readiness::STUCK_AFTER;
use hovercraft_health::remedy::Action;

use super::{COMPARE_EVERY, VERDICT};
use crate::checks::{Found, holds};
use crate::cluster::Cluster;
use crate::stops::has_quorum;
use crate::workload::Workload;

/// The share of the runs in which one more service hangs first, in percent.
const HANG_PERCENT: u64 = 20;

impl<W: Workload> Cluster<W> {
    /// Follows the remedies for the lasting faults. Those spare a majority, so sometimes any node's service hangs too.
    /// A restart of that node can then be wrong.
    pub(in crate::lasting) fn try_remedies(&mut self) -> Found {
        let running = self.running_nodes();
        if self.lasting().random.chance(HANG_PERCENT) {
            let node = self.lasting().random.one_of(&running);
            self.tell_lasting(format!("the service of n{node} hangs"));
            self.node_mut(node).application_paused_until = self.now + 10 * STUCK_AFTER;
            self.run_watched(STUCK_AFTER + COMPARE_EVERY)?;
        }
        let health = self.health()?;
        self.follow_remedies(&health)
    }

    /// Performs each action that the members' findings call for, all at once.
    ///
    /// # Errors
    ///
    /// An action destroys state that the cluster cannot restore.
    #[doc(hidden)]
    pub fn follow_remedies(&mut self, health: &Health) -> Found {
        for member in &health.members {
            let actions = member.findings.iter().filter_map(|finding| finding.remedy.action());
            for action in actions {
                self.perform(member.id, action)?;
            }
        }
        Ok(())
    }

    fn perform(&mut self, id: u8, action: Action) -> Found {
        let node = self.node(id);
        let keeps_state = match action {
            Action::Start if !node.alive => true,
            Action::Restart => node.disk.is_some(),
            Action::RestartEmpty => false,
            _ => {
                self.checks.coverage.note("remedies_without_action");
                return Ok(());
            }
        };
        let has_state = node.replica.core().is_some();
        let is_needed = has_state && !has_quorum(self, |other| other.id.number() != id);
        if self.lasting.is_some() {
            self.tell_lasting(format!("the remedy for n{id} is {action:?}"));
        }
        holds(VERDICT, keeps_state || !is_needed, || {
            format!(
                "the remedy {action:?} for n{id} leaves no majority with the acknowledged writes"
            )
        })?;
        let is_start = action == Action::Start;
        self.checks.coverage.note(if is_start { "remedies_start" } else { "remedies_restart" });
        if !is_start {
            self.crash(id);
        }
        self.node_mut(id).disk.take_if(|_| !keeps_state);
        self.restart(id);
        Ok(())
    }
}
