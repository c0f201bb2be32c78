//! The messages between a proxy and the machine, and the commands that a node sends to its server.
//!
//! A request consists of [`VERSION`], an [`Ask`], a [`Head`], and a payload. A reply consists of a [`Said`] and a
//! payload. Requests are stored in logs on disk, so changing their format or meaning needs a new version, unless
//! [`crate::extension`] or [`crate::rules`] covers the change.

use crate::codec::{Coded, coded, put_bytes, take_bytes};

/// The first byte of every request.
pub const VERSION: u8 = 1;

/// Longest command or transaction, in bytes.
pub const COMMAND_MAX: usize = 128 << 20;

/// `hc.entry PLACE REQUEST` executes a log entry. See [`Place`]. The reply ends with [`crate::actions`]. An empty
/// request is a timer's tick.
pub const ENTRY: &str = "hc.entry";
/// `hc.clock MICROSECONDS` sets the clock, and returns the time that the server then reads.
pub const CLOCK: &str = "hc.clock";
/// `hc.begin NAME` prepares the server for entries, and loads [`STATE_FILE`] if it exists. `NAME` is its flavour and
/// version.
pub const BEGIN: &str = "hc.begin";
/// `hc.upgrade VERSION` enables the [rules](crate::rules) of that version of the service. An empty version is 1.
/// With `2-new` or `3-new`, the cluster has never run version 1, so version 2 applies in full to the limit of its RDB file.
pub const UPGRADE: &str = "hc.upgrade";
/// The code of the error with which [`BEGIN`] rejects an RDB file.
pub const UNSUPPORTED_DATA: &str = "UNSUPPORTED";
/// `hc.fork DIRECTORY` forks the server. The child connects to [`SOCKET`] in that directory and waits for [`SAVE`] or
/// [`DIGEST`]. It replies with a status byte (1 for failure), an 8-byte length, and that many bytes.
pub const FORK: &str = "hc.fork";
/// Asks the child for a snapshot: [`MAGIC`], an 8-byte length, the machine's state of that length, and the RDB file.
pub const SAVE: u8 = b's';
/// Asks the child for a digest, which is equal for equal states.
pub const DIGEST: u8 = b'd';
/// The first bytes of a snapshot.
pub const MAGIC: [u8; 8] = *b"HCREDIS1";
/// The file with the machine's state, in a server's directory.
pub const STATE_FILE: &str = "state";
/// The file with the server's state, in a server's directory.
pub const RDB_FILE: &str = "dump.rdb";
/// The Unix socket in a server's directory.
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
    /// The kind of a proxy's request.
    Ask {
        /// Registers the proxy. Followed by its previous name, which is deregistered.
        Hello,
        /// Requests the command table.
        Commands,
        /// Requests the proxy's mail, and executes any [`Job`]s that follow.
        Jobs,
        /// Requests more of the long reply to this number. Followed by the bytes received of each version, by hash.
        Fetch,
        /// Deregisters the proxy and all its clients.
        Goodbye,
    }
}

tags! {
    /// The kind of a reply.
    Said {
        /// Success. For jobs, followed by a [`Finished`] for each, then pairs of a number and a [`Mail`], or
        /// [`MORE_MAIL`].
        Done,
        /// A [`Piece`] of a reply that does not fit one message.
        Long,
        /// Nothing was executed. Resend the request as a write.
        AsWrite,
        /// Nothing was executed, because the clock is being adjusted. Retry soon.
        Later,
        /// The proxy is not registered, or its state differs from the cluster's record.
        Forgotten,
        /// The request is malformed or exceeds a limit. Followed by the reason.
        Refused,
    }
}

tags! {
    /// The kind of a job.
    Task {
        /// Steps in RESP. A command is executed, a one-line reply is echoed, and `#3` makes the next 3 commands a
        /// transaction. Only the last step may block. With rules 3, [`INTERNAL`] precedes a command of the proxy itself.
        Run,
        /// A leading fragment of steps that do not fit one request.
        Part,
        /// Drops all state of the client, then runs steps as for `Run`.
        Reset,
    }
}

tags! {
    /// The kind of an asynchronous message for a client.
    News {
        /// A published message, without the first byte, which depends on the protocol.
        Message,
        /// The reply to the command that blocked.
        Reply,
        /// The proxy is too far behind with messages, and must close the client.
        Overflow,
    }
}

/// An entry's position in the log.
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

/// The header of each request, which describes its proxy.
#[derive(Clone, Copy, Debug, Default)]
pub struct Head {
    /// The proxy's name, a random number.
    pub door: u64,
    /// The write number, counted from 1. A retry has the same number. Reads are numbered separately.
    pub number: u64,
    /// The proxy has the replies to all writes below this number.
    pub floor: u64,
    /// The proxy has all mail below this number.
    pub mail: u64,
    /// The proxy's clock, in microseconds since 1970.
    pub wall_us: u64,
    /// The proxy's number of clients.
    pub clients: u64,
    /// The longest reply that the proxy can receive.
    pub reply_max: usize,
}
coded!(Head: door, number, floor, mail, wall_us, clients, reply_max);

/// A placeholder mail number that indicates a large amount of mail. A request without jobs fetches that mail.
pub const MORE_MAIL: u64 = u64::MAX;

/// The first byte of an internal step, which no client can send.
pub const INTERNAL: u8 = b'!';

/// The client number of a proxy's own jobs, and of messages for the proxy itself.
pub const PROXY_ITSELF: u64 = 0;

/// Maximum size of a single-job request, excluding the job's steps.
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
    /// The proxy's number for the client.
    pub client: u64,
    /// How to interpret `steps`.
    pub task: Task,
    /// The client's selected database.
    pub db: u8,
    /// Whether the client uses RESP3.
    pub resp3: bool,
    /// See [`Task`].
    pub steps: &'a [u8],
}

impl<'a> Job<'a> {
    /// Appends the encoded job.
    pub fn put(&self, out: &mut Vec<u8>) {
        (self.client, (self.task, self.resp3)).put(out);
        out.push(self.db);
        put_bytes(out, self.steps);
    }

    /// Decodes a job from the front of `bytes`.
    pub fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (client, (task, resp3)) = Coded::take(bytes)?;
        let db = *bytes.split_off_first().filter(|&&db| db < crate::DATABASES)?;
        Some(Self { client, task, db, resp3, steps: take_bytes(bytes)? })
    }

    /// Iterates over a request's jobs, up to the first malformed one.
    pub(crate) fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        core::iter::from_fn(move || Self::take(&mut bytes))
    }
}

/// The result of a job.
#[derive(Clone, Copy, Debug)]
pub struct Finished<'a> {
    /// The database that the client has selected now.
    pub db: u8,
    /// Whether it has subscriptions now.
    pub is_subscribed: bool,
    /// The last reply is missing, and will arrive as mail.
    pub is_blocked: bool,
    /// Mail below this number came before the replies.
    pub mail: u64,
    /// The replies for the client, in RESP.
    pub replies: &'a [u8],
}

impl<'a> Finished<'a> {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        (self.mail, (self.is_subscribed, self.is_blocked)).put(out);
        out.push(self.db);
        put_bytes(out, self.replies);
    }

    /// Decodes a result from the front of `bytes`.
    pub fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (mail, (is_subscribed, is_blocked)) = Coded::take(bytes)?;
        let db = *bytes.split_off_first()?;
        Some(Self { db, is_subscribed, is_blocked, mail, replies: take_bytes(bytes)? })
    }
}

/// An asynchronous message for clients of one proxy. It is kept until the proxy acknowledges it.
#[derive(Clone, Debug)]
pub struct Mail {
    /// The kind of message.
    pub news: News,
    /// The recipients.
    pub clients: Vec<u64>,
    /// The message in RESP.
    pub bytes: Vec<u8>,
}
coded!(Mail: news, clients, bytes);

/// A fragment of a long reply. The reply may differ between nodes (such as a set in another order), and `hash`
/// identifies the version.
#[derive(Clone, Debug)]
pub struct Piece {
    /// The hash of the whole reply.
    pub hash: u64,
    /// The length of the whole reply.
    pub len: usize,
    /// The offset of this fragment.
    pub at: usize,
    /// The fragment's bytes.
    pub bytes: Vec<u8>,
}
coded!(Piece: hash, len, at, bytes);
