//! The state at the end of a running node's log.

use core::cell::Cell;
use core::fmt;
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};

use hovercraft::disk::{Found, Membership, Record};
use hovercraft::snapshot::{self, Taken};
use hovercraft::verdict::Verdicts;
use r2p2::service::Service;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Term};

use crate::plan::Plan;
use crate::service::{Make, steps};
use crate::storage::replay::{Replay, new_halves};

/// A node's unapplied entries, and its term.
#[derive(Debug)]
pub(crate) struct Tail {
    pub(crate) term: Term,
    pub(crate) entries: Vec<Record>,
}

thread_local! {
    static IS_EXTENDING: Cell<bool> = const { Cell::new(false) };
}

/// Why a backup's instance of the service cannot start. Its constructor unwinds with this instead of ending the node.
#[derive(Debug)]
pub struct NoInstance(String);

impl NoInstance {
    #[must_use]
    pub fn new(why: String) -> Self {
        Self(why)
    }
}

/// Whether an instance of the service that this thread creates is only for a backup.
#[must_use]
pub fn is_for_backup() -> bool {
    IS_EXTENDING.get()
}

type Extend = dyn Fn(&Plan, &mut Taken, &Tail) -> Result<Taken, String> + Send + Sync;

/// Executes entries on a copy of the node's service. Hides the service's type.
pub(crate) struct Extender(Box<Extend>);

impl Extender {
    pub(crate) fn new<S: Service + Send + 'static>(make: Make<S>) -> Self {
        Self(Box::new(move |plan, taken, tail| {
            let replay = || steps::replaying(tail.verdicts(), || extend(plan, &*make, taken, tail));
            IS_EXTENDING.set(true);
            let extended = catch_unwind(AssertUnwindSafe(replay));
            IS_EXTENDING.set(false);
            extended.unwrap_or_else(|cause| match cause.downcast::<NoInstance>() {
                Ok(why) => Err(why.0),
                Err(_) => Err("the service panicked on its own snapshot".to_owned()),
            })
        }))
    }

    /// The state after the snapshot and those entries of `tail` that follow it. `tail` was read before the snapshot was
    /// taken.
    pub(crate) fn extend(
        &self,
        plan: &Plan,
        taken: &mut Taken,
        tail: &Tail,
    ) -> Result<Taken, String> {
        (self.0)(plan, taken, tail)
    }
}

impl fmt::Debug for Extender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Extender")
    }
}

impl Tail {
    fn verdicts(&self) -> Verdicts {
        let mut verdicts = Verdicts::default();
        for record in &self.entries {
            if let Record::Entry { entry, .. } = record {
                verdicts.read(entry);
            }
        }
        verdicts
    }

    /// Whether the tail has entries after this index.
    pub(crate) fn reaches_past(&self, covered: LogIndex) -> bool {
        matches!(self.entries.last(), Some(Record::Entry { index, .. }) if *index > covered)
    }
}

fn extend<S: Service + Send + 'static>(
    plan: &Plan,
    make: &dyn Fn() -> S,
    taken: &mut Taken,
    tail: &Tail,
) -> Result<Taken, String> {
    let head = taken.head().clone();
    // Within one term a log only grows.
    if head.point.known_in != tail.term {
        return Err("an election changed the log during the backup. Try again".to_owned());
    }
    let configuration = head.point.configuration;
    let built = snapshot::build(make(), taken, &configuration.data.limits, plan.replica.seed);
    let birth = Configuration {
        epoch: LogIndex::ZERO,
        outgoing: Vec::new(),
        learners: Vec::new(),
        ..configuration
    };
    let found = Found {
        membership: Membership { cluster_id: head.cluster_id, origin: 0, birth, adopted: None },
        term: tail.term,
        vote: None,
        snapshot: Some(built.map_err(|error| error.to_string())?),
    };
    let now = Duration::ZERO;
    let (replica, application) = &mut new_halves(plan, make(), now);
    let mut replay = Replay { now, replica, application };
    replay.resume(found).map_err(|error| error.to_string())?;
    for record in &tail.entries {
        if let Record::Entry { index, entry, bytes } = record
            && *index > head.point.index
        {
            replay
                .entry(*index, (*index, entry), bytes)
                .map_err(|error| format!("entry {index}: {error}"))?;
        }
    }
    replay.snapshot()
}
