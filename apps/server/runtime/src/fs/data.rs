//! The data directory: its hard links, modes and times across a start, and the files that an operator puts there.

use alloc::format;
use alloc::string::String;

use super::{Body, InodeId, MISSING, content};
use crate::abi::{AT_FDCWD, S_IFMT, S_IFREG};
use crate::kernel::Kernel;
use crate::protocol::{self as p, Record, mix, mix_bytes, put, records};
use crate::sys::ffi::Argument::Input;
use crate::sys::ffi::{FileCall, file_call};
use crate::sys::terminated;

/// Splits a path into that of its directory and its last name.
fn split_name(path: &[u8]) -> (&[u8], &[u8]) {
    let slash = path.iter().rposition(|&byte| byte == b'/');
    slash.map_or((&[], path), |at| (&path[..at], &path[at + 1..]))
}

impl Kernel {
    /// Follows a path from a directory. It neither asks the host nor follows symbolic links.
    fn below(&mut self, top: InodeId, path: &[u8]) -> Option<InodeId> {
        let mut names = path.split(|&byte| byte == b'/').filter(|name| !name.is_empty());
        names.try_fold(top, |parent, name| {
            self.fs.directory(parent).ok()?.entries.get(name).copied().filter(|&id| id != MISSING)
        })
    }

    /// Gives the names of each [`p::LINK`] one inode, before any file is copied.
    pub(super) fn join_links(&mut self, top: InodeId, layout: &[u8]) {
        let mut links = records(layout).filter(|it| it.kind == p::LINK).peekable();
        if links.peek().is_some() {
            // The import reports the directories that are unreadable.
            let _ = self.walk(top, |kernel, id, _| {
                if kernel.fs[id].is_directory() { kernel.complete(id) } else { Ok(()) }
            });
        }
        for link in links {
            let (first, other) = link.bytes.split_at(link.a as usize);
            let (directory, name) = split_name(other);
            let file = self.below(top, first).filter(|&id| self.fs[id].is_file());
            if let Some((file, parent)) = file.zip(self.below(top, directory)) {
                let _ = self.fs.set_entry(parent, name, file);
            }
        }
    }

    pub(super) fn apply_attributes(&mut self, top: InodeId, layout: &[u8]) {
        for record in records(layout).filter(|it| it.kind == p::ATTRIBUTES) {
            let Some(id) = self.below(top, record.bytes) else { continue };
            let inode = &mut self.fs[id];
            inode.modified = record.b;
            if record.a != 0 {
                inode.mode = inode.mode & S_IFMT | record.a as u32 & 0o7777;
            }
        }
    }

    pub(super) fn report_attributes(&mut self, id: InodeId, path: &[u8]) {
        let (mode, modified) = (self.fs[id].mode, self.fs[id].modified);
        put(&mut self.reply.others, p::ATTRIBUTES, mode.into(), modified, path);
    }

    /// Makes an exported file the content of an inode, if the node allows that. Exported files have relative paths.
    pub(super) fn adopt(&self, id: InodeId, path: &[u8]) -> bool {
        let link = || {
            file_call(FileCall::Link, [Input(&terminated(path)), Input(&content::host_path(id))])
        };
        self.program.adopts_files && !path.starts_with(b"/") && link().is_ok()
    }

    /// Executes [`p::PUT`].
    pub(crate) fn put_file(&mut self, file: Record<'_>, date_us: u64) {
        let (path, content) = file.bytes.split_at(file.b as usize);
        let mode = u32::try_from(file.a).ok();
        match self.replace_file(path, mode, content, date_us.saturating_mul(1_000)) {
            Ok(existed) => {
                self.reply.call_hash = mix_bytes(mix(self.reply.call_hash, file.a), file.bytes);
                put(&mut self.reply.others, p::PUT_RESULT, existed.into(), 0, &[]);
            }
            Err(why) => put(&mut self.reply.others, p::PUT_RESULT, 0, 0, why.as_bytes()),
        }
    }

    /// Acts like a rename over the old file, so open descriptors and other links keep the old content.
    fn replace_file(
        &mut self,
        path: &[u8],
        mode: Option<u32>,
        content: &[u8],
        now: u64,
    ) -> Result<bool, String> {
        let (parent, old) = self.place_in_data(path)?;
        let mode = mode.or(old.map(|id| self.fs[id].mode & 0o7777)).unwrap_or(0o600);
        let id = self.fs.create(S_IFREG | mode, Body::File { hash: 0 }, now);
        let name = split_name(path).1;
        let written = self.fs.write(id, 0, content, now);
        if written.and_then(|()| self.fs.set_entry(parent, name, id)).is_err() {
            self.fs.orphan(id);
            return Err("the server's disk is full. Free some space, or raise its limit".into());
        }
        self.fs[parent].modified = now;
        Ok(old.is_some())
    }

    /// The directory of a path, and the regular file that the path names.
    fn place_in_data(&mut self, path: &[u8]) -> Result<(InodeId, Option<InodeId>), String> {
        let data = self.program.data.clone();
        self.fs.is_host_hidden = true;
        let top = self.resolve(AT_FDCWD, &data, true).ok();
        self.fs.is_host_hidden = false;
        let mut parent = top.ok_or("the server has removed its data directory")?;
        let mut end = 0;
        for name in path.split(|&byte| byte == b'/').skip(1) {
            end += 1 + name.len();
            let (shown, is_last) = (String::from_utf8_lossy(&path[1..end]), end == path.len());
            let found = self.below(parent, name);
            match (found.map(|id| (id, &self.fs[id].body)), is_last) {
                (Some((_, Body::Symlink(target))), _) => {
                    return Err(format!(
                        "{shown} is a symbolic link to {}. Use a path within `data` that has no such link",
                        String::from_utf8_lossy(target)
                    ));
                }
                (Some((id, Body::Directory(_))), false) => parent = id,
                (_, false) => return Err(format!("`data` has no directory {shown}")),
                (Some((id, _)), true) if !self.fs[id].is_file() => {
                    return Err(format!("{shown} is not a regular file. Name the file to write"));
                }
                (_, true) => return Ok((parent, found)),
            }
        }
        Err("the path is empty".into())
    }
}
