//! Every read of the host's files. The node answers if it has offered to, so that a replay gets the same answers.

use alloc::vec;
use alloc::vec::Vec;

use crate::abi::O_NONBLOCK;
use crate::kernel::Kernel;
use crate::protocol::{self as p, CHUNK, put, word};
use crate::sys::ffi::Argument::{Input, Number, Output};
use crate::sys::ffi::{self, FileCall, file_call};
use crate::sys::{self, File, must, terminated};

/// What a path names, without following a symbolic link.
#[derive(Debug, Default)]
pub(super) struct Metadata {
    pub(super) mode: u32,
    pub(super) size: u64,
    pub(super) modified: u64,
    pub(super) target: Vec<u8>,
}

fn receive(mut bytes: &mut [u8]) {
    while !bytes.is_empty() {
        match file_call(FileCall::Read, [Number(0), Output(bytes)]) {
            Ok(len @ 1..) => bytes = &mut bytes[len as usize..],
            _ => ffi::exit(1),
        }
    }
}

/// Passes each chunk of the answer to `take`. See [`p::QUERY`].
fn ask(kind: u64, path: &[u8], mut take: impl FnMut(&[u8])) -> Option<()> {
    let mut bytes = ((21 + path.len()) as u32).to_le_bytes().to_vec();
    put(&mut bytes, p::QUERY, kind, 0, path);
    if sys::write_all(1, &bytes).is_err() {
        ffi::exit(1);
    }
    loop {
        let mut len = [0; 8];
        receive(&mut len);
        match word(&len) {
            p::UNREADABLE => return None,
            0 => return Some(()),
            len => bytes.resize(len as usize, 0),
        }
        receive(&mut bytes);
        take(&bytes);
    }
}

fn ask_whole(kind: u64, path: &[u8]) -> Option<Vec<u8>> {
    let mut answer = Vec::new();
    ask(kind, path, |chunk| answer.extend_from_slice(chunk)).map(|()| answer)
}

impl Kernel {
    /// A relative path is in the exported data directory, which follows from the log.
    fn asks_node(&self, path: &[u8]) -> bool {
        self.reply.has_queries && path.starts_with(b"/")
    }

    pub(super) fn host_metadata(&self, path: &[u8]) -> Option<Metadata> {
        if self.asks_node(path) {
            let answer = ask_whole(p::FACT_METADATA, path)?;
            let (mode, size) = (word(&answer) as u32, word(&answer[8..]));
            let target = answer[16..].to_vec();
            return Some(Metadata { mode, size, modified: self.fs.started, target });
        }
        let ((mode, size, modified), mut target) = (sys::status(path)?, [0; 4_096]);
        let len = file_call(FileCall::ReadLink, [Input(&terminated(path)), Output(&mut target)]);
        // Only the times of an exported data directory are equal on all nodes.
        let modified = if path.starts_with(b"/") { self.fs.started } else { modified };
        Some(Metadata {
            mode,
            size,
            modified,
            target: target[..len.unwrap_or(0) as usize].to_vec(),
        })
    }

    /// The sorted names in a directory.
    pub(super) fn host_listing(&self, path: &[u8]) -> Option<Vec<Vec<u8>>> {
        if !self.asks_node(path) {
            return sys::list(path);
        }
        Some(p::names(&ask_whole(p::FACT_LISTING, path)?).map(<[u8]>::to_vec).collect())
    }

    /// Passes each chunk of a file to `take`.
    pub(super) fn host_content(&self, path: &[u8], mut take: impl FnMut(&[u8])) -> Option<()> {
        if self.asks_node(path) {
            return ask(p::FACT_CONTENT, path, take);
        }
        let file = sys::if_readable(File::open(path, O_NONBLOCK))?;
        let (mut chunk, mut offset) = (vec![0; CHUNK], 0);
        while let len @ 1.. = must("read a host file", sys::read_at(file.0, offset, &mut chunk)) {
            take(&chunk[..len as usize]);
            offset += len;
        }
        Some(())
    }
}
