//! Carries a service's [`Event`] through the command ring (design HC23).
//!
//! [`Command`] is frozen, so an event travels as a [`Command::Query`] with an arrival time that no packet can have.
//! Like a query, it ends a batch, and stays off the path of ordinary executions.
//!
//! ```text
//! to:   the caller's address and session, and the cluster ID as the number
//! body: kind 1 · index 8 · log time 8 · data
//! ```
//!
//! The data of an expiry lists the sessions. That of a configuration is the body of its log entry.

use r2p2::Instant;
use r2p2::buffer::Body;
use r2p2::request_id::ClientAddress;
use r2p2::service::Context;
use r2p2::service::events::{Caller, Event, SETTINGS_MAX};
use raft_core::ids::LogIndex;

use crate::command::{AnswerTo, Command};

const FRONT_LEN: usize = 17;

/// What an event command reports.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    Caller,
    Opened,
    Closed,
    Expired,
    Tick,
    Configure,
}

const KINDS: [Kind; 6] =
    [Kind::Caller, Kind::Opened, Kind::Closed, Kind::Expired, Kind::Tick, Kind::Configure];

/// A decoded event command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EventCommand<'a> {
    pub(crate) kind: Kind,
    pub(crate) context: Context,
    to: &'a AnswerTo,
    data: &'a [u8],
}

impl Kind {
    /// Whether the event is all that its entry does. Otherwise another command of that entry follows.
    pub(crate) fn completes_entry(self) -> bool {
        matches!(self, Self::Tick | Self::Configure)
    }
}

/// The command for an event at this index and log time. It allocates only if `data` is not empty.
pub(crate) fn encode(
    kind: Kind,
    (index, stamp_us): (LogIndex, u64),
    (cluster, session, client): (u64, u64, ClientAddress),
    data: &[u8],
) -> Command {
    let mut front = [kind as u8; FRONT_LEN];
    front[1..9].copy_from_slice(&index.to_wire().to_be_bytes());
    front[9..].copy_from_slice(&stamp_us.to_be_bytes());
    let body = match data {
        [] => Body::copy_from(&front),
        data => Body::copy_from(&[&front, data].concat()),
    };
    let to = AnswerTo { client, plain: false, session, number: cluster, asked: Instant::MAX };
    Command::Query { body, to, refuse: false }
}

impl<'a> EventCommand<'a> {
    /// Decodes the parts of a [`Command::Query`]. `None` for a client's query.
    #[inline]
    pub(crate) fn decode(body: &'a [u8], to: &'a AnswerTo) -> Option<Self> {
        let (&kind, rest) = body.split_first().filter(|_| to.asked == Instant::MAX)?;
        let (index, rest) = rest.split_first_chunk()?;
        let (time, data) = rest.split_first_chunk()?;
        let context =
            Context { index: u64::from_be_bytes(*index), log_time_us: u64::from_be_bytes(*time) };
        Some(Self { kind: *KINDS.get(usize::from(kind))?, context, to, data })
    }

    /// Passes its events to `handle`. A malformed configuration only advances the time.
    pub(crate) fn for_each(&self, mut handle: impl FnMut(Event<'a>)) {
        let (cluster, session) = (self.to.number, self.to.session);
        let caller = Caller::new(session, self.to.client);
        match self.kind {
            Kind::Caller => handle(Event::Caller { cluster, caller }),
            Kind::Opened => handle(Event::Opened { cluster, caller }),
            Kind::Closed => handle(Event::Closed { session }),
            Kind::Expired => {
                for session in self.data.as_chunks().0 {
                    handle(Event::Expired { session: u64::from_be_bytes(*session) });
                }
            }
            Kind::Tick => handle(Event::Tick { cluster }),
            Kind::Configure => {
                handle(parse_configure(self.data).unwrap_or(Event::Tick { cluster }))
            }
        }
    }
}

/// The body of an entry that configures the service: the version in two bytes, then 0, or 1 and the settings.
pub(crate) fn configure_body(version: u16, settings: Option<&str>) -> Vec<u8> {
    let text = settings.unwrap_or_default().as_bytes();
    [&version.to_be_bytes()[..], &[settings.is_some().into()], text].concat()
}

fn parse_configure(body: &[u8]) -> Option<Event<'_>> {
    let (version, rest) = body.split_first_chunk()?;
    let settings = match rest {
        [0] => None,
        [1, text @ ..] if text.len() <= SETTINGS_MAX => Some(str::from_utf8(text).ok()?),
        _ => return None,
    };
    Some(Event::Configure { version: u16::from_be_bytes(*version), settings })
}

impl Command {
    /// The log index of the entry that this command belongs to, if it executes all or part of an entry.
    #[inline]
    #[must_use]
    pub fn entry_index(&self) -> Option<LogIndex> {
        match self {
            Self::Execute(execute) => Some(execute.index),
            Self::Tell(tell) => Some(tell.index),
            Self::Query { body, to, .. } => {
                EventCommand::decode(body, to).map(|event| LogIndex::from_wire(event.context.index))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_has_the_documented_bytes() {
        let event = |version, settings| Some(Event::Configure { version, settings });
        assert_eq!(configure_body(258, Some("a")), [1, 2, 1, b'a']);
        assert_eq!(configure_body(1, None), [0, 1, 0]);
        assert_eq!(parse_configure(&[1, 2, 1, b'a']), event(258, Some("a")));
        assert_eq!(parse_configure(&[0, 0, 1]), event(0, Some("")));
        assert_eq!(parse_configure(&[0, 1, 0]), event(1, None));
        let too_long = configure_body(1, Some(&"a".repeat(SETTINGS_MAX + 1)));
        for body in [&[0, 1][..], &[0, 1, 2], &[0, 1, 0, 0], &[0, 1, 1, 0xFF], &too_long] {
            assert_eq!(parse_configure(body), None);
        }
    }

    #[test]
    fn no_query_of_a_client_is_taken_for_an_event() {
        let body = [Kind::Tick as u8; FRONT_LEN];
        assert!(EventCommand::decode(&body, &AnswerTo::default()).is_none());
        let own = AnswerTo { asked: Instant::MAX, ..AnswerTo::default() };
        assert_eq!(EventCommand::decode(&body, &own).unwrap().kind, Kind::Tick);
    }
}
