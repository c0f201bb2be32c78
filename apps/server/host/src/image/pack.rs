//! Writes an image from the host's files.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use sha2::{Digest, Sha256};

use super::failed;
use super::index::{BLOCK, FORMAT, HARD_LINK, INDEX_MAX, MAGIC, PATH_MAX, Record, TIME_MAX};
use crate::protocol::is_zero;

/// Where an entry comes from.
struct Source {
    path: PathBuf,
    metadata: Metadata,
}

/// The entries of a future image.
pub(super) struct Tree {
    /// The keys are the paths in the image. Unlike a `PathBuf`, an `OsString` sorts by its bytes.
    entries: BTreeMap<OsString, Source>,
    has_times: bool,
}

impl Tree {
    pub(super) fn without_times() -> Self {
        Self { entries: BTreeMap::new(), has_times: false }
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        self.entries.contains_key(path.as_os_str())
    }

    /// Adds the host's `source` as `path`, whose directory must be added too. Returns whether it is a directory.
    pub(super) fn insert(&mut self, source: &Path, path: &Path) -> io::Result<bool> {
        let metadata = fs::symlink_metadata(source).map_err(|it| failed("read", source, &it))?;
        if path.as_os_str().len() > PATH_MAX {
            return Err(failed("add", source, &io::Error::other("its path is too long")));
        }
        let is_directory = metadata.is_dir();
        if is_directory || metadata.is_file() || metadata.is_symlink() {
            self.entries.insert(path.into(), Source { path: source.to_owned(), metadata });
        }
        Ok(is_directory)
    }

    /// All that is below a directory of the host.
    pub(super) fn of(directory: &Path) -> io::Result<Self> {
        let mut tree = Self { entries: BTreeMap::new(), has_times: true };
        let mut pending = vec![(directory.to_owned(), PathBuf::from("/"))];
        while let Some((directory, path)) = pending.pop() {
            let unreadable = |error| failed("read the directory", &directory, &error);
            for entry in fs::read_dir(&directory).map_err(unreadable)? {
                let name = entry.map_err(unreadable)?.file_name();
                let (source, path) = (directory.join(&name), path.join(&name));
                if tree.insert(&source, &path)? {
                    pending.push((source, path));
                }
            }
        }
        Ok(tree)
    }

    /// Creates `out`, which appears complete or not at all.
    pub(super) fn write(&self, out: &Path) -> io::Result<()> {
        refuse_existing(out)?;
        let unwritable = |error| failed("write", out, &error);
        let directory = out.parent().filter(|it| *it != Path::new("")).unwrap_or(Path::new("."));
        let partial = tempfile::Builder::new().prefix(".partial-image-").tempfile_in(directory);
        let partial = partial.map_err(|error| unwritable(error.kind().into()))?;
        let file = BufWriter::with_capacity(BLOCK, partial.as_file());
        self.encode(Output { path: out, file, hasher: Sha256::new() })?;
        partial.as_file().sync_all().map_err(unwritable)?;
        partial.persist_noclobber(out).map_err(|it| unwritable(it.error))?;
        File::open(directory).and_then(|it| it.sync_all()).map_err(unwritable)
    }

    fn encode(&self, mut output: Output<'_>) -> io::Result<()> {
        output.append(&[&MAGIC[..], &FORMAT.to_le_bytes()].concat())?;
        let (mut index, mut first_names) = (Vec::new(), HashMap::new());
        for (path, source @ Source { metadata, .. }) in &self.entries {
            let (path, mode) = (path.as_bytes(), metadata.mode());
            let seconds = if self.has_times { metadata.mtime() } else { 0 };
            let modified = seconds.max(0).cast_unsigned().min(TIME_MAX);
            let record = Record { mode, modified, size: 0, path, extra: &[] };
            let first = *first_names.entry((metadata.dev(), metadata.ino())).or_insert(path);
            if metadata.is_dir() {
                record.append_to(&mut index);
            } else if metadata.is_symlink() {
                let target = fs::read_link(&source.path).map_err(|it| source.unreadable(&it))?;
                let extra = target.as_os_str().as_bytes();
                Record { modified: 0, extra, ..record }.append_to(&mut index);
            } else if first == path {
                let extra = &source.copy_to(&mut output)?;
                Record { size: metadata.len(), extra, ..record }.append_to(&mut index);
            } else {
                Record { mode: HARD_LINK, modified: 0, extra: first, ..record }
                    .append_to(&mut index);
            }
        }
        if index.len() as u64 > INDEX_MAX {
            let cause = format!("{} files are too many for an image", self.entries.len());
            return Err(failed("write", output.path, &io::Error::other(cause)));
        }
        output.append(&index)?;
        output.append(&(index.len() as u64).to_le_bytes())?;
        output.append(&output.hasher.clone().finalize())?;
        output.file.flush().map_err(|error| failed("write", output.path, &error))
    }
}

pub(super) fn refuse_existing(out: &Path) -> io::Result<()> {
    let text = || format!("{} exists. Remove it, or choose another name", out.display());
    let refusal = |_| Err(io::Error::new(io::ErrorKind::AlreadyExists, text()));
    fs::symlink_metadata(out).map_or(Ok(()), refusal)
}

impl Source {
    fn unreadable(&self, error: &io::Error) -> io::Error {
        failed("read", &self.path, error)
    }

    /// Appends the blocks that are not zero, and returns their bitmap.
    fn copy_to(&self, output: &mut Output<'_>) -> io::Result<Vec<u8>> {
        let flags = (OFlags::NONBLOCK | OFlags::NOFOLLOW).bits().cast_signed();
        let file = File::options().read(true).custom_flags(flags).open(&self.path);
        let file = file.map_err(|error| self.unreadable(&error))?;
        let mut rest = (&file).take(self.metadata.len());
        let (mut bitmap, mut block) = (Vec::new(), Vec::with_capacity(BLOCK));
        for number in 0.. {
            block.clear();
            let len = rest.by_ref().take(BLOCK as u64).read_to_end(&mut block);
            if len.map_err(|error| self.unreadable(&error))? == 0 {
                break;
            }
            bitmap.resize(number / 8 + 1, 0);
            if !is_zero(&block) {
                bitmap[number / 8] |= 1 << (number % 8);
                output.append(&block)?;
            }
        }
        let version = |it: &Metadata| (it.ino(), it.len(), it.mtime(), it.mtime_nsec());
        let now = file.metadata().map_err(|error| self.unreadable(&error))?;
        if rest.limit() > 0 || version(&now) != version(&self.metadata) {
            let cause = "it changed meanwhile. Stop the program that writes it";
            return Err(self.unreadable(&io::Error::other(cause)));
        }
        Ok(bitmap)
    }
}

struct Output<'a> {
    path: &'a Path,
    file: BufWriter<&'a File>,
    hasher: Sha256,
}

impl Output<'_> {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.file.write_all(bytes).map_err(|error| failed("write", self.path, &error))
    }
}
