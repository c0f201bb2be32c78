//! The reply to [`STATUS`](super::STATUS).

use core::fmt;

use server_host::{Limits, Usage};

use super::{Code, Put, Take};

/// What the server is doing.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Phase {
    /// It waits for its first start.
    #[default]
    NotStarted,
    /// It runs, but does not listen on all its ports.
    Starting,
    /// It accepts connections.
    Listening,
    /// It was asked to exit for a restart.
    Stopping,
    /// It has exited repeatedly, and starts again after a delay.
    Waiting,
}

impl Phase {
    const ALL: [Self; 5] =
        [Self::NotStarted, Self::Starting, Self::Listening, Self::Stopping, Self::Waiting];
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::NotStarted => "not started",
            Self::Starting => "starting",
            Self::Listening => "listening",
            Self::Stopping => "stopping",
            Self::Waiting => "waiting to restart",
        })
    }
}

/// The state of the server on one node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Status {
    /// What it is doing.
    pub phase: Phase,
    /// The program that runs. Before the first start, it is that of the settings. Its arguments are hidden, because
    /// every client may read the status.
    pub command: Vec<String>,
    /// The ports, likewise.
    pub ports: Vec<u16>,
    /// Whether `check: before` is in force.
    pub checks_before: bool,
    /// Whether the settings in force name another program, which needs a restart.
    pub needs_restart: bool,
    /// Starts, for any reason.
    pub starts: u64,
    /// Exits that no restart asked for.
    pub crashes: u64,
    /// How the last exit happened.
    pub last_exit: Option<String>,
    /// The log index of the last start.
    pub started_index: u64,
    /// The log time since then, in microseconds.
    pub uptime_us: u64,
    /// The server's Unix time, in microseconds.
    pub date_us: u64,
    /// Connected proxies.
    pub proxies: u32,
    /// Their connections.
    pub connections: u64,
    /// The server's first process on this node, or 0.
    pub process_id: u32,
    /// The last lines of the server's standard output and error, as far as this node has executed them.
    pub log: Vec<String>,
    /// The runtime's last notices, such as unsupported system calls, likewise.
    pub notices: Vec<String>,
    /// Why the last restart went back to the old server, or nothing. It is `None` before version 3 of the service.
    pub(crate) cancellation: Option<String>,
    /// The limits in the settings.
    pub limits: Limits,
    /// What the server uses. It is `None` unless the server has started under version 3, and has limits only then.
    pub usage: Option<Usage>,
    /// The SHA-256 hash of the server's image. It is `None` before the first start, and on the hosts' files.
    pub image: Option<[u8; 32]>,
    /// Whether a start from the hosts' files is refused. It is `None` before version 4 of the service.
    pub(crate) needs_image: Option<bool>,
    /// The path of `data` in the settings. It is empty before version 4 of the service.
    pub(crate) data_path: String,
}

impl Status {
    pub(crate) fn has_version_3(&self) -> bool {
        self.cancellation.is_some()
    }

    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.extend([self.phase as u8, self.checks_before.into(), self.needs_restart.into()]);
        let Self { starts, crashes, started_index, uptime_us, date_us, connections, .. } = *self;
        for number in [starts, crashes, started_index, uptime_us, date_us, connections] {
            to.put_u64(number);
        }
        to.put_u32(self.proxies);
        to.put_u32(self.process_id);
        to.put_list(&self.ports, |to, port| to.extend(port.to_be_bytes()));
        to.put_bytes(self.last_exit.as_deref().unwrap_or_default().as_bytes());
        for texts in [&self.command, &self.log, &self.notices] {
            to.put_list(texts, |to, text| to.put_bytes(text.as_bytes()));
        }
        let Some(cancellation) = &self.cancellation else { return };
        to.put_bytes(cancellation.as_bytes());
        let usage = self.usage.unwrap_or_default();
        to.push(self.usage.is_some().into());
        let limits = [self.limits.memory, self.limits.disk].map(Option::unwrap_or_default);
        [usage.memory, usage.disk].into_iter().chain(limits).for_each(|bytes| to.put_u64(bytes));
        let Some(needs_image) = self.needs_image else { return };
        to.push(needs_image.into());
        to.put_bytes(self.image.as_ref().map_or(&[], |hash| &hash[..]));
        to.put_bytes(self.data_path.as_bytes());
    }

    /// Parses a whole reply. Later releases may append fields.
    #[must_use]
    pub fn from_reply(reply: &[u8]) -> Option<Self> {
        let (Code::Done, mut from) = Code::split(reply)? else { return None };
        let status = Self {
            phase: *Phase::ALL.get(usize::from(from.u8()?))?,
            checks_before: from.u8()? != 0,
            needs_restart: from.u8()? != 0,
            starts: from.u64()?,
            crashes: from.u64()?,
            started_index: from.u64()?,
            uptime_us: from.u64()?,
            date_us: from.u64()?,
            connections: from.u64()?,
            proxies: from.u32()?,
            process_id: from.u32()?,
            ports: from.list(Take::u16)?,
            last_exit: Some(from.text()?).filter(|text| !text.is_empty()),
            command: from.list(Take::text)?,
            log: from.list(Take::text)?,
            notices: from.list(Take::text)?,
            cancellation: take_cancellation(&mut from),
            usage: take_usage(&mut from),
            limits: Limits::new(take_limit(&mut from), take_limit(&mut from)),
            image: None,
            needs_image: None,
            data_path: String::new(),
        };
        let Some((needs_image, hash)) = from.u8().zip(from.sized()) else { return Some(status) };
        let (image, data_path) = (hash.try_into().ok(), from.text()?);
        Some(Self { image, needs_image: Some(needs_image != 0), data_path, ..status })
    }
}

/// Without this field, none of the later ones counts.
fn take_cancellation(from: &mut &[u8]) -> Option<String> {
    let text = from.text();
    if text.is_none() {
        *from = &[];
    }
    text
}

fn take_usage(from: &mut &[u8]) -> Option<Usage> {
    let is_known = from.u8()? != 0;
    is_known.then_some(Usage::new(from.u64()?, from.u64()?))
}

fn take_limit(from: &mut &[u8]) -> Option<u64> {
    from.u64().filter(|&bytes| bytes != 0)
}
