//! The Redis users in a backup: reads them, and writes a copy of the backup with other users.
//!
//! The service's part of a backup is the runtime's header, [`MAGIC`], the length of the state, the state and the RDB
//! file. [`hovercraft::snapshot`] describes the format around it.

use core::ops::RangeInclusive;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};

use hovercraft::snapshot::Beginning;
use hovercraft_machine::{Env, Machine, Runtime, Settings};
use r2p2::service::{Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes};
use redis_machine::users::SavedState;
use redis_machine::wire::MAGIC;

/// A backup of the service `redis`, up to its RDB file.
#[derive(Debug)]
#[cfg_attr(not(feature = "ctl"), expect(dead_code, reason = "only hovercraft-ctl copies backups"))]
pub(crate) struct RedisBackup {
    pub(crate) state: SavedState,
    /// The offset in the file of the first block of the service's part.
    blocks_at: u64,
    /// The runtime's header.
    header: Vec<u8>,
    /// The bytes of the service's part before the RDB file.
    front_len: usize,
}

impl RedisBackup {
    /// Does not check the backup's hash.
    pub(crate) fn read(mut file: &File) -> io::Result<Self> {
        file.rewind()?;
        let (sender, found) = mpsc::channel();
        let mut source = Source { file: BufReader::new(file), offset: Arc::default(), error: None };
        let probe = Probe { offset: Arc::clone(&source.offset), found: sender };
        // The probe ends the reading with an error, before the RDB file.
        let _ = Beginning::read(probe, &mut source);
        let foreign = "it is no backup of the service redis, or comes from a newer release";
        found.try_recv().map_err(|_| source.error.unwrap_or_else(|| io::Error::other(foreign)))
    }

    /// Copies the backup in `file` with another state. The hash at the end of the copy is zero.
    #[cfg(feature = "ctl")]
    pub(crate) fn copy_with(&self, state: &[u8], mut file: &File, to: &File) -> io::Result<()> {
        use std::io::{BufWriter, Write as _};

        /// A length that the format allows for a block.
        const BLOCK_LEN: usize = 64 << 10;

        file.rewind()?;
        let mut from = BufReader::new(file);
        let mut to = BufWriter::new(to);
        io::copy(&mut from.by_ref().take(self.blocks_at), &mut to)?;
        let mut write_blocks = |bytes: &[u8]| {
            bytes.chunks(BLOCK_LEN).try_for_each(|block| {
                to.write_all(&u32::try_from(block.len()).map_err(io::Error::other)?.to_be_bytes())?;
                to.write_all(block)
            })
        };
        write_blocks(&[&self.header[..], &MAGIC, &(state.len() as u64).to_be_bytes()].concat())?;
        write_blocks(state)?;
        let mut replaced = self.front_len;
        let mut block = Vec::new();
        loop {
            let mut len = [0; 4];
            from.read_exact(&mut len)?;
            block.clear();
            if from.by_ref().take(u32::from_be_bytes(len).into()).read_to_end(&mut block)? == 0 {
                break;
            }
            let skipped = replaced.min(block.len());
            write_blocks(&block[skipped..])?;
            replaced -= skipped;
        }
        to.write_all(&0_u32.to_be_bytes())?;
        to.write_all(&0_u64.to_be_bytes())?;
        to.flush()
    }
}

/// A file as a snapshot, whose interface cannot return an error.
struct Source<'a> {
    file: BufReader<&'a File>,
    offset: Arc<AtomicU64>,
    error: Option<io::Error>,
}

impl Snapshot for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let len = self.file.read(buffer).map_err(|error| self.error = Some(error)).unwrap_or(0);
        self.offset.fetch_add(len as u64, Relaxed);
        len
    }
}

/// A service that reports the beginning of its part of a backup.
struct Probe {
    offset: Arc<AtomicU64>,
    found: mpsc::Sender<RedisBackup>,
}

impl Probe {
    fn inspect(&self, snapshot: &mut dyn Snapshot) -> Option<RedisBackup> {
        let blocks_at = self.offset.load(Relaxed);
        let mut recorder = Recorder { snapshot, bytes: Vec::new() };
        let mut runtime = Runtime::new(StateReader::default());
        runtime.restore(&mut recorder).ok()?;
        let front_len = recorder.bytes.len();
        let state = recorder.bytes.split_off(front_len - runtime.machine().state_len?);
        let header =
            recorder.bytes[..recorder.bytes.len() - MAGIC.len() - size_of::<u64>()].to_vec();
        Some(RedisBackup { state: SavedState::parse(state)?, blocks_at, header, front_len })
    }
}

impl Service for Probe {
    fn execute(&mut self, _: &Context, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Failed
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.inspect(snapshot).and_then(|backup| self.found.send(backup).ok());
        Err(RestoreError { offset: 0 })
    }
}

/// Keeps the bytes that are read from a snapshot.
struct Recorder<'a> {
    snapshot: &'a mut dyn Snapshot,
    bytes: Vec<u8>,
}

impl Snapshot for Recorder<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let len = self.snapshot.read(buffer);
        self.bytes.extend_from_slice(&buffer[..len]);
        len
    }
}

/// A machine that reads up to the end of the state. The runtime around it reads its own header.
#[derive(Default)]
struct StateReader {
    state_len: Option<usize>,
}

#[derive(Default)]
struct AnySettings;

impl Settings for AnySettings {
    fn parse(_: u16, _: &str) -> Result<Self, String> {
        Ok(Self)
    }
}

impl Machine for StateReader {
    type Settings = AnySettings;

    const VERSIONS: RangeInclusive<u16> = 0..=3;

    fn execute(&mut self, _: &mut Env<AnySettings>, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Failed
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut reader = r2p2::service::SnapshotReader::new(snapshot);
        let is_redis = reader.array()? == MAGIC;
        reader.check(is_redis)?;
        let len = usize::try_from(u64::from_be_bytes(reader.array()?)).unwrap_or(usize::MAX);
        let mut buffer = [0; 4_096];
        for start in (0..len).step_by(buffer.len()) {
            let count = buffer.len().min(len - start);
            reader.fill(&mut buffer[..count])?;
        }
        self.state_len = Some(len);
        Ok(())
    }
}
