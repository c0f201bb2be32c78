//! Decides which files an operator's restart keeps, and refuses to lose others. It applies from version 3 on.

use std::path::Path;

use server_host::{Instance, Keep, Program};

use crate::or_exit;
use crate::supervisor::State;
use crate::wire::{Put, RestartOptions, Take};

/// The last exit of a server that did not follow its stop signal.
pub(crate) const KILLED: &str = "killed after the grace period";

/// The beginning of the refusal of a restart.
pub(crate) const NOT_RESTARTED: &str = "the server was not restarted. ";

pub(crate) const UNKNOWN: &str =
    "It was started before version 3 of the service, so the files that it has changed are unknown";

const HOW_TO_KEEP: &str = "To keep them, set `data` to a directory that contains all files to keep, and run \
                           `hovercraft-ctl settings apply`";

pub(crate) const HOW_TO_KEEP_LINKED: &str = "Scratch files count if a symbolic link in `data` leads to them. To keep \
                                             them, make the server move them into `data`";

/// The most paths in a refusal or a status.
const SHOWN_MAX: usize = 20;

/// The files outside `data` that the server has created, written or moved. A restart cannot keep them.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct OutsideData {
    /// The first 20 paths, each cut to 200 characters.
    pub paths: Vec<String>,
    /// The number of further files.
    pub omitted: u64,
}

impl OutsideData {
    /// The read that returns them. It is not part of the status, because it visits all the server's files.
    pub(crate) const REQUEST: &[u8] = b"SRV\x01\x08";

    pub(crate) fn new(all: &[String]) -> Self {
        let paths = all.iter().take(SHOWN_MAX).map(|path| format!("{path:.200}")).collect();
        Self { paths, omitted: all.len().saturating_sub(SHOWN_MAX) as u64 }
    }

    pub(crate) fn list(instance: &mut Instance, state: &State) -> Self {
        Self::new(&or_exit(instance.lost_files(state.program.data_path(), &[], &state.scratch())))
    }

    /// The paths, and a last line that counts the omitted ones.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let more = (self.omitted > 0).then(|| format!("and {} more", self.omitted));
        self.paths.iter().cloned().chain(more).collect()
    }

    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.put_list(&self.paths, |to, path| to.put_bytes(path.as_bytes()));
        to.put_u64(self.omitted);
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        Some(Self { paths: from.list(Take::text)?, omitted: from.u64()? })
    }
}

/// The plan for a server whose changed files are unknown. Either data directory may hold its data.
fn plan_unknown([old, new]: [&str; 2], options: &RestartOptions) -> Result<Keep, String> {
    let is_old = |path: &str| Path::new(path) == Path::new(old);
    if is_old(new) {
        let refusal = || format!("{UNKNOWN}. Add `--discard /` to keep only those in {old}");
        options.discards_all().then_some(Keep::Data).ok_or_else(refusal)
    } else if options.discards_all() && options.discard.iter().any(|path| is_old(path)) {
        Ok(Keep::NewData)
    } else {
        Err(format!(
            "{UNKNOWN}. `data` has changed from {old} to {new}, and a restart keeps only one of them.\n\
             To keep {old}, apply the old settings again and restart with `--discard /`. A second restart can then \
             move it.\n\
             To keep only what the server has in {new}, use `--discard / --discard {old}`"
        ))
    }
}

/// The replicated state of restarts.
#[derive(Debug, Default)]
pub(crate) struct Restarts {
    /// Whether every node's runtime can list the changed files. A start under version 3 guarantees that.
    pub(crate) knows_files: bool,
    /// The options of a restart in its grace period, unless it began before version 3.
    pub(crate) pending: Option<RestartOptions>,
    /// Why the last restart went back to the old server, or nothing.
    pub(crate) cancellation: String,
    /// The Unix time of the first start in microseconds, or 0 if that was before version 3.
    pub(crate) imported_us: u64,
}

impl State {
    /// The scratch directories. A server on the hosts' files has none.
    pub(crate) fn scratch(&self) -> Vec<&str> {
        self.program.scratch_paths().filter(|_| self.roots.running.is_some()).collect()
    }

    /// What a restart keeps, or else what it would lose without permission.
    pub(crate) fn plan(
        &self,
        instance: &mut Instance,
        new: &Program,
        options: &RestartOptions,
    ) -> Result<Keep, String> {
        let (old, new) = (self.program.data_path(), new.data_path());
        if !self.restarts.knows_files {
            return plan_unknown([old, new], options);
        }
        let mut count = |except: &[&str]| or_exit(instance.changed_files(except)).len();
        let mut has_files = |path| count(&[path]) < count(&[]);
        let moves = old == new || (has_files(old) && !has_files(new));
        let (keep, kept) = if moves { (Keep::Data, old) } else { (Keep::NewData, new) };
        let discarded = || options.discard.iter().map(String::as_str);
        let lost =
            or_exit(instance.lost_files(kept, &Vec::from_iter(discarded()), &self.scratch()));
        if !lost.is_empty() {
            let lost = OutsideData::new(&lost).lines().join("\n  ");
            let remedy =
                if self.roots.running.is_some() { HOW_TO_KEEP_LINKED } else { HOW_TO_KEEP };
            return Err(format!(
                "A restart keeps only {kept}, and would discard these files of the server:\n  {lost}\n\
                 {remedy}. To discard them, add `--discard PATH` for each file or directory"
            ));
        }
        let mut outside = |paths: &[&str]| or_exit(instance.changed_files(paths));
        // A path above the old data directory, such as /, is no permission to lose that directory.
        let named: Vec<_> =
            discarded().filter(|it| Path::new(it).starts_with(old)).chain([kept]).collect();
        if !moves && outside(&[&named[..], &[old]].concat()).len() < outside(&named).len() {
            return Err(format!(
                "The server has files in {new}, so a restart would discard those in its old data directory {old}. \
                 {HOW_TO_KEEP}. To discard them, add `--discard {old}`"
            ));
        }
        Ok(keep)
    }
}

impl Restarts {
    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.extend([self.knows_files, self.pending.is_some()].map(u8::from));
        self.pending.iter().for_each(|options| options.put(to));
        to.put_bytes(self.cancellation.as_bytes());
        to.put_u64(self.imported_us);
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        Some(Self {
            knows_files: from.u8()? != 0,
            pending: if from.u8()? == 0 { None } else { Some(RestartOptions::take(from)?) },
            cancellation: from.text()?,
            imported_us: from.u64()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_with_unknown_files_loses_its_data_directory_only_by_name() {
        let plan = |new: &str, discard: &[&str]| {
            let discard = discard.iter().map(|&it| it.to_owned()).collect();
            plan_unknown(
                ["/srv/old", new],
                &RestartOptions { discard, ..RestartOptions::default() },
            )
        };
        assert!(plan("/srv/old", &[]).is_err());
        assert_eq!(plan("/srv/old/", &["/"]), Ok(Keep::Data));
        for discard in [&[][..], &["/"], &["/", "/srv"], &["/srv/old"]] {
            assert!(
                plan("/srv/new", discard).unwrap_err().contains("`--discard / --discard /srv/old`")
            );
        }
        assert_eq!(plan("/srv/new", &["/", "/srv/old/"]), Ok(Keep::NewData));
    }
}
