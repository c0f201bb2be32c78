//! Decides which files an operator's restart keeps, and refuses to lose others. It applies from version 3 on.

use server_host::{Instance, Keep, Program, VOLATILE};

use crate::or_exit;
use crate::wire::{Put, RestartOptions, Take};

/// The last exit of a server that did not follow its stop signal.
pub(crate) const KILLED: &str = "killed after the grace period";

/// The most paths in a refusal.
const SHOWN_MAX: usize = 20;

/// The replicated state of restarts.
#[derive(Debug, Default)]
pub(crate) struct Restarts {
    /// Whether every node's runtime can list the changed files. A start under version 3 guarantees that.
    pub(crate) knows_files: bool,
    /// The options of a restart in its grace period, unless it began before version 3.
    pub(crate) pending: Option<RestartOptions>,
    /// Why the last restart went back to the old server, or nothing.
    pub(crate) cancellation: String,
}

impl Restarts {
    /// What a restart keeps, or else what it would lose without permission.
    pub(crate) fn plan(
        &self,
        instance: &mut Instance,
        [old, new]: [&Program; 2],
        options: &RestartOptions,
    ) -> Result<Keep, String> {
        let (old, new) = (old.data_path(), new.data_path());
        if !self.knows_files {
            return options.discards_all().then_some(Keep::NewData).ok_or_else(|| format!(
"It was started before version 3 of the service, so the files that it has changed are unknown. Add \
                     `--discard /` to keep only those in {new}"
));
        }
        let mut outside = |paths: &[&str]| or_exit(instance.changed_files(paths));
        let mut has_files = |path| outside(&[path]).len() < outside(&[]).len();
        let moves = old == new || (has_files(old) && !has_files(new));
        let (keep, kept) = if moves { (Keep::Data, old) } else { (Keep::NewData, new) };
        let allowed = options.discard.iter().map(String::as_str).chain(VOLATILE).chain([kept]);
        let lost = outside(&allowed.collect::<Vec<_>>());
        if lost.is_empty() {
            return Ok(keep);
        }
        let mut text =
            format!("A restart keeps only {kept}, and would discard these files of the server:\n");
        text.extend(lost.iter().take(SHOWN_MAX).map(|path| format!("  {path:.200}\n")));
        if lost.len() > SHOWN_MAX {
            text += &format!("  and {} more\n", lost.len() - SHOWN_MAX);
        }
        Err(text
            + "To keep them, set `data` to a directory that contains all files to keep, and run `hovercraft-ctl \
               settings apply`. To discard them, add `--discard PATH` for each file or directory")
    }

    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.extend([self.knows_files, self.pending.is_some()].map(u8::from));
        self.pending.iter().for_each(|options| options.put(to));
        to.put_bytes(self.cancellation.as_bytes());
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        Some(Self {
            knows_files: from.u8()? != 0,
            pending: if from.u8()? == 0 { None } else { Some(RestartOptions::take(from)?) },
            cancellation: from.text()?,
        })
    }
}
