//! Turns an RDB stream into commands that recreate its data.
//!
//! The reader only finds the end of each value, and leaves the decoding to `RESTORE`. It holds one value, or one part
//! of a large collection.

use std::io::{self, Read};

use anyhow::{Context, Result, bail, ensure};
use redis_machine::resp;
use redis_machine::wire::COMMAND_MAX;

use super::checksum;

/// A collection is split into parts of about this size.
const PART: usize = 128 << 10;

const CORRUPT: &str = "the RDB data is corrupt";

/// The types whose values are a count and that many elements.
const SET: u8 = 2;
const HASH: u8 = 4;
const SORTED_SET: u8 = 5;
const LIST_OF_ZIPLISTS: u8 = 14;
const LIST: u8 = 18;

/// Hashes with expiring fields. In Redis, both types begin with the earliest time.
const VALKEY_EXPIRING_HASH: u8 = 22;
const EXPIRING_HASH: u8 = 24;
const SMALL_EXPIRING_HASH: u8 = 25;

pub(crate) const NO_EXPIRING_FIELDS: &str = "The cluster needs version 3 of the service for those, and Redis 7.4, Valkey 9 \
    or a later server. Upgrade it, or remove the times at the source with HPERSIST";

/// A length field. It can also announce a specially encoded string.
enum Length {
    Plain(u64),
    Encoded(u8),
}

/// Where the contents of a string are in the reader's buffer.
enum Text {
    Plain { at: usize },
    Integer { at: usize },
    Compressed { at: usize, len: u64 },
}

/// A collection whose remaining elements follow in the stream.
struct Collection {
    kind: u8,
    /// What precedes the count in each part.
    front: Vec<u8>,
    key: Vec<u8>,
    left: u64,
    is_split: bool,
}

pub(crate) struct Reader<R> {
    from: R,
    version: u16,
    is_of_valkey: bool,
    /// The cluster lets hash fields expire.
    expires_fields: bool,
    checksum: u64,
    /// The bytes of the current field or value.
    bytes: Vec<u8>,
    collection: Option<Collection>,
    /// The current key's expiry time, in milliseconds since 1970.
    expiry: Option<i64>,
    /// The module whose global data was skipped last.
    pub(crate) skipped_module: Option<String>,
    /// Progress.
    pub(crate) keys: u64,
    pub(crate) position: u64,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    pub(crate) fn new(from: R, expires_fields: bool) -> Result<Self> {
        let mut reader = Self {
            from,
            version: 0,
            is_of_valkey: false,
            expires_fields,
            checksum: 0,
            bytes: Vec::new(),
            collection: None,
            expiry: None,
            skipped_module: None,
            keys: 0,
            position: 0,
        };
        let header = reader.array::<9>()?;
        reader.is_of_valkey = header.starts_with(b"VALKEY");
        let digits = header.strip_prefix(b"REDIS").or(header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        reader.version = version.context("the source sent no RDB data")?;
        Ok(reader)
    }

    pub(crate) fn version(&self) -> u16 {
        self.version
    }

    /// The `RESTORE` payload of an empty string. A server accepts it if it can read this RDB version.
    pub(crate) fn sample(&self) -> Vec<u8> {
        self.payload(&[0], &[0])
    }

    /// A payload that has only this RDB version.
    pub(crate) fn empty_payload(&self) -> Vec<u8> {
        self.payload(&[], &[])
    }

    /// Reads one record, and appends its commands, if any. Returns false at the end of the data.
    pub(crate) fn next(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        self.bytes.clear();
        self.bytes.shrink_to(4 * PART);
        if let Some(collection) = self.collection.take() {
            let key = shown(&collection.key);
            return self.part(collection, out).map(|()| true).context(key);
        }
        match self.array::<1>()?[0] {
            0xff => return self.end().map(|()| false),
            0xfe => resp::put_strings(out, &["select", &self.length()?.to_string()]),
            0xfd => self.expiry = Some(1_000 * i64::from(i32::from_le_bytes(self.array()?))),
            0xfc => self.expiry = Some(i64::from_le_bytes(self.array()?)),
            // Table sizes, a key's access frequency, its idle time, and the sizes of a hash slot.
            0xfb => self.skip_lengths(2)?,
            0xf9 => self.take(1)?,
            0xf8 => self.skip_lengths(1)?,
            0xf4 => self.skip_lengths(3)?,
            0xfa => {
                let (name, value) = (self.string()?, self.string()?);
                if name == b"lua" {
                    resp::put_strings(out, &[&b"script"[..], b"load", &value]);
                }
            }
            0xf7 => self.skip_module_data()?,
            0xf5 => resp::put_strings(out, &[&b"function"[..], b"load", &self.string()?]),
            kind @ 0xf0.. => bail!("the RDB data has a record of the unsupported type {kind}"),
            kind => {
                let key = self.string()?;
                self.bytes.clear();
                self.value(kind, &key, out).with_context(|| shown(&key))?;
                self.keys += 1;
            }
        }
        Ok(true)
    }

    fn end(&mut self) -> Result<()> {
        let computed = self.checksum;
        // It is 0 with `rdbchecksum no`.
        let stated = u64::from_le_bytes(self.array()?);
        ensure!(stated == 0 || stated == computed, "{CORRUPT}: its checksum is wrong");
        Ok(())
    }

    fn value(&mut self, kind: u8, key: &[u8], out: &mut Vec<u8>) -> Result<()> {
        match kind {
            // A string, or a small collection that is packed into one.
            0 | 9..=13 | 16 | 17 | 20 => _ = self.text()?,
            SET | HASH | SORTED_SET | LIST_OF_ZIPLISTS | LIST => {
                return self.collection(kind, key, out);
            }
            22..=25 if !self.expires_fields => {
                bail!("it is a hash with expiring fields. {NO_EXPIRING_FIELDS}")
            }
            VALKEY_EXPIRING_HASH if self.is_of_valkey => return self.collection(kind, key, out),
            EXPIRING_HASH if !self.is_of_valkey => {
                self.take(8)?;
                return self.collection(kind, key, out);
            }
            SMALL_EXPIRING_HASH if !self.is_of_valkey => {
                self.take(8)?;
                self.text()?;
            }
            15 => self.stream(1)?,
            19 => self.stream(2)?,
            21 => self.stream(3)?,
            26 => self.stream(4)?,
            27 => self.stream(5)?,
            6 | 7 => bail!(
                "it belongs to the module type {}, and the cluster runs no modules. Delete such keys at the source",
                module_name(self.length()?)
            ),
            _ => bail!("its RDB type {kind} is not supported. Delete such keys at the source"),
        }
        self.restore(key, &self.payload(&[kind], &self.bytes), out);
        Ok(())
    }

    fn restore(&mut self, key: &[u8], payload: &[u8], out: &mut Vec<u8>) {
        let expiry = self.expiry.take().map_or(0, |time| time.max(1)).to_string();
        resp::put_strings(out, &[b"restore", key, expiry.as_bytes(), payload, b"absttl"]);
    }

    /// Reads a collection from its count on.
    fn collection(&mut self, kind: u8, key: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let front = [&[kind], &self.bytes[..]].concat();
        let (key, left) = (key.to_vec(), self.length()?);
        self.bytes.clear();
        self.part(Collection { kind, front, key, left, is_split: false }, out)
    }

    /// Reads the next elements of a collection.
    fn part(&mut self, mut collection: Collection, out: &mut Vec<u8>) -> Result<()> {
        let mut count = 0_u32;
        while collection.left > 0 && self.bytes.len() < PART {
            if matches!(collection.kind, LIST | EXPIRING_HASH) {
                self.length()?;
            }
            self.text()?;
            match collection.kind {
                HASH | EXPIRING_HASH => _ = self.text()?,
                VALKEY_EXPIRING_HASH => self.text().and_then(|_| self.take(8))?,
                SORTED_SET => self.take(8)?,
                _ => {}
            }
            (collection.left, count) = (collection.left - 1, count + 1);
        }
        let front = [&collection.front[..], &[0x80], &count.to_be_bytes()].concat();
        let (key, payload) = (&collection.key[..], self.payload(&front, &self.bytes));
        if collection.left == 0 && !collection.is_split {
            self.restore(key, &payload, out);
            return Ok(());
        }
        resp::put_strings(out, &[b"import.merge", key, &payload]);
        if collection.left > 0 {
            self.collection = Some(Collection { is_split: true, ..collection });
        } else if let Some(expiry) = self.expiry.take() {
            resp::put_strings(out, &[b"pexpireat", key, expiry.to_string().as_bytes()]);
        }
        Ok(())
    }

    /// Reads a stream in the given revision of its format.
    fn stream(&mut self, revision: u8) -> Result<()> {
        const ID: u64 = 16;
        const TIME: u64 = 8;
        for _ in 0..self.length()? {
            self.text()?;
            self.text()?;
        }
        // The length and the last ID. Later revisions add two more IDs and a counter.
        self.skip_lengths(if revision >= 2 { 8 } else { 3 })?;
        for _group in 0..self.length()? {
            self.text()?;
            self.skip_lengths(if revision >= 2 { 3 } else { 2 })?;
            for _pending in 0..self.length()? {
                self.take(ID + TIME)?;
                self.length()?;
            }
            for _consumer in 0..self.length()? {
                self.text()?;
                self.take(if revision >= 3 { 2 * TIME } else { TIME })?;
                let pending = self.length()?;
                self.take(pending.saturating_mul(ID))?;
            }
            if revision >= 5 {
                let released = self.length()?;
                self.take(released.saturating_mul(ID))?;
            }
        }
        if revision >= 4 {
            // The settings, IDs and counters for deduplication.
            self.skip_lengths(2)?;
            for _producer in 0..self.length()? {
                self.text()?;
                for _ in 0..self.length()? {
                    self.text()?;
                    self.skip_lengths(2)?;
                }
            }
            self.skip_lengths(2)?;
        }
        Ok(())
    }

    /// Skips a module's data that belongs to no key. Servers with bundled modules write it even if those are unused.
    fn skip_module_data(&mut self) -> Result<()> {
        self.skipped_module = Some(module_name(self.length()?));
        loop {
            self.bytes.clear();
            match self.length()? {
                0 => return Ok(()),
                1 | 2 => self.skip_lengths(1)?,
                3 => self.take(4)?,
                4 => self.take(8)?,
                5 => _ = self.text()?,
                _ => bail!(CORRUPT),
            }
        }
    }

    /// A value in the format of `DUMP`.
    fn payload(&self, front: &[u8], rest: &[u8]) -> Vec<u8> {
        let mut payload = Vec::with_capacity(front.len() + rest.len() + 10);
        payload.extend_from_slice(front);
        payload.extend_from_slice(rest);
        payload.extend_from_slice(&self.version.to_le_bytes());
        let sum = checksum::update(0, &payload);
        payload.extend_from_slice(&sum.to_le_bytes());
        payload
    }

    /// Appends `len` bytes of the stream to the buffer.
    fn take(&mut self, len: u64) -> Result<()> {
        let at = self.bytes.len();
        ensure!(
            len <= (COMMAND_MAX - at) as u64,
            "it is a string, a stream or an element of more than {} MiB, which is the limit of a command. \
             Shorten or delete it at the source",
            COMMAND_MAX >> 20
        );
        if self.from.by_ref().take(len).read_to_end(&mut self.bytes)? as u64 != len {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        self.checksum = checksum::update(self.checksum, &self.bytes[at..]);
        self.position += len;
        Ok(())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N as u64)?;
        self.bytes.last_chunk().copied().context(CORRUPT)
    }

    fn length_field(&mut self) -> Result<Length> {
        let [first] = self.array()?;
        Ok(Length::Plain(match first {
            ..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first - 0x40, self.array::<1>()?[0]]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            0xc0.. => return Ok(Length::Encoded(first - 0xc0)),
            _ => bail!(CORRUPT),
        }))
    }

    fn length(&mut self) -> Result<u64> {
        let Length::Plain(length) = self.length_field()? else { bail!(CORRUPT) };
        Ok(length)
    }

    fn skip_lengths(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    /// Reads a string without decoding it.
    fn text(&mut self) -> Result<Text> {
        let (stored, text) = match self.length_field()? {
            Length::Plain(len) => (len, Text::Plain { at: self.bytes.len() }),
            Length::Encoded(size @ 0..=2) => (1 << size, Text::Integer { at: self.bytes.len() }),
            Length::Encoded(3) => {
                let (stored, len) = (self.length()?, self.length()?);
                (stored, Text::Compressed { at: self.bytes.len(), len })
            }
            Length::Encoded(_) => bail!(CORRUPT),
        };
        self.take(stored).map(|()| text)
    }

    fn string(&mut self) -> Result<Vec<u8>> {
        Ok(match self.text()? {
            Text::Plain { at } => self.bytes[at..].to_vec(),
            Text::Integer { at } => {
                let (mut bytes, len) = ([0; 4], self.bytes.len() - at);
                bytes[4 - len..].copy_from_slice(&self.bytes[at..]);
                (i32::from_le_bytes(bytes) >> (8 * (4 - len))).to_string().into()
            }
            Text::Compressed { at, len } => decompress(&self.bytes[at..], len).context(CORRUPT)?,
        })
    }
}

/// Decodes LZF, which alternates between literal bytes and references to earlier output.
fn decompress(mut bytes: &[u8], len: u64) -> Option<Vec<u8>> {
    let len = usize::try_from(len).ok().filter(|&len| len <= COMMAND_MAX)?;
    let mut out = Vec::new();
    while out.len() < len {
        let mut next = || bytes.split_off_first().map(|&byte| usize::from(byte));
        let control = next()?;
        let count = match control >> 5 {
            0 => {
                out.extend_from_slice(bytes.split_off(..=control)?);
                continue;
            }
            7 => 9 + next()?,
            short => 2 + short,
        };
        let from = out.len().checked_sub(((control & 0x1f) << 8) + next()? + 1)?;
        (from..from + count).for_each(|at| out.push(out[at]));
    }
    (out.len() == len && bytes.is_empty()).then_some(out)
}

/// A module type's ID holds its name as nine digits of base64url, followed by a version of 10 bits.
fn module_name(id: u64) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9).map(|place| char::from(DIGITS[((id >> (58 - 6 * place)) & 63) as usize])).collect()
}

fn shown(key: &[u8]) -> String {
    format!("cannot copy the key \"{}\"", key[..key.len().min(200)].escape_ascii())
}
