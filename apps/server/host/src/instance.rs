//! One running copy of a server.

mod data;
mod offline;

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Instant;

pub use offline::Offline;
use tracing::{info, warn};

use crate::checkpoint::{Checkpoint, Pending};
use crate::process::{Process, RUNTIME, Watch, WorkDirectory};
use crate::protocol::{self as p, Record, put, records, word};
use crate::{
    Cpu, Error, Input, Interrupter, Options, Origin, Output, Program, Rules, Step, VOLATILE,
    restore,
};

mod abort;

/// The number of log lines that are kept for error messages.
const LAST_LINES: usize = 8;
/// A longer log line is split.
const LINE_MAX: usize = 4 << 10;

/// What a restart keeps.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Keep {
    /// All files, including the copies of the server's program and libraries.
    Everything,
    /// Only the data directory. The server's other files and the runtime are those of this machine again.
    Data,
    /// Like [`Self::Data`], but it keeps what the old server has at the path of the new data directory.
    NewData,
}

/// A server inside the runtime. Dropping it ends its processes.
#[derive(Debug)]
pub struct Instance {
    process: Process,
    options: Options,
    cpu: Cpu,
    interrupter: Interrupter,
    /// Room for a length, and the records of the next command.
    message: Vec<u8>,
    step: Step,
    process_id: u32,
    ports: Vec<u16>,
    checkpoints: u64,
    /// The incomplete last line of the server's log.
    line: Vec<u8>,
    last_lines: VecDeque<String>,
    /// A trial start reports the host files that it sees, and logs nothing.
    is_trial: bool,
    /// The flags of the last reply.
    flags: u64,
}

impl Instance {
    /// Loads a server. It runs at the first [`Self::run`]. A program that cannot be loaded exits with status 127.
    ///
    /// # Errors
    ///
    /// If this machine cannot run the runtime, or cannot read the data directory.
    pub fn start(program: &Program, origin: &Origin, options: &Options) -> Result<Self, Error> {
        Self::start_as(false, program, origin, options)
    }

    pub(crate) fn start_as(
        is_trial: bool,
        program: &Program,
        origin: &Origin,
        options: &Options,
    ) -> Result<Self, Error> {
        origin.cpu.check_host()?;
        let mut instance = Self::new(spawn(options)?, origin.cpu.clone(), options);
        instance.is_trial = is_trial;
        origin.image.iter().for_each(|image| instance.options.use_image(image));
        instance.launch_first(program, origin)?;
        Ok(instance)
    }

    /// Continues the server of a [`Checkpoint`]. It reads exactly the checkpoint's bytes.
    ///
    /// A checkpoint contains programs, which this call runs.
    ///
    /// # Errors
    ///
    /// If the bytes are not a complete checkpoint, or this machine cannot run it.
    pub fn restore(checkpoint: &mut dyn Read, options: &Options) -> Result<Self, Error> {
        Self::restore_as(true, checkpoint, options)
    }

    fn restore_as(
        may_run: bool,
        checkpoint: &mut dyn Read,
        options: &Options,
    ) -> Result<Self, Error> {
        let directory = WorkDirectory::new(&options.directory)?;
        let cpu = restore::unpack(checkpoint, &directory)?;
        may_run.then(|| cpu.check_host()).transpose()?;
        let mut instance = Self::new(Process::spawn(directory)?, cpu, options);
        if options.is_spare {
            instance.process.make_expendable();
        }
        if !may_run {
            // The runtime then does not try to intercept `cpuid`.
            put(&mut instance.message, p::CPU, 0, 1, &[]);
        }
        put(
            &mut instance.message,
            p::REPORT,
            options.trace.into(),
            0,
            &[options.host.is_some().into()],
        );
        instance.command(p::RESTORE, 0)?;
        Ok(instance)
    }

    fn new(process: Process, cpu: Cpu, options: &Options) -> Self {
        let interrupter = Interrupter::default();
        interrupter.attach(&process);
        Self {
            process,
            options: options.clone(),
            cpu,
            interrupter,
            message: vec![0; 4],
            step: Step::default(),
            process_id: 0,
            ports: Vec::new(),
            checkpoints: 0,
            line: Vec::new(),
            last_lines: VecDeque::new(),
            is_trial: false,
            flags: 0,
        }
    }

    fn launch(
        &mut self,
        program: &Program,
        origin: &Origin,
        source: u64,
        layout: &[u8],
    ) -> Result<(), Error> {
        if self.cpu.is_native && !self.is_trial {
            warn!(
                "the cluster's CPU cannot intercept `cpuid`. All nodes need the same CPU model, memory is not compared, \
                 and a server that uses `rdrand` diverges"
            );
        }
        let out = &mut self.message;
        out.truncate(4);
        program.command.iter().for_each(|it| put(out, p::ARGUMENT, 0, 0, it.as_bytes()));
        program.environment.iter().for_each(|it| put(out, p::ENVIRONMENT, 0, 0, it.as_bytes()));
        program.ports.iter().for_each(|&port| put(out, p::PORT, port.into(), 0, &[]));
        put(out, p::DATA_DIRECTORY, source, 0, program.data_path().as_bytes());
        if program.platform.rules == Rules::Image {
            program.scratch_paths().for_each(|it| put(out, p::SCRATCH, 0, 0, it.as_bytes()));
        }
        out.extend_from_slice(layout);
        put(out, p::CPU, self.cpu.features, self.cpu.is_native.into(), &[]);
        put(out, p::HASHES, self.step.output_hash, self.step.call_hash, &[]);
        put(
            out,
            p::REPORT,
            self.options.trace.into(),
            self.is_trial.into(),
            &[self.options.host.is_some().into()],
        );
        program.platform.put(out);
        Input::Reseed(origin.seed).put(out);
        Input::Date(origin.date_us).put(out);
        self.command(p::START, origin.log_time_us)
    }

    /// Adds an input for the next [`Self::run`].
    pub fn push(&mut self, input: Input<'_>) {
        input.put(&mut self.message);
    }

    /// Fires the timers that are due, applies the inputs, and runs the server until all its threads block.
    ///
    /// A step also ends after a fixed number of system calls, and then asks for the next one at once. It never ends if
    /// the server spins without system calls.
    ///
    /// # Errors
    ///
    /// If the runtime has failed on this machine. The instance is then unusable.
    pub fn run(&mut self, log_time_us: u64) -> Result<Step, Error> {
        self.command(p::RUN, log_time_us).map(|()| self.step)
    }

    /// The outputs of the last [`Self::run`]. Any other command discards them.
    pub fn outputs(&self) -> impl Iterator<Item = Output<'_>> {
        self.records().filter_map(Output::of)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record<'_>> {
        records(self.process.reply())
    }

    /// The state after the last step, start or restore.
    #[must_use]
    pub fn step(&self) -> Step {
        self.step
    }

    /// Ends the server if it still runs, and loads it again. All its connections are gone.
    ///
    /// With [`Keep::Everything`] the server keeps its CPU and its image, whatever the origin says.
    ///
    /// # Errors
    ///
    /// As [`Self::start`]. The instance is then unusable.
    pub fn restart(&mut self, program: &Program, origin: &Origin, keep: Keep) -> Result<(), Error> {
        let layout = match keep {
            Keep::Everything => Vec::new(),
            _ => self.replace_runtime(program, origin, keep)?,
        };
        self.relaunch(program, origin, &layout)
    }

    /// The files and symbolic links that are in the data directory, or that the server has created, written or moved.
    /// Those at or below the absolute paths in `except` are left out. Invalid UTF-8 is replaced.
    ///
    /// # Errors
    ///
    /// If the runtime has failed, or comes from the checkpoint of a release without this function.
    pub fn changed_files(&mut self, except: &[&str]) -> Result<Vec<String>, Error> {
        self.list_changed(&[(p::PATH, except)])
    }

    /// The changed files that are lost if only the directory `kept` survives. It leaves out those at or below `except`,
    /// [`VOLATILE`] and `scratch`.
    ///
    /// Only a server on an image has `scratch`. Its volatile and scratch files count if a symbolic link in `kept` leads
    /// to them.
    ///
    /// # Errors
    ///
    /// As [`Self::changed_files`].
    pub fn lost_files(
        &mut self,
        kept: &str,
        except: &[&str],
        scratch: &[&str],
    ) -> Result<Vec<String>, Error> {
        let volatile = if scratch.is_empty() { p::PATH } else { p::SCRATCH };
        self.list_changed(&[
            (p::DATA_DIRECTORY, &[kept]),
            (p::PATH, except),
            (volatile, &VOLATILE),
            (p::SCRATCH, scratch),
        ])
    }

    fn list_changed(&mut self, lists: &[(u8, &[&str])]) -> Result<Vec<String>, Error> {
        if self.flags & p::LISTS_CHANGED == 0 {
            return Err(Error::new("the server's runtime is too old to list changed files"));
        }
        let inputs = std::mem::replace(&mut self.message, vec![0; 4]);
        for &(kind, paths) in lists {
            paths.iter().for_each(|path| put(&mut self.message, kind, 0, 0, path.as_bytes()));
        }
        self.command(p::LIST_CHANGED, 0)?;
        self.message = inputs;
        let paths = self.records().filter(|record| record.kind == p::PATH);
        Ok(paths.map(|record| String::from_utf8_lossy(record.bytes).into_owned()).collect())
    }

    /// Freezes the state after the last step. The checkpoint can be read while the server runs, and after its end.
    ///
    /// # Errors
    ///
    /// If the machine lacks the memory or the disk space.
    pub fn checkpoint(&mut self) -> Result<Checkpoint, Error> {
        let began = Instant::now();
        self.checkpoints += 1;
        let pending = Pending::new(Arc::clone(&self.process.directory), self.checkpoints)?;
        let inputs = std::mem::replace(&mut self.message, vec![0; 4]);
        self.command(p::CHECKPOINT, self.checkpoints)?;
        self.message = inputs;
        pending.complete(self.records(), &self.cpu, self.step, began.elapsed())
    }

    /// The TCP ports on which the server listens, whether or not its [`Program`] names them.
    #[must_use]
    pub fn listening_ports(&self) -> &[u16] {
        &self.ports
    }

    /// The host's ID of the server's first process.
    #[must_use]
    pub fn process_id(&self) -> u32 {
        self.process_id
    }

    /// The host's process group of all the server's processes.
    #[must_use]
    pub fn process_group(&self) -> u32 {
        self.process.id()
    }

    /// A handle that ends the processes from another thread.
    #[must_use]
    pub fn interrupter(&self) -> Interrupter {
        self.interrupter.clone()
    }

    /// The last lines of the server's log and of the runtime's notices. They are not part of a checkpoint.
    pub fn last_lines(&self) -> impl Iterator<Item = &str> {
        self.last_lines.iter().map(String::as_str)
    }

    fn command(&mut self, kind: u8, argument: u64) -> Result<(), Error> {
        put(&mut self.message, kind, argument, 0, &[]);
        self.exchange(None)
    }

    /// Sends the message, which ends with a command, and takes the reply.
    fn exchange(&mut self, watch: Option<Watch<'_>>) -> Result<(), Error> {
        let result = self.process.exchange(&mut self.message, self.options.host.as_deref(), watch);
        self.message.truncate(4);
        result?;
        let mut keep = |line: &[u8], is_notice| {
            let line = String::from_utf8_lossy(line).trim_end().replace(char::is_control, " ");
            match is_notice {
                _ if self.is_trial => {}
                true => warn!(target: "server", "{line}"),
                false => info!(target: "server", "{line}"),
            }
            self.last_lines.drain(..self.last_lines.len().saturating_sub(LAST_LINES - 1));
            self.last_lines.push_back(line);
        };
        for record in records(self.process.reply()) {
            match record.kind {
                p::NOTICE => keep(record.bytes, true),
                p::LOG => {
                    for part in record.bytes.split_inclusive(|&byte| byte == b'\n') {
                        self.line.extend_from_slice(part);
                        if part.ends_with(b"\n") || self.line.len() >= LINE_MAX {
                            keep(&self.line, false);
                            self.line.clear();
                        }
                    }
                }
                p::LISTENING => {
                    self.ports = record
                        .bytes
                        .as_chunks()
                        .0
                        .iter()
                        .map(|&two| u16::from_le_bytes(two))
                        .collect();
                }
                p::DONE => {
                    self.step = Step::of(record);
                    self.flags = record.b;
                    if self.step.exit.is_some() && !self.line.is_empty() {
                        keep(&std::mem::take(&mut self.line), false);
                    }
                    let id = word(record.bytes.get(16..).unwrap_or_default());
                    self.process_id = id.try_into().unwrap_or_default();
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn spawn(options: &Options) -> Result<Process, Error> {
    let directory = WorkDirectory::new(&options.directory)?;
    let written = directory.create_file("runtime").and_then(|mut file| file.write_all(RUNTIME));
    written.map_err(|error| directory.describe(&error))?;
    Process::spawn(directory)
}
