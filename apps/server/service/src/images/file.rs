//! This node's copy of one image.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use server_host::image::Image;
use sha2::{Digest, Sha256};

use crate::wire::Hash;

/// The bytes that a restore copies at once.
const BUFFER: usize = 256 << 10;

/// The replicated facts of an image.
#[derive(Clone, Copy)]
pub(crate) struct Header {
    pub(super) hash: Hash,
    pub(super) size: u64,
    /// The number of bytes that have arrived, and their hash.
    pub(super) stored: u64,
    pub(super) checksum: Hash,
}

/// A file that is removed when it is dropped.
struct Temporary {
    file: File,
    path: PathBuf,
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// An image, or the part of it that has arrived. Clones share the file.
#[derive(Clone)]
pub(crate) struct ImageFile {
    temporary: Arc<Temporary>,
    hash: Hash,
    size: u64,
    stored: u64,
    /// It has the bytes as they came from the log, so a fault of this node's disk does not affect it.
    hasher: Sha256,
    image: Option<Image>,
}

impl ImageFile {
    pub(super) fn create(directory: &Path, hash: Hash, size: u64) -> io::Result<Self> {
        let path = directory.join(format!("image-{:016x}", rand::random::<u64>()));
        let temporary = Arc::new(Temporary { file: File::create_new(&path)?, path });
        Ok(Self { temporary, hash, size, stored: 0, hasher: Sha256::new(), image: None })
    }

    pub(crate) fn hash(&self) -> Hash {
        self.hash
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn stored(&self) -> u64 {
        self.stored
    }

    /// It is `None` until the file is complete and valid (G1).
    pub(crate) fn image(&self) -> Option<&Image> {
        self.image.as_ref()
    }

    pub(super) fn header(&self) -> Header {
        let Self { hash, size, stored, .. } = *self;
        Header { hash, size, stored, checksum: self.hasher.clone().finalize().into() }
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.temporary.file.write_all_at(bytes, self.stored)?;
        self.hasher.update(bytes);
        self.stored += bytes.len() as u64;
        Ok(())
    }

    /// Opens a complete file if it is the named image. That is equal on all nodes, and an error is local to this one.
    pub(super) fn open_if_complete(&mut self) -> io::Result<()> {
        if self.stored < self.size || self.header().checksum != self.hash {
            return Ok(());
        }
        match Image::open(&self.temporary.path) {
            Ok(image) if image.hash() == self.hash => self.image = Some(image),
            Ok(_) => return Err(self.changed()),
            // The reader fails if the cause is this node's disk.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                io::copy(&mut self.reader(), &mut io::sink())?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn changed(&self) -> io::Error {
        let path = self.temporary.path.display();
        io::Error::other(format!("{path} has changed on this node's disk. Restart the node"))
    }

    /// Reads the bytes that have arrived so far (G3). It fails at their end if the disk has returned others.
    pub(crate) fn reader(&self) -> impl Read + Send + use<> {
        Reader { source: self.clone(), offset: 0, hasher: Sha256::new() }
    }

    /// Returns `None` if the snapshot ends early or has other bytes. An error is local to this node.
    pub(super) fn restore(
        header: &Header,
        snapshot: &mut dyn Read,
        directory: &Path,
    ) -> io::Result<Option<Self>> {
        let mut file = Self::create(directory, header.hash, header.size)?;
        let (mut rest, mut buffer) = (snapshot.take(header.stored), vec![0; BUFFER]);
        while let Ok(len @ 1..) = rest.read(&mut buffer) {
            file.append(&buffer[..len])?;
        }
        file.open_if_complete()?;
        let is_valid = (file.stored, file.header().checksum) == (header.stored, header.checksum)
            && file.image.is_some() == (file.stored == file.size);
        Ok(is_valid.then_some(file))
    }
}

struct Reader {
    source: ImageFile,
    offset: u64,
    hasher: Sha256,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let rest = usize::try_from(self.source.stored - self.offset).unwrap_or(usize::MAX);
        let len = rest.min(buffer.len());
        self.source.temporary.file.read_exact_at(&mut buffer[..len], self.offset)?;
        self.hasher.update(&buffer[..len]);
        self.offset += len as u64;
        if len == rest && self.hasher.clone().finalize()[..] != self.source.header().checksum {
            return Err(self.source.changed());
        }
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use app_common::directory::Directory;

    use super::*;

    /// A directory, and the bytes and the hash of an image.
    fn sample() -> (Directory, Vec<u8>, Hash) {
        let directory = Directory::new(&std::env::temp_dir(), "hovercraft-images-").unwrap();
        let [tree, packed] = ["tree", "packed"].map(|name| directory.path().join(name));
        fs::create_dir(&tree).unwrap();
        fs::write(tree.join("file"), "content").unwrap();
        let hash = Image::pack(tree, &packed).unwrap().hash();
        (directory, fs::read(packed).unwrap(), hash)
    }

    fn upload(directory: &Directory, hash: Hash, bytes: &[u8]) -> ImageFile {
        let mut file = ImageFile::create(directory.path(), hash, bytes.len() as u64).unwrap();
        file.append(bytes).unwrap();
        file
    }

    #[test]
    fn g1_only_a_valid_image_with_the_named_hash_opens() {
        let (directory, bytes, hash) = sample();
        let text: (Hash, &[u8]) = (Sha256::digest(b"text").into(), b"text");
        for ((hash, bytes), opens) in
            [((hash, &*bytes), true), (([0; 32], &bytes), false), (text, false)]
        {
            let mut file = upload(&directory, hash, bytes);
            file.open_if_complete().unwrap();
            assert_eq!(file.image().is_some(), opens);
        }
    }

    #[test]
    fn a_fault_of_the_disk_is_a_local_error_and_enters_no_snapshot() {
        let (directory, bytes, hash) = sample();
        let mut file = upload(&directory, hash, &bytes);
        file.temporary.file.write_all_at(b"X", 25).unwrap();
        assert!(file.open_if_complete().unwrap_err().to_string().contains("has changed"));
        assert!(file.reader().read_to_end(&mut Vec::new()).is_err());
    }

    #[test]
    fn g3_a_snapshot_restores_a_partial_upload_unless_it_is_damaged() {
        let (directory, bytes, hash) = sample();
        let mut file = ImageFile::create(directory.path(), hash, bytes.len() as u64).unwrap();
        file.append(&bytes[..30]).unwrap();
        let (header, mut reader, mut saved) = (file.header(), file.reader(), Vec::new());
        file.append(&bytes[30..]).unwrap();
        reader.read_to_end(&mut saved).unwrap();
        let restore =
            |mut from: &[u8]| ImageFile::restore(&header, &mut from, directory.path()).unwrap();
        assert!(restore(&saved[..29]).is_none() && restore(&bytes[1..]).is_none());
        let mut restored = restore(&saved).unwrap();
        restored.append(&bytes[30..]).unwrap();
        restored.open_if_complete().unwrap();
        assert_eq!(restored.image().map(Image::hash), Some(hash));
    }
}
