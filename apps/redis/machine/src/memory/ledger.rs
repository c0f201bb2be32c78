//! The replicated record of each key's size and use, and the order in which keys are evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::rc::Rc;

use super::measurement::Measurement;
use super::size::{BASE, Encodings, Record, number_setting, share};
use super::streams::Stream;
use crate::codec::{Coded, coded, put_bytes, take_bytes};
use crate::commands::Fnv;
use crate::machine::fields;
use crate::server::Server;
use crate::{Key, chance, key, rules};

/// The LFU counter of a new key, as in Redis.
const NEW_FREQUENCY: u8 = 5;

/// The ledger's clock at log time zero, about nine years. `RESTORE … IDLETIME` needs earlier times.
const EPOCH_US: u64 = 1 << 48;

/// What a policy evicts first.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Choice {
    #[default]
    Nothing,
    LeastRecent,
    LeastFrequent,
    Random,
    NextToExpire,
}

/// `maxmemory-policy` and the LFU settings.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Policy {
    pub(crate) choice: Choice,
    /// Only keys with a time to live may be evicted.
    is_volatile: bool,
    log_factor: u64,
    decay_minutes: u64,
}
coded!(Policy: choice, is_volatile, log_factor, decay_minutes);

impl Coded for Choice {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let all = [
            Self::Nothing,
            Self::LeastRecent,
            Self::LeastFrequent,
            Self::Random,
            Self::NextToExpire,
        ];
        all.get(usize::take(bytes)?).copied()
    }
}

impl Policy {
    /// The server stores and validates these settings. They have no effect there, because its own limit is 0.
    pub(super) fn of(server: &Server) -> Self {
        let pair = server.ask(&[b"config", b"get", b"maxmemory-policy"]);
        let name = String::from_utf8_lossy(pair.at(1).bytes());
        let (keys, choice) = name.split_once('-').unwrap_or_default();
        Self {
            choice: match choice {
                "" => Choice::Nothing,
                "lfu" => Choice::LeastFrequent,
                "random" => Choice::Random,
                "ttl" => Choice::NextToExpire,
                _ => Choice::LeastRecent,
            },
            is_volatile: keys == "volatile",
            log_factor: number_setting(server, "lfu-log-factor"),
            decay_minutes: number_setting(server, "lfu-decay-time"),
        }
    }

    fn may_evict(&self, record: &Record) -> bool {
        self.choice != Choice::Nothing && (record.expires || !self.is_volatile)
    }

    /// Each LFU counter falls by one per period.
    fn period(&self, time_us: u64) -> u64 {
        (time_us / 60_000_000).checked_div(self.decay_minutes).unwrap_or(0)
    }

    fn frequency(&self, record: &Record, now_us: u64) -> u8 {
        let periods = self.period(now_us).saturating_sub(self.period(record.used_us));
        record.frequency.saturating_sub(periods.try_into().unwrap_or(u8::MAX))
    }

    /// Raises an LFU counter. Each step takes `log_factor` more hits than the one before, on average.
    fn count_hits(&self, mut frequency: u8, mut hits: u64) -> u8 {
        while hits > 0 && frequency < u8::MAX {
            let needed = u64::from(frequency.saturating_sub(NEW_FREQUENCY)) * self.log_factor + 1;
            if hits >= needed || random_below(needed) < hits {
                frequency += 1;
            }
            hits = hits.saturating_sub(needed);
        }
        frequency
    }

    /// A key's position in the eviction order, if it has one. It does not change as time passes.
    fn rank(&self, key: &[u8], record: &Record) -> Option<u64> {
        match self.choice {
            _ if !self.may_evict(record) => None,
            Choice::Nothing | Choice::NextToExpire => None,
            Choice::LeastRecent => Some(record.used_us),
            // The period in which the counter reaches zero, then the last use.
            Choice::LeastFrequent => {
                let last_period = self.period(record.used_us) + u64::from(record.frequency);
                Some(last_period << 36 | record.used_us >> 17)
            }
            Choice::Random => {
                let mut hasher = Fnv::default();
                hasher.write(key);
                let hash = hasher.finish();
                Some((hash ^ hash >> 29).wrapping_mul(0x9e37_79b9_7f4a_7c15))
            }
        }
    }
}

fn random_below(bound: u64) -> u64 {
    chance::below(bound.try_into().unwrap_or(usize::MAX)) as u64
}

/// The state that follows from the records and the policy.
#[derive(Debug, Default)]
struct Index {
    order: BTreeSet<(u64, Rc<[u8]>)>,
    total: u64,
    evictable: u64,
}

impl Index {
    fn replace(
        &mut self,
        policy: &Policy,
        key: &Rc<[u8]>,
        old: Option<&Record>,
        new: Option<&Record>,
    ) {
        let [before, after] = [old, new].map(|record| {
            let size = record.map_or(0, |record| record.size(key));
            let evictable = if record.is_some_and(|it| policy.may_evict(it)) { size } else { 0 };
            (size, evictable, record.and_then(|record| policy.rank(key, record)))
        });
        self.total = self.total + after.0 - before.0;
        self.evictable = self.evictable + after.1 - before.1;
        if before.2 != after.2 {
            if let Some(rank) = before.2 {
                self.order.remove(&(rank, Rc::clone(key)));
            }
            self.order.extend(after.2.map(|rank| (rank, Rc::clone(key))));
        }
    }
}

/// A key's record, and the details of a stream.
pub(super) type Entry = (Record, Option<Stream>);

/// It is empty unless [`Self::is_active`].
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// `maxmemory`. 0 is no limit.
    pub(crate) limit: u64,
    /// `evicted_keys`.
    pub(crate) evicted: u64,
    pub(crate) policy: Policy,
    pub(super) encodings: Encodings,
    /// The time of the latest use. No two uses have the same time.
    clock_us: u64,
    records: BTreeMap<Rc<[u8]>, Record>,
    pub(super) streams: BTreeMap<Key, Stream>,
    index: Index,
    /// The size of the loaded scripts. It is derived from them, also while the ledger is not active.
    pub(crate) scripts: u64,
    /// The latest one in the log. Snapshots have it after the rest of the state, with rules 4.
    pub(crate) measurement: Option<Measurement>,
    /// The limit dates from version 1, so scripts and the measurement do not count toward it (L4). Snapshots have this
    /// after the measurement.
    pub(crate) has_old_limit: bool,
}

/// No real key or data set is larger.
const BYTES_MAX: u64 = 1 << 60;

impl Coded for Ledger {
    fn put(&self, out: &mut Vec<u8>) {
        ((self.limit, self.evicted), (self.clock_us, (self.policy, self.encodings))).put(out);
        self.streams.put(out);
        self.records.len().put(out);
        for (key, record) in &self.records {
            put_bytes(out, key);
            record.put(out);
        }
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let ((limit, evicted), (clock_us, (policy, encodings))) = Coded::take(bytes)?;
        let streams = Coded::take(bytes)?;
        let mut ledger =
            Self { limit, evicted, policy, encodings, clock_us, streams, ..Self::default() };
        for _ in 0..usize::take(bytes)? {
            let (key, record) = (take_bytes(bytes)?, Record::take(bytes)?);
            // A snapshot is decoded before its hash is checked, so a corrupt size must not overflow.
            if record.bytes.max(ledger.index.total) > BYTES_MAX {
                return None;
            }
            ledger.set(key, record);
        }
        Some(ledger)
    }
}

impl Ledger {
    /// Whether keys are accounted for. A policy without a limit provides `OBJECT IDLETIME` or `OBJECT FREQ`.
    pub(crate) fn is_active(&self) -> bool {
        self.limit > 0 || self.policy.choice != Choice::Nothing
    }

    /// The size according to the model.
    pub(crate) fn accounted(&self) -> u64 {
        self.accounted_under(rules::in_force())
    }

    pub(crate) fn accounted_under(&self, rules: u8) -> u64 {
        BASE + self.index.total
            + if rules >= 4 { self.scripts } else { 0 }
            + if rules >= 5 { fields::size() } else { 0 }
    }

    /// `used_memory`: what counts toward a limit that is set now.
    pub(crate) fn used(&self) -> u64 {
        let accounted = self.accounted();
        accounted.max(self.measurement.map_or(0, |it| it.floor(accounted)))
    }

    /// What counts toward the current limit.
    pub(crate) fn counted(&self) -> u64 {
        if self.has_old_limit { self.accounted_under(rules::OF_VERSION_1) } else { self.used() }
    }

    /// The part of [`Self::counted`] that the policy may evict.
    pub(crate) fn evictable(&self) -> u64 {
        if self.has_old_limit {
            return self.index.evictable;
        }
        share(self.used() - BASE, self.index.evictable, self.accounted() - BASE)
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.limit > 0 && self.counted() > self.limit
    }

    pub(super) fn set_policy(&mut self, policy: Policy) {
        if policy != core::mem::replace(&mut self.policy, policy) {
            self.index = Index::default();
            for (key, record) in &self.records {
                self.index.replace(&policy, key, None, Some(record));
            }
        }
    }

    /// Ends the accounting.
    pub(super) fn clear(&mut self) {
        *self = Self { evicted: self.evicted, scripts: self.scripts, ..Self::default() };
    }

    pub(super) fn flush_all(&mut self) {
        (self.records, self.streams, self.index) = Default::default();
    }

    fn now_us(&self, log_us: u64) -> u64 {
        self.clock_us.max(EPOCH_US + log_us)
    }

    fn tick(&mut self, log_us: u64) -> u64 {
        self.clock_us = (self.clock_us + 1).max(EPOCH_US + log_us);
        self.clock_us
    }

    pub(super) fn new_record(&mut self, log_us: u64) -> Record {
        Record { used_us: self.tick(log_us), frequency: NEW_FREQUENCY, ..Record::default() }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Record> {
        self.records.get(key).copied()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (&[u8], &Record)> {
        self.records.iter().map(|(key, record)| (&**key, record))
    }

    pub(super) fn set(&mut self, key: &[u8], record: Record) {
        // The entry API is the only way to get both the shared name and a mutable record in one search.
        let entry = self.records.entry(key.into());
        let (key, mut old) = (Rc::clone(entry.key()), None);
        entry.and_modify(|it| old = Some(core::mem::replace(it, record))).or_insert(record);
        self.index.replace(&self.policy, &key, old.as_ref(), Some(&record));
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let (name, record) = self.records.remove_entry(key)?;
        self.index.replace(&self.policy, &name, Some(&record), None);
        Some((record, self.streams.remove(key)))
    }

    pub(super) fn insert(&mut self, key: &[u8], (record, stream): Entry) {
        self.remove(key);
        self.set(key, record);
        self.streams.extend(stream.map(|stream| (key.to_vec(), stream)));
    }

    /// Removes the keys of a database.
    pub(super) fn flush(&mut self, db: u8) -> Vec<(Rc<[u8]>, Entry)> {
        let range = Rc::<[u8]>::from([db])..Rc::from([db + 1]);
        let removed = self.records.extract_if(range, |_, _| true).map(|(key, record)| {
            self.index.replace(&self.policy, &key, Some(&record), None);
            let stream = self.streams.remove(&*key);
            (key, (record, stream))
        });
        removed.collect()
    }

    pub(super) fn swap(&mut self, one: u8, other: u8) {
        for (entries, db) in [(self.flush(one), other), (self.flush(other), one)] {
            entries.into_iter().for_each(|(name, entry)| self.insert(&key(db, &name[1..]), entry));
        }
    }

    /// Records `hits` uses of a key, if it exists.
    pub(crate) fn touch(&mut self, key: &[u8], hits: u64, log_us: u64) {
        let Some(mut record) = self.get(key) else { return };
        let now_us = self.tick(log_us);
        if self.policy.choice == Choice::LeastFrequent {
            record.frequency = self.policy.count_hits(self.policy.frequency(&record, now_us), hits);
        }
        self.set(key, Record { used_us: now_us, ..record });
    }

    /// `OBJECT IDLETIME`, in seconds.
    pub(super) fn idle_time(&self, key: &[u8], log_us: u64) -> Option<u64> {
        Some(self.now_us(log_us).saturating_sub(self.get(key)?.used_us) / 1_000_000)
    }

    /// `OBJECT FREQ`.
    pub(super) fn frequency(&self, key: &[u8], log_us: u64) -> Option<u64> {
        Some(self.policy.frequency(&self.get(key)?, self.now_us(log_us)).into())
    }

    /// The key to evict next. For [`Choice::NextToExpire`], the expiry index has it.
    pub(crate) fn victim(&self) -> Option<Rc<[u8]>> {
        let order = &self.index.order;
        let mut found = order.first()?;
        if self.policy.choice == Choice::Random {
            found = order.range((random_below(u64::MAX), Rc::from([]))..).next().unwrap_or(found);
        }
        Some(Rc::clone(&found.1))
    }

    /// Counts an evicted key.
    pub(crate) fn evict(&mut self, key: &[u8]) {
        self.remove(key);
        self.evicted += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_that_would_overflow_are_refused() {
        let is_decoded = |keys: u8, bytes: u64| {
            // Default settings, no streams, and the number of records.
            let mut encoded = [&[0; 13][..], &[keys]].concat();
            for key in 0..keys {
                put_bytes(&mut encoded, &[0, key]);
                Record { bytes, ..Record::default() }.put(&mut encoded);
            }
            Ledger::take(&mut &encoded[..]).is_some()
        };
        assert!(is_decoded(32, 1 << 40));
        assert!(!is_decoded(1, u64::MAX));
        assert!(!is_decoded(32, BYTES_MAX));
    }
}
