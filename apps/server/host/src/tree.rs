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
use crate::query::read_chunks;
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

pub(crate) fn whole(answer: Answer) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    answer.map_or(Ok(0), |mut it| it.read_to_end(&mut bytes)).map(|_| bytes)
}

/// A part of a data directory. `None` means that it is unreadable.
pub(crate) enum Item<'a> {
    /// Its listing.
    Directory(Option<&'a [u8]>),
    /// Its mode and its content.
    File(u32, Answer),
    /// Its target.
    Symlink(&'a [u8]),
}

/// Reads a directory from the answers of `ask`, and visits each part with its path for [`below`]. A directory comes
/// before its entries. Sockets, pipes and devices are left out.
pub(crate) fn traverse(
    top: &Path,
    mut ask: impl FnMut(&Query) -> io::Result<Answer>,
    mut visit: impl FnMut(&[u8], Item<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut ask = |path: &[u8], kind| ask(&Query::new(&below(top, path), kind));
    let mut pending = vec![Vec::new()];
    while let Some(directory) = pending.pop() {
        let listing = ask(&directory, p::FACT_LISTING)?.map(|it| whole(Some(it))).transpose()?;
        visit(&directory, Item::Directory(listing.as_deref()))?;
        for name in p::names(&listing.unwrap_or_default()) {
            let path = [&directory, &b"/"[..], name].concat();
            let metadata = whole(ask(&path, p::FACT_METADATA)?)?;
            let mode = RawMode::try_from(word(&metadata)).map_err(io::Error::other)?;
            match FileType::from_raw_mode(mode) {
                FileType::Directory => pending.push(path),
                FileType::RegularFile => {
                    visit(&path, Item::File(mode, ask(&path, p::FACT_CONTENT)?))?
                }
                FileType::Symlink => {
                    visit(&path, Item::Symlink(metadata.get(16..).unwrap_or_default()))?
                }
                // The directory can be listed, but not entered.
                _ if metadata.is_empty() => visit(&path, Item::File(0, None))?,
                _ => {}
            }
        }
    }
    Ok(())
}

/// Hashes the names, permissions and contents of a directory's files.
pub(crate) fn hash(top: &Path, ask: impl FnMut(&Query) -> io::Result<Answer>) -> io::Result<u64> {
    let mut hash = 1;
    traverse(top, ask, |path, item| {
        let [kind, value] = match item {
            Item::Directory(listing) => [1, listing.is_some().into()],
            Item::Symlink(target) => [2, mix_bytes(1, target)],
            Item::File(mode, content) => [
                (mode & 0o170_777).into(),
                content.map_or(Ok(0), |it| read_chunks(it, |_| Ok(())))?,
            ],
        };
        hash = mix(mix(mix_bytes(hash, path), kind), value);
        Ok(())
    })?;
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
