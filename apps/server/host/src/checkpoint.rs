//! Reads a frozen state of a server, in the format of [`crate::format`].

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{CWD, FileType, Mode, OFlags, fcntl_setfl, mknodat};

use crate::format::{CONTENT, CPU, ENTRY, MAGIC, TRAILER, checksum};
use crate::process::WorkDirectory;
use crate::protocol::{self as p, CHUNK, Record, is_zero, mix, mix_bytes, put, records, word};
use crate::{Cpu, Error, Step};

/// No run of pages is longer.
const RUN_MAX: usize = 1 << 20;
const COPY_ENDED: &str =
    "the frozen copy of a server process has ended. The machine may be out of memory";

/// Hashes that are equal on equal replicas.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Digest {
    /// The private memory of all processes. It is 0 where `cpuid` is not intercepted, because that names the core.
    pub memory: u64,
    /// The content of all files and of shared memory.
    pub files: u64,
    /// [`Step::output_hash`].
    pub output: u64,
    /// [`Step::call_hash`].
    pub calls: u64,
}

/// A checkpoint's directory. The runtime preserves overwritten parts of files for as long as it exists.
#[derive(Debug)]
pub(crate) struct Pending {
    work: Arc<WorkDirectory>,
    path: PathBuf,
    /// A frozen copy of each process writes its ID and its memory to this pipe, one after the other.
    memory: BufReader<File>,
}

impl Pending {
    pub(crate) fn new(work: Arc<WorkDirectory>, id: u64) -> Result<Self, Error> {
        let path = work.path().join(format!("checkpoint-{id}"));
        let open = || {
            fs::create_dir(&path)?;
            mknodat(CWD, path.join("memory"), FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
            let flags = OFlags::NONBLOCK.bits().cast_signed();
            let pipe = File::options().read(true).custom_flags(flags).open(path.join("memory"))?;
            fcntl_setfl(&pipe, OFlags::empty())?;
            Ok(BufReader::new(pipe))
        };
        let memory = open().map_err(|error| work.describe(&error))?;
        Ok(Self { work, path, memory })
    }

    /// Takes the runtime's reply to [`p::CHECKPOINT`].
    pub(crate) fn complete<'a>(
        self,
        reply: impl Iterator<Item = Record<'a>>,
        cpu: &Cpu,
        step: Step,
        pause: Duration,
    ) -> Result<Checkpoint, Error> {
        let (mut files, mut processes) = (Vec::new(), 0);
        for Record { kind, a, b, bytes } in reply {
            processes += usize::from(kind == p::PROCESS);
            if kind == p::FILE {
                files.push((format!("files/{a}"), b, Some(word(bytes)).filter(|&hash| hash != 0)));
            }
        }
        let own = [("heap", self.path.as_path()), ("runtime", self.work.path())].map(
            |(name, directory)| {
                Ok((name.to_owned(), fs::metadata(directory.join(name))?.len(), Some(0)))
            },
        );
        for file in own {
            files.push(file.map_err(|error| self.work.describe(&error))?);
        }
        let (mut piece, cpu) = (MAGIC.to_vec(), cpu.clone());
        put(&mut piece, CPU, 0, 0, &cpu.to_bytes());
        let hash = records(&piece[MAGIC.len()..]).fold(0, checksum);
        let (part, chunk) = (Part::Between, Vec::new());
        Ok(Checkpoint {
            pending: self,
            files,
            processes,
            cpu,
            step,
            pause,
            part,
            chunk,
            piece,
            at: 0,
            hash,
        })
    }

    /// Reads a chunk of a file as it was at the checkpoint.
    fn read_chunk(&self, name: &str, live: &File, offset: u64, chunk: &mut [u8]) -> io::Result<()> {
        read_or_zero(live, offset, chunk)?;
        // The runtime preserves a chunk and marks it before it changes the file. So the mark must be read second.
        let Some(inode) = name.strip_prefix("files/") else { return Ok(()) };
        let mut mark = [0];
        match File::open(self.path.join(format!("{inode}.marks"))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            marks => read_or_zero(&marks?, offset / CHUNK as u64, &mut mark)?,
        }
        if mark == [0] {
            Ok(())
        } else {
            read_or_zero(&File::open(self.path.join(inode))?, offset, chunk)
        }
    }

    fn open(&self, name: &str) -> io::Result<File> {
        File::open(if name == "heap" { &self.path } else { self.work.path() }.join(name))
    }

    fn read_memory(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.memory.read_exact(bytes).map_err(|_| io::Error::other(COPY_ENDED))
    }

    /// Reads the next run of pages with its address and length. Returns whether it has any pages.
    fn read_run(&mut self, run: &mut Vec<u8>) -> io::Result<bool> {
        run.resize(16, 0);
        self.read_memory(run)?;
        // If a frozen copy is killed, the next one's bytes appear in the middle of a run.
        let len = usize::try_from(word(&run[8..])).ok().filter(|&len| len <= RUN_MAX);
        run.resize(16 + len.ok_or_else(|| io::Error::other(COPY_ENDED))?, 0);
        self.read_memory(&mut run[16..]).map(|()| run.len() > 16)
    }

    fn read_process_id(&mut self) -> io::Result<u64> {
        let mut id = [0; 8];
        self.read_memory(&mut id).map(|()| word(&id))
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        // After the rename, the runtime creates no more files in it.
        let released = self.path.with_extension("released");
        let _ = fs::rename(&self.path, &released).and_then(|()| fs::remove_dir_all(released));
    }
}

fn read_or_zero(file: &File, mut offset: u64, mut bytes: &mut [u8]) -> io::Result<()> {
    loop {
        let len = file.read_at(bytes, offset)?;
        if len == 0 {
            bytes.fill(0);
            return Ok(());
        }
        (bytes, offset) = (&mut bytes[len..], offset + len as u64);
    }
}

fn chunk_len(size: u64, offset: u64) -> usize {
    usize::try_from(size - offset).map_or(CHUNK, |rest| rest.min(CHUNK))
}

/// What a checkpoint is reading.
#[derive(Debug)]
enum Part {
    Between,
    Memory { offset: u64 },
    File { name: String, live: File, size: u64, offset: u64 },
    Ended,
}

/// The frozen state of an [`Instance`](crate::Instance). Its bytes differ between equal replicas.
///
/// It holds a copy-on-write copy of the server's memory, so drop it soon.
#[derive(Debug)]
pub struct Checkpoint {
    pending: Pending,
    /// The path, the size and the known hash of each file that is not read yet.
    files: Vec<(String, u64, Option<u64>)>,
    /// The number of processes that are not read yet.
    processes: usize,
    cpu: Cpu,
    step: Step,
    pause: Duration,
    part: Part,
    chunk: Vec<u8>,
    piece: Vec<u8>,
    at: usize,
    hash: u64,
}

impl Checkpoint {
    /// The time for which the server was stopped.
    #[must_use]
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Hashes the state. No byte of the checkpoint may have been read.
    ///
    /// # Errors
    ///
    /// If the frozen state cannot be read.
    pub fn digest(mut self) -> Result<Digest, Error> {
        self.hash_state()
            .map_err(|error| Error::new(format!("cannot hash the server's state: {error}")))
    }

    fn hash_state(&mut self) -> io::Result<Digest> {
        let (mut memory, mut files, chunk) = (0_u64, 0, &mut self.chunk);
        for _ in 0..self.processes {
            let mut hash = self.pending.read_process_id()?;
            while self.pending.read_run(chunk)? {
                hash = mix_bytes(hash, chunk);
            }
            // The processes come in any order.
            memory = memory.wrapping_add(hash);
        }
        for (name, size, known) in &self.files {
            files = mix(mix_bytes(files, name.as_bytes()), known.unwrap_or(*size));
            if known.is_none() {
                let live = self.pending.open(name)?;
                for offset in (0..*size).step_by(CHUNK) {
                    chunk.resize(chunk_len(*size, offset), 0);
                    self.pending.read_chunk(name, &live, offset, chunk)?;
                    files = mix_bytes(files, chunk);
                }
            }
        }
        let memory = if self.cpu.is_native { 0 } else { memory };
        Ok(Digest { memory, files, output: self.step.output_hash, calls: self.step.call_hash })
    }

    /// Writes the next record, or nothing for a chunk of zeros.
    fn next_piece(&mut self) -> io::Result<()> {
        let (piece, chunk) = (&mut self.piece, &mut self.chunk);
        match &mut self.part {
            // Memory comes first, because the frozen processes cost more the longer they exist.
            Part::Between if self.processes > 0 => {
                let name = format!("memory-{}", self.pending.read_process_id()?);
                put(piece, ENTRY, 0, 0, name.as_bytes());
                (self.processes, self.part) = (self.processes - 1, Part::Memory { offset: 0 });
            }
            Part::Between => match self.files.pop() {
                Some((name, size, _)) => {
                    put(piece, ENTRY, 0, size, name.as_bytes());
                    self.part =
                        Part::File { live: self.pending.open(&name)?, name, size, offset: 0 };
                }
                None => {
                    put(piece, TRAILER, self.hash, 0, &[]);
                    self.part = Part::Ended;
                }
            },
            Part::Memory { offset } => {
                let has_pages = self.pending.read_run(chunk)?;
                put(piece, CONTENT, *offset, 0, chunk);
                *offset += chunk.len() as u64;
                if !has_pages {
                    self.part = Part::Between;
                }
            }
            Part::File { name, live, size, offset } if *offset < *size => {
                chunk.resize(chunk_len(*size, *offset), 0);
                self.pending.read_chunk(name, live, *offset, chunk)?;
                if !is_zero(chunk) {
                    put(piece, CONTENT, *offset, 0, chunk);
                }
                *offset += chunk.len() as u64;
            }
            Part::File { .. } => self.part = Part::Between,
            Part::Ended => {}
        }
        self.hash = records(&self.piece).fold(self.hash, checksum);
        Ok(())
    }
}

impl Read for Checkpoint {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.at == self.piece.len() && !matches!(self.part, Part::Ended) {
            self.piece.clear();
            self.at = 0;
            self.next_piece()?;
        }
        let len = (&self.piece[self.at..]).read(buffer)?;
        self.at += len;
        Ok(len)
    }
}
