//! Writes received and sent frames to a pcapng file. tcpdump cannot see traffic that bypasses the kernel.
//!
//! Each network thread has a [`Tap`]. The tap copies the first bytes of a frame into a preallocated buffer, and passes
//! the buffer to a writer thread. A tap never waits for the disk. If no buffer is free, it counts the frame and skips
//! it.
//!
//! ```no_run
//! use dataplane::capture::{Capture, CaptureConfig, Direction};
//! use dataplane::clock::Clock;
//!
//! # fn main() -> Result<(), dataplane::capture::CaptureError> {
//! let clock = Clock::start();
//! let (capture, mut taps) = Capture::start(CaptureConfig::new("node1.pcapng", "net_ring0"), clock, 1)?;
//! taps[0].frame(clock.now(), Direction::Out, &[b"headers", b"payload"]);
//! println!("{:?}", capture.stop()?);
//! # Ok(())
//! # }
//! ```
//!
//! The file is readable up to its last flush, both while it grows and after a crash. It ends with an interface
//! statistics block that gives the number of missing frames. The writer merges the frames of all taps by time, although
//! tools such as Wireshark do not require that.
//!
//! Invariants:
//! - W1. Each frame of a tap is counted once: as written, as dropped (no buffer), or as past the limit.
//! - W2. The file never grows beyond [`CaptureConfig::bytes_max`].
//! - W3. A tap does not allocate or block.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::SystemTime;

use rtrb::{Consumer, Producer, RingBuffer};
use thiserror::Error;

use crate::backend::Instant;
use crate::clock::Clock;

mod file;
#[cfg(test)]
mod tests;

use file::{CaptureFile, Record};

/// How long the writer thread sleeps when it is idle. A crash can lose the frames of this interval.
const REST: Duration = Duration::from_millis(10);

/// The capture file and its limits.
#[derive(Clone, Debug)]
pub struct CaptureConfig {
    /// The path of the file. An existing file is replaced.
    pub file: PathBuf,
    /// The interface's name in the file.
    pub interface: String,
    /// The maximum number of bytes that are stored per frame.
    pub snaplen: u16,
    /// The number of buffers per tap. This many frames can wait for the writer thread.
    pub frames: usize,
    /// The maximum file size in bytes. Later frames are skipped and counted.
    pub bytes_max: u64,
}

/// Totals of all taps since the start.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CaptureTotals {
    /// Frames in the file or in its write buffer.
    pub written: u64,
    /// Frames skipped because no buffer was free.
    pub dropped: u64,
    /// Frames skipped because the file had reached its maximum size or could no longer be written.
    pub past_limit: u64,
}

/// The capture file could not be created or written.
#[derive(Debug, Error)]
#[error(
    "capture file {}: cannot {operation}: {cause}; choose another file with --pcap, or free disk space",
    file.display()
)]
pub struct CaptureError {
    /// The capture file.
    pub file: PathBuf,
    /// The operation that failed.
    pub operation: &'static str,
    /// The operating system's error.
    pub cause: io::Error,
}

/// The direction of a frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Direction {
    /// Received.
    In,
    /// Sent.
    Out,
}

/// One thread's handle for adding frames to the capture.
#[derive(Debug)]
pub struct Tap {
    free: Consumer<Box<Record>>,
    full: Producer<Box<Record>>,
    shared: Arc<Shared>,
}

/// A capture that runs until it is stopped or dropped.
#[derive(Debug)]
pub struct Capture {
    thread: Option<JoinHandle<io::Result<()>>>,
    shared: Arc<Shared>,
    file: PathBuf,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    written: AtomicU64,
    dropped: AtomicU64,
    past_limit: AtomicU64,
}

/// The writer thread's end of a tap.
struct Source {
    full: Consumer<Box<Record>>,
    free: Producer<Box<Record>>,
}

impl CaptureConfig {
    /// The defaults: complete frames at the standard MTU, 4,096 buffers per tap (8 MiB), and a file of at most 1 GiB.
    #[must_use]
    pub fn new(file: impl Into<PathBuf>, interface: &str) -> Self {
        Self {
            file: file.into(),
            interface: interface.to_owned(),
            snaplen: 2_048,
            frames: 4_096,
            bytes_max: 1 << 30,
        }
    }
}

impl Capture {
    /// Creates the file, allocates the buffers and starts the writer thread. Timestamps come from `clock`, and are
    /// converted to wall-clock time with the offset at this call.
    ///
    /// # Errors
    ///
    /// Fails if the file or the thread cannot be created.
    pub fn start(
        config: CaptureConfig,
        clock: Clock,
        taps: usize,
    ) -> Result<(Self, Vec<Tap>), CaptureError> {
        let refuse = |operation| {
            let file = config.file.clone();
            move |cause| CaptureError { file, operation, cause }
        };
        let since_1970 =
            SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let epoch = since_1970.saturating_sub(clock.now());
        let file = create_private(&config.file).map_err(refuse("create it"))?;
        let file = CaptureFile::new(file, &config, epoch).map_err(refuse("write to it"))?;
        let shared = Arc::new(Shared::default());
        let (taps, sources) = (0..taps).map(|_| tap(&config, &shared)).unzip();
        let theirs = Arc::clone(&shared);
        let thread = thread::Builder::new()
            .name("capture".to_owned())
            .spawn(move || write(file, sources, &theirs))
            .map_err(refuse("start a thread for it"))?;
        Ok((Self { thread: Some(thread), shared, file: config.file }, taps))
    }

    /// The current totals.
    #[must_use]
    pub fn totals(&self) -> CaptureTotals {
        self.shared.totals()
    }

    /// Writes the remaining frames and the final statistics block.
    ///
    /// # Errors
    ///
    /// Fails if any write to the file has failed.
    pub fn stop(mut self) -> Result<CaptureTotals, CaptureError> {
        let result = self.end();
        let totals = self.totals();
        match result {
            Ok(()) => Ok(totals),
            Err(cause) => {
                Err(CaptureError { file: self.file.clone(), operation: "write to it", cause })
            }
        }
    }

    fn end(&mut self) -> io::Result<()> {
        self.shared.stop.store(true, Ordering::Release);
        let Some(thread) = self.thread.take() else { return Ok(()) };
        thread.thread().unpark();
        thread.join().unwrap_or_else(|_| Err(io::Error::other("the writer thread panicked")))
    }
}

impl Drop for Capture {
    /// Finishes the file and ignores errors. Call [`Self::stop`] to get them.
    fn drop(&mut self) {
        let _unheard = self.end();
    }
}

impl Tap {
    /// Records a frame that consists of `parts`.
    pub fn frame(&mut self, at: Instant, direction: Direction, parts: &[&[u8]]) {
        let Ok(mut record) = self.free.pop() else {
            self.shared.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        };
        record.fill(at, direction, parts);
        // The ring has a slot for each buffer.
        if self.full.push(record).is_err() {
            self.shared.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Shared {
    fn totals(&self) -> CaptureTotals {
        let [written, dropped, past_limit] = [&self.written, &self.dropped, &self.past_limit]
            .map(|total| total.load(Ordering::Relaxed));
        CaptureTotals { written, dropped, past_limit }
    }
}

/// Frames can hold clients' data, so only the owner may read the file, also if it exists already.
fn create_private(path: &Path) -> io::Result<File> {
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    Ok(file)
}

fn tap(config: &CaptureConfig, shared: &Arc<Shared>) -> (Tap, Source) {
    let (full_in, full_out) = RingBuffer::new(config.frames);
    let (mut free_in, free_out) = RingBuffer::new(config.frames);
    for _ in 0..config.frames {
        let fits = free_in.push(Box::new(Record::new(config.snaplen.into())));
        assert!(fits.is_ok(), "the ring has a slot for each buffer");
    }
    let tap = Tap { free: free_out, full: full_in, shared: Arc::clone(shared) };
    (tap, Source { full: full_out, free: free_in })
}

/// The writer thread. After an error it stops writing, but still drains the taps and counts their frames.
fn write(mut file: CaptureFile, mut sources: Vec<Source>, shared: &Shared) -> io::Result<()> {
    let mut result = Ok(());
    loop {
        // Read the flag before the rings, so that all frames pushed before the stop are written.
        let stopping = shared.stop.load(Ordering::Acquire);
        let most = sources.iter().map(|source| source.full.slots()).sum();
        for _ in 0..most {
            write_oldest(&mut file, &mut sources, shared, &mut result);
        }
        if stopping {
            break;
        }
        if most == 0 {
            if result.is_ok() {
                result = file.flush();
            }
            thread::park_timeout(REST);
        }
    }
    result?;
    file.end(shared.totals())
}

fn write_oldest(
    file: &mut CaptureFile,
    sources: &mut [Source],
    shared: &Shared,
    result: &mut io::Result<()>,
) {
    let time = |source: &Source| source.full.peek().map(|record| record.at).ok();
    let waiting =
        sources.iter().enumerate().filter_map(|(place, source)| Some((time(source)?, place)));
    let Some((_, place)) = waiting.min() else { return };
    let source = &mut sources[place];
    let Ok(record) = source.full.pop() else { return };
    let is_in = result.is_ok()
        && file.write(&record).unwrap_or_else(|error| {
            *result = Err(error);
            false
        });
    let total = if is_in { &shared.written } else { &shared.past_limit };
    total.fetch_add(1, Ordering::Relaxed);
    let fits = source.free.push(record);
    assert!(fits.is_ok(), "the ring has a slot for each buffer");
}
