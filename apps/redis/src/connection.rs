//! A client's socket, and the `CLIENT` commands that concern other connections.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use redis_machine::commands::Fnv;
use redis_machine::resp;
use rustix::event::epoll::EventFlags;

use crate::conversation::{Conversation, House, OUTPUT_FULL, Phase};
use crate::input::{Input, drop_front};

/// The proxy stops reading from a client that is this many bytes ahead of the cluster.
const INPUT_AHEAD: usize = 1 << 20;
/// Buffer limits as in Redis. They close a client that sends this much without reading replies, and a subscriber that
/// falls this far behind.
const INPUT_MAX: usize = 1 << 30;
const MESSAGES_MAX: usize = 32 << 20;

pub(crate) type Connections = HashMap<u64, Connection, BuildHasherDefault<Fnv>>;

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) socket: TcpStream,
    pub(crate) conversation: Conversation,
    /// The epoll events that the proxy waits for.
    pub(crate) interest: EventFlags,
    /// The client's job is in one of the proxy's queues.
    pub(crate) is_queued: bool,
    input: Input,
    /// Bytes of the output already sent.
    written: usize,
    /// The input has ended. Commands already received are still executed.
    has_ended: bool,
    /// Nothing more can be sent.
    is_deaf: bool,
    /// The client's address and the proxy's.
    addresses: [String; 2],
    since: Instant,
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

impl Connection {
    pub(crate) fn new(id: u64, socket: TcpStream) -> io::Result<Self> {
        app_common::proxy::prepare_client(&socket)?;
        Ok(Self {
            addresses: [socket.peer_addr()?.to_string(), socket.local_addr()?.to_string()],
            socket,
            conversation: Conversation::new(id),
            interest: EventFlags::empty(),
            is_queued: false,
            input: Input::default(),
            written: 0,
            has_ended: false,
            is_deaf: false,
            since: Instant::now(),
        })
    }

    pub(crate) fn read(&mut self, buffer: &mut [u8]) {
        match self.socket.read(buffer) {
            Err(error) if is_transient(&error) => {}
            Ok(0) | Err(_) => self.has_ended = true,
            Ok(_) if self.conversation.is_over => {}
            Ok(_) if self.input.waiting() > INPUT_MAX => self.cut(),
            Ok(len) => self.input.bytes.extend_from_slice(&buffer[..len]),
        }
    }

    fn cut(&mut self) {
        (self.is_deaf, self.conversation.is_over) = (true, true);
    }

    fn write(&mut self) {
        let output = &mut self.conversation.output;
        if !output.is_empty() && !self.is_deaf {
            match self.socket.write(&output[self.written..]) {
                Ok(len) => self.written += len,
                Err(error) => self.is_deaf = !is_transient(&error),
            }
        }
        if self.is_deaf {
            self.written = output.len();
        }
        drop_front(output, &mut self.written);
    }

    /// Sends pending output and parses as many commands as possible.
    pub(crate) fn work(&mut self, house: &House) {
        let talk = &self.conversation;
        if (talk.is_subscribed && talk.output.len() - self.written > MESSAGES_MAX)
            || (talk.is_unauthenticated(house) && self.input.waiting() > INPUT_AHEAD)
        {
            self.cut();
        }
        loop {
            let talk = &mut self.conversation;
            let starves = talk.phase == Phase::Idle && talk.advance(&mut self.input, house);
            let leaves = match talk.phase {
                Phase::Idle => talk.is_over || (self.has_ended && starves),
                Phase::Blocked => talk.is_over || self.has_ended,
                Phase::Ready | Phase::Sent => false,
            };
            if leaves {
                talk.leave();
            }
            let was_full = talk.output.len() >= OUTPUT_FULL;
            self.write();
            if !was_full || self.conversation.output.len() >= OUTPUT_FULL {
                return;
            }
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        let talk = &self.conversation;
        talk.is_over && talk.phase == Phase::Idle && talk.output.is_empty()
    }

    pub(crate) fn wants(&self) -> EventFlags {
        // A client may write its whole pipeline before it reads. Blocking its input too would deadlock.
        let is_ahead = self.input.waiting() > INPUT_AHEAD
            && !self.conversation.waits_for_reader()
            && matches!(self.conversation.phase, Phase::Ready | Phase::Sent);
        let mut wants = EventFlags::empty();
        wants.set(EventFlags::IN, !self.has_ended && !is_ahead);
        wants.set(EventFlags::OUT, !self.conversation.output.is_empty());
        wants
    }

    fn describe(&self) -> String {
        let ([peer, own], talk) = (&self.addresses, &self.conversation);
        let (age, input, output) = (
            self.since.elapsed().as_secs(),
            self.input.waiting(),
            talk.output.len() - self.written,
        );
        format!(
            "id={} addr={peer} laddr={own} age={age} qbuf={input} obl={output} {}\n",
            talk.id,
            talk.describe()
        )
    }

    /// Whether the client matches a filter of `CLIENT LIST` or `CLIENT KILL`. `None` if the filter is invalid.
    fn is(&self, filter: &[&str], asker: u64) -> Option<bool> {
        let talk = &self.conversation;
        Some(match *filter {
            ["id", ref ids @ ..] => ids
                .iter()
                .map(|id| id.parse().ok())
                .collect::<Option<Vec<u64>>>()?
                .contains(&talk.id),
            ["addr", address] => self.addresses[0] == address,
            ["laddr", address] => self.addresses[1] == address,
            ["type", "normal"] => !talk.is_subscribed,
            ["type", "pubsub"] => talk.is_subscribed,
            ["type", "master" | "replica" | "slave"] => false,
            ["skipme", "yes"] => talk.id != asker,
            ["user", "default"] | ["skipme", "no"] | [] => true,
            _ => return None,
        })
    }
}

/// Handles `CLIENT INFO`, `LIST` or `KILL` for this proxy's clients. Returns the killed clients.
pub(crate) fn answer(all: &mut Connections, asker: u64, question: &[String]) -> Vec<u64> {
    let (words, own): (Vec<&str>, _) =
        (question.iter().map(String::as_str).collect(), asker.to_string());
    let filters: Vec<Vec<&str>> = match words[..] {
        ["info"] => vec![vec!["id", &own]],
        ["kill", address] => vec![vec!["addr", address]],
        ["kill", ref pairs @ ..] => {
            let skips = (!pairs.contains(&"skipme")).then(|| vec!["skipme", "yes"]);
            pairs.chunks(2).map(<[_]>::to_vec).chain(skips).collect()
        }
        _ => vec![words[1..].to_vec()],
    };
    let is_taken = |one: &Connection| {
        !one.conversation.is_over
            && filters.iter().all(|filter| one.is(filter, asker) == Some(true))
    };
    let mut taken: Vec<u64> =
        all.iter().filter(|(_, one)| is_taken(one)).map(|(id, _)| *id).collect();
    taken.sort_unstable();
    let list: String = taken.iter().map(|id| all[id].describe()).collect();
    let Some(own) = all.get_mut(&asker) else { return Vec::new() };
    let is_wrong = filters.iter().any(|filter| own.is(filter, asker).is_none());
    let out =
        if own.conversation.is_muted { &mut Vec::new() } else { &mut own.conversation.output };
    match words[..] {
        _ if is_wrong => resp::put_error(out, "ERR syntax error"),
        ["kill", _] if taken.is_empty() => resp::put_error(out, "ERR No such client"),
        ["kill", _] => out.extend_from_slice(resp::OK),
        ["kill", ..] => resp::put_number(out, b':', taken.len()),
        _ => {
            resp::put_text(out, &list, own.conversation.resp3);
            taken.clear();
        }
    }
    for (id, one) in all.iter_mut().filter(|(id, _)| taken.binary_search(id).is_ok()) {
        (one.is_deaf, one.conversation.is_over) = (*id != asker, true);
    }
    taken
}
