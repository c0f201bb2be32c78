//! The requests, replies and frames of the service. They are internal to this workspace.
//!
//! ```text
//! request: "SRV" · version 1 · kind 1 · body      reply: code 1 · body
//! batch:   proxy 4 · sequence 8 · date 8 · acknowledged event 8 · records
//! frame:   number 8 · records
//! record:  kind 1 · connection 8 · fields
//! ```
//!
//! Numbers are big endian. Bytes and texts follow their length in 4 bytes.
//!
//! A proxy sends what its clients do in *batches*, and receives what the server does in *frames*. A frame travels in
//! the reply to a batch, or as an event of the proxy's stream.

mod codec;
mod images;
mod launch;
mod operations;
mod records;
mod status;

pub(crate) use codec::{Put, Take};
pub(crate) use images::{FREE_SPACE, Hash, IMAGES_FROM, ImageNames, Purpose, Space, UploadId};
pub use launch::RestartOptions;
pub(crate) use launch::{Description, Intent, Launch};
pub(crate) use operations::{FOR_OPERATORS, Operation};
pub use records::Record;
pub use status::{Phase, Status};

const MAGIC: [u8; 4] = *b"SRV\x01";

/// The kinds whose body is [`ImageNames`], followed by the kind and body of a start or restart, or of a trial.
const LAUNCH_IMAGES: u8 = 18;
const DESCRIBE_IMAGES: u8 = 19;

/// The read that returns a [`Status`].
pub const STATUS: &[u8] = b"SRV\x01\x01";

/// A proxy sends a batch only when it has the reply to the batch that is this much older.
pub const BATCHES_MAX: u64 = 16;

/// The longest frame in a reply, in bytes.
pub const INLINE_MAX: u32 = 32 << 10;

/// The most connections of one proxy.
pub const CONNECTIONS_MAX: usize = 1 << 16;

/// A proxy numbers its connections upward from 1, below this number.
pub const CONNECTION_NUMBERS: u64 = 1 << 40;

/// The bytes of a batch without records.
pub const BATCH_OVERHEAD: usize = 33;

/// The first byte of a reply.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Code {
    /// The result follows.
    Done = 0,
    /// The request changed nothing. A message follows.
    Refused = 1,
    /// The request came too early: before its predecessor, the server's start, or the end of the trial start.
    Early = 2,
}

impl Code {
    /// Splits a reply. Returns `None` for the reply of another service.
    #[must_use]
    pub fn split(reply: &[u8]) -> Option<(Self, &[u8])> {
        let (&code, rest) = reply.split_first()?;
        Some((*[Self::Done, Self::Refused, Self::Early].get(usize::from(code))?, rest))
    }
}

/// A parsed request.
#[derive(Debug)]
pub(crate) enum Request<'a> {
    Status,
    /// Asks for a node's [`Description`]. A new token begins a new trial start.
    Describe {
        token: u64,
        /// Only version 3 of the service accepts it.
        intent: Option<Intent>,
    },
    Operation(Operation<'a>),
    Start(Launch),
    Restart {
        grace_us: u64,
        launch: Launch,
        /// Only version 3 of the service accepts them.
        options: Option<RestartOptions>,
    },
    Attach(Attach),
    Batch(Batch, &'a [u8]),
}

impl<'a> Request<'a> {
    /// Returns `None` unless the whole request is valid.
    pub(crate) fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        (bytes.array()? == MAGIC).then_some(())?;
        let outer = bytes.u8()?;
        let has_images = matches!(outer, LAUNCH_IMAGES | DESCRIBE_IMAGES);
        let images = if has_images { Some(ImageNames::take(&mut bytes)?) } else { None };
        let kind = if has_images { bytes.u8()? } else { outer };
        // The first kind decides which permission the request needs.
        let is_allowed = matches!((outer, kind), (LAUNCH_IMAGES, 3 | 4) | (DESCRIBE_IMAGES, 15));
        (is_allowed || !has_images).then_some(())?;
        let request = match kind {
            1 => Self::Status,
            2 => Self::Describe { token: bytes.u64()?, intent: None },
            15 => Self::Describe {
                token: bytes.u64()?,
                intent: Some(Intent { images, ..Intent::take(&mut bytes)? }),
            },
            operations::SIGNAL
            | operations::PUT
            | operations::PERMIT_TRIAL
            | operations::UPLOAD => Self::Operation(Operation::take(kind, &mut bytes)?),
            3 => Self::Start(Launch { images, ..Launch::take(&mut bytes)? }),
            4 => Self::Restart {
                grace_us: bytes.u64()?,
                launch: Launch { images, ..Launch::take(&mut bytes)? },
                options: if bytes.is_empty() {
                    None
                } else {
                    Some(RestartOptions::take(&mut bytes)?)
                },
            },
            5 => Self::Attach(Attach::new(bytes.array()?, bytes.u64()?, bytes.u32()?)),
            6 => {
                let batch = Batch::new(bytes.u32()?, bytes.u64()?, bytes.u64()?, bytes.u64()?);
                let records = bytes;
                while !bytes.is_empty() {
                    Record::take(&mut bytes).filter(Record::is_input)?;
                }
                Self::Batch(batch, records)
            }
            _ => return None,
        };
        bytes.is_empty().then_some(request)
    }

    /// Parses a request as this version of the service does.
    pub(crate) fn parse_in(version: u16, bytes: &'a [u8]) -> Option<Self> {
        let is_new = |it: &Self| {
            matches!(
                it,
                Self::Restart { options: Some(_), .. }
                    | Self::Describe { intent: Some(_), .. }
                    | Self::Operation(_)
            )
        };
        let has_images = matches!(
            bytes.get(MAGIC.len()),
            Some(&(operations::UPLOAD | LAUNCH_IMAGES | DESCRIBE_IMAGES))
        );
        Self::parse(bytes)
            .filter(|it| (version >= 3 || !is_new(it)) && (version >= IMAGES_FROM || !has_images))
    }

    fn begin(kind: u8) -> Vec<u8> {
        [&MAGIC[..], &[kind]].concat()
    }

    /// Begins a request of the kind `inner`, within one of the kind `outer` if it names images.
    fn begin_naming(images: Option<ImageNames>, outer: u8, inner: u8) -> Vec<u8> {
        let Some(images) = images else { return Self::begin(inner) };
        let mut request = Self::begin(outer);
        images.put(&mut request);
        request.push(inner);
        request
    }

    pub(crate) fn describe(token: u64, intent: Option<&Intent>) -> Vec<u8> {
        let kind = if intent.is_some() { 15 } else { 2 };
        let mut request =
            Self::begin_naming(intent.and_then(|it| it.images), DESCRIBE_IMAGES, kind);
        request.put_u64(token);
        intent.into_iter().for_each(|intent| intent.put(&mut request));
        request
    }

    /// A start, or a restart if there is a grace period.
    pub(crate) fn launch(grace_us: Option<u64>, launch: &Launch) -> Vec<u8> {
        let kind = if grace_us.is_some() { 4 } else { 3 };
        let mut request = Self::begin_naming(launch.images, LAUNCH_IMAGES, kind);
        grace_us.into_iter().for_each(|grace_us| request.put_u64(grace_us));
        launch.put(&mut request);
        request
    }

    pub(crate) fn restart(
        grace_us: u64,
        launch: &Launch,
        options: Option<&RestartOptions>,
    ) -> Vec<u8> {
        let mut request = Self::launch(Some(grace_us), launch);
        options.into_iter().for_each(|options| options.put(&mut request));
        request
    }
}

/// Registers the session as a proxy.
#[derive(Clone, Copy, Debug)]
pub struct Attach {
    pub(crate) nonce: [u8; 32],
    pub(crate) date_us: u64,
    pub(crate) inline_max: u32,
}

impl Attach {
    /// `nonce` reseeds the server. `inline_max` is the longest frame that fits a reply.
    #[must_use]
    pub fn new(nonce: [u8; 32], date_us: u64, inline_max: u32) -> Self {
        Self { nonce, date_us, inline_max }
    }

    /// The request.
    #[must_use]
    pub fn to_request(&self) -> Vec<u8> {
        let mut request = Request::begin(5);
        request.extend(self.nonce);
        request.put_u64(self.date_us);
        request.put_u32(self.inline_max);
        request
    }
}

/// The result of an [`Attach`].
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Attached {
    /// The proxy's number, for its batches.
    pub proxy: u32,
    /// The proxy's event stream.
    pub stream: u64,
    /// Whether a majority must agree on each frame. All frames are then events.
    pub checks_before: bool,
    /// The server's ports.
    pub ports: Vec<u16>,
}

impl Attached {
    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.put_u32(self.proxy);
        to.put_u64(self.stream);
        to.push(self.checks_before.into());
        to.put_list(&self.ports, |to, port| to.extend(port.to_be_bytes()));
    }

    /// Parses what follows [`Code::Done`].
    #[must_use]
    pub fn parse(mut bytes: &[u8]) -> Option<Self> {
        let (proxy, stream, checks_before) = (bytes.u32()?, bytes.u64()?, bytes.u8()? != 0);
        Some(Self { proxy, stream, checks_before, ports: bytes.list(Take::u16)? })
    }
}

/// The header of a batch. The reply has a frame, or nothing, after its code.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    pub(crate) proxy: u32,
    pub(crate) sequence: u64,
    pub(crate) date_us: u64,
    pub(crate) acknowledged: u64,
}

impl Batch {
    /// `sequence` counts from 0. `acknowledged` is the number of the last event that the proxy has received.
    #[must_use]
    pub fn new(proxy: u32, sequence: u64, date_us: u64, acknowledged: u64) -> Self {
        Self { proxy, sequence, date_us, acknowledged }
    }

    /// Appends the header. The records follow it.
    pub fn put(&self, to: &mut Vec<u8>) {
        to.extend(MAGIC);
        to.push(6);
        to.put_u32(self.proxy);
        [self.sequence, self.date_us, self.acknowledged].into_iter().for_each(|it| to.put_u64(it));
    }
}

/// Splits a frame into its number, which counts from 0 for each proxy, and its records.
#[must_use]
pub fn split_frame(mut frame: &[u8]) -> Option<(u64, &[u8])> {
    Some((frame.u64()?, frame))
}

/// This host's Unix time in microseconds, for requests.
#[must_use]
pub fn date_us() -> u64 {
    let date = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    date.as_micros().try_into().unwrap_or(0)
}
