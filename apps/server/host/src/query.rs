//! What a server asks about the host's files, and who answers.

use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Cursor, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::protocol::{self as p, metadata_hash, mix_bytes, word};
use crate::tree;

/// The bytes that answer a [`Query`], or `None` if the path is missing or unreadable.
pub type Answer = Option<Box<dyn Read>>;

/// Stands between a server and the host's files. See [`Options::host`](crate::Options::host).
pub trait Host: fmt::Debug + Send {
    /// Returns a present or earlier result of [`Query::read_host`].
    ///
    /// # Errors
    ///
    /// A failure of this machine. The server never sees it (H1).
    fn answer(&mut self, query: &Query) -> io::Result<Answer>;
}

/// A request for the metadata, the content or the directory entries at a path, or for the times or links below it.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Query {
    pub(crate) path: OsString,
    pub(crate) kind: u64,
}

impl Query {
    pub(crate) fn new(path: &Path, kind: u64) -> Self {
        Self { path: path.into(), kind }
    }

    /// The absolute path.
    #[must_use]
    pub fn path(&self) -> &Path {
        Path::new(&self.path)
    }

    /// Answers from the host's current files.
    ///
    /// # Errors
    ///
    /// An I/O error or a lack of resources, which must not look like a missing file.
    pub fn read_host(&self) -> io::Result<Answer> {
        self.open().or_else(|error| match Errno::from_io_error(&error) {
            Some(Errno::IO | Errno::NOMEM | Errno::NFILE | Errno::MFILE) => Err(error),
            _ => Ok(None),
        })
    }

    fn open(&self) -> io::Result<Answer> {
        let path = self.path();
        let bytes = match self.kind {
            p::FACT_METADATA => {
                let metadata = fs::symlink_metadata(path)?;
                let numbers = [metadata.mode().into(), metadata.len()].map(u64::to_le_bytes);
                let target = fs::read_link(path).unwrap_or_default();
                [numbers.as_flattened(), target.as_os_str().as_bytes()].concat()
            }
            p::FACT_LISTING => {
                let names = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().into_vec()));
                let mut names = names.collect::<io::Result<Vec<_>>>()?;
                names.sort();
                names.join(&0)
            }
            tree::FACT_TIMES => tree::times(path)?,
            tree::FACT_LINKS => tree::links(path)?,
            _ => {
                let metadata = fs::metadata(path)?;
                if !metadata.is_file() {
                    return Ok(None);
                }
                let flags = OFlags::NONBLOCK.bits().cast_signed();
                let file = File::options().read(true).custom_flags(flags).open(path)?;
                let len = file.metadata()?.len();
                return Ok(Some(Box::new(file.take(len))));
            }
        };
        Ok(Some(Box::new(Cursor::new(bytes))))
    }

    /// The hash that the runtime reports for this answer.
    pub(crate) fn fact(&self, answer: Answer) -> io::Result<u64> {
        let Some(mut answer) = answer else { return Ok(0) };
        if !matches!(self.kind, p::FACT_METADATA | p::FACT_LISTING) {
            return read_chunks(answer, |_| Ok(()));
        }
        let mut bytes = Vec::new();
        answer.read_to_end(&mut bytes)?;
        if self.kind == p::FACT_LISTING {
            return Ok(p::names(&bytes).fold(1, mix_bytes));
        }
        let (numbers, target) = bytes.split_at_checked(16).ok_or(io::ErrorKind::InvalidData)?;
        let mode = word(numbers).try_into().map_err(io::Error::other)?;
        Ok(metadata_hash(mode, word(&numbers[8..]), target))
    }
}

/// Passes each chunk to `take`, and returns the hash of all.
pub(crate) fn read_chunks(
    mut source: impl Read,
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<u64> {
    let (mut hash, mut chunk) = (1, Vec::with_capacity(p::CHUNK));
    while source.by_ref().take(p::CHUNK as u64).read_to_end(&mut chunk)? > 0 {
        take(&chunk)?;
        hash = mix_bytes(hash, &chunk);
        chunk.clear();
    }
    Ok(hash)
}
