//! The format of an image, and the lookup of paths in it. All numbers have 64 bits and are little-endian.
//!
//! | part | bytes |
//! |---|---|
//! | header | [`MAGIC`], [`FORMAT`] |
//! | contents | the stored blocks of each file, in the order of the index, without padding |
//! | index | an entry for each path except `/`, sorted by the bytes of the path |
//! | trailer | the length of the index, and the SHA-256 hash of all earlier bytes |
//!
//! An entry is five numbers, its absolute path and its extra bytes. The numbers are `st_mode`, the modification time in
//! Unix seconds, a size, the length of the path, and the length of the extra bytes.
//!
//! | kind | size | extra bytes |
//! |---|---|---|
//! | directory | 0 | none |
//! | file | its length | a bit for each [`BLOCK`], lowest first. A block of zeros has the bit 0, and is not stored. |
//! | symbolic link | 0 | its target |
//! | further name of a file, with the mode 0 | 0 | the file's first path |
//!
//! The index follows the contents, so that writing takes one pass.

use crate::protocol::{is_zero, word};

pub(super) const MAGIC: &[u8; 16] = b"hovercraft-image";
pub(super) const FORMAT: u64 = 1;
pub(super) const HEADER_LEN: u64 = 24;
pub(super) const TRAILER_LEN: u64 = 40;
pub(super) const BLOCK: usize = 64 << 10;

/// Bounds the memory of an open image. It suffices for two million entries with paths of 90 bytes.
pub(super) const INDEX_MAX: u64 = 256 << 20;
pub(super) const TIME_MAX: u64 = 1 << 32;
/// The limits of Linux.
pub(super) const PATH_MAX: usize = 4_095;
const NAME_MAX: usize = 255;
pub(super) const SYMLINKS_MAX: usize = 40;

pub(super) const DIRECTORY: u32 = 0o040_000;
pub(super) const FILE: u32 = 0o100_000;
pub(super) const SYMLINK: u32 = 0o120_000;
pub(super) const HARD_LINK: u32 = 0;
pub(super) const PERMISSIONS: u32 = 0o7_777;

/// The position of `/` in [`Index::nodes`]. Its path is empty.
pub(super) const ROOT: usize = 0;

/// An entry as it is stored.
pub(super) struct Record<'a> {
    pub(super) mode: u32,
    pub(super) modified: u64,
    pub(super) size: u64,
    pub(super) path: &'a [u8],
    pub(super) extra: &'a [u8],
}

impl<'a> Record<'a> {
    pub(super) fn append_to(&self, index: &mut Vec<u8>) {
        let Self { mode, modified, size, path, extra } = *self;
        let numbers = [mode.into(), modified, size, path.len() as u64, extra.len() as u64];
        index.extend([numbers.map(u64::to_le_bytes).as_flattened(), path, extra].concat());
    }

    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let mut take = |len: u64| bytes.split_off(..usize::try_from(len).ok()?);
        let numbers = take(40)?;
        let [mode, modified, size, path, extra] = [0, 8, 16, 24, 32].map(|at| word(&numbers[at..]));
        let mode = mode.try_into().ok()?;
        Some(Self { mode, modified, size, path: take(path)?, extra: take(extra)? })
    }
}

/// Where the bytes of a file are.
#[derive(Clone)]
pub(super) struct Content {
    pub(super) size: u64,
    /// The position of its first stored block in the image.
    pub(super) offset: u64,
    /// The number of stored blocks before that.
    pub(super) first_stored: usize,
    bitmap: Box<[u8]>,
}

impl Content {
    pub(super) fn is_stored(&self, block: usize) -> bool {
        self.bitmap[block / 8] >> (block % 8) & 1 == 1
    }

    /// It is 0 beyond the end.
    pub(super) fn block_len(&self, block: usize) -> usize {
        let rest = self.size.saturating_sub(block as u64 * BLOCK as u64);
        usize::try_from(rest).map_or(BLOCK, |rest| rest.min(BLOCK))
    }

    fn stored_lengths(&self) -> impl Iterator<Item = usize> {
        let blocks = if is_zero(&self.bitmap) { 0 } else { self.bitmap.len() * 8 };
        (0..blocks).filter(|&block| self.is_stored(block)).map(|block| self.block_len(block))
    }
}

/// The numbers are positions in [`Index::nodes`].
pub(super) enum Body {
    /// Its entries, sorted by name.
    Directory(Vec<usize>),
    File(Content),
    Symlink(Box<[u8]>),
    HardLink(usize),
}

pub(super) struct Node {
    pub(super) path: Box<[u8]>,
    pub(super) mode: u32,
    pub(super) modified: u64,
    pub(super) body: Body,
    parent: usize,
}

/// A valid tree.
pub(super) struct Index {
    /// Sorted by path.
    pub(super) nodes: Vec<Node>,
    contents_end: u64,
    stored_blocks: usize,
}

impl Index {
    /// Checks all entries, and that their stored blocks end at `contents_end`.
    pub(super) fn parse(mut bytes: &[u8], contents_end: u64) -> Result<Self, &'static str> {
        let (path, body) = (Box::default(), Body::Directory(Vec::new()));
        let root = Node { path, mode: DIRECTORY | 0o755, modified: 0, body, parent: ROOT };
        let mut index = Self { nodes: vec![root], contents_end: HEADER_LEN, stored_blocks: 0 };
        while !bytes.is_empty() {
            let record = Record::take(&mut bytes).ok_or("an entry is incomplete")?;
            let Record { mode, modified, path, .. } = record;
            let id = index.nodes.len();
            if *index.nodes[id - 1].path >= *path {
                return Err("its paths are not sorted");
            }
            let parent = directory_of(path).ok_or("a path is invalid")?;
            let parent = index.position(parent).ok_or("a directory is missing")?;
            let Body::Directory(entries) = &mut index.nodes[parent].body else {
                return Err("a path leads through a file or a link");
            };
            entries.push(id);
            let body = index.body(&record).ok_or("an entry is invalid")?;
            index.nodes.push(Node { path: path.into(), mode, modified, body, parent });
        }
        let is_complete = index.contents_end == contents_end;
        is_complete.then_some(index).ok_or("its index does not match its contents")
    }

    fn body(&mut self, record: &Record<'_>) -> Option<Body> {
        let Record { mode, modified, size, extra, .. } = *record;
        match (mode & !PERMISSIONS, size, extra.len()) {
            _ if modified > TIME_MAX => None,
            (DIRECTORY, 0, 0) => Some(Body::Directory(Vec::new())),
            (SYMLINK, 0, 1..=PATH_MAX) if !extra.contains(&0) => Some(Body::Symlink(extra.into())),
            (HARD_LINK, 0, _) => {
                let first = self.position(extra)?;
                matches!(self.nodes[first].body, Body::File(_)).then_some(Body::HardLink(first))
            }
            (FILE, _, len) if len as u64 == size.div_ceil(8 * BLOCK as u64) => {
                let (offset, first_stored) = (self.contents_end, self.stored_blocks);
                let content = Content { size, offset, first_stored, bitmap: extra.into() };
                for len in content.stored_lengths() {
                    self.contents_end += (len > 0).then_some(len as u64)?;
                    self.stored_blocks += 1;
                }
                Some(Body::File(content))
            }
            _ => None,
        }
    }

    fn position(&self, path: &[u8]) -> Option<usize> {
        self.nodes.binary_search_by(|node| (*node.path).cmp(path)).ok()
    }

    /// The length of each stored block, in the order of the contents.
    pub(super) fn stored_lengths(&self) -> impl Iterator<Item = usize> {
        let contents = self.nodes.iter().filter_map(|node| match &node.body {
            Body::File(content) => Some(content),
            _ => None,
        });
        contents.flat_map(Content::stored_lengths)
    }

    /// The node that has the mode, the time and the content of this one.
    pub(super) fn inode(&self, id: usize) -> usize {
        if let Body::HardLink(first) = self.nodes[id].body { first } else { id }
    }

    /// Looks up an absolute path as Linux does after `chroot` (I2).
    pub(super) fn resolve(&self, path: &[u8], follows_last: bool) -> Option<usize> {
        fn reversed(path: &[u8]) -> impl Iterator<Item = &[u8]> {
            path.rsplit(|&byte| byte == b'/')
        }
        let mut names: Vec<_> = reversed(path.strip_prefix(b"/")?).collect();
        let (mut at, mut symlinks) = (ROOT, 0);
        while let Some(name) = names.pop() {
            let directory = &self.nodes[at];
            let Body::Directory(entries) = &directory.body else { return None };
            let name_of = |&entry: &usize| &self.nodes[entry].path[directory.path.len() + 1..];
            let next = match name {
                b"" | b"." => at,
                b".." => directory.parent,
                _ => entries[entries.binary_search_by_key(&name, name_of).ok()?],
            };
            match &self.nodes[next].body {
                Body::Symlink(_) if symlinks == SYMLINKS_MAX => return None,
                Body::Symlink(target) if follows_last || !names.is_empty() => {
                    names.extend(reversed(target));
                    symlinks += 1;
                    at = if target.starts_with(b"/") { ROOT } else { at };
                }
                _ => at = next,
            }
        }
        Some(at)
    }

    /// Visits all below a directory in the order of [`crate::tree::walk`], each with its path from there and its inode.
    pub(super) fn walk<'a>(&'a self, top: usize, mut visit: impl FnMut(&'a [u8], usize)) {
        let mut pending = vec![top];
        while let Some(id) = pending.pop() {
            let Body::Directory(entries) = &self.nodes[id].body else { continue };
            for &entry in entries {
                visit(&self.nodes[entry].path[self.nodes[top].path.len()..], self.inode(entry));
            }
            pending.extend(entries);
        }
    }
}

/// The path without its last name, if that name is valid.
fn directory_of(path: &[u8]) -> Option<&[u8]> {
    let slash = path.iter().rposition(|&byte| byte == b'/')?;
    let name = &path[slash + 1..];
    let is_valid = !matches!(name, b"" | b"." | b"..") && !name.contains(&0);
    (is_valid && name.len() <= NAME_MAX && path.len() <= PATH_MAX).then(|| &path[..slash])
}
