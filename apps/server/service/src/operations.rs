//! Executes an operator's signals and changes of files.

use std::path::Path;

use server_host::Input;
use tracing::info;

use crate::images::NEEDS_START;
use crate::restart::UNKNOWN;
use crate::supervisor::Supervisor;
use crate::wire::{IMAGES_FROM, Operation, Phase};
use crate::{Env, Server, or_exit};

/// Earlier versions of the service have this text in their replies, which are replicated.
const NOT_STARTED: &str = "the server has not started. Start hovercraft-proxy first";

pub(crate) const NEEDS_OPERATOR: &str = "this command needs a client key with `may: operate`, also beside the cluster \
                                         key. List one in cluster.ron, run `hovercraft-ctl clients apply`, and name it \
                                         in HOVERCRAFT_KEY";

/// The names that lead from the data directory to a file. The runtime's host checks each of them.
fn names<'a>(path: &'a str, data: &str, elsewhere: &str) -> Result<Vec<&'a str>, String> {
    let mut names: Vec<_> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    if path.starts_with('/') {
        if !Path::new(path).starts_with(data) {
            return Err(format!(
                "{path:.300} is not within `data`, which is {data}. Change other files {elsewhere}"
            ));
        }
        names.drain(..Path::new(data).components().count().saturating_sub(1));
    }
    if names.is_empty() || path.ends_with('/') || path.ends_with("/.") {
        return Err(format!("{path:.300?} lacks the name of the file"));
    }
    Ok(names)
}

impl Supervisor {
    fn signal(&mut self, signal: u8) -> Result<(), String> {
        if !(1..=64).contains(&signal) {
            return Err(format!("{signal} is not a signal. Use a number from 1 to 64"));
        }
        if self.phase() == Phase::Waiting {
            return Err("the server has exited, and waits for its next start. See `hovercraft-ctl server status`".into());
        }
        self.push(Input::Signal(signal));
        Ok(())
    }

    fn put(
        &mut self,
        env: &Env,
        path: &str,
        mode: Option<u32>,
        content: &[u8],
    ) -> Result<bool, String> {
        if !self.state.restarts.knows_files {
            return Err(format!(
                "the server cannot take files. {UNKNOWN}. Run `hovercraft-ctl server restart` first"
            ));
        }
        if let Some(mode) = mode.filter(|&mode| mode > 0o777) {
            return Err(format!("the mode {mode:o} is above 777"));
        }
        let elsewhere =
            if self.state.roots.running.is_some() { "in the image" } else { "on the hosts" };
        let (names, date_us) =
            (names(path, self.state.program.data_path(), elsewhere)?, self.state.date_us(env));
        or_exit(self.instance.get_mut().put_file(&names, mode, content, date_us))
    }
}

impl Server {
    /// Returns the body of the reply. The caller runs the server afterwards.
    pub(crate) fn operate(
        &mut self,
        env: &Env,
        operation: &Operation<'_>,
    ) -> Result<Vec<u8>, String> {
        match (operation, &mut self.supervisor) {
            (&Operation::PermitTrial(token), _) => {
                self.local.permit_trial(token);
                Ok(Vec::new())
            }
            (&Operation::Upload { id, offset, bytes }, _) => {
                self.upload(id, offset, bytes).map(|stored| stored.to_be_bytes().to_vec())
            }
            (_, None) if env.version() >= IMAGES_FROM => Err(NEEDS_START.to_owned()),
            (_, None) => Err(NOT_STARTED.to_owned()),
            (&Operation::Signal(signal), Some(supervisor)) => {
                supervisor.signal(signal)?;
                info!(index = env.index(), signal, "an operator sends the server a signal");
                Ok(Vec::new())
            }
            (&Operation::Put { path, mode, content }, Some(supervisor)) => {
                let existed = supervisor.put(env, path, mode, content)?;
                info!(index = env.index(), ?path, "an operator has written a file of the server");
                Ok(vec![existed.into()])
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_relative_to_the_data_directory_or_within_it() {
        for path in ["a/b", "./a//b", "/srv/db/a/b", "//srv/./db/a/./b"] {
            assert_eq!(names(path, "/srv/db/", ""), Ok(vec!["a", "b"]), "{path}");
        }
        for path in ["", ".", "a/", "a/.", "/srv/db", "/srv/dbx/a", "/etc/passwd", "/srv/x/../db/a"]
        {
            assert!(names(path, "/srv/db", "").is_err(), "{path}");
        }
    }
}
