//! A client's socket.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::io;
use std::time::Instant;

use redis_machine::commands::Fnv;
use redis_machine::statistics::Total;
use rustix::event::epoll::EventFlags;

use crate::conversation::export::Export;
use crate::conversation::{Conversation, House, OUTPUT_FULL, Phase};
use crate::input::{Input, drop_front};
use crate::statistics;
use crate::stream::Stream;

/// The proxy stops reading from a client that is this many bytes ahead of the cluster.
const INPUT_AHEAD: usize = 1 << 20;
/// Buffer limits as in Redis. They close a client that sends this much without reading replies, and a subscriber that
/// falls this far behind.
const INPUT_MAX: usize = 1 << 30;
const MESSAGES_MAX: usize = 32 << 20;

pub(crate) type Connections = HashMap<u64, Connection, BuildHasherDefault<Fnv>>;

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) socket: Stream,
    pub(crate) conversation: Conversation,
    /// The epoll events that the proxy waits for.
    pub(crate) interest: EventFlags,
    pub(crate) input: Input,
    /// Bytes of the output already sent.
    pub(crate) written: usize,
    /// The input has ended. Commands already received are still executed.
    has_ended: bool,
    /// The connection ends once the commands received so far are answered.
    pub(crate) is_closing: bool,
    /// Nothing more can be sent.
    pub(crate) is_deaf: bool,
    /// The client's address and the proxy's.
    pub(crate) addresses: [String; 2],
    pub(crate) since: Instant,
    pub(crate) read_at: Instant,
}

impl Connection {
    pub(crate) fn new(id: u64, mut socket: Stream) -> io::Result<Self> {
        let mut input = Input::default();
        let is_open = socket.read_first(|bytes| input.bytes.extend_from_slice(bytes));
        statistics::count(Total::InputBytes, input.bytes.len());
        let mut conversation = Conversation::new(id);
        conversation.is_untrusted = socket.is_untrusted()?;
        Ok(Self {
            addresses: socket.addresses()?,
            socket,
            conversation,
            interest: EventFlags::empty(),
            input,
            written: 0,
            has_ended: !is_open,
            is_closing: false,
            is_deaf: false,
            since: Instant::now(),
            read_at: Instant::now(),
        })
    }

    pub(crate) fn read(&mut self, buffer: &mut [u8], now: Instant) {
        self.read_at = now;
        let is_over = self.conversation.is_over;
        self.has_ended |= !self.socket.read(buffer, |bytes| {
            statistics::count_read(bytes.len());
            if !is_over {
                self.input.bytes.extend_from_slice(bytes);
            }
        });
        if !is_over && self.input.waiting() > INPUT_MAX {
            self.cut();
        }
    }

    fn cut(&mut self) {
        (self.is_deaf, self.conversation.is_over) = (true, true);
    }

    fn write(&mut self) {
        let output = &mut self.conversation.output;
        if !self.is_deaf {
            match self.socket.write(&output[self.written..]) {
                Ok(len) => {
                    statistics::count_write(len);
                    self.written += len;
                }
                Err(_) => self.is_deaf = true,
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
            || (talk.has_small_commands(house)
                && !talk.awaits_login()
                && self.input.waiting() > INPUT_AHEAD)
        {
            self.cut();
        }
        loop {
            let talk = &mut self.conversation;
            let starves = talk.phase == Phase::Idle && talk.advance(&mut self.input, house);
            let leaves = match talk.phase {
                Phase::Idle => talk.is_over || ((self.has_ended || self.is_closing) && starves),
                Phase::Blocked => talk.is_over || self.has_ended,
                Phase::Ready | Phase::Sent => false,
            };
            if leaves {
                talk.leave();
            }
            let was_full = talk.output.len() >= OUTPUT_FULL;
            self.write();
            if !was_full || self.conversation.output.len() >= OUTPUT_FULL {
                break;
            }
        }
        if self.is_done() && !self.is_deaf && self.conversation.export != Export::Requested {
            self.socket.finish();
        }
    }

    fn has_output(&self) -> bool {
        !self.conversation.output.is_empty() || (self.socket.has_unsent() && !self.is_deaf)
    }

    pub(crate) fn is_done(&self) -> bool {
        let talk = &self.conversation;
        talk.is_over && talk.phase == Phase::Idle && !self.has_output()
    }

    /// Whether the proxy ends this connection while its client can still send commands and read replies.
    pub(crate) fn needs_linger(&self) -> bool {
        !self.has_ended && !self.is_deaf && self.conversation.export != Export::Requested
    }

    pub(crate) fn wants(&self) -> EventFlags {
        // A client may write its whole pipeline before it reads. Blocking its input too would deadlock.
        let is_ahead = self.input.waiting() > INPUT_AHEAD
            && !self.conversation.waits_for_reader()
            && matches!(self.conversation.phase, Phase::Ready | Phase::Sent);
        let mut wants = EventFlags::empty();
        wants.set(EventFlags::IN, !self.has_ended && !is_ahead);
        wants.set(EventFlags::OUT, self.has_output());
        wants
    }
}
