//! Lists the files that the server has made its own. A restart depends on the list, so a change needs a new revision.

use alloc::vec;
use alloc::vec::Vec;

use super::{Body, MISSING, ROOT};
use crate::abi::AT_FDCWD;
use crate::kernel::Kernel;
use crate::protocol::{self as p, put};

impl Kernel {
    /// Executes [`p::LIST_CHANGED`]. It changes nothing that the server can observe.
    pub(crate) fn list_changed<'a>(&mut self, except: impl Iterator<Item = &'a [u8]>) {
        let mut skipped = vec![MISSING];
        self.fs.is_host_hidden = true;
        for path in except.filter(|path| path.starts_with(b"/")) {
            for follows in [false, true] {
                skipped.extend(self.resolve(AT_FDCWD, path, follows).ok());
            }
        }
        self.fs.is_host_hidden = false;
        let mut pending = vec![(ROOT, Vec::new(), false)];
        while let Some((id, path, is_in_changed)) = pending.pop() {
            if skipped.contains(&id) {
                continue;
            }
            let is_changed = is_in_changed || self.fs[id].is_changed;
            match &self.fs[id].body {
                Body::Directory(directory) => {
                    for (name, &id) in directory.entries.iter().rev() {
                        pending.push((id, [&path, &b"/"[..], name].concat(), is_changed));
                    }
                }
                Body::File { .. } | Body::HostFile(_) | Body::Symlink(_) if is_changed => {
                    put(&mut self.reply.others, p::PATH, 0, 0, &path);
                }
                _ => {}
            }
        }
    }
}
