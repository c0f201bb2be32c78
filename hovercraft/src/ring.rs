//! The commands that the network half sends to the application half through one ordered ring.
//!
//! Each command is moved several times, so rare data ([`Command::Also`]) has its own command to keep the others small.

use r2p2::buffer::Body;
use r2p2::refusal::Reason;
use r2p2::request_id::ClientAddress;
use r2p2::service::change::Change;
use r2p2::service::events::{Caller, Clocks, Event};
use r2p2::service::{Context, Service};
use raft_core::ids::LogIndex;

use crate::command::{AnswerTo, Execute, Install, Tell, WANTED_MAX};
use crate::restore::Backup;
use crate::service_body;
use crate::snapshot::{Start, adopt, load};
use crate::table::Slot;

/// One thing for the application half to do.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Command {
    /// Execute a committed entry at its place.
    Execute(Execute),
    /// A committed entry whose result the replicated tables decide, without the service.
    Tell(Tell),
    /// Pass an entry's events to the service (HC23). It ends a batch.
    Events(Events),
    /// Also send the previous command's reply to a client that retried in the meantime (HC7d).
    Also(AnswerTo),
    /// Answer a retry from the stored reply. All earlier commands in the ring are applied by then (HC7d).
    Kept {
        /// Where the reply is kept.
        slot: Slot,
        /// Log index of the entry whose reply it must be.
        index: LogIndex,
        /// The destination of the reply.
        to: AnswerTo,
    },
    /// Answer outside the log, from a state that may be stale.
    Query {
        /// The request.
        body: Body,
        /// The destination of the reply.
        to: AnswerTo,
        /// Whether this node sends a refusal if the service rejects the query. The addressed node does, or the leader
        /// for a multicast query.
        refuse: bool,
    },
    /// Retransmit packets of a long reply.
    Wanted {
        /// The client that requested them.
        client: ClientAddress,
        /// The request's session.
        session: u64,
        /// The request's number.
        number: u64,
        /// First packet and count, up to eight holes; a count of zero ends the list.
        ranges: [(u16, u16); WANTED_MAX],
    },
    /// Refuse at once, outside the log.
    Refuse {
        /// The client that asked.
        to: AnswerTo,
        /// What the client is told as the reason.
        reason: Reason,
    },
    /// Take a snapshot of what is applied now.
    Snapshot(Box<Start>),
    /// Install a snapshot. All entries up to its index then count as applied.
    Install(Box<Install>),
}

// Larger values would be moved with a call to `memcpy`.
const _: () = assert!(size_of::<Command>() <= 128);

impl Command {
    /// The log index of the entry that this command belongs to, if it executes all or part of an entry.
    #[inline]
    #[must_use]
    pub fn entry_index(&self) -> Option<LogIndex> {
        match self {
            Self::Execute(execute) => Some(execute.index),
            Self::Tell(tell) => Some(tell.index),
            Self::Events(events) => Some(events.index),
            _ => None,
        }
    }
}

/// The [`Event`]s of one kind that an entry causes.
#[derive(Clone, Debug)]
pub struct Events {
    pub(crate) index: LogIndex,
    pub(crate) stamp_us: u64,
    pub(crate) cluster: u64,
    pub(crate) kind: EventKind,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum EventKind {
    /// The client of the request that the next command executes.
    Caller(Caller),
    Opened(u64, ClientAddress),
    Closed(u64),
    Expired(Vec<u64>),
    Tick,
    /// A tick with a report of the voters' clocks.
    Clocks(Clocks),
    /// With the body of its log entry.
    Configure {
        body: Vec<u8>,
        is_undoable: bool,
    },
    /// The commit of a restore, which needs more of the service than events.
    Restore(Box<Backup>),
}

impl Events {
    /// Whether this only names the client of the next command.
    #[inline]
    #[must_use]
    pub fn is_caller(&self) -> bool {
        matches!(self.kind, EventKind::Caller(_))
    }

    pub(crate) fn context(&self) -> Context {
        Context { index: self.index.to_wire(), log_time_us: self.stamp_us }
    }

    /// Whether the events are all that their entry does. Otherwise another command of that entry follows.
    pub(crate) fn complete_entry(&self) -> bool {
        use EventKind::{Clocks, Configure, Restore, Tick};
        matches!(self.kind, Tick | Clocks(_) | Configure { .. } | Restore(_))
    }

    /// Passes the events to the service. A malformed configuration only advances the time.
    pub(crate) fn deliver(&self, service: &mut impl Service) {
        let (cluster, context) = (self.cluster, &self.context());
        let mut handle = |event: Event<'_>| service.handle_event(context, event);
        match self.kind {
            EventKind::Caller(caller) => handle(Event::Caller { cluster, caller }),
            EventKind::Opened(session, client) => {
                handle(Event::Opened { cluster, caller: Caller::new(session, client) });
            }
            EventKind::Closed(session) => handle(Event::Closed { session }),
            EventKind::Expired(ref sessions) => {
                sessions.iter().for_each(|&session| handle(Event::Expired { session }));
            }
            EventKind::Tick => handle(Event::Tick { cluster }),
            EventKind::Clocks(clocks) => {
                handle(Event::Clocks(clocks));
                handle(Event::Tick { cluster });
            }
            EventKind::Configure { ref body, is_undoable } => {
                if is_undoable {
                    handle(Event::Undoable);
                }
                match service_body::parse_configure(body) {
                    Some(change) => change.deliver(service, context),
                    None => handle(Event::Tick { cluster }),
                }
            }
            EventKind::Restore(ref backup) => restore(service, context, cluster, backup),
        }
    }
}

/// Replaces the service's state, and keeps the version, the settings and the date in force (HC31).
///
/// # Panics
///
/// If the service cannot load the backup. That stops the service, because other nodes may have loaded it.
#[cold]
fn restore(service: &mut dyn Service, context: &Context, cluster: u64, backup: &Backup) {
    let in_force = service.machine_info().map(|machine| Change::in_force(machine, context));
    let replay_floor = service.machine_info().map_or(0, |it| it.status().replay_floor);
    service.handle_event(context, Event::Restoring);
    let head = load(service, backup).unwrap_or_else(|error| {
        panic!(
            "log entry {} restores a backup that the service cannot load: {error}",
            context.index
        )
    });
    adopt(service, context, (cluster, &head), in_force.as_ref(), replay_floor);
}
