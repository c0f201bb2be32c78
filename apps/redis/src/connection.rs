//! A client's socket.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use redis_machine::commands::Fnv;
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
    pub(crate) input: Input,
    /// Bytes of the output already sent.
    pub(crate) written: usize,
    /// The input has ended. Commands already received are still executed.
    has_ended: bool,
    /// Nothing more can be sent.
    pub(crate) is_deaf: bool,
    /// The client's address and the proxy's.
    pub(crate) addresses: [String; 2],
    pub(crate) since: Instant,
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
}
