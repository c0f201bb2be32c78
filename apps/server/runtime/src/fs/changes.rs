//! Lists the files that the server has made its own. A restart depends on the list, so a change needs a new revision.

use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;

use super::paths::LINKS_MAX;
use super::{Body, FileSystem, InodeId, MISSING, ROOT};
use crate::abi::AT_FDCWD;
use crate::kernel::Kernel;
use crate::protocol::{self as p, put, records};

impl FileSystem {
    /// Resolves the target of a link in the directory `at`, and adds the links on the way to `passed`. Unlike
    /// [`Kernel::resolve`], it never creates an inode, not even in /proc/self/fd.
    fn follow(&self, mut at: InodeId, target: &[u8], passed: &mut Vec<InodeId>) -> Option<InodeId> {
        if target.starts_with(b"/") {
            at = ROOT;
        }
        for name in target.split(|&byte| byte == b'/') {
            let Body::Directory(directory) = &self[at].body else { return None };
            let id = match name {
                b"" | b"." => at,
                b".." => directory.parent,
                _ => directory.entries.get(name).copied().filter(|&id| id != MISSING)?,
            };
            at = match &self[id].body {
                Body::Symlink(_) if passed.len() >= LINKS_MAX as usize => return None,
                Body::Symlink(target) => {
                    passed.push(id);
                    self.follow(at, target, passed)?
                }
                _ => id,
            };
        }
        Some(at)
    }

    /// What the symbolic links below these directories lead to or through. The links below those targets count too.
    fn linked_from(&self, mut pending: Vec<InodeId>) -> BTreeSet<InodeId> {
        let (mut linked, mut visited) = (BTreeSet::new(), BTreeSet::new());
        while let Some(id) = pending.pop() {
            let Body::Directory(directory) = &self[id].body else { continue };
            if !visited.insert(id) {
                continue;
            }
            for (_, &entry) in directory.entries.iter().filter(|&(_, &entry)| entry != MISSING) {
                match &self[entry].body {
                    Body::Directory(_) => pending.push(entry),
                    Body::Symlink(target) => {
                        let mut passed = Vec::new();
                        let end = self.follow(id, target, &mut passed);
                        linked.extend(passed.into_iter().chain(end));
                        pending.extend(end);
                    }
                    _ => {}
                }
            }
        }
        linked
    }
}

impl Kernel {
    /// Executes [`p::LIST_CHANGED`]. It changes nothing that the server can observe.
    pub(crate) fn list_changed(&mut self, message: &[u8]) {
        let (mut skipped, mut scratch, mut kept) = (vec![MISSING], Vec::new(), Vec::new());
        self.fs.is_host_hidden = true;
        for record in records(message).filter(|record| record.bytes.starts_with(b"/")) {
            let list = match record.kind {
                p::SCRATCH => &mut scratch,
                p::DATA_DIRECTORY => &mut kept,
                _ => &mut skipped,
            };
            for follows in [false, true] {
                list.extend(self.resolve(AT_FDCWD, record.bytes, follows).ok());
            }
        }
        self.fs.is_host_hidden = false;
        skipped.extend(&kept);
        let linked = if scratch.is_empty() { BTreeSet::new() } else { self.fs.linked_from(kept) };
        let mut pending = vec![(ROOT, Vec::new(), [false; 3])];
        while let Some((id, path, [is_in_changed, is_in_scratch, is_in_linked])) = pending.pop() {
            if skipped.contains(&id) {
                continue;
            }
            let is_changed = is_in_changed || self.fs[id].is_changed;
            let is_scratch = is_in_scratch || scratch.contains(&id);
            let is_linked = is_in_linked || linked.contains(&id);
            let is_listed = is_changed && (is_linked || !is_scratch);
            match &self.fs[id].body {
                Body::Directory(directory) => {
                    for (name, &id) in directory.entries.iter().rev() {
                        let path = [&path, &b"/"[..], name].concat();
                        pending.push((id, path, [is_changed, is_scratch, is_linked]));
                    }
                }
                Body::File { .. } | Body::HostFile(_) | Body::Symlink(_) if is_listed => {
                    put(&mut self.reply.others, p::PATH, 0, 0, &path);
                }
                _ => {}
            }
        }
    }
}
