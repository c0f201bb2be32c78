//! A directory tree in one read-only file. See docs/reference/server-images.md.
//!
//! [`Recipe::write`] and [`Image::pack`] write such a file, and [`Image::open`] checks it. [`Image::answer`] then
//! replaces [`Query::read_host`]. The module `index` describes the format.
//!
//! Invariants:
//! - I1. The bytes of an image depend only on its tree.
//! - I2. An answer depends only on the bytes of the image. No path and no symbolic link leads to the host's files.
//! - I3. An answer has the bytes that [`Image::open`] checked. If the file has changed since then, the read fails.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, Cursor, Read, Seek};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, iter};

use rustix::fs::OFlags;
use sha2::{Digest, Sha256};

use self::index::{BLOCK, Body, FORMAT, HEADER_LEN, INDEX_MAX, Index, MAGIC, ROOT, TRAILER_LEN};
use crate::protocol::{self as p, mix_bytes, put, word};
use crate::tree::{FACT_LINKS, FACT_TIMES};
use crate::{Answer, Host, Query};

mod index;
mod links;
mod pack;
mod packages;
mod programs;
mod recipe;
mod secrets;

pub use recipe::Recipe;

/// An open image. Clones share one descriptor, so the file may be renamed or deleted.
#[derive(Clone)]
pub struct Image(Arc<Opened>);

struct Opened {
    path: PathBuf,
    file: File,
    size: u64,
    hash: [u8; 32],
    index: Index,
    /// A checksum of each stored block (I3).
    checksums: Vec<u64>,
}

/// A file, a directory or a symbolic link of an image.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Entry<'a> {
    /// The absolute path in the image.
    pub path: &'a Path,
    /// The type and the permissions, as in `st_mode`.
    pub mode: u32,
    /// The length of a file or of a link's target, in bytes.
    pub size: u64,
    /// The target of a symbolic link.
    pub target: Option<&'a Path>,
}

impl Image {
    /// Reads the whole file, and checks its structure and its checksum.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::InvalidData`] if the file is no image, is damaged or has a later format. Any other kind is a
    /// failure to read it. The message names the file.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref();
        let opened = Opened::new(path).map_err(|error| failed("use the image", path, &error))?;
        Ok(Self(Arc::new(opened)))
    }

    /// Writes all of `directory` to the new file `out`, which only its owner can read, and opens that.
    ///
    /// It keeps permissions, modification times in seconds, and links. It leaves out sockets, pipes and devices.
    ///
    /// # Errors
    ///
    /// If `out` exists or cannot be written, or if a file is unreadable or changes meanwhile. Nothing is created then.
    pub fn pack(directory: impl AsRef<Path>, out: impl AsRef<Path>) -> io::Result<Self> {
        pack::Tree::of(directory.as_ref())?.write(out.as_ref())?;
        Self::open(out)
    }

    /// The SHA-256 hash of the whole file, as `sha256sum` computes it.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        self.0.hash
    }

    /// The length of the image's file, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.0.size
    }

    /// Everything below the root directory, sorted by path.
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        (ROOT + 1..self.0.index.nodes.len()).map(|id| self.entry(id))
    }

    /// What an absolute path names, after following all symbolic links.
    #[must_use]
    pub fn find(&self, path: &Path) -> Option<Entry<'_>> {
        self.0.index.resolve(path.as_os_str().as_bytes(), true).map(|id| self.entry(id))
    }

    fn entry(&self, id: usize) -> Entry<'_> {
        let (index, as_path) = (&self.0.index, |bytes| Path::new(OsStr::from_bytes(bytes)));
        let inode = &index.nodes[index.inode(id)];
        let (size, target) = match &inode.body {
            Body::File(content) => (content.size, None),
            Body::Symlink(target) => (target.len() as u64, Some(as_path(target))),
            Body::Directory(_) | Body::HardLink(_) => (0, None),
        };
        let path = as_path(if id == ROOT { b"/" } else { &index.nodes[id].path });
        Entry { path, mode: inode.mode, size, target }
    }

    /// Answers as [`Query::read_host`] does for the superuser of a host whose root directory is this image.
    ///
    /// Reading the answer fails if the image's file is unreadable or has changed.
    #[must_use]
    pub fn answer(&self, query: &Query) -> Answer {
        let index = &self.0.index;
        let id = index.resolve(query.path.as_bytes(), query.kind != p::FACT_METADATA)?;
        let bytes = match (query.kind, &index.nodes[index.inode(id)].body) {
            (p::FACT_METADATA, _) => {
                let Entry { mode, size, target, .. } = self.entry(id);
                let target = target.map_or(&[][..], |it| it.as_os_str().as_bytes());
                [[mode.into(), size].map(u64::to_le_bytes).as_flattened(), target].concat()
            }
            (p::FACT_LISTING, Body::Directory(entries)) => {
                let start = index.nodes[id].path.len() + 1;
                let names = entries.iter().map(|&entry| &index.nodes[entry].path[start..]);
                names.collect::<Vec<_>>().join(&0)
            }
            (FACT_TIMES, Body::Directory(_)) => self.times(id),
            (FACT_LINKS, Body::Directory(_)) => self.links(id),
            (p::FACT_CONTENT, Body::File(content)) => {
                let (image, content) = (self.clone(), content.clone());
                let block = Cursor::default();
                return Some(Box::new(Reader { image, content, next: 0, block }));
            }
            _ => return None,
        };
        Some(Box::new(Cursor::new(bytes)))
    }

    /// Answers as if the image were mounted at `top`, such as a data directory. Paths outside `top` are missing.
    #[must_use]
    pub fn answer_at(&self, top: &Path, query: &Query) -> Answer {
        let path = Path::new("/").join(query.path().strip_prefix(top).ok()?);
        self.answer(&Query::new(&path, query.kind))
    }

    /// Equals [`crate::tree::times`].
    fn times(&self, top: usize) -> Vec<u8> {
        let (index, mut records) = (&self.0.index, Vec::new());
        index.walk(top, |path, inode| {
            let node = &index.nodes[inode];
            if !matches!(node.body, Body::Symlink(_)) {
                put(&mut records, p::ATTRIBUTES, 0, node.modified * 1_000_000_000, path);
            }
        });
        records
    }

    /// Equals [`crate::tree::links`].
    fn links(&self, top: usize) -> Vec<u8> {
        let (mut records, mut first_names) = (Vec::new(), HashMap::new());
        self.0.index.walk(top, |path, inode| {
            let first = *first_names.entry(inode).or_insert(path);
            if first != path {
                put(&mut records, p::LINK, first.len() as u64, 0, &[first, path].concat());
            }
        });
        records
    }
}

impl Host for Image {
    fn answer(&mut self, query: &Query) -> io::Result<Answer> {
        Ok(Self::answer(self, query))
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").field("path", &self.0.path).finish_non_exhaustive()
    }
}

impl Opened {
    fn new(path: &Path) -> io::Result<Self> {
        // Opening a pipe must not block.
        let flags = OFlags::NONBLOCK.bits().cast_signed();
        let mut file = File::options().read(true).custom_flags(flags).open(path)?;
        let size = file.metadata()?.len();
        let header = read_header(&file)?;
        let incomplete = || damaged("its end is missing or wrong");
        let trailer_at = size.checked_sub(TRAILER_LEN).ok_or_else(incomplete)?;
        let trailer = read_at(&file, trailer_at, TRAILER_LEN)?;
        let (index_len, checksum) = (word(&trailer), &trailer[8..]);
        let index_at = trailer_at.checked_sub(index_len).filter(|_| index_len <= INDEX_MAX);
        let index_at = index_at.filter(|&at| at >= HEADER_LEN).ok_or_else(incomplete)?;
        let index_bytes = read_at(&file, index_at, index_len)?;
        let index = Index::parse(&index_bytes, index_at).map_err(damaged)?;

        let (mut hasher, mut checksums) = (Sha256::new_with_prefix(header), Vec::new());
        file.seek(io::SeekFrom::Start(HEADER_LEN))?;
        let (mut contents, mut block) = (BufReader::with_capacity(BLOCK, &file), vec![0; BLOCK]);
        for len in index.stored_lengths() {
            contents.read_exact(&mut block[..len])?;
            hasher.update(&block[..len]);
            checksums.push(mix_bytes(1, &block[..len]));
        }
        hasher.update(&index_bytes);
        hasher.update(&trailer[..8]);
        if hasher.clone().finalize()[..] != *checksum {
            return Err(damaged("its checksum is wrong"));
        }
        let hash = hasher.chain_update(checksum).finalize().into();
        Ok(Self { path: path.to_owned(), file, size, hash, index, checksums })
    }
}

fn read_header(file: &File) -> io::Result<Vec<u8>> {
    let metadata = file.metadata()?;
    let has_header = metadata.is_file() && metadata.len() >= HEADER_LEN;
    let header = if has_header { read_at(file, 0, HEADER_LEN)? } else { Vec::new() };
    match header.strip_prefix(MAGIC).map(word) {
        Some(FORMAT) => Ok(header),
        Some(format) => Err(invalid(format!(
            "it has format {format}, and this release reads format {FORMAT}. Make it with this release"
        ))),
        None => Err(invalid("it is not an image. Make one with `hovercraft-ctl server image`")),
    }
}

fn read_at(file: &File, offset: u64, len: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len.try_into().map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes)
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

fn damaged(cause: &str) -> io::Error {
    invalid(format!("it is damaged: {cause}. Copy it or make it again"))
}

fn failed(action: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot {action} {}: {error}", path.display()))
}

/// Reads a file of an image, one block at a time.
struct Reader {
    image: Image,
    /// Its `offset` and `first_stored` advance with each stored block.
    content: index::Content,
    next: usize,
    block: Cursor<Vec<u8>>,
}

impl Reader {
    fn load(&mut self, len: usize) -> io::Result<()> {
        let (image, content) = (&self.image.0, &mut self.content);
        let mut bytes = std::mem::take(&mut self.block).into_inner();
        bytes.clear();
        bytes.extend(iter::repeat_n(0, len));
        if content.is_stored(self.next) {
            image.file.read_exact_at(&mut bytes, content.offset)?;
            if mix_bytes(1, &bytes) != image.checksums[content.first_stored] {
                return Err(damaged("it has changed since it was opened"));
            }
            content.offset += len as u64;
            content.first_stored += 1;
        }
        (self.next, self.block) = (self.next + 1, Cursor::new(bytes));
        Ok(())
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.content.block_len(self.next);
        if len > 0 && self.block.position() == self.block.get_ref().len() as u64 {
            self.load(len).map_err(|error| failed("use the image", &self.image.0.path, &error))?;
        }
        self.block.read(buffer)
    }
}
