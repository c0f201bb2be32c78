//! Entries in an append, and the bodies behind them.
//!
//! [`Entries`] and [`Bodies`] are views into a packet that `parse` has checked whole: their iterators only slice.

use core::hint::cold_path;

use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{NodeId, Term};
use zerocopy::IntoBytes;
use zerocopy::byteorder::network_endian::{U16, U32, U64};

use super::layout::RawEntry;
use super::{Field, NUMBER_MAX, WireError};
use crate::entry::{ENTRY_LEN, EntryKind, Request};

/// Bodies are shorter than this: the length has three bytes.
pub const BODY_LEN_MAX: u32 = (1 << 24) - 1;

const NO_OP: u8 = 0;
const CONFIGURATION: u8 = 1;
const WRITE: u8 = 2;
const READ: u8 = 3;
const OPEN: u8 = 4;
const CLOSE: u8 = 5;
/// See [`Request::service_entry`].
const SERVICE: u8 = 6;
/// See [`Request::upgrade_level`].
const UPGRADE: u8 = 7;
const PLAIN_FORM: u8 = 8;

// An entry's kind on the wire is its `EntryKind` counted from `WRITE`.
const _: () = assert!(
    WRITE + EntryKind::Write as u8 == WRITE
        && WRITE + EntryKind::Read as u8 == READ
        && WRITE + EntryKind::Open as u8 == OPEN
        && WRITE + EntryKind::Close as u8 == CLOSE
);

/// Where kind and replier stand in an entry.
const KIND_AT: usize = core::mem::offset_of!(RawEntry, kind_replier_len);

/// What an entry is before it is read.
const UNREAD: Entry<Request> = Entry { term: Term::ZERO, payload: Payload::NoOp };

/// The entries of an append, checked.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Entries<'a> {
    bytes: &'a [u8],
}

/// The bodies of some of an append's entries, checked against their lengths.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Bodies<'a> {
    entries: Entries<'a>,
    /// Bit `n`: the body of entry `n` is here.
    present: u32,
    bytes: &'a [u8],
}

/// What checking has found out about entries.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Shape {
    /// All are writes or reads.
    Requests,
    Mixed,
}

impl<'a> Entries<'a> {
    /// Checks every entry of `bytes`, a multiple of [`ENTRY_LEN`] long.
    pub(super) fn check(bytes: &'a [u8]) -> Result<(Self, Shape), WireError> {
        let (mut entry, mut shape) = (UNREAD, Shape::Requests);
        for bytes in bytes.as_chunks::<ENTRY_LEN>().0 {
            if !read_into(bytes, &mut entry, &mut shape) {
                return Err(WireError::Field(Field::Entry));
            }
        }
        Ok((Self { bytes }, shape))
    }

    /// Like [`Self::check`], and replaces the contents of `out` with the entries.
    #[inline(always)]
    pub(super) fn read_all(
        bytes: &'a [u8],
        out: &mut Vec<Entry<Request>>,
    ) -> Result<(Self, Shape), WireError> {
        let all = bytes.as_chunks::<ENTRY_LEN>().0;
        if out.len() != all.len() {
            out.resize(all.len(), UNREAD);
        }
        Ok((Self { bytes }, read_each(all, out).ok_or(WireError::Field(Field::Entry))?))
    }

    /// How many.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len() / ENTRY_LEN
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// In log order.
    pub fn iter(&self) -> impl Iterator<Item = Entry<Request>> + use<'a> {
        self.bytes.as_chunks::<ENTRY_LEN>().0.iter().filter_map(read)
    }

    #[inline]
    fn raw(&self) -> impl Iterator<Item = &'a RawEntry> + use<'a> {
        self.bytes.as_chunks::<ENTRY_LEN>().0.iter().map(|bytes| zerocopy::transmute_ref!(bytes))
    }

    /// Whether a configuration stands last; `None` when one stands anywhere else.
    #[cold]
    pub(super) fn configuration_is_last(&self) -> Option<bool> {
        let mut kinds = self.bytes.as_chunks::<ENTRY_LEN>().0.iter().map(|entry| entry[KIND_AT]);
        match kinds.position(|kind| kind == CONFIGURATION << 4) {
            None => Some(false),
            Some(place) => (place + 1 == self.len()).then_some(true),
        }
    }
}

impl<'a> Bodies<'a> {
    /// Checks that `bytes` are exactly the bodies that `present` names.
    pub(super) fn check(
        entries: Entries<'a>,
        present: u32,
        bytes: &'a [u8],
    ) -> Result<Self, WireError> {
        let bad = WireError::Field(Field::Bodies);
        let mut left = bytes.len();
        let mut seen = 0u32;
        for (place, entry) in entries.raw().enumerate() {
            if present & (1 << place) == 0 {
                continue;
            }
            seen |= 1 << place;
            if entry.kind() <= CONFIGURATION {
                return Err(bad);
            }
            left = left.checked_sub(entry.len() as usize).ok_or(bad)?;
        }
        // W1: without any, an append has no place for them either.
        let exact = left == 0 && seen == present && present != 0;
        if exact { Ok(Self { entries, present, bytes }) } else { Err(bad) }
    }

    /// For each entry in order its body, where it is here.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Option<&'a [u8]>> + use<'a> {
        let Self { entries, present, mut bytes } = *self;
        entries.raw().enumerate().map(move |(place, entry)| {
            let is_here = present & (1 << place) != 0;
            is_here.then(|| bytes.split_off(..entry.len() as usize))?
        })
    }

    /// Whether none is here.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.present == 0
    }
}

impl RawEntry {
    /// The kind, with the bit for the plain form.
    #[inline(always)]
    fn kind(&self) -> u8 {
        self.kind_replier_len.to_bytes()[0] >> 4
    }

    #[inline(always)]
    fn len(&self) -> u32 {
        self.kind_replier_len.get() & BODY_LEN_MAX
    }

    #[inline(always)]
    fn request(&self, kind: EntryKind, plain: bool) -> Request {
        let client = ClientAddress { ip: self.ip, port: self.port.get() };
        Request {
            id: RequestId::new(client, self.session.get(), self.number.get()),
            client,
            plain,
            kind,
            hash: self.hash.get(),
            len: self.len(),
            above_floor: self.above_floor.get(),
            stamp_us: self.stamp.get(),
            replier: NodeId::new(self.kind_replier_len.to_bytes()[0] & 15).unwrap_or_default(),
            inline: false,
        }
    }
}

/// An entry from its bytes, as the log's storage has them too; `None` when they are none.
#[must_use]
pub fn read(bytes: &[u8; ENTRY_LEN]) -> Option<Entry<Request>> {
    let mut entry = UNREAD;
    read_into(bytes, &mut entry, &mut Shape::Requests).then_some(entry)
}

#[inline(never)]
fn read_each(all: &[[u8; ENTRY_LEN]], entries: &mut [Entry<Request>]) -> Option<Shape> {
    let (mut shape, mut are_valid) = (Shape::Requests, true);
    for (bytes, entry) in all.iter().zip(entries) {
        are_valid &= read_into(bytes, entry, &mut shape);
    }
    are_valid.then_some(shape)
}

/// Builds the entry in place, because a copy of one that was just built stalls the CPU. Returns whether it is valid.
#[inline(always)]
fn read_into(bytes: &[u8; ENTRY_LEN], entry: &mut Entry<Request>, shape: &mut Shape) -> bool {
    let raw: &RawEntry = zerocopy::transmute_ref!(bytes);
    entry.term = Term::from_wire(raw.term.get());
    let (kind, has_session) = (raw.kind(), raw.session != U64::ZERO);
    let kind_of = |kind| if kind == WRITE { EntryKind::Write } else { EntryKind::Read };
    if raw.stamp.get() >= NUMBER_MAX {
        cold_path();
        return false; // W2
    }
    if has_session && matches!(kind, WRITE | READ) {
        entry.payload = Payload::Command(raw.request(kind_of(kind), false));
    } else if !has_session && matches!(kind & !PLAIN_FORM, WRITE | READ) {
        let plain = kind & PLAIN_FORM != 0;
        entry.payload = Payload::Command(raw.request(kind_of(kind & !PLAIN_FORM), plain));
    } else {
        *shape = Shape::Mixed;
        return read_other(raw, &mut entry.payload).is_some();
    }
    true
}

/// Reads an entry that is neither a write nor a read.
#[cold]
fn read_other(raw: &RawEntry, payload: &mut Payload<Request>) -> Option<()> {
    let is_bare = || {
        let RawEntry { term, .. } = *raw;
        raw.as_bytes() == RawEntry { term, ..bare(raw.kind()) }.as_bytes()
    };
    *payload = match (raw.kind(), raw.session.get()) {
        (NO_OP, _) if is_bare() => Payload::NoOp,
        (CONFIGURATION, _) if is_bare() => Payload::Configuration,
        (CLOSE, 1..) => Payload::Command(raw.request(EntryKind::Close, false)),
        (OPEN | SERVICE | UPGRADE, 0) => {
            let request = raw.request(EntryKind::Open, false);
            // HC14: a level that this release does not know is unreadable, so the node never applies entries under it.
            (kind_of_opening(&request) == raw.kind()).then_some(Payload::Command(request))?
        }
        _ => return None,
    };
    Some(())
}

/// A no-op or configuration entry, without its term.
fn bare(kind: u8) -> RawEntry {
    RawEntry { kind_replier_len: U32::from_bytes([kind << 4, 0, 0, 0]), ..RawEntry::default() }
}

/// The kind on the wire of a session's opening, or of an entry that has its form.
#[cold]
fn kind_of_opening(request: &Request) -> u8 {
    match (request.service_entry(), request.upgrade_level()) {
        (Some(_), _) => SERVICE,
        (_, Some(_)) => UPGRADE,
        _ => OPEN,
    }
}

/// The bytes of an entry.
///
/// # Panics
///
/// When the body's length is above [`BODY_LEN_MAX`]: no request of that length is ever ordered.
#[inline(always)]
#[must_use]
pub fn write(entry: &Entry<Request>) -> [u8; ENTRY_LEN] {
    let mut raw = RawEntry::default();
    write_into(&mut raw, entry);
    zerocopy::transmute!(raw)
}

/// [`write()`] for each of `entries`, into its place.
#[inline(always)]
pub(super) fn write_all(places: &mut [[u8; ENTRY_LEN]], entries: &[Entry<Request>]) {
    for (place, entry) in places.iter_mut().zip(entries) {
        write_into(zerocopy::transmute_mut!(place), entry);
    }
}

#[inline(always)]
fn write_into(raw: &mut RawEntry, entry: &Entry<Request>) {
    if let Payload::Command(request) = &entry.payload {
        assert!(request.len <= BODY_LEN_MAX, "a body of {} bytes was ordered", request.len);
        let mut kind = WRITE + request.kind as u8;
        if kind == OPEN {
            kind = kind_of_opening(request);
        }
        let form = if request.plain { PLAIN_FORM } else { 0 };
        let kind_replier = (kind | form) << 4 | request.replier.number();
        raw.session = U64::new(request.id.session);
        raw.number = U64::new(request.id.number);
        raw.ip = request.client.ip;
        raw.port = U16::new(request.client.port);
        raw.hash = U64::new(request.hash);
        raw.kind_replier_len = U32::new(u32::from(kind_replier) << 24 | request.len);
        raw.above_floor = U16::new(request.above_floor);
        raw.stamp = U64::new(request.stamp_us);
    } else {
        cold_path();
        *raw = bare(if matches!(entry.payload, Payload::NoOp) { NO_OP } else { CONFIGURATION });
    }
    raw.term = U64::new(entry.term.to_wire());
    debug_assert_eq!(
        read(zerocopy::transmute_ref!(&*raw)),
        Some(as_read(*entry)),
        "a receiver would refuse this entry"
    );
}

/// What does not travel is what [`read`] gives.
fn as_read(mut entry: Entry<Request>) -> Entry<Request> {
    if let Payload::Command(request) = &mut entry.payload {
        request.inline = false;
    }
    entry
}
