//! A file with answers to queries about the host's files.
//!
//! ```text
//! answers · table · offset of the table 8 · hash of the table 8 · "HCHOST" · format 2
//! ```
//!
//! The table has a record of the runtime's protocol for each query. Its kind is 1 if the path was readable, and
//! otherwise 0. `a` and `b` are the answer's start and end. The bytes are the query's kind (8), the answer's hash (8)
//! and the path.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use crate::protocol::{Record, is_zero, mix_bytes, put, records, word};
use crate::query::{Answer, Query, read_chunks};

const MAGIC: [u8; 8] = *b"HCHOST\x00\x01";

#[derive(Clone, Copy, Debug, Default)]
struct Extent {
    start: u64,
    end: u64,
    hash: u64,
}

struct ExtentReader(Arc<File>, Extent);

impl Read for ExtentReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(file, Extent { start, end, .. }) = self;
        let len = buffer.len().min(end.saturating_sub(*start).try_into().unwrap_or(usize::MAX));
        file.read_exact_at(&mut buffer[..len], *start)?;
        *start += len as u64;
        Ok(len)
    }
}

/// Copies of what a server has read from the host. They stay readable after the file is renamed or removed.
#[derive(Debug)]
pub struct Recording {
    file: Arc<File>,
    answers: BTreeMap<Query, Option<Extent>>,
    end: u64,
}

impl Recording {
    /// Creates an empty recording that only this user can read.
    ///
    /// # Errors
    ///
    /// If the file exists or cannot be created.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file =
            File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?;
        Ok(Self { file: Arc::new(file), answers: BTreeMap::new(), end: 0 })
    }

    /// Opens a finished recording for reading, and verifies all of it.
    ///
    /// # Errors
    ///
    /// If the file is unreadable or damaged.
    pub fn open(path: &Path) -> io::Result<Self> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the file is damaged");
        let (file, mut trailer, mut table) = (Arc::new(File::open(path)?), [0; 24], Vec::new());
        let end = fs::metadata(path)?.len().checked_sub(24).ok_or_else(damaged)?;
        file.read_exact_at(&mut trailer, end)?;
        let (start, hash) = (word(&trailer), word(&trailer[8..]));
        ExtentReader(Arc::clone(&file), Extent { start, end, hash }).read_to_end(&mut table)?;
        if !trailer.ends_with(&MAGIC) || mix_bytes(start, &table) != hash {
            return Err(damaged());
        }
        let mut answers = BTreeMap::new();
        for Record { kind, a, b, bytes } in records(&table) {
            let (numbers, path) = bytes.split_at_checked(16).ok_or_else(damaged)?;
            let extent =
                (kind == 1).then(|| Extent { start: a, end: b, hash: word(&numbers[8..]) });
            if let Some(extent) = extent
                && read_chunks(ExtentReader(Arc::clone(&file), extent), |_| Ok(()))? != extent.hash
            {
                return Err(damaged());
            }
            answers.insert(
                Query { path: OsStr::from_bytes(path).into(), kind: word(numbers) },
                extent,
            );
        }
        Ok(Self { file, answers, end: start })
    }

    /// The recorded answer, if there is one.
    #[must_use]
    pub fn get(&self, query: &Query) -> Option<Answer> {
        let extent = self.answers.get(query)?;
        Some(extent.map(|it| Box::new(ExtentReader(Arc::clone(&self.file), it)) as Box<dyn Read>))
    }

    /// Copies an answer, and returns the copy.
    ///
    /// # Errors
    ///
    /// If the answer cannot be read or written.
    pub fn add(&mut self, query: &Query, answer: Answer) -> io::Result<Answer> {
        let extent = answer.map(|source| self.append(source)).transpose()?;
        self.answers.insert(query.clone(), extent);
        Ok(self.get(query).flatten())
    }

    fn append(&mut self, source: impl Read) -> io::Result<Extent> {
        let start = self.end;
        let hash = read_chunks(source, |chunk| {
            let at = self.end;
            self.end += chunk.len() as u64;
            if is_zero(chunk) {
                self.file.set_len(self.end)
            } else {
                self.file.write_all_at(chunk, at)
            }
        })?;
        Ok(Extent { start, end: self.end, hash })
    }

    /// Completes the file and syncs it. Add nothing afterwards.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn finish(&self) -> io::Result<()> {
        let mut table = Vec::new();
        for (query, extent) in &self.answers {
            let Extent { start, end, hash } = extent.unwrap_or_default();
            let numbers = [query.kind, hash].map(u64::to_le_bytes);
            let bytes = [numbers.as_flattened(), query.path.as_bytes()].concat();
            put(&mut table, extent.is_some().into(), start, end, &bytes);
        }
        let hash = mix_bytes(self.end, &table);
        table.extend([self.end.to_le_bytes(), hash.to_le_bytes(), MAGIC].as_flattened());
        self.file.write_all_at(&table, self.end)?;
        self.file.sync_all()
    }
}
