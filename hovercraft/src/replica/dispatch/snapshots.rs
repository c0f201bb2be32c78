//! Asks the application half for a snapshot, in order with the dispatched entries.

use planted::Plant;
use raft_core::SnapshotPoint;
use raft_core::ids::LogIndex;

use crate::command::{Command, Install};
use crate::replica::Replica;
use crate::snapshot::{OPERATORS, SnapshotHead, Start};
use crate::table::Table;
use crate::wire::NoSnapshot;

impl Replica {
    /// A snapshot for an operator: the application half gives it under the number 0, which no node's request has. Of a service that a
    /// panic ended it is what that left, and says so (P4 of `snapshot`).
    ///
    /// # Errors
    ///
    /// [`NoSnapshot`]: not now, or not here.
    pub fn save_snapshot(&mut self) -> Result<(), NoSnapshot> {
        if self.dispatch.stopped {
            return self.begin_after_panic();
        }
        self.begin_snapshot(OPERATORS, LogIndex::ZERO)
    }

    /// The snapshot stands where the application half will be when it takes this command from the ring.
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

    /// The service stands at the last index applied, and the tables further on: what was handed over since was never executed. So the
    /// tables are empty, as they are in whatever cluster begins with this.
    fn begin_after_panic(&mut self) -> Result<(), NoSnapshot> {
        if self.dispatch.outstanding >= self.settings.commands_max {
            return Err(NoSnapshot::Busy);
        }
        let index = self.dispatch.applied;
        let head = self.head_at(index, LogIndex::ZERO, Some(index))?;
        let mut table = Table::new(&head.point.configuration.data.limits, 0);
        table.begin_at(head.stamp_us);
        let start = Start::new(OPERATORS, head, &mut table);
        self.command(Command::Snapshot(Box::new(start)));
        Ok(())
    }

    /// Sends a snapshot's state to the application half.
    pub(in crate::replica) fn dispatch_install(&mut self, install: Install) {
        // Applied as soon as the application half has come to it: everything before stays as it is till then.
        self.dispatch.pending.push_back(self.dispatch.dispatched.next());
        if !planted::is(Plant::R13) {
            self.dispatch.dispatched = install.index;
        }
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
        Ok(SnapshotHead {
            cluster_id: self.membership.cluster_id(),
            point: SnapshotPoint { known_in: core.term(), index, term, configuration },
            stamp_us: self.dispatch.table.log_time_us(),
            panicked,
        })
    }
}
