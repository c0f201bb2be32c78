//! The stage that turns a run of waiting bodies into log entries (design HC4, HC6a).
//!
//! It advances three cursors together: the end of the log, the end of the entries' metadata, and its place in the
//! waiting list. `append.rs` decides which requests it gets.

use planted::Plant;
use raft_core::ids::{LogIndex, NodeId, NodeSet};
use raft_core::raft::ProposeError;

use super::repliers::work_of;
use crate::entry::{EntryKind, Request};
use crate::log_meta::{EntryMeta, LogMeta, Unapplied};
use crate::log_time::LastStamp;
use crate::replica::Core;
use crate::replica::log::Inlining;
use crate::replier::Repliers;
use crate::store::{BodyRef, Store, Stored};

/// What is the same for all entries that a leader appends at one moment.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) stamp: LastStamp,
    pub(super) eligible: NodeSet,
    pub(super) leader: NodeId,
    pub(super) inlining: Inlining,
}

/// Consecutive waiting requests that may be appended. They have the same age.
#[derive(Clone, Copy)]
pub(super) struct Run {
    pub(super) first: BodyRef,
    pub(super) count: usize,
    /// Whether their clients get the mark of an operator (HC16f).
    pub(super) is_operator: bool,
    /// Set if a rule has changed what the client sent. Such a run has one request.
    pub(super) changed: Option<Changed>,
}

/// The fields of an entry that a rule can change.
#[derive(Clone, Copy)]
pub(super) struct Changed {
    pub(super) kind: EntryKind,
    pub(super) above_floor: u16,
}

/// Where a run has ended. At least one of its requests is appended.
pub(super) struct Ended {
    /// The waiting request after the last one that was appended.
    pub(super) next: Option<BodyRef>,
    /// Whether no replier had capacity for that request.
    pub(super) lacks_replier: bool,
}

/// The state that the stage writes.
pub(super) struct EntryWriter<'a> {
    pub(super) core: &'a mut Core,
    pub(super) meta: &'a mut LogMeta,
    pub(super) unapplied: &'a mut Unapplied,
    pub(super) store: &'a mut Store,
    pub(super) repliers: &'a mut Repliers,
}

impl EntryWriter<'_> {
    /// Appends the requests of a run, as long as the log and some replier have capacity. `replier` answers the first.
    #[inline(always)]
    pub(super) fn append(
        self,
        moment: &Moment,
        run: &Run,
        mut replier: NodeId,
    ) -> Result<Ended, ProposeError> {
        let Self { core, meta, unapplied, store, repliers } = self;
        let (before, Moment { stamp, eligible, leader, .. }) = (core.last_index(), *moment);
        let usual = EntryMeta { arrived: stamp.appended_at, stamp, ..EntryMeta::default() };
        let (places, mut bodies) = (meta.free_run(), store.pin_run(run.first));
        let count = run.count.min(places.len()).min(bodies.capacity());
        places[..count].fill(usual);
        let has_preferences = repliers.has_preferences();
        let (mut index, mut lacks_replier) = (before, false);
        core.propose_run(count, |log| {
            for place in places {
                index = LogIndex::from_wire(index.to_wire().wrapping_add(1));
                let (body, stored) = bodies.pin_next(index);
                place.body = Some(body);
                let request = log.push(request_of(stored, moment, replier));
                if run.is_operator {
                    request.client = request.client.marked_as_operator();
                }
                if let Some(changed) = run.changed {
                    core::hint::cold_path();
                    (request.kind, request.above_floor) = (changed.kind, changed.above_floor);
                    place.adds = unapplied.reserve(request);
                }
                if planted::is(Plant::Hc6aShort) && request.id.session != 0 {
                    request.above_floor = 0;
                }
                repliers.assign(work_of(request));
                if log.is_full() {
                    return;
                }
                let chosen = match has_preferences.then(|| bodies.next()).flatten() {
                    Some(next) => repliers.choose_for(next.origin().kind, eligible, leader),
                    None => repliers.choose(eligible, leader),
                };
                match chosen {
                    Some(chosen) => replier = chosen,
                    None => return lacks_replier = true,
                }
            }
        })?;
        meta.advance(usize::try_from(index.since(before)).unwrap_or(usize::MAX));
        Ok(Ended { next: bodies.finish(), lacks_replier })
    }
}

/// The entry for a request as its client sent it.
#[inline(always)]
fn request_of(stored: Stored<'_>, moment: &Moment, replier: NodeId) -> Request {
    let (key, origin) = (stored.key(), stored.origin());
    Request {
        id: key.id,
        client: origin.client,
        plain: origin.plain,
        kind: origin.kind,
        hash: key.hash,
        len: stored.len(),
        above_floor: origin.above_floor,
        stamp_us: moment.stamp.stamp_us,
        replier,
        inline: moment.inlining.covers(stored.len()),
    }
}
