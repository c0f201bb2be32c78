//! Trial starts. They run beside the real server, and only their result enters the log.
//!
//! The trial of a restart rehearses it on a copy of the running server. The copy gets the stop signal, and the new
//! program starts on the data that the copy leaves.

use std::time::{Duration, SystemTime};

use server_host::{Checkpoint, Error, Keep, Manifest, Offline, Options, Program};

use crate::restart::{NOT_RESTARTED, OutsideData};
use crate::wire::Intent;
use crate::{Env, Server, program};

const NO_PERMIT: &str = "no operator has permitted this trial. Run `hovercraft-ctl server restart` of release 0.3.0 or \
                         later, with a client key that has `may: operate`. Repeat it if this node has just restarted";

pub(crate) enum Trial {
    /// A first start. Only version 3 of the service accepts one hash for the data directory.
    Start {
        hashes_tree: bool,
    },
    Restart(Box<Rehearsal>),
}

pub(crate) struct Rehearsal {
    checkpoint: Checkpoint,
    log_time_us: u64,
    intent: Intent,
    keep: Keep,
    /// When the cluster took the data from the hosts.
    imported: SystemTime,
}

impl Trial {
    /// Returns the host files that the server needs, and the edits in the host's data directory that it ignores.
    pub(crate) fn run(
        self,
        program: &Program,
        options: &Options,
    ) -> Result<(Manifest, OutsideData), Error> {
        let (manifest, edited) = match self {
            Self::Start { hashes_tree: true } => {
                (Manifest::probe_tree(program, options)?, Vec::new())
            }
            Self::Start { hashes_tree: false } => (Manifest::probe(program, options)?, Vec::new()),
            Self::Restart(rehearsal) => {
                let Rehearsal { mut checkpoint, log_time_us, intent, keep, imported } = *rehearsal;
                let mut copy = Offline::restore(&mut checkpoint, options, true)?;
                drop(checkpoint);
                copy.stop(
                    log_time_us,
                    intent.options.signal,
                    Duration::from_micros(intent.grace_us),
                )?;
                copy.probe_restart(program, keep, imported)?
            }
        };
        let edited = Vec::from_iter(edited.iter().map(|path| path.display().to_string()));
        Ok((manifest, OutsideData::new(&edited)))
    }
}

impl Server {
    /// Prepares the trial of a start, or of a restart if the server has started. Tools of release 0.2.0 send no intent.
    pub(crate) fn trial(
        &self,
        env: &Env,
        token: u64,
        intent: Option<Intent>,
    ) -> Result<Trial, String> {
        let Some(supervisor) = &self.supervisor else {
            return Ok(Trial::Start { hashes_tree: intent.is_some() });
        };
        if env.version() >= 3 && !self.local.use_permit(token) {
            return Err(NO_PERMIT.to_owned());
        }
        let (state, intent) = (&supervisor.state, intent.unwrap_or_default());
        let instance = &mut *supervisor.instance.borrow_mut();
        let programs = [&state.program, &program(&env.settings().server)];
        let planned =
            (env.version() >= 3).then(|| state.restarts.plan(instance, programs, &intent.options));
        let keep =
            planned.unwrap_or(Ok(Keep::Data)).map_err(|why| format!("{NOT_RESTARTED}{why}"))?;
        let last_start_us =
            state.date_us(env).saturating_sub(env.log_time_us().saturating_sub(state.started_us));
        let imported_us =
            Some(state.restarts.imported_us).filter(|&us| us != 0).unwrap_or(last_start_us);
        Ok(Trial::Restart(Box::new(Rehearsal {
            checkpoint: instance.checkpoint().map_err(|error| error.to_string())?,
            log_time_us: env.log_time_us(),
            intent,
            keep,
            imported: SystemTime::UNIX_EPOCH + Duration::from_micros(imported_us),
        })))
    }
}
