//! Copies the host's data directory for a first start, in the form that a restart leaves.
//!
//! The runtime could ask for each file itself. That costs two round trips per file, each of which waits for the
//! scheduler of a busy machine.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::protocol::{self as p, is_zero, put, records};
use crate::query::read_chunks;
use crate::tree::{FACT_LINKS, FACT_TIMES, Item, below, traverse, whole};
use crate::{Answer, Attributes, Query};

/// Copies `data` to `to` from the answers of `ask`, and returns the records for the runtime's start. Files whose times
/// are not kept get that of the start.
pub(crate) fn stage(
    [data, to]: [&Path; 2],
    keeps: Attributes,
    date_us: u64,
    mut ask: impl FnMut(&Query) -> io::Result<Answer>,
) -> io::Result<Vec<u8>> {
    let mut kept =
        |kind, is_kept| whole(if is_kept { ask(&Query::new(data, kind))? } else { None });
    let (links, times) = (kept(FACT_LINKS, keeps.links)?, kept(FACT_TIMES, keeps.times)?);
    let pairs = records(&links).filter_map(|it| it.bytes.split_at_checked(it.a.try_into().ok()?));
    let first_names: BTreeMap<_, _> = pairs.map(|(first, other)| (other, first)).collect();
    let (started, mut layout) = (Duration::from_secs(date_us / 1_000_000), Vec::new());
    traverse(data, ask, |path, item| {
        let copy = below(to, path);
        match item {
            Item::Directory(Some(_)) => fs::create_dir(copy),
            Item::Directory(None) if path.is_empty() && !data.exists() => Err(io::Error::other(
                "it does not exist. Create it, with the server's initial files",
            )),
            Item::Directory(None) | Item::File(_, None) => Err(io::Error::other(format!(
                "the node's user cannot read {}",
                below(data, path).display()
            ))),
            Item::File(..) if first_names.contains_key(path) => Ok(()),
            Item::File(mode, Some(content)) => {
                // The runtime must be able to write its copy.
                if mode & 0o600 != 0o600 {
                    let record = (u64::from(mode & 0o170_777), started.as_secs() * 1_000_000_000);
                    put(&mut layout, p::ATTRIBUTES, record.0, record.1, path);
                }
                let file = write_sparse(&copy, content)?;
                file.set_permissions(Permissions::from_mode(mode & 0o777 | 0o600))?;
                file.set_modified(SystemTime::UNIX_EPOCH + started)
            }
            Item::Symlink(target) => symlink(OsStr::from_bytes(target), copy),
        }
    })?;
    for (other, first) in first_names {
        fs::hard_link(below(to, first), below(to, other))?;
    }
    put(&mut layout, p::ADOPT, 0, 0, &[]);
    Ok([layout, links, times].concat())
}

fn write_sparse(path: &Path, content: impl io::Read) -> io::Result<File> {
    let (file, mut len) = (File::create_new(path)?, 0);
    read_chunks(content, |chunk| {
        let offset = len;
        len += chunk.len() as u64;
        if is_zero(chunk) { file.set_len(len) } else { file.write_all_at(chunk, offset) }
    })?;
    Ok(file)
}
