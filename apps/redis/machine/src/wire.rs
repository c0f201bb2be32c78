//! What a door and the machine say to each other, in bodies of requests and replies; and what a node says to its server.
//!
//! A request is [`VERSION`], an [`Ask`], a [`Head`], and what the ask has. A reply is a [`Said`] and what that has. Requests stand in logs
//! on disk: a change of their form or meaning takes a new version, unless [`crate::extension`] or [`crate::rules`] covers it.

use crate::codec::{Coded, coded, put_bytes, take_bytes};

/// The first byte of every request.
pub const VERSION: u8 = 1;

/// Longest command or transaction, in bytes.
pub const COMMAND_MAX: usize = 128 << 20;

/// `hc.entry PLACE REQUEST` executes an entry of the log; see [`Place`].
pub const ENTRY: &str = "hc.entry";
/// `hc.clock MICROSECONDS` sets the clock, and answers what the server makes of it.
pub const CLOCK: &str = "hc.clock";
/// `hc.begin NAME` makes the server ready for entries, with the file [`STATE_FILE`] if there is one. `NAME` is its flavour and version.
pub const BEGIN: &str = "hc.begin";
/// The code of the error with which [`BEGIN`] rejects an RDB file.
pub const UNSUPPORTED_DATA: &str = "UNSUPPORTED";
/// `hc.fork FOLDER` leaves a copy of the server, connected to [`SOCKET`] there. It waits for [`SAVE`] or [`DIGEST`], and answers a byte
/// (1: it failed), a length of 8 bytes, and so many bytes.
pub const FORK: &str = "hc.fork";
/// Asks a copy for a snapshot: [`MAGIC`], a length of 8 bytes, the machine's state of that length, and the RDB file.
pub const SAVE: u8 = b's';
/// Asks a copy for bytes that are equal where states are.
pub const DIGEST: u8 = b'd';
/// What a snapshot begins with.
pub const MAGIC: [u8; 8] = *b"HCREDIS1";
/// In a server's folder: the machine's state.
pub const STATE_FILE: &str = "state";
/// In a server's folder: the server's state.
pub const RDB_FILE: &str = "dump.rdb";
/// In a server's folder: the way to it.
pub const SOCKET: &str = "socket";

/// An enum whose variants are numbered in their order.
macro_rules! tags {
    ($(#[$doc:meta])+ $name:ident { $($(#[$about:meta])+ $variant:ident,)+ }) => {
        $(#[$doc])+
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum $name { $($(#[$about])+ $variant,)+ }

        impl Coded for $name {
            fn put(&self, out: &mut Vec<u8>) {
                out.push(*self as u8);
            }
            fn take(bytes: &mut &[u8]) -> Option<Self> {
                [$(Self::$variant),+].get(usize::take(bytes)?).copied()
            }
        }
    };
}

tags! {
    /// What a door asks for.
    Ask {
        /// To be known. Then the name that it had before, which is forgotten.
        Hello,
        /// The table of commands.
        Commands,
        /// Its mail, and any number of [`Job`]s that follow.
        Jobs,
        /// More of the long reply to this number. Then how much it has of each, by hash.
        Fetch,
        /// To be forgotten, with all of its clients.
        Goodbye,
    }
}

tags! {
    /// What it is answered.
    Said {
        /// After jobs: a [`Finished`] for each, then pairs of a number and a [`Mail`]. Or [`MORE_MAIL`].
        Done,
        /// A [`Piece`] of a reply that is too long for one.
        Long,
        /// Nothing was done: ask again, as a write.
        AsWrite,
        /// Nothing was done: the clock is being set. Ask again soon.
        Later,
        /// The door is not known, or not as it knows itself.
        Forgotten,
        /// Not understood, or above a limit; then why.
        Refused,
    }
}

tags! {
    /// What is to be done for a client.
    Task {
        /// Steps in RESP: a command is executed, a reply of one line is repeated, and `#3` makes a transaction of the 3 commands
        /// behind it. Only the last one may block.
        Run,
        /// The front of steps that are too long for one request.
        Part,
        /// Everything of the client is dropped; then steps as for `Run`.
        Reset,
    }
}

tags! {
    /// What comes for a client unasked.
    News {
        /// A published message, without the first byte, which depends on the protocol.
        Message,
        /// The reply to the command that blocked.
        Reply,
        /// The door is too far behind with messages: the client is to be closed.
        Overflow,
    }
}

/// Where an entry stands in the log.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// Its log time.
    pub log_us: u64,
    /// Its index.
    pub index: u64,
    /// Only this node executes it.
    pub is_read: bool,
}
coded!(Place: log_us, index, is_read);

/// What each request says of its door.
#[derive(Clone, Copy, Debug, Default)]
pub struct Head {
    /// Its name, a random number.
    pub door: u64,
    /// Of this write, from 1; the same when it is repeated. Reads have numbers of their own.
    pub number: u64,
    /// It has the replies to all writes below this.
    pub floor: u64,
    /// It has all mail below this number.
    pub mail: u64,
    /// Its clock, since 1970.
    pub wall_us: u64,
    /// How many clients it has.
    pub clients: u64,
    /// Longest reply that reaches it.
    pub reply_max: usize,
}
coded!(Head: door, number, floor, mail, wall_us, clients, reply_max);

/// The number of a mail for nobody, which stands in for much of it: a request without jobs gets that.
pub const MORE_MAIL: u64 = u64::MAX;

/// Bytes of a request that are not the steps of its only job, at most.
pub const OVERHEAD: usize = 128;

impl Head {
    /// Begins a request.
    pub fn ask(&self, ask: Ask, out: &mut Vec<u8>) {
        out.push(VERSION);
        (ask, *self).put(out);
    }
}

/// Work for one client.
#[derive(Clone, Copy, Debug)]
pub struct Job<'a> {
    /// The door's number for the client.
    pub client: u64,
    /// What `steps` are.
    pub task: Task,
    /// The database that it has selected.
    pub db: u8,
    /// Whether it speaks RESP3.
    pub resp3: bool,
    /// See [`Task`].
    pub steps: &'a [u8],
}

impl<'a> Job<'a> {
    /// Appends it.
    pub fn put(&self, out: &mut Vec<u8>) {
        (self.client, (self.task, self.resp3)).put(out);
        out.push(self.db);
        put_bytes(out, self.steps);
    }

    /// Takes one from the front.
    pub fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (client, (task, resp3)) = Coded::take(bytes)?;
        let db = *bytes.split_off_first().filter(|&&db| db < crate::DATABASES)?;
        Some(Self { client, task, db, resp3, steps: take_bytes(bytes)? })
    }

    /// Those of a request, up to what is not understood.
    pub(crate) fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        core::iter::from_fn(move || Self::take(&mut bytes))
    }
}

/// What came of a job.
#[derive(Clone, Copy, Debug)]
pub struct Finished<'a> {
    /// The database that the client has selected now.
    pub db: u8,
    /// Whether it has subscriptions now.
    pub is_subscribed: bool,
    /// The last reply is missing: it comes by mail.
    pub is_blocked: bool,
    /// Mail below this number came before the replies.
    pub mail: u64,
    /// For the client, in RESP.
    pub replies: &'a [u8],
}

impl<'a> Finished<'a> {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        (self.mail, (self.is_subscribed, self.is_blocked)).put(out);
        out.push(self.db);
        put_bytes(out, self.replies);
    }

    /// Takes one from the front.
    pub fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (mail, (is_subscribed, is_blocked)) = Coded::take(bytes)?;
        let db = *bytes.split_off_first()?;
        Some(Self { db, is_subscribed, is_blocked, mail, replies: take_bytes(bytes)? })
    }
}

/// Something for clients of one door, kept until the door says that it has it.
#[derive(Clone, Debug)]
pub struct Mail {
    /// What it is.
    pub news: News,
    /// For whom.
    pub clients: Vec<u64>,
    /// In RESP.
    pub bytes: Vec<u8>,
}
coded!(Mail: news, clients, bytes);

/// Part of a long reply. Nodes may have it in other words (a set in another order), which `hash` tells apart.
#[derive(Clone, Debug)]
pub struct Piece {
    /// Of the whole.
    pub hash: u64,
    /// Of the whole.
    pub len: usize,
    /// Where this part stands.
    pub at: usize,
    /// The part.
    pub bytes: Vec<u8>,
}
coded!(Piece: hash, len, at, bytes);
