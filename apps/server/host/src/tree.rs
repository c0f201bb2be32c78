//! Describes a data directory in three facts, however many files it has.
//!
//! Its names, permissions and contents must be equal on all nodes. Its times and hard links are facts of their own,
//! because a copy may lack them. A start then does without them.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ffi::{OsStr, OsString};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, RawMode};

use crate::protocol::{self as p, mix, mix_bytes, put, word};
use crate::{Answer, Query};

/// The result of [`hash`]. No query has this kind.
pub(crate) const FACT_TREE: u64 = 3;
/// Its answer is the result of [`times`].
pub(crate) const FACT_TIMES: u64 = 4;
/// Its answer is the result of [`links`].
pub(crate) const FACT_LINKS: u64 = 5;

/// What a start keeps of the data directory, besides names and contents.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Attributes {
    /// Modification times. A first start takes whole seconds from the host. A restart keeps exact times and all modes,
    /// unless the old runtime is that of release 0.2.0.
    pub times: bool,
    /// Hard links.
    pub links: bool,
}

impl Attributes {
    /// Both times and links.
    pub const ALL: Self = Self::new(true, true);

    /// Creates the value from its fields.
    #[must_use]
    pub const fn new(times: bool, links: bool) -> Self {
        Self { times, links }
    }
}

/// Appends a path that is empty or begins with a slash.
pub(crate) fn below(top: &Path, path: &[u8]) -> PathBuf {
    OsString::from_vec([top.as_os_str().as_bytes(), path].concat()).into()
}

fn whole(answer: Answer) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    answer.map_or(Ok(0), |mut it| it.read_to_end(&mut bytes)).map(|_| bytes)
}

/// Hashes the answers to all queries with which the runtime imports a directory.
pub(crate) fn hash(
    top: &Path,
    mut ask: impl FnMut(&Query) -> io::Result<Answer>,
) -> io::Result<u64> {
    let (mut hash, mut pending) = (1, vec![top.to_owned()]);
    while let Some(directory) = pending.pop() {
        let answer = ask(&Query::new(&directory, p::FACT_LISTING))?;
        hash = mix(hash, answer.is_some().into());
        let listing = whole(answer)?;
        hash = mix_bytes(hash, &listing);
        for name in p::names(&listing) {
            let path = below(&directory, &[b"/", name].concat());
            let metadata = whole(ask(&Query::new(&path, p::FACT_METADATA))?)?;
            let mode = RawMode::try_from(word(&metadata)).map_err(io::Error::other)?;
            let [size, target] = [8, 16].map(|at| metadata.get(at..).unwrap_or_default());
            hash = mix(hash, p::metadata_hash(mode, word(size), target));
            match FileType::from_raw_mode(mode) {
                FileType::Directory => pending.push(path),
                FileType::RegularFile => {
                    let content = Query::new(&path, p::FACT_CONTENT);
                    hash = mix(hash, content.fact(ask(&content)?)?);
                }
                _ => {}
            }
        }
    }
    Ok(hash)
}

/// Visits everything below a host directory in a fixed order, each with its path for [`below`].
pub(crate) fn walk(top: &Path, mut visit: impl FnMut(&[u8], &Metadata)) -> io::Result<()> {
    let mut pending = vec![Vec::new()];
    while let Some(directory) = pending.pop() {
        let mut entries = fs::read_dir(below(top, &directory))?.collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        for entry in entries {
            let path = [&directory, &b"/"[..], OsStr::as_bytes(&entry.file_name())].concat();
            let metadata = entry.metadata()?;
            visit(&path, &metadata);
            pending.extend(metadata.is_dir().then_some(path));
        }
    }
    Ok(())
}

/// A [`p::ATTRIBUTES`] for each file and subdirectory. Many tools copy neither fractions of seconds nor times of links.
pub(crate) fn times(top: &Path) -> io::Result<Vec<u8>> {
    let mut records = Vec::new();
    walk(top, |path, metadata| {
        if metadata.is_file() || metadata.is_dir() {
            let seconds = metadata.mtime().clamp(0, 1 << 32).cast_unsigned();
            put(&mut records, p::ATTRIBUTES, 0, seconds * 1_000_000_000, path);
        }
    })?;
    Ok(records)
}

/// A [`p::LINK`] for each further name of a file.
pub(crate) fn links(top: &Path) -> io::Result<Vec<u8>> {
    let (mut records, mut first_names) = (Vec::new(), HashMap::new());
    walk(top, |path, metadata| {
        if metadata.is_file() && metadata.nlink() > 1 {
            match first_names.entry((metadata.dev(), metadata.ino())) {
                Entry::Vacant(entry) => _ = entry.insert(path.to_vec()),
                Entry::Occupied(entry) => {
                    let first = entry.get();
                    put(&mut records, p::LINK, first.len() as u64, 0, &[first, path].concat());
                }
            }
        }
    })?;
    Ok(records)
}
