//! Trial starts. They run beside the real server, and only their result enters the log.
//!
//! The trial of a restart rehearses it on a copy of the running server. The copy gets the stop signal, and the new
//! program starts on the data that the copy leaves.

use std::time::{Duration, SystemTime};

use server_host::image::Image;
use server_host::{Checkpoint, Error, Keep, Manifest, Offline, Options, Program, Rules};

use crate::images::Named;
use crate::restart::{NOT_RESTARTED, OutsideData};
use crate::wire::Intent;
use crate::{Env, Server, program};

const NO_PERMIT: &str = "no operator has permitted this trial. Run `hovercraft-ctl server restart` of release 0.3.0 or \
                         later, with a client key that has `may: operate`. Repeat it if this node has just restarted";

pub(crate) enum Trial {
    /// A first start on the hosts' files. Only version 3 of the service accepts one hash for the data directory.
    Start {
        hashes_tree: bool,
    },
    StartOnImage {
        root: Image,
        data: Option<Image>,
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
    /// The images of the old server and of the new one.
    images: [Option<Image>; 2],
}

fn on_image(program: &Program) -> Program {
    let mut program = program.clone();
    program.platform.rules = Rules::Image;
    program
}

impl Trial {
    /// Whether the old server or the new one reads the host's files.
    pub(crate) fn reads_host(&self) -> bool {
        match self {
            Self::Start { .. } => true,
            Self::StartOnImage { .. } => false,
            Self::Restart(rehearsal) => rehearsal.images[0].is_none(),
        }
    }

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
            Self::StartOnImage { root, data } => {
                root.probe(&on_image(program), data.as_ref(), options)?;
                (Manifest::without_files(), Vec::new())
            }
            Self::Restart(rehearsal) => {
                let Rehearsal { mut checkpoint, log_time_us, intent, keep, imported, images } =
                    *rehearsal;
                let ([old, new], mut options) = (images, options.clone());
                old.iter().for_each(|image| options.use_image(image));
                let mut copy = Offline::restore(&mut checkpoint, &options, true)?;
                drop(checkpoint);
                copy.stop(
                    log_time_us,
                    intent.options.signal,
                    Duration::from_micros(intent.grace_us),
                )?;
                if let Some(image) = new {
                    let discarded = old.is_none().then_some(&intent.options.discard[..]);
                    copy.probe_image(&on_image(program), keep, &image, discarded)?;
                    (Manifest::without_files(), Vec::new())
                } else {
                    copy.probe_restart(program, keep, imported)?
                }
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
        let names = intent.as_ref().and_then(|it| it.images);
        let needs_permit = env.version() >= 3 && (self.supervisor.is_some() || names.is_some());
        if needs_permit && !self.local.use_permit(token) {
            return Err(NO_PERMIT.to_owned());
        }
        let prefix = if self.supervisor.is_some() { NOT_RESTARTED } else { "" };
        let Named { root, data } =
            self.named(env, names).map_err(|why| format!("{prefix}{why}"))?;
        let root = root.and_then(|it| it.image().cloned());
        let Some(supervisor) = &self.supervisor else {
            let on_host = Trial::Start { hashes_tree: intent.is_some() };
            return Ok(root.map_or(on_host, |root| Trial::StartOnImage { root, data }));
        };
        let (state, intent) = (&supervisor.state, intent.unwrap_or_default());
        let instance = &mut *supervisor.instance.borrow_mut();
        let (new, old_image) = (program(&env.settings().server), state.roots.image().cloned());
        let planned = (env.version() >= 3).then(|| state.plan(instance, &new, &intent.options));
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
            images: [old_image.clone(), root.or(old_image)],
        })))
    }
}
