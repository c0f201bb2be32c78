//! The released [`Command`], and the entry points that take or return it. They convert from and to [`ring::Command`].
//!
//! The released type has no variant for events. They become a [`Command::Query`] with an arrival time that no packet
//! can have:
//!
//! ```text
//! to:   the caller's address and session, and the cluster ID as the number
//! body: kind 1 · index 8 · log time 8 · the expired sessions, the body of a configuration, or a backup
//! ```

use std::collections::VecDeque;

use r2p2::Instant;
use r2p2::buffer::Body;
use r2p2::refusal::Reason;
use r2p2::request_id::ClientAddress;
use r2p2::service::Service;
use r2p2::service::events::Caller;
use raft_core::ids::LogIndex;

use crate::access::CLUSTER;
use crate::application::{Application, Transmit};
use crate::command::{AnswerTo, Execute, Install, Tell, WANTED_MAX};
use crate::outbox::Outbox;
use crate::replica::Replica;
use crate::restore::Backup;
use crate::ring::{self, EventKind, Events};
use crate::snapshot::Start;
use crate::table::Slot;

/// [`ring::Command`] as it was released. A driver passes each one to [`Application::handle`], in order.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the variants are documented in `ring`")]
pub enum Command {
    Execute(Execute),
    Tell(Tell),
    Also(AnswerTo),
    Kept { slot: Slot, index: LogIndex, to: AnswerTo },
    Query { body: Body, to: AnswerTo, refuse: bool },
    Wanted { client: ClientAddress, session: u64, number: u64, ranges: [(u16, u16); WANTED_MAX] },
    Refuse { to: AnswerTo, reason: Reason },
    Snapshot(Box<Start>),
    Install(Box<Install>),
}

const _: () = assert!(size_of::<ring::Command>() <= size_of::<Command>());

/// Converts the variants that both types have, after the given arm.
macro_rules! convert {
    ($command:expr, $from:ident => $to:ident, $($arm:tt)*) => {
        match $command {
            $($arm)*
            $from::Execute(execute) => $to::Execute(execute),
            $from::Tell(tell) => $to::Tell(tell),
            $from::Also(to) => $to::Also(to),
            $from::Kept { slot, index, to } => $to::Kept { slot, index, to },
            $from::Query { body, to, refuse } => $to::Query { body, to, refuse },
            $from::Wanted { client, session, number, ranges } => $to::Wanted { client, session, number, ranges },
            $from::Refuse { to, reason } => $to::Refuse { to, reason },
            $from::Snapshot(start) => $to::Snapshot(start),
            $from::Install(install) => $to::Install(install),
        }
    };
}

type Working = ring::Command;

impl Command {
    #[inline(never)]
    pub(crate) fn from_ring(command: Working) -> Self {
        convert!(command, Working => Self, Working::Events(events) => encode(events),)
    }

    fn into_ring(self) -> Working {
        convert!(self, Self => Working,
            Self::Query { body, to, .. } if let Some(events) = decode(&body, &to) => Working::Events(events),
        )
    }

    /// As [`ring::Command::entry_index`].
    #[inline]
    #[must_use]
    pub fn entry_index(&self) -> Option<LogIndex> {
        match self {
            Self::Execute(Execute { index, .. }) | Self::Tell(Tell { index, .. }) => Some(*index),
            Self::Query { body, to, .. } => decode(body, to).map(|events| events.index),
            _ => None,
        }
    }
}

/// It allocates only for an expiry, a configuration or a restore.
fn encode(Events { index, stamp_us, cluster, kind }: Events) -> Command {
    let (code, session, client, data) = match kind {
        EventKind::Caller(it) => {
            let code = if it.may_operate() { 6 } else { 0 };
            (code, it.session().unwrap_or(0), it.client(), Vec::new())
        }
        EventKind::Opened(session, client) => (1, session, client, Vec::new()),
        EventKind::Closed(session) => (2, session, CLUSTER, Vec::new()),
        EventKind::Expired(all) => {
            (3, 0, CLUSTER, all.into_iter().flat_map(u64::to_be_bytes).collect())
        }
        EventKind::Tick => (4, 0, CLUSTER, Vec::new()),
        EventKind::Clocks(clocks) => (9, 0, CLUSTER, crate::service_body::clocks(clocks)),
        EventKind::Configure { body, is_undoable } => {
            (if is_undoable { 7 } else { 5 }, 0, CLUSTER, body)
        }
        EventKind::Restore(backup) => (8, 0, CLUSTER, backup.to_bytes()),
    };
    let mut front = [code; 17];
    front[1..9].copy_from_slice(&index.to_wire().to_be_bytes());
    front[9..].copy_from_slice(&stamp_us.to_be_bytes());
    let body = match &data[..] {
        [] => Body::copy_from(&front),
        data => Body::copy_from(&[&front, data].concat()),
    };
    let to = AnswerTo { client, plain: false, session, number: cluster, asked: Instant::MAX };
    Command::Query { body, to, refuse: false }
}

/// `None` for a client's query.
fn decode(body: &[u8], to: &AnswerTo) -> Option<Events> {
    let (code, rest) = body.split_first().filter(|_| to.asked == Instant::MAX)?;
    let (index, rest) = rest.split_first_chunk()?;
    let (time, data) = rest.split_first_chunk()?;
    let kind = match code {
        0 | 6 => EventKind::Caller(Caller::new(to.session, to.client).with_operate(*code == 6)),
        1 => EventKind::Opened(to.session, to.client),
        2 => EventKind::Closed(to.session),
        3 => {
            EventKind::Expired(data.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect())
        }
        4 => EventKind::Tick,
        5 | 7 => EventKind::Configure { body: data.to_vec(), is_undoable: *code == 7 },
        8 => EventKind::Restore(Box::new(Backup::from_bytes(data))),
        9 => EventKind::Clocks(crate::service_body::take_clocks(&mut &*data)?),
        _ => return None,
    };
    let index = LogIndex::from_wire(u64::from_be_bytes(*index));
    Some(Events { index, stamp_us: u64::from_be_bytes(*time), cluster: to.number, kind })
}

impl Outbox {
    /// Queues a command.
    pub fn command(&mut self, command: Command) {
        self.push_command(command.into_ring());
    }
}

impl Replica {
    /// Has no effect. A replica has one path for each request.
    pub fn take_no_short_way(&mut self) {}

    /// As [`Self::drain_commands`].
    pub fn move_commands(&mut self, to: &mut VecDeque<ring::Command>) {
        to.extend(core::iter::from_fn(|| self.poll_command()));
    }

    /// As [`Self::drain_commands`].
    pub fn take_commands(&mut self, to: &mut VecDeque<Command>) {
        to.extend(core::iter::from_fn(|| self.poll_command()).map(Command::from_ring));
    }
}

impl<S: Service + 'static> Application<S> {
    /// As [`Self::handle_command`].
    pub fn handle(
        &mut self,
        now: Instant,
        heard_us: u64,
        command: Command,
        transmit: &mut Transmit<'_>,
    ) {
        self.handle_command(now, heard_us, command.into_ring(), transmit);
    }

    /// As [`Self::announce_batch`].
    pub fn begin_batch<'a>(
        &mut self,
        waiting: impl Iterator<Item = &'a Command> + Clone,
        up_to: Option<LogIndex>,
    ) -> usize {
        // These end a batch, so nothing from there on needs a copy.
        let batch = waiting.take_while(|it| {
            !matches!(it, Command::Query { .. } | Command::Snapshot(_) | Command::Install(_))
        });
        let batch: Vec<_> = batch.cloned().map(Command::into_ring).collect();
        self.announce_batch(batch.iter(), up_to)
    }

    /// As [`Self::runs_on_to`].
    #[inline]
    pub fn runs_on(&mut self, next: &Command) -> bool {
        matches!(next, Command::Execute(next) if self.runs_on_execute(next))
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;

    #[test]
    fn events_pass_through_the_released_type_and_no_query_is_taken_for_one() {
        let (index, client) = (LogIndex::from_wire(3), ClientAddress { ip: [1; 16], port: 2 });
        for kind in [
            EventKind::Caller(Caller::new(7, client)),
            EventKind::Caller(Caller::new(7, client).with_operate(true)),
            EventKind::Opened(7, client),
            EventKind::Closed(7),
            EventKind::Expired(vec![7, 8, 9]),
            EventKind::Tick,
            EventKind::Configure { body: vec![0, 1, 0], is_undoable: false },
            EventKind::Configure { body: vec![0, 1, 0], is_undoable: true },
        ] {
            let events = Events { index, stamp_us: 4, cluster: 5, kind: kind.clone() };
            let released = Command::from_ring(Working::Events(events));
            assert_eq!(released.entry_index(), Some(index));
            let Working::Events(back) = released.clone().into_ring() else { panic!("{kind:?}") };
            assert_eq!(format!("{:?}", back.kind), format!("{kind:?}"), "with the permission");
            assert_eq!((back.index, back.stamp_us, back.cluster, back.kind), (index, 4, 5, kind));
            let Command::Query { body, to, refuse } = released else { panic!("{released:?}") };
            let query =
                Command::Query { body, to: AnswerTo { asked: Instant::ZERO, ..to }, refuse };
            assert_matches!(query.into_ring(), Working::Query { .. });
        }
    }
}
