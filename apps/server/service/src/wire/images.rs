//! The requests that upload and name images.

use super::{Put, Take};

/// The first version of the service that has images.
pub(crate) const IMAGES_FROM: u16 = 4;

/// The read that returns the free bytes in a node's `work_dir`.
pub(crate) const FREE_SPACE: &[u8] = b"SRV\x01\x09";

/// The SHA-256 hash of an image's file.
pub(crate) type Hash = [u8; 32];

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
