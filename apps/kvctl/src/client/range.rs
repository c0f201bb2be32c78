//! Reads a range of keys at one revision, in as many requests as it needs.
//!
//! The store keeps no old values, so each page shows the revision at which it was read. If those revisions differ, a
//! watch from the first one brings all pages to the last one. hovercraft/kv/_range.py of the Python client does the same.
//!
//! Invariants:
//! - R1. A page is no older than any change that was applied before it. A change to a key that is not yet read can
//!   therefore be ignored. Older changes may follow the page, but their last one restores the page's value.
//! - R2. The entries are those of `revision` once the watch has delivered that revision completely.
//! - R3. A page hides the keys of an overdue lease before a revision deletes them (S3 in the store). So a read that has
//!   keys of such a lease continues to that revision.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use hovercraft_client::{CallError, ListenError};
use kv::{Command, CommandResponse, KeyValue, Op, OpResult, Txn, WatchEvent};

use super::{Connection, Error, Watch, as_txn};

/// Keys per request. This bounds the time for which a request delays others.
const PAGE: u32 = 1_000;

/// How often a read starts before it fails with [`Error::ReadCompacted`].
const ATTEMPTS: usize = 3;

/// How often a waiting read checks its progress.
const POLL: Duration = Duration::from_millis(2);

const TIMED_OUT: Error = Error::Call { error: CallError::Unknown, is_read: true };

/// The keys that [`Connection::get_range`] reads. The default is all keys.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct RangeQuery {
    /// Only the keys that start with these bytes.
    pub prefix: Vec<u8>,
    /// Only this key and later ones.
    pub from: Vec<u8>,
    /// The maximum number of keys.
    pub limit: Option<u32>,
    /// Whether to leave the values empty.
    pub keys_only: bool,
    /// Whether the revision may be an old one. Such a read needs no leader.
    pub is_stale: bool,
}

/// The keys of a range, all at one revision.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Range {
    /// The keys, in ascending order.
    pub entries: Vec<Entry>,
    /// Whether the limit has left out later keys.
    pub more: bool,
    /// A watch from the next revision gets exactly the changes that the entries lack.
    pub revision: u64,
}

/// A [`KeyValue`] that owns its bytes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Entry {
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
    /// The revision at which the key was created.
    pub create_revision: u64,
    /// The revision of the key's last change.
    pub mod_revision: u64,
    /// The ID of the key's lease, or 0.
    pub lease: u64,
}

impl From<KeyValue<'_>> for Entry {
    fn from(entry: KeyValue<'_>) -> Self {
        let KeyValue { key, value, create_revision, mod_revision, lease, .. } = entry;
        Self { key: key.to_vec(), value: value.to_vec(), create_revision, mod_revision, lease }
    }
}

impl Connection {
    /// Reads keys at one revision, however many they are.
    ///
    /// If the store changes between two requests of the read, it needs a node's admin port, as a [`Watch`] does.
    ///
    /// # Errors
    ///
    /// [`Error::ReadCompacted`], [`Error::Listen`], or as for [`Self::call`].
    pub fn get_range(&mut self, query: &RangeQuery) -> Result<Range, Error> {
        for _ in 0..ATTEMPTS {
            match read(self, query) {
                Err(
                    Error::Compacted { .. }
                    | Error::Listen(ListenError::Closed | ListenError::OtherCluster),
                ) => {}
                result => return result,
            }
        }
        Err(Error::ReadCompacted)
    }
}

fn read(connection: &mut Connection, query: &RangeQuery) -> Result<Range, Error> {
    let limit = query.limit.unwrap_or(u32::MAX);
    let first = read_page(connection, query, &query.from, limit.min(PAGE))?;
    let limit = limit as usize;
    if !first.more || first.entries.len() == limit {
        return Ok(first);
    }
    let mut reader = Reader {
        cluster_id: connection.cluster_id(),
        connection,
        query,
        entries: BTreeMap::new(),
        next: None,
        first_revision: first.revision,
        revision: first.revision,
        watch: None,
    };
    reader.add(first);
    // The changes can delete keys, so that the read needs further pages to reach its limit.
    while reader.lacks_keys(limit) {
        reader.add_next_page()?;
        // This keeps the watch within the history during a long read.
        while reader.is_behind() && reader.apply_change(Duration::ZERO)? {}
        if !reader.lacks_keys(limit) {
            reader.catch_up()?;
        }
    }
    Ok(Range {
        more: reader.next.is_some() || reader.entries.len() > limit,
        entries: reader.entries.into_values().take(limit).collect(),
        revision: reader.revision,
    })
}

fn request<'a>(
    connection: &'a mut Connection,
    query: &RangeQuery,
    command: Command<'_>,
) -> Result<CommandResponse<'a>, Error> {
    if query.is_stale {
        connection.send(command, |client, request| Some(client.read_stale(request)))
    } else {
        connection.call(command)
    }
}

fn read_page(
    connection: &mut Connection,
    query: &RangeQuery,
    from: &[u8],
    limit: u32,
) -> Result<Range, Error> {
    let ops = [Op::GetPrefix { prefix: &query.prefix, from, limit, keys_only: query.keys_only }];
    let response = as_txn(request(connection, query, Command::Txn(Txn::new(&[], &ops, &[])))?)?;
    let Some(OpResult::Range { entries, more }) = response.results.iter().next() else {
        return Err(Error::OtherService);
    };
    let entries = entries.iter().map(Entry::from).collect();
    Ok(Range { entries, more, revision: response.revision })
}

/// A read of several pages.
struct Reader<'a> {
    connection: &'a mut Connection,
    query: &'a RangeQuery,
    cluster_id: Option<u64>,
    entries: BTreeMap<Vec<u8>, Entry>,
    /// The first key that no page has covered. `None` after the last page.
    next: Option<Vec<u8>>,
    first_revision: u64,
    /// The highest revision of a page or a change.
    revision: u64,
    /// It starts only when a change is needed.
    watch: Option<Watch>,
}

impl Reader<'_> {
    fn lacks_keys(&self, limit: usize) -> bool {
        self.next.is_some() && self.entries.len() < limit
    }

    /// R2.
    fn is_behind(&self) -> bool {
        self.watch.as_ref().map_or(self.first_revision, Watch::revision) < self.revision
    }

    fn has_timed_out(&self, since: Instant) -> bool {
        since.elapsed() > self.connection.builder.get_request_timeout()
    }

    fn add(&mut self, page: Range) {
        let last = page.entries.last().filter(|_| page.more);
        self.next = last.and_then(|last| kv::next_key(&last.key));
        self.revision = page.revision;
        self.entries.extend(page.entries.into_iter().map(|entry| (entry.key.clone(), entry)));
    }

    fn add_next_page(&mut self) -> Result<(), Error> {
        let started = Instant::now();
        let from = self.next.take().unwrap_or_default();
        while !self.has_timed_out(started) {
            let page = read_page(self.connection, self.query, &from, PAGE)?;
            if self.connection.cluster_id() != self.cluster_id {
                return Err(ListenError::OtherCluster.into());
            }
            // R1.
            if page.revision >= self.revision {
                self.add(page);
                return Ok(());
            }
            if !self.query.is_stale {
                // Only a restore lowers the revision.
                return Err(Error::Compacted { revision: self.revision });
            }
            thread::sleep(POLL);
        }
        Err(TIMED_OUT)
    }

    /// Returns whether a change has arrived within `timeout`.
    fn apply_change(&mut self, timeout: Duration) -> Result<bool, Error> {
        let watch = match &mut self.watch {
            Some(watch) => watch,
            None => self.watch.insert(Watch::after(
                self.connection,
                &self.query.prefix,
                self.first_revision,
            )?),
        };
        let (key, revision, entry) = match watch.next(timeout)? {
            Some(WatchEvent::Put(mut entry)) => {
                if self.query.keys_only {
                    entry.value = &[];
                }
                (entry.key, entry.mod_revision, Some(entry))
            }
            Some(WatchEvent::Delete { key, revision }) => (key, revision, None),
            Some(_) => return Err(Error::OtherService),
            None => return Ok(false),
        };
        self.revision = self.revision.max(revision);
        // R1.
        if *key >= *self.query.from && self.next.as_deref().is_none_or(|next| key < next) {
            match entry {
                Some(entry) => self.entries.insert(key.to_vec(), entry.into()),
                None => self.entries.remove(key),
            };
        }
        Ok(true)
    }

    fn catch_up(&mut self) -> Result<(), Error> {
        self.apply_while(Self::is_behind)?;
        // R3.
        let ended = self.ended_leases()?;
        let mut ending: Vec<_> = (self.entries.values())
            .filter(|entry| ended.contains(&entry.lease))
            .map(|entry| entry.key.clone())
            .collect();
        while let Some(key) = ending.pop() {
            self.apply_while(|reader| {
                reader.entries.get(&key).is_some_and(|entry| ended.contains(&entry.lease))
            })?;
        }
        self.apply_while(Self::is_behind)
    }

    /// Waits for changes while the condition holds.
    fn apply_while(&mut self, condition: impl Fn(&Self) -> bool) -> Result<(), Error> {
        let mut changed = Instant::now();
        while condition(self) {
            if self.has_timed_out(changed) {
                return Err(TIMED_OUT);
            }
            if self.apply_change(POLL)? {
                changed = Instant::now();
            }
        }
        Ok(())
    }

    /// The leases of the entries that have ended or are overdue.
    fn ended_leases(&mut self) -> Result<BTreeSet<u64>, Error> {
        let mut ended: BTreeSet<_> =
            self.entries.values().map(|entry| entry.lease).filter(|&lease| lease != 0).collect();
        let mut after = 0;
        while let Some(unchecked) = ended.range(after + 1..).next() {
            let list = Command::LeaseList { after: unchecked - 1 };
            let CommandResponse::Leases { ids, more } = request(self.connection, self.query, list)?
            else {
                return Err(Error::OtherService);
            };
            for id in ids {
                ended.remove(&id);
                after = id;
            }
            if !more {
                break;
            }
        }
        // A lease's ID is the index of its grant, which a lagging node may not have reached.
        let index = self.connection.index();
        ended.retain(|&lease| !self.query.is_stale || lease <= index);
        Ok(ended)
    }
}
