//! The threads that write the data directory: log, log files and snapshots. If one exits, the node stops (HC15c).

use core::time::Duration;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle, Thread};
use std::time::Instant;

use crossbeam_channel::{self as channel, Receiver};
use dataplane::udp::Waker;
use hovercraft::disk::Room;
use hovercraft::snapshot::Taken;
use hovercraft_storage::{Folder, Keeper, Ledger, Running, Saved, Saver, StorageError};
use raft_core::ids::LogIndex;
use rtrb::RingBuffer;
use tracing::{debug, error, info, warn};

use super::log_threads::{LOG_THREADS, Log};
use super::port::{DiskPort, News};
use super::{Meter, retry_pause};
use crate::service::trial::Trials;

/// Capacity of the ring between the network half and the writer.
const RING: usize = 4_096;

/// Idle time after which the log is sealed and the free space is checked. Operations that lacked space are retried.
pub(super) const REST: Duration = Duration::from_millis(500);

/// Interval between shutdown checks while waiting for a snapshot.
const LOOK: Duration = Duration::from_millis(20);

/// A snapshot request is repeated after this timeout.
const PATIENCE: Duration = Duration::from_secs(10);

/// The threads' numbers. The log threads come first.
const WRITER: usize = 0;
const KEEPER: usize = LOG_THREADS;
const SAVER: usize = KEEPER + 1;

/// State shared by the threads.
pub(super) struct Crew {
    ledger: Ledger,
    pub(super) news: Arc<News>,
    pub(super) meter: Arc<Meter>,
    trials: Trials,
    pub(super) network: Option<Waker>,
    threads: [OnceLock<Thread>; SAVER + 1],
}

pub(super) fn start(
    running: Running<Folder>,
    folder: Folder,
    meter: Meter,
    trials: Trials,
    network: Option<Waker>,
) -> io::Result<DiskPort> {
    let Running { writer, keeper, saver, ledger } = running;
    let ((writes, ring), (checkpoints, taken)) = (RingBuffer::new(RING), channel::bounded(1));
    let (news, meter) = (Arc::<News>::default(), Arc::new(meter));
    let crew = Arc::new(Crew {
        ledger,
        news: Arc::clone(&news),
        meter: Arc::clone(&meter),
        trials,
        network,
        threads: Default::default(),
    });
    let mut port = DiskPort { writes, news, told: 0, threads: Vec::new(), checkpoints, meter };
    let log = Arc::new(Mutex::new(Log::new(writer, ring)));
    for number in 0..LOG_THREADS {
        let (log, folder) = (Arc::clone(&log), folder.clone());
        port.threads.push(crew.spawn(number, move |crew| crew.write(&log, number, folder))?);
    }
    port.threads.push(crew.spawn(KEEPER, move |crew| crew.keep(keeper, &folder))?);
    port.threads.push(crew.spawn(SAVER, move |crew| crew.save(saver, &taken))?);
    Ok(port)
}

/// Signals a thread's exit when dropped, also after a panic.
struct Ends(Arc<Crew>);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.news.ends.store(true, Ordering::Release);
        self.0.network.iter().for_each(Waker::wake);
    }
}

impl Crew {
    fn spawn(
        self: &Arc<Self>,
        which: usize,
        work: impl FnOnce(&Self) -> Result<(), StorageError> + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        let ends = Ends(Arc::clone(self));
        let name = match which {
            KEEPER => "hc-files",
            SAVER => "hc-checkpoint",
            _ => "hc-log",
        };
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            let crew = &*ends.0;
            let _ = crew.threads[which].set(thread::current());
            if let Err(cause) = work(crew) {
                crew.meter.fails();
                error!(
                    "{}: {cause}. The node stops, because the disk's contents are unknown and a retry would not be \
                     safe. Check the disk (`dmesg`) and the data directory (`hovercraft-ctl storage verify`), then \
                     restart the node",
                    crew.meter.path.display()
                );
            }
        })
    }

    pub(super) fn goes_on(&self) -> bool {
        !self.news.ends.load(Ordering::Acquire)
    }

    pub(super) fn wake(&self, which: usize) {
        self.threads[which].get().into_iter().for_each(Thread::unpark);
    }

    /// Sleeps for the whole span. Only a shutdown ends it early.
    fn rest(&self, span: Duration) {
        let began = Instant::now();
        while let Some(left) = span.checked_sub(began.elapsed()).filter(|_| self.goes_on()) {
            thread::park_timeout(left);
        }
    }

    /// Logs changes of the free space. Runs on a log thread, which the others wake after a success or a failure.
    pub(super) fn check_free_space(&self) {
        if self.ledger.wants_keeper() {
            self.wake(KEEPER);
        }
        if self.meter.snapshot_due(&self.trials).is_some() {
            self.wake(SAVER);
        }
        let (room, folder) = (self.ledger.room(), self.meter.path.display());
        match room {
            _ if self.news.room.swap(room as u8, Ordering::Relaxed) == room as u8 => {}
            Room::Writes => info!(%folder, "the disk has free space again"),
            Room::Reads => {
                warn!(%folder, "the disk is full: the log now uses reserved space. Writes are rejected unless a majority has free space")
            }
            Room::Elections => {
                warn!(%folder, "the disk is full, and the reserved space is exhausted: this node accepts no more requests")
            }
        }
    }

    fn keep(&self, mut keeper: Keeper<Folder>, folder: &Folder) -> Result<(), StorageError> {
        while self.goes_on() {
            self.meter.set_free(folder.free()?);
            if !self.ledger.wants_keeper() {
                thread::park_timeout(2 * REST);
                continue;
            }
            let done = keeper.step()?;
            self.wake(WRITER);
            if !done {
                self.rest(REST);
            }
        }
        Ok(())
    }

    fn save(
        &self,
        mut saver: Saver<Folder>,
        taken: &Receiver<Box<Taken>>,
    ) -> Result<(), StorageError> {
        while self.goes_on() {
            // A request that was repeated during a slow entry is answered twice. The next save must not get that state.
            taken.try_iter().for_each(drop);
            let Some(needs) = self.meter.snapshot_due(&self.trials) else {
                thread::park();
                continue;
            };
            let Some(mut taken) = self.ask(needs, taken) else {
                // The service gives no snapshot before its step's verdict, which the log must store first.
                if self.meter.steps.state().slow.is_some() {
                    self.ledger.forget_failed_snapshot();
                    self.wake(KEEPER);
                }
                continue;
            };
            let (began, point) = (Instant::now(), taken.head().into());
            let work = self.meter.steps.state().work;
            let saved = saver.save_checked(
                point,
                &mut *taken,
                || self.goes_on(),
                |file| self.trials.accepts(file, &mut || self.goes_on()),
            )?;
            drop(taken);
            self.wake(WRITER);
            if matches!(saved, None | Some(Saved::NoRoom)) {
                self.meter.save_failed();
            }
            if let Some(Saved::Written(bytes)) = saved {
                self.meter.saved(bytes, work, began.elapsed());
                debug!(
                    index = point.index.to_wire(),
                    bytes,
                    took_ms = began.elapsed().as_millis(),
                    "snapshot written to disk"
                );
            } else if saved.is_none() {
                self.rest(retry_pause(began.elapsed()));
            } else {
                // Each attempt briefly uses all the free space.
                self.rest(REST + 4 * began.elapsed());
            }
        }
        Ok(())
    }

    fn ask(&self, needs: LogIndex, taken: &Receiver<Box<Taken>>) -> Option<Box<Taken>> {
        self.news.wanted.store(needs.to_wire(), Ordering::Relaxed);
        self.network.iter().for_each(Waker::wake);
        let began = Instant::now();
        let look =
            || (self.goes_on() && began.elapsed() < PATIENCE).then(|| taken.recv_timeout(LOOK));
        core::iter::from_fn(look).find_map(Result::ok)
    }
}
