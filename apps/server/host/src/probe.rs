//! Starts a server on trial.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, SystemTime};

use crate::image::Image;
use crate::{Attributes, Cpu, Error, Exit, Instance, Options, Origin, Program};

/// The longest trial start, on the server's clock and on the real one.
pub(crate) const PATIENCE: Duration = Duration::from_secs(300);

/// With a fixed seed, equal machines see the same files.
pub(crate) fn trial_origin(keeps: Option<Attributes>) -> Origin {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let origin = Origin::new([0; 32], now.as_secs() * 1_000_000, 0, Cpu::of_host());
    Origin { keeps, ..origin }
}

/// Ends an instance after [`PATIENCE`], unless the result is dropped first.
pub(crate) fn watch(instance: &Instance) -> Sender<()> {
    let ((running, ended), interrupter) = (mpsc::channel(), instance.interrupter());
    thread::spawn(move || {
        if ended.recv_timeout(PATIENCE) == Err(RecvTimeoutError::Timeout) {
            interrupter.interrupt();
        }
    });
    running
}

/// Runs a trial instance that was just loaded, until it listens on all its ports. `observe` sees each step.
pub(crate) fn await_listening(
    mut instance: Instance,
    program: &Program,
    mut observe: impl FnMut(&Instance),
) -> Result<(), Error> {
    let _watch = watch(&instance);
    let problem = loop {
        observe(&instance);
        let step = instance.step();
        match (step.exit, step.next_us.filter(|&next| Duration::from_micros(next) < PATIENCE)) {
            // The log names the missing file.
            (Some(exit @ Exit::Status(127)), _) => break format!("{exit} while it started"),
            (Some(exit), _) => {
                break format!("{exit} while it started. It must stay in the foreground");
            }
            _ if step.is_listening => return Ok(()),
            (None, Some(next_us)) => drop(instance.run(next_us)?),
            (None, None) => break format!("does not listen on the TCP ports {:?}", program.ports),
        }
    };
    let name = program.command.first().map_or("", String::as_str);
    let log: String = instance.last_lines().flat_map(|line| ["\n  ", line]).collect();
    let log = if log.is_empty() { log } else { format!(". Its last messages:{log}") };
    Err(Error::new(format!("the server `{name}` {problem}{log}")))
}

impl Image {
    /// Starts a server of this image on trial, until it listens on all its ports. See [`Origin::data`] for `data`.
    ///
    /// # Errors
    ///
    /// If the server exits or never listens. The text ends with the last lines of its log.
    pub fn probe(
        &self,
        program: &Program,
        data: Option<&Self>,
        options: &Options,
    ) -> Result<(), Error> {
        let origin =
            Origin { image: Some(self.clone()), data: data.cloned(), ..trial_origin(None) };
        await_listening(Instance::start_as(true, program, &origin, options)?, program, |_| {})
    }
}
