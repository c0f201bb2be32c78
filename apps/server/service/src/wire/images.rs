//! The requests that upload and name images.

use super::{Put, Take};

/// The first version of the service that has images.
pub(crate) const IMAGES_FROM: u16 = 4;

/// The read that returns a node's [`Space`].
pub(crate) const FREE_SPACE: &[u8] = b"SRV\x01\x09";

/// The SHA-256 hash of an image's file.
pub(crate) type Hash = [u8; 32];

/// What a node knows about the space for an upload.
pub(crate) struct Space {
    /// The free bytes in `directory`.
    pub(crate) free: u64,
    /// Its `work_dir` or its data directory, whichever has less.
    pub(crate) directory: String,
    /// The bytes that it has of each image.
    pub(crate) stored: Vec<(Hash, u64)>,
}

impl Space {
    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.put_u64(self.free);
        to.put_bytes(self.directory.as_bytes());
        to.put_list(&self.stored, |to, (hash, bytes)| {
            to.extend(hash);
            to.put_u64(*bytes);
        });
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        Some(Self {
            free: from.u64()?,
            directory: from.text()?,
            stored: from.list(|from| Some((from.array()?, from.u64()?)))?,
        })
    }
}

/// What an upload is for. The cluster holds one upload of each kind.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Purpose {
    /// The server's root directory.
    Root,
    /// The content of `data` at the first start.
    Data,
}

/// Identifies an upload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct UploadId {
    pub(crate) purpose: Purpose,
    pub(crate) hash: Hash,
    pub(crate) size: u64,
}

impl UploadId {
    pub(super) fn put(&self, to: &mut Vec<u8>) {
        to.push(self.purpose as u8);
        to.extend(self.hash);
        to.put_u64(self.size);
    }

    pub(super) fn take(from: &mut &[u8]) -> Option<Self> {
        let purpose = *[Purpose::Root, Purpose::Data].get(usize::from(from.u8()?))?;
        Some(Self { purpose, hash: from.array()?, size: from.u64().filter(|&size| size > 0)? })
    }
}

/// The images of a start or a restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ImageNames {
    pub(crate) root: Hash,
    /// Only a first start has it.
    pub(crate) data: Option<Hash>,
}

impl ImageNames {
    pub(super) fn put(&self, to: &mut Vec<u8>) {
        to.extend(self.root);
        to.put_bytes(self.data.as_ref().map_or(&[], |hash| &hash[..]));
    }

    pub(super) fn take(from: &mut &[u8]) -> Option<Self> {
        let (root, data) = (from.array()?, from.sized()?);
        Some(Self { root, data: if data.is_empty() { None } else { Some(data.try_into().ok()?) } })
    }
}
