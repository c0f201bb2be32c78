//! What must hold at every step, one file per property, each named by its rule.
//!
//! The checks see what an observer of all nodes sees: logs, messages, commands, answers. They know neither the faults to come nor
//! whether a bug is planted. [`book`] is what they share: a copy of every log, and for each entry who ever held it.

mod acknowledged;
pub mod book;
mod bounds;
mod commits;
mod completeness;
mod elections;
mod logs;
mod members;
mod once;
mod progress;
mod queues;
mod reads;
mod repliers;
mod silence;
mod stamps;
mod states;
mod waiting;

use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::audit::AuditEntry;
use hovercraft::command::{AnswerTo, Command, Execute, Tell};
use hovercraft::entry::Request;
use hovercraft::replica::{Core, Replica, Role};
use hovercraft::wire::{HEAD_LEN, MAC_LEN, MacKey, NodeMessage, WireError, parse};
use r2p2::service::Service;
use raft_core::entry::{Configuration, Payload};
use raft_core::ids::{Incarnation, Member, NodeId, NodeSet};

use crate::coverage::Coverage;
use crate::knobs::Knobs;
use crate::node::Node;
use crate::workload::Workload;
use book::{Book, Mirror, News};

/// The kind of a packet that carries half of a message.
const HALF: u8 = 32;

/// Something that must never happen.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Violation {
    /// The rule, by its name in docs/internals/design.md or in Raft.
    pub rule: &'static str,
    /// What was seen.
    pub text: String,
}

/// Nothing wrong, or what.
pub type Found = Result<(), Violation>;

impl Violation {
    /// A violation of `rule`.
    #[must_use]
    pub fn new(rule: &'static str, text: impl Into<String>) -> Self {
        Self { rule, text: text.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.text)
    }
}

impl std::error::Error for Violation {}

/// `Ok` when it holds.
///
/// # Errors
///
/// A violation of `rule` otherwise.
pub fn holds(rule: &'static str, holds: bool, text: impl FnOnce() -> String) -> Found {
    if holds { Ok(()) } else { Err(Violation::new(rule, text())) }
}

/// Whether more than half of the voters, and of the outgoing ones, are of a kind: lives, not numbers (HC11a).
fn majorities<C>(configuration: &Configuration<C>, are: impl Fn(&Member) -> bool) -> bool {
    let majority = |lives: &[Member]| {
        lives.is_empty() || 2 * lives.iter().filter(|life| are(life)).count() > lives.len()
    };
    majority(&configuration.voters) && majority(&configuration.outgoing)
}

/// One node after a step.
pub struct View<'a> {
    /// The true time.
    pub now: Duration,
    /// By its own clock.
    pub own: Duration,
    /// Which node, from 0.
    pub place: usize,
    /// Its network half.
    pub replica: &'a Replica,
    /// Its consensus core.
    pub core: &'a Core,
    /// What changed in its log.
    pub news: News,
    /// What it has decided in this step.
    pub decided: &'a [AuditEntry],
    /// Whether it leads.
    pub leads: bool,
    /// What all nodes did before, this step included.
    pub book: &'a Book,
}

impl<'a> View<'a> {
    fn mirror(&self) -> &'a Mirror {
        &self.book.mirrors[self.place]
    }

    /// The requests among the entries that are new in its log: index, term, request.
    fn new_requests(&self) -> impl Iterator<Item = (u64, u64, Request)> + use<'a> {
        let mirror = self.mirror();
        (self.news.from..=self.news.last).filter_map(|index| {
            let stood = mirror.at(index)?;
            let Payload::Command(request) = stood.payload else { return None };
            Some((index, stood.term.to_wire(), request))
        })
    }
}

/// A node that speaks.
pub struct Speaker<'a> {
    /// The true time.
    pub now: Duration,
    /// Which node, from 0.
    pub place: usize,
    /// What all nodes did.
    pub book: &'a Book,
}

impl Speaker<'_> {
    fn mirror(&self) -> &Mirror {
        &self.book.mirrors[self.place]
    }
}

/// A command that the application half did, and what came of it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Served {
    /// Log index; 0 = outside the log.
    pub index: u64,
    /// Executed by every node.
    pub write: bool,
    /// Executed here alone.
    pub read: bool,
    /// Whom it may answer unasked.
    pub unasked: Option<AnswerTo>,
}

impl Served {
    /// What can be told before it is done.
    #[must_use]
    pub fn before(command: &Command) -> Self {
        match command {
            Command::Execute(Execute { index, read, answer, .. }) => {
                Self { index: index.to_wire(), write: !read, read: *read, unasked: *answer }
            }
            Command::Tell(Tell { index, answer, .. }) => {
                Self { index: index.to_wire(), write: false, read: false, unasked: *answer }
            }
            _ => Self::default(),
        }
    }
}

/// A property. Each looks where it has something to see.
trait Property {
    /// A node has taken a step.
    fn look(&mut self, _view: &View<'_>) -> Found {
        Ok(())
    }

    /// A node sends a message to others.
    fn says(&mut self, _speaker: &Speaker<'_>, _to: NodeSet, _message: &NodeMessage<'_>) -> Found {
        Ok(())
    }

    /// A network half hands a command to its application half.
    fn hands(&mut self, _speaker: &Speaker<'_>, _command: &Command) -> Found {
        Ok(())
    }

    /// An application half did it; `answered` is whom it sent something.
    fn serves(&mut self, _seen: &Seen<'_>) -> Found {
        Ok(())
    }

    /// A node's life has ended, and another one begins.
    fn begins_anew(&mut self, _place: usize) {}

    /// A node's disk was replaced with an older copy.
    fn rolls_back(&mut self, _node: NodeId) {}
}

/// One command done.
struct Seen<'a> {
    now: Duration,
    place: usize,
    served: &'a Served,
    answered: Option<SocketAddr>,
    service: &'a dyn Service,
    book: &'a Book,
}

/// All of them.
pub struct Checks {
    /// Whether the book follows the logs.
    is_on: bool,
    first_half: Option<Vec<u8>>,
    book: Book,
    properties: Vec<Box<dyn Property>>,
    /// What the node looked at has decided in its step.
    decided: Vec<AuditEntry>,
    /// Which named states occurred how often.
    pub coverage: Coverage,
}

impl Checks {
    /// For a cluster as `knobs` say.
    #[must_use]
    pub fn new(knobs: &Knobs) -> Self {
        Self {
            is_on: true,
            first_half: None,
            book: Book::new(knobs),
            properties: vec![
                Box::<elections::Elections>::default(),
                Box::<members::Members>::default(),
                Box::<logs::Logs>::default(),
                Box::<completeness::Completeness>::default(),
                Box::<acknowledged::Acknowledged>::default(),
                Box::<commits::Commits>::default(),
                Box::<progress::Matched>::default(),
                Box::<states::States>::default(),
                Box::<once::Once>::default(),
                Box::<repliers::Repliers>::default(),
                Box::<queues::Queues>::default(),
                Box::<reads::Reads>::default(),
                Box::<stamps::Stamps>::default(),
                Box::<waiting::Waiting>::default(),
                Box::<silence::Silence>::default(),
                Box::<bounds::Bounds>::default(),
            ],
            decided: Vec::new(),
            coverage: Coverage::default(),
        }
    }

    /// Nothing is looked at from now on: somebody forges messages, which no key forbids.
    pub fn close_their_eyes(&mut self) {
        self.properties.clear();
    }

    /// Leaves out all checks of the protocol, and their cost.
    pub(crate) fn turn_off(&mut self) {
        self.close_their_eyes();
        self.is_on = false;
    }

    /// What they share.
    #[must_use]
    pub fn book(&self) -> &Book {
        &self.book
    }

    /// Notes that a scenario has replaced this node's disk with an older copy (HC18b).
    pub fn note_rollback(&mut self, node: NodeId) {
        self.properties.iter_mut().for_each(|property| property.rolls_back(node));
    }

    /// Looks at a node that has taken a step.
    ///
    /// # Errors
    ///
    /// What it finds.
    pub fn look<W: Workload>(&mut self, now: Duration, node: &Node<W>) -> Found {
        self.look_at(now, node.clock.own(now), node.id, &node.replica)
    }

    fn look_at(&mut self, now: Duration, own: Duration, id: NodeId, replica: &Replica) -> Found {
        let place = usize::from(id.number() - 1);
        let Some(core) = replica.core().filter(|_| self.is_on) else { return Ok(()) };
        let news = self.book.follow(now, place, replica, core);
        let audited = &mut self.book.mirrors[place].audited;
        self.decided.clear();
        self.decided.extend(replica.audit().iter().skip(*audited));
        *audited += self.decided.len();
        self.coverage.watch(&news, &self.book.mirrors[place]);
        let leads = self.book.mirrors[place].role == Role::Leader;
        let book = &self.book;
        let decided = &self.decided[..];
        let view = View { now, own, place, replica, core, news, decided, leads, book };
        self.properties.iter_mut().try_for_each(|property| property.look(&view))
    }

    /// Looks at a message.
    ///
    /// # Errors
    ///
    /// What it finds; a message that its own kind cannot read, too.
    pub fn says(
        &mut self,
        now: Duration,
        place: usize,
        to: NodeSet,
        packet: &[u8],
        mac: Option<&MacKey>,
    ) -> Found {
        if !self.is_on {
            return Ok(());
        }
        let (key, decrypted) = (mac, crate::access::decrypted(packet, mac));
        let (packet, mac) = decrypted.as_deref().map_or((packet, mac), |clear| (clear, None));
        let parsed = parse(packet, mac);
        if parsed.is_err() && hovercraft::wire::parse_notice(packet, mac).is_some() {
            return Ok(());
        }
        if matches!(parsed, Err(WireError::Kind(HALF))) {
            // The halves of a message are sent back to back.
            let half = &packet[HEAD_LEN..packet.len() - mac.map_or(0, |_| MAC_LEN)];
            let Some(first) = self.first_half.take() else {
                self.first_half = Some(half.to_vec());
                return Ok(());
            };
            return self.says(now, place, to, &[&first, half].concat(), key);
        }
        let (_, message) = parsed.map_err(|error| {
            Violation::new("wire", format!("n{} says what cannot be read: {error}", place + 1))
        })?;
        let speaker = Speaker { now, place, book: &self.book };
        self.properties.iter_mut().try_for_each(|property| property.says(&speaker, to, &message))
    }

    /// A packet has come to a node: an acknowledgement or refusal of a newer round than before is a sign of life to its leader.
    pub fn delivered(&mut self, now: Duration, place: usize, bytes: &[u8]) {
        let number = |at: usize| {
            let field = bytes.get(at..at + 8)?.try_into().ok()?;
            Some(u64::from_be_bytes(field))
        };
        let answers =
            matches!(bytes.get(2).zip(bytes.get(9)), Some((kind, 4 | 5)) if kind >> 4 == 6);
        let id = bytes.get(11).and_then(|&id| NodeId::new(id));
        // By a switch it has that one's numbers in the place of the round.
        let direct = bytes.get(10) == Some(&0);
        let (true, Some(id), Some(term), Some(round), Some(life)) =
            (answers && direct, id, number(32), number(72), number(88))
        else {
            return;
        };
        let life = Member { id, incarnation: Incarnation::from_wire(life) };
        let known = self.book.heard.get(&(place, life));
        // Round 0 is none: what was sent before the first one came.
        let newer = known.is_none_or(|&(of_term, last, _)| (term, round) > (of_term, last));
        let newer = newer && round > 0;
        if newer && self.book.mirrors[place].term == term {
            self.book.heard.insert((place, life), (term, round, now));
        }
    }

    /// Looks at a command.
    ///
    /// # Errors
    ///
    /// What it finds.
    pub fn hands(&mut self, now: Duration, place: usize, command: &Command) -> Found {
        self.coverage.hands(command);
        let speaker = Speaker { now, place, book: &self.book };
        self.properties.iter_mut().try_for_each(|property| property.hands(&speaker, command))
    }

    /// Looks at a command that was done.
    ///
    /// # Errors
    ///
    /// What it finds.
    pub fn serves(
        &mut self,
        now: Duration,
        place: usize,
        served: &Served,
        answered: Option<SocketAddr>,
        service: &dyn Service,
    ) -> Found {
        let seen = Seen { now, place, served, answered, service, book: &self.book };
        self.properties.iter_mut().try_for_each(|property| property.serves(&seen))
    }

    /// A life's kernel has kept an append.
    pub(crate) fn holds_in_ring(&mut self, life: Member, append: &raft_core::message::Append) {
        for index in append.previous_index.next().to_wire()..=append.last_index().to_wire() {
            self.book.holds(life, index, append.term.to_wire());
        }
    }

    /// A client has submitted a body.
    pub fn submitted(&mut self, now: Duration, body: &[u8]) {
        self.book.submitted(now, body);
    }

    /// The node at `place` has begun a fresh life.
    pub fn begins_anew(&mut self, place: usize) {
        self.book.begins_anew(place);
        for property in &mut self.properties {
            property.begins_anew(place);
        }
    }
}
