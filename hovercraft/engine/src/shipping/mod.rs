//! Log shipping: a member or an observer streams its applied entries to observers, over its admin port.
//!
//! ```text
//!   replica ── tap ── ring ──► shipper thread ── backlog ──► one admin worker for each observer ══ frames ══►
//! ```
//!
//! | file | job |
//! |---|---|
//! | `tap.rs` | moves records from the replica into the ring |
//! | `backlog.rs` | the latest records |
//! | `frames.rs` | the format of the stream |
//! | `known.rs` | the observers that this node knows |
//! | `stale.rs` | the reports of stale observers |
//!
//! Invariants:
//! - S1. The thread that runs the replica never waits for an observer. For observers it makes no system call, takes no
//!   lock and allocates nothing.
//! - S2. Memory and threads are bounded, however slow observers are. One that is behind the backlog gets a snapshot.
//! - S3. The tap is on only while an observer follows, and for [`LINGER`] after its last request.
//! - S4. A stream has every entry from the requested index on, in order. After a snapshot, it has every later entry.
//! - S5. A stream carries nothing that was applied after its key was removed.
//! - S6. A stream that would begin at or before the replay floor begins with a snapshot (HC26d).

mod backlog;
pub(crate) mod frames;
pub(crate) mod known;
mod stale;
pub(crate) mod tap;

use core::time::Duration;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use hovercraft::snapshot::{BLOCK_LEN, Taken};
use hovercraft::wire::ClusterKeys;
use hovercraft_health::observer::{HEARTBEAT, Position};
use tracing::info;

use self::backlog::{Backlog, Unavailable};
use self::frames::{Frame, FrameWriter};
use self::known::KnownObservers;
use self::stale::StaleObservers;
use self::tap::{Tap, TapReader};
use crate::service::snapshot_faults;

/// How long the backlog is kept up to date after the last request, so that an outage needs no snapshot.
const LINGER: Duration = Duration::from_secs(300);

/// The size of the backlog in bytes.
const BACKLOG_BYTES: usize = 64 << 20;

/// The limit on streams of one source. It leaves most admin workers to other requests.
const STREAMS_MAX: usize = 6;

/// How often the shipper empties the ring while an observer is connected, and while none is.
const POLL_EVERY: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(10)];

/// A member or an observer whose log can be shipped. Errors are texts for the observer's log.
pub(crate) trait Source: Send + Sync + 'static {
    /// The position without its field `oldest`. An error if the state must not be copied.
    fn position(&self) -> Result<Position, String>;

    /// The last entry that an observer must not execute later, or 0.
    fn replay_floor(&self) -> Result<u64, String>;

    /// Replaces the replica's tap. Returns the applied index at that moment.
    fn set_tap(&self, tap: Tap) -> Result<u64, String>;

    /// Takes a snapshot, and passes it to `send`.
    fn snapshot(&self, send: &mut dyn FnMut(&mut Taken) -> io::Result<()>) -> io::Result<()>;

    /// The cluster keys in force, if the cluster has any.
    fn cluster_keys(&self) -> Option<ClusterKeys>;
}

/// The shipping state of one source.
pub(crate) struct Shipping {
    source: Box<dyn Source>,
    /// `None` while the tap is off.
    active: Mutex<Option<Active>>,
    pub(crate) stale_observers: StaleObservers,
    pub(crate) observers: KnownObservers,
}

struct Active {
    /// The shipper and each stream hold a clone.
    backlog: Arc<Backlog>,
    wanted_at: Instant,
}

impl Active {
    fn streams(&self) -> usize {
        Arc::strong_count(&self.backlog).saturating_sub(2)
    }
}

impl core::fmt::Debug for Shipping {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Shipping")
    }
}

impl Shipping {
    pub(crate) fn new(source: impl Source) -> Arc<Self> {
        Arc::new(Self {
            source: Box::new(source),
            active: Mutex::new(None),
            stale_observers: StaleObservers::default(),
            observers: KnownObservers::new(),
        })
    }

    fn active(&self) -> MutexGuard<'_, Option<Active>> {
        self.active.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The source's position, with the oldest entry that it can send.
    pub(crate) fn position(&self) -> Result<Position, String> {
        let mut position = self.source.position()?;
        position.oldest = position.applied + 1;
        if let Some(active) = &*self.active() {
            let held = active.backlog.held();
            (position.oldest, position.applied) = (held.start, position.applied.max(held.end - 1));
        }
        Ok(position)
    }

    /// Keeps the backlog up to date for [`LINGER`] from now on.
    pub(crate) fn retain(self: &Arc<Self>) -> Result<(), String> {
        self.activate(&mut self.active()).map(drop)
    }

    /// Reserves one of the streams.
    pub(crate) fn open(self: &Arc<Self>) -> Result<Stream<'_>, String> {
        let mut active = self.active();
        let active = self.activate(&mut active)?;
        if active.streams() >= STREAMS_MAX {
            return Err(format!(
                "{STREAMS_MAX} observers follow this node already. Let further ones follow an observer, with --from"
            ));
        }
        Ok(Stream { shipping: self, backlog: Arc::clone(&active.backlog), reported_at: None })
    }

    fn activate<'a>(
        self: &Arc<Self>,
        active: &'a mut Option<Active>,
    ) -> Result<&'a mut Active, String> {
        let backlog = match active.take() {
            Some(active) => active.backlog,
            None => self.start_shipper()?,
        };
        Ok(active.insert(Active { backlog, wanted_at: Instant::now() }))
    }

    fn start_shipper(self: &Arc<Self>) -> Result<Arc<Backlog>, String> {
        let (tap, reader) = Tap::open();
        let backlog = Arc::new(Backlog::new(self.source.set_tap(tap)? + 1, BACKLOG_BYTES));
        let (shipping, filled) = (Arc::clone(self), Arc::clone(&backlog));
        let thread = thread::Builder::new().name("hc-shipper".to_owned());
        let started = thread.spawn(move || shipping.fill(reader, &filled));
        started.map_err(|error| format!("cannot start a thread: {error}"))?;
        info!("this node now keeps its latest entries for observers");
        Ok(backlog)
    }

    /// The shipper thread. It ends with the replica, or when no observer has asked for a while (S3).
    fn fill(&self, mut reader: TapReader, backlog: &Backlog) {
        loop {
            let (records, applied) = reader.take();
            backlog.push(&records, applied);
            let mut active = self.active();
            let Some(state) = active.as_mut() else { return };
            let is_followed = state.streams() > 0;
            if is_followed {
                state.wanted_at = Instant::now();
            }
            if reader.is_closed() || state.wanted_at.elapsed() > LINGER {
                if !reader.is_closed() && self.source.set_tap(Tap::default()).is_ok() {
                    info!(
                        "no observer has asked for {LINGER:?}, so the entries for them are freed"
                    );
                }
                backlog.close();
                *active = None;
                return;
            }
            drop(active);
            thread::sleep(POLL_EVERY[usize::from(!is_followed)]);
        }
    }
}

/// The stream to one observer.
pub(crate) struct Stream<'a> {
    shipping: &'a Shipping,
    backlog: Arc<Backlog>,
    reported_at: Option<Instant>,
}

impl Stream<'_> {
    /// Sends the entries from the index `from` on, until an error. Index 0 asks for a snapshot first. The observer is
    /// told the error if it can still be reached.
    pub(crate) fn send(mut self, from: u64, out: &mut FrameWriter<impl Write>) -> io::Error {
        let Err(error) = self.follow(from, out);
        let _ = out.write(Frame::Error(&error.to_string()));
        error
    }

    fn follow(
        &mut self,
        mut next: u64,
        out: &mut FrameWriter<impl Write>,
    ) -> io::Result<core::convert::Infallible> {
        self.report(out)?;
        let floor = self.shipping.source.replay_floor().map_err(io::Error::other)?; // S6
        if next < self.backlog.held().start || next <= floor {
            next = self.send_snapshot(out)?;
        }
        loop {
            self.send_entries(&mut next, HEARTBEAT, out)?;
            self.report(out)?;
        }
    }

    /// Sends the position, if that is due.
    fn report(&mut self, out: &mut FrameWriter<impl Write>) -> io::Result<()> {
        if self.reported_at.is_some_and(|at| at.elapsed() < HEARTBEAT) {
            return Ok(());
        }
        self.reported_at = Some(Instant::now());
        self.check_key(out)?;
        out.write(Frame::Position(self.shipping.position().map_err(io::Error::other)?))
    }

    /// S5.
    fn check_key(&self, out: &FrameWriter<impl Write>) -> io::Result<()> {
        if let Some(keys) = self.shipping.source.cluster_keys()
            && ![Some(keys.first_mac()), keys.second_mac()]
                .iter()
                .flatten()
                .any(|key| key == out.key())
        {
            return Err(io::Error::other("the key of this stream was removed from the key file"));
        }
        Ok(())
    }

    /// Sends one frame of entries, if there are any within `wait`. Returns whether there were.
    fn send_entries(
        &self,
        next: &mut u64,
        wait: Duration,
        out: &mut FrameWriter<impl Write>,
    ) -> io::Result<bool> {
        let chunks = self.backlog.read(*next, wait).map_err(|why| match why {
            Unavailable::Dropped => io::Error::other(format!("entry {next} has left the backlog")),
            Unavailable::Closed => io::Error::other("the node has stopped"),
        })?;
        let Some(last) = chunks.last() else { return Ok(false) };
        self.check_key(out)?;
        out.write_entries(chunks.iter().map(|chunk| chunk.records_from(*next)))?;
        *next = last.indexes.end;
        Ok(true)
    }

    /// Sends a snapshot, and returns the next index to send. Later entries are sent between its blocks, so the backlog
    /// does not have to cover a long transfer.
    fn send_snapshot(&self, out: &mut FrameWriter<impl Write>) -> io::Result<u64> {
        // This tells the observer to expect a pause.
        out.write(Frame::Snapshot(&[]))?;
        let mut next = 0;
        self.shipping.source.snapshot(&mut |taken| {
            next = taken.head().point.index.to_wire() + 1;
            let mut block = vec![0; BLOCK_LEN];
            while let len @ 1.. = snapshot_faults::read(taken, &mut block)? {
                self.check_key(out)?;
                out.write(Frame::Snapshot(&block[..len]))?;
                let end = self.backlog.held().end;
                while next < end && self.send_entries(&mut next, Duration::ZERO, out)? {}
            }
            out.write(Frame::SnapshotEnd)
        })?;
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::frames::tests::records;
    use super::*;

    /// A source whose key file has one key, which repeats this byte.
    struct Rotating(Arc<Mutex<u8>>);

    impl Source for Rotating {
        fn position(&self) -> Result<Position, String> {
            Err("no position".to_owned())
        }

        fn replay_floor(&self) -> Result<u64, String> {
            Ok(0)
        }

        fn set_tap(&self, _: Tap) -> Result<u64, String> {
            Err("no replica".to_owned())
        }

        fn snapshot(&self, _: &mut dyn FnMut(&mut Taken) -> io::Result<()>) -> io::Result<()> {
            Err(io::Error::other("no state"))
        }

        fn cluster_keys(&self) -> Option<ClusterKeys> {
            Some(ClusterKeys::new([*self.0.lock().unwrap(); 32], None))
        }
    }

    /// No position is reported during a snapshot, so the entries themselves must be checked.
    #[test]
    fn s5_no_entry_is_sent_under_a_removed_key() {
        let key = Arc::new(Mutex::new(1));
        let shipping = Shipping::new(Rotating(Arc::clone(&key)));
        let backlog = Arc::new(Backlog::new(1, 1 << 20));
        let stream = Stream { shipping: &shipping, backlog, reported_at: None };
        let mut out = FrameWriter::new(io::sink(), ClusterKeys::new([1; 32], None).first_mac(), "");
        let mut next = 1;
        stream.backlog.push(&records([1], 10), 1);
        assert!(stream.send_entries(&mut next, Duration::ZERO, &mut out).unwrap());

        *key.lock().unwrap() = 2;
        stream.backlog.push(&records([2], 10), 2);
        let error = stream.send_entries(&mut next, Duration::ZERO, &mut out).unwrap_err();
        assert!(error.to_string().contains("was removed") && next == 2, "{error}");
    }
}
