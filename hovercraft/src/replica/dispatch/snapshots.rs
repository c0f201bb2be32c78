//! Asks the application half for a snapshot, in order with the dispatched entries.

use planted::Plant;
use raft_core::SnapshotPoint;
use raft_core::ids::LogIndex;

use crate::command::Install;
use crate::replica::Replica;
use crate::replica::storage::OBSERVER_TERM;
use crate::ring::Command;
use crate::snapshot::{OPERATORS, SnapshotHead, Start};
use crate::table::Table;
use crate::wire::NoSnapshot;

impl Replica {
    /// Starts a snapshot for an operator. The application half produces it under stream number 0, which no node
    /// requests. After a panic of the service, the snapshot has the state that the panic left, and is marked as such
    /// (P4 in `snapshot`).
    ///
    /// # Errors
    ///
    /// [`NoSnapshot`] if this node is busy, or has no entry to take a snapshot at.
    pub fn save_snapshot(&mut self) -> Result<(), NoSnapshot> {
        if self.dispatch.stopped {
            return self.begin_after_panic();
        }
        self.begin_snapshot(OPERATORS, LogIndex::ZERO)
    }

    /// Starts a snapshot at the last dispatched entry. The application half has applied exactly that much when it reads
    /// the command.
    pub(in crate::replica) fn begin_snapshot(
        &mut self,
        stream: u64,
        needs: LogIndex,
    ) -> Result<(), NoSnapshot> {
        if self.dispatch.stopped || self.dispatch.outstanding >= self.settings.commands_max {
            return Err(NoSnapshot::Busy);
        }
        let head = self.head_at(self.dispatch.dispatched, needs, None)?;
        let start = Start::new(stream, head, &mut self.dispatch.table);
        self.command(Command::Snapshot(Box::new(start)));
        Ok(())
    }

    /// Starts a snapshot at the last applied index. The tables are ahead of it, because later entries were dispatched
    /// and never executed. The snapshot therefore gets empty tables, as any cluster that is bootstrapped from it does.
    /// It keeps the access list, which a restore checks.
    fn begin_after_panic(&mut self) -> Result<(), NoSnapshot> {
        if self.dispatch.outstanding >= self.settings.commands_max {
            return Err(NoSnapshot::Busy);
        }
        let index = self.dispatch.applied;
        let head = self.head_at(index, LogIndex::ZERO, Some(index))?;
        let mut table = Table::new(&head.point.configuration.data.limits, 0);
        table.begin_at(head.stamp_us);
        table.access.clone_from(&self.dispatch.table.access);
        let start = Start::new(OPERATORS, head, &mut table);
        self.command(Command::Snapshot(Box::new(start)));
        Ok(())
    }

    /// Sends a snapshot's state to the application half.
    pub(in crate::replica) fn dispatch_install(&mut self, install: Install) {
        // The applied index stays unchanged until the application half has installed the snapshot.
        if install.index > self.dispatch.dispatched {
            self.dispatch.pending.push(self.dispatch.dispatched.next());
        }
        if !planted::is(Plant::R13) {
            self.dispatch.dispatched = install.index;
        }
        self.miss_leases(install.stamp_us);
        self.supersede_steps(install.index);
        self.command(Command::Install(Box::new(install)));
    }

    fn head_at(
        &self,
        index: LogIndex,
        needs: LogIndex,
        panicked: Option<LogIndex>,
    ) -> Result<SnapshotHead, NoSnapshot> {
        let core = &self.core;
        let term = core.term_at(index).filter(|_| index > LogIndex::ZERO);
        let term = term.filter(|_| index >= needs).ok_or(NoSnapshot::Behind)?;
        let configuration = core.configuration_at(index).clone();
        let known_in = if core.term() == OBSERVER_TERM { term } else { core.term() };
        Ok(SnapshotHead {
            cluster_id: self.membership.cluster_id(),
            point: SnapshotPoint { known_in, index, term, configuration },
            stamp_us: self.dispatch.table.log_time_us(),
            panicked,
        })
    }
}
