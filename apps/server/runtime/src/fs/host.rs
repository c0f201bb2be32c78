//! The lower layer: copies host files into the file system, and reports what the server has seen of them (D1).

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::source::Metadata;
use super::{Body, InodeId, Lower, MISSING, content};
use crate::abi::{AT_FDCWD, EACCES, Result, S_IFDIR, S_IFLNK, S_IFMT, S_IFREG};
use crate::kernel::Kernel;
use crate::protocol::{self as p, EXPORT_DIRECTORY, is_zero, metadata_hash, mix, mix_bytes, put};
use crate::sys::ffi::Argument::{Input, Number};
use crate::sys::ffi::{FileCall, file_call};
use crate::sys::{self, must, terminated};
use crate::time::split;

impl Kernel {
    fn report(&mut self, path: &[u8], kind: u64, hash: u64) {
        self.reply.call_hash = mix(self.reply.call_hash, hash);
        if self.reply.has_facts {
            put(&mut self.reply.others, p::FACT, kind, hash, path);
        }
    }

    /// Creates the inode for a name in a host directory. Sockets, pipes and devices count as missing.
    pub(super) fn look_up_on_host(&mut self, lower: &Lower, name: &[u8]) -> InodeId {
        let path = [&lower.path, &b"/"[..], name].concat();
        let Metadata { mode, size, modified, target } =
            self.host_metadata(&path).unwrap_or_default();
        if !lower.hides_files || mode & S_IFMT == S_IFDIR {
            self.report(&path, p::FACT_METADATA, metadata_hash(mode, size, &target));
        }
        match mode & S_IFMT {
            S_IFDIR => {
                self.fs.create_directory(0o755, Some(Lower { path, ..*lower }), self.fs.started)
            }
            S_IFLNK if !lower.hides_files => {
                self.fs.create(S_IFLNK | 0o777, Body::Symlink(target), self.fs.started)
            }
            S_IFREG if !lower.hides_files => {
                let id = self.fs.create(S_IFREG | mode & 0o777, Body::HostFile(path), modified);
                self.fs[id].size = size;
                id
            }
            _ => MISSING,
        }
    }

    /// Looks up all names of a directory's lower layer. It fails if the node's user cannot read the host directory.
    pub(super) fn complete(&mut self, id: InodeId) -> Result<()> {
        let Some(Lower { path, hides_files: false }) = self.fs.directory(id)?.lower.clone() else {
            return Ok(());
        };
        let path = if path.is_empty() { b"/".to_vec() } else { path };
        let names = self.host_listing(&path);
        self.report(
            &path,
            p::FACT_LISTING,
            names.as_ref().map_or(0, |it| it.iter().fold(1, |hash, name| mix_bytes(hash, name))),
        );
        for name in names.ok_or(EACCES)? {
            self.look_up(id, &name)?;
        }
        let directory = self.fs.directory(id)?;
        (directory.lower, directory.absent) = Default::default();
        directory.covered.retain(|()| false);
        directory.entries.retain(|entry| entry != MISSING);
        Ok(())
    }

    /// Copies a host file into the work directory, so that a package upgrade changes nothing under the server.
    pub(crate) fn import(&mut self, id: InodeId) -> Result<()> {
        let Body::HostFile(path) = &self.fs[id].body else { return Ok(()) };
        let path = path.clone();
        let (mut size, mut hash, is_adopted) = (0, 1, self.adopt(id, &path));
        let copied = self.host_content(&path, |bytes| {
            (!is_adopted && !is_zero(bytes))
                .then(|| sys::write_at(content::host_fd(id), size, bytes));
            (size, hash) = (size + bytes.len() as u64, mix_bytes(hash, bytes));
        });
        if copied.is_none() {
            self.report(&path, p::FACT_CONTENT, 0);
            return Err(EACCES);
        }
        sys::truncate(content::host_fd(id), size);
        (self.fs[id].body, self.fs[id].size) = (Body::File { hash }, size);
        self.report(&path, p::FACT_CONTENT, hash);
        Ok(())
    }

    /// Calls `visit` for a directory and all below it, each with its path relative to the directory.
    pub(super) fn walk<E>(
        &mut self,
        top: InodeId,
        mut visit: impl FnMut(&mut Self, InodeId, &[u8]) -> core::result::Result<(), E>,
    ) -> core::result::Result<(), E> {
        let mut pending = vec![(top, Vec::new())];
        while let Some((id, path)) = pending.pop() {
            visit(self, id, &path)?;
            if let Ok(directory) = self.fs.directory(id) {
                let entries = directory.entries.iter().filter(|&(_, &id)| id != MISSING);
                pending.extend(entries.map(|(name, &id)| (id, [&path, &b"/"[..], name].concat())));
            }
        }
        Ok(())
    }

    /// The path of the data directory, if the host must not be asked for it. A node that has joined from a checkpoint
    /// may lack it. A symbolic link stays visible, because the server may use its target too.
    pub(super) fn hidden_data_path(&self) -> Option<Vec<u8>> {
        let data = &self.program.data;
        let path = &data[..=data.iter().rposition(|&byte| byte != b'/')?];
        let is_link = || self.host_metadata(path).is_some_and(|it| it.mode & S_IFMT == S_IFLNK);
        (self.program.data_source != p::DATA_FROM_HOST && !is_link()).then(|| path.to_vec())
    }

    fn hide_host_data(&mut self) -> Option<()> {
        let path = self.hidden_data_path()?;
        let (parent, name) = path.split_at(path.iter().rposition(|&byte| byte == b'/')? + 1);
        let parent = self.make_directories(parent).ok()?;
        let is_known = self.fs.directory(parent).ok()?.entries.contains_key(name);
        (!is_known).then(|| _ = self.fs.cover(parent, name, MISSING))
    }

    /// Makes the data directory the current one. At the first start it builds the file system.
    pub(crate) fn enter_data_directory(&mut self) -> core::result::Result<(), String> {
        let (data, is_first) = (self.program.data.clone(), self.fs.inodes.is_empty());
        let shown = String::from_utf8_lossy(&data);
        if is_first {
            self.fs.started = self.clock.date() / crate::time::SECOND * crate::time::SECOND;
            self.build_synthetic_files();
            self.hide_host_data();
        }
        let top = self
            .make_directories(&data)
            .ok()
            .filter(|&top| top != super::ROOT && data.starts_with(b"/"));
        let top = top.ok_or_else(|| {
            format!(
                "the data directory {shown} must be the absolute path of a directory other than /"
            )
        })?;
        self.processes[self.process].directory = top;
        if !is_first {
            return Ok(());
        }
        self.fs.inodes.iter_mut().for_each(|(&id, inode)| inode.is_changed = id == top);
        let path = match self.program.data_source {
            p::DATA_EXPORTED => Some(EXPORT_DIRECTORY.as_bytes().to_vec()),
            p::DATA_FROM_HOST if self.host_metadata(&data).is_some() => Some(data.clone()),
            p::DATA_FROM_HOST => {
                return Err(format!(
                    "the data directory {shown} does not exist. Create it, with the server's initial files"
                ));
            }
            _ => None,
        };
        let _ = self
            .fs
            .directory(top)
            .map(|it| it.lower = path.map(|path| Lower { path, hides_files: false }));
        let layout = core::mem::take(&mut self.program.layout);
        self.join_links(top, &layout);
        self.walk(top, |kernel, id, path| {
            let is_directory = kernel.fs[id].is_directory();
            if is_directory {
                kernel.fs[id].mode = S_IFDIR | 0o700;
            }
            let copied = if is_directory { kernel.complete(id) } else { kernel.import(id) };
            copied.map_err(|_| {
                format!("the node's user cannot read {shown}{}", String::from_utf8_lossy(path))
            })
        })?;
        self.apply_attributes(top, &layout);
        if self.has_image { self.protect_image(top) } else { Ok(()) }
    }

    /// Writes the data directory as an ordinary tree, from which another runtime starts.
    pub(crate) fn export_data(&mut self) {
        self.end_server(0);
        let made = |path: &[u8]| {
            file_call(FileCall::MakeDirectory, [Input(&terminated(path)), Number(0o700)])
        };
        let Ok(top) = self.resolve(AT_FDCWD, &self.program.data.clone(), true) else {
            must("export the data directory", made(EXPORT_DIRECTORY.as_bytes()));
            return;
        };
        let exported = self.walk(top, |kernel, id, path| {
            let _ = kernel.import(id).and(kernel.complete(id));
            kernel.report_attributes(id, path);
            let (inode, path) =
                (&kernel.fs[id], terminated(&[EXPORT_DIRECTORY.as_bytes(), path].concat()));
            match &inode.body {
                Body::Directory(_) => made(&path),
                Body::Symlink(target) => {
                    file_call(FileCall::Symlink, [Input(&terminated(target)), Input(&path)])
                }
                Body::File { .. } => {
                    let time = [split(inode.modified, 1)[0], 0].map(u64::to_le_bytes);
                    file_call(FileCall::Link, [Input(&content::host_path(id)), Input(&path)])?;
                    file_call(
                        FileCall::Chmod,
                        [Input(&path), Number((inode.mode & 0o777 | 0o600).into())],
                    )?;
                    file_call(
                        FileCall::SetTimes,
                        [Input(&path), Input([time; 2].as_flattened().as_flattened())],
                    )
                }
                _ => Ok(0),
            }
            .map(drop)
        });
        must("export the data directory", exported);
    }
}
