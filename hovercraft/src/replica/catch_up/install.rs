//! Installs a snapshot: one from another node, one from disk, or the initial state of a new cluster.

use r2p2::Instant;
use raft_core::ids::Seq;
use raft_core::{Installed, SnapshotPoint};

use crate::command::Install;
use crate::log_time::LastStamp;
use crate::replica::Replica;
use crate::snapshot::{ApplicationPart, Beginning, Built, NetworkPart, SnapshotHead, Unwanted};
use crate::table::Known;

impl Replica {
    /// Installs the state that was built from a complete snapshot, as soon as the ring to the application half has a
    /// free slot.
    pub fn install(&mut self, now: Instant, stream: u64, built: Built) {
        if self.catch_up.fetch.stream() == Some(stream) {
            self.catch_up.built = Some((stream, built));
            self.install_built(now);
        } else {
            self.catch_up.unwanted.push(built.into());
        }
    }

    /// Returns an obsolete state. The caller should drop it on a thread that is not latency-sensitive.
    #[inline]
    pub fn take_unwanted(&mut self) -> Option<Unwanted> {
        self.catch_up.unwanted.pop()
    }

    /// Reports that no state could be built from the snapshot with this stream number.
    pub fn snapshot_failed(&mut self, now: Instant, stream: u64) {
        self.counters.snapshots_failed += 1;
        if self.catch_up.fetch.stream() == Some(stream) {
            self.cancel_repair();
        }
        self.catch_up.fetch.ended(now, stream);
    }

    /// Sets the initial state for a cluster that this node bootstraps. Call this before any other input. The node
    /// starts empty without this call, or if it joins a cluster with another initial state.
    pub fn begin_with(&mut self, origin: Beginning) {
        self.membership.set_origin(origin.proposed_hash());
        self.catch_up.origin = Some(Box::new(origin));
    }

    /// Gives up renumbering if another founder has the same file and does not renumber (HC14). Call it after the outputs
    /// of discovery are drained.
    pub(in crate::replica) fn follow_other_origin(&mut self) {
        if let Some(origin) = &self.catch_up.origin
            && self.membership.bootstrap().other_origin().is_some_and(|it| it.1 == origin.hash)
        {
            self.membership.set_origin(origin.hash);
        }
    }

    /// Installs the cluster's initial state, if this node has it. The cluster must be known, and the log must be empty.
    pub(in crate::replica) fn begin_behind_origin(&mut self, now: Instant) {
        let Some(mut origin) = self.catch_up.origin.take() else { return };
        let (cluster_id, hash) =
            (self.membership.cluster_id(), self.membership.bootstrap().origin());
        let is_usable = origin.adapt_to(cluster_id, hash, &self.core.configuration().voters);
        let Beginning { head, state, .. } = *origin;
        if !is_usable {
            return self.catch_up.unwanted.push(Unwanted { _table: None, _state: Some(state) });
        }
        let core = &mut self.core;
        let SnapshotHead { point, stamp_us, .. } = head;
        let point = SnapshotPoint { configuration: core.configuration().clone(), ..point };
        let installed = core.install(now, &point);
        assert_eq!(installed, Ok(Installed::Replaced), "an empty log ends before any snapshot");
        self.dispatch.begin_table_at(stamp_us);
        let head = SnapshotHead { cluster_id, point, stamp_us, panicked: None };
        self.go_on_behind(now, &head, state);
        self.drain_core(now, now);
    }

    pub(super) fn install_built(&mut self, now: Instant) {
        if !self.has_slot_for_install() {
            return;
        }
        let Some((stream, built)) = self.catch_up.built.take() else { return };
        self.catch_up.fetch.ended(now, stream);
        let core = &mut self.core;
        let head = &built.network.head;
        if head.cluster_id != self.membership.cluster_id() {
            self.counters.snapshots_failed += 1;
            return self.catch_up.unwanted.push(built.into());
        }
        let index = head.point.index;
        let installed = core.install(now, &head.point);
        if self.catch_up.repair.sources.is_some() {
            return self.finish_repair(now, built, installed == Ok(Installed::Replaced));
        }
        self.counters.snapshots_failed += u64::from(installed.is_err());
        if installed == Ok(Installed::Replaced) {
            self.take_over(now, built);
        } else {
            self.catch_up.unwanted.push(built.into());
        }
        self.catch_up.fetch.reached(index);
        self.drain_core(now, now);
    }

    /// Replaces the tables and the service's state, after the core has installed the snapshot.
    pub(in crate::replica) fn take_over(&mut self, now: Instant, built: Built) {
        let Built { network: NetworkPart { head, table }, application } = built;
        let replaced = self.dispatch.replace_table(table);
        self.follow_access();
        self.catch_up.unwanted.push(Unwanted { _table: Some(replaced), _state: None });
        self.go_on_behind(now, &head, application);
    }

    /// Resets all state that accompanies the log, which now starts after the snapshot.
    fn go_on_behind(&mut self, now: Instant, head: &SnapshotHead, state: ApplicationPart) {
        let SnapshotPoint { index, term, ref configuration, .. } = head.point;
        let durable = self.perform_outputs(now, now);
        let mut at = self.meta.first().prev();
        while let Some(meta) = self.meta.pop_applied(index) {
            at = at.next();
            if let Some(body) = meta.body {
                self.store.applied(body, at);
            }
            if at > self.dispatch.dispatched() {
                self.unapplied.subtract(meta.adds);
            }
        }
        // For log time, the last entry that the snapshot covers counts as appended now (HC7e).
        let stamped = head.stamp_us > 0;
        let stamp = LastStamp { stamp_us: head.stamp_us, appended_at: now, term };
        self.meta.restart(index, if stamped { stamp } else { LastStamp::default() });
        self.adopt_limits(configuration.data.limits);
        self.follow_configuration(now);
        self.heard.hear(head.stamp_us);
        self.replication.clear_parked(&mut self.pool);
        self.dispatch_install(Install { index, stamp_us: head.stamp_us, state });
        self.counters.snapshots_installed += 1;
        self.forget_applied(now);
        if durable > Seq::ZERO {
            self.core.persisted(now, durable);
        }
    }

    /// Drops unordered requests that the new tables show as applied (HC8).
    fn forget_applied(&mut self, now: Instant) {
        let stamp_us = self.log_time_us(now);
        let mut next = self.store.next_waiting(None);
        while let Some(at) = next {
            next = self.store.next_waiting(Some(at));
            let asked = self.asked(now, &self.store.key(at), &self.store.origin(at));
            let known = self.dispatch.table().lookup(&asked, stamp_us, self.dispatch.limits());
            if matches!(known, Known::Applied(_) | Known::Copy) {
                self.store.drop_waiting(at, &mut self.pool);
            }
        }
    }
}
