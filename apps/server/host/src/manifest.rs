//! The host files that a server reads while it starts. All nodes need equal copies of them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, SystemTime};

use crate::protocol::{self as p, put, records, word};
use crate::{Answer, Cpu, Error, Instance, Options, Origin, Program, Query, Recording};

/// The longest trial start, on the server's clock and on the real one.
const PATIENCE: Duration = Duration::from_secs(300);

/// The hashes of the host files that a server depends on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Manifest {
    revision: u64,
    /// The hash for each path and kind of fact.
    facts: BTreeMap<(PathBuf, u64), u64>,
}

impl Manifest {
    /// Starts the server on trial, until it listens on all its ports.
    ///
    /// # Errors
    ///
    /// If the server exits or never listens. The text ends with the last lines of its log.
    pub fn probe(program: &Program, options: &Options) -> Result<Self, Error> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        // With a fixed seed, equal machines see the same files.
        let origin = Origin::new([0; 32], now.as_secs() * 1_000_000, 0, Cpu::of_host());
        let mut instance = Instance::start_as(true, program, &origin, options)?;
        let (_running, ended) = mpsc::channel::<()>();
        let interrupter = instance.interrupter();
        thread::spawn(move || {
            if ended.recv_timeout(PATIENCE) == Err(RecvTimeoutError::Timeout) {
                interrupter.interrupt();
            }
        });
        let mut facts = BTreeMap::new();
        let problem = loop {
            let seen = instance.records().filter(|record| record.kind == p::FACT);
            facts.extend(seen.map(|it| ((OsStr::from_bytes(it.bytes).into(), it.a), it.b)));
            let step = instance.step();
            match (step.exit, step.next_us.filter(|&next| Duration::from_micros(next) < PATIENCE)) {
                (Some(exit), _) => {
                    break format!("{exit} while it started. It must stay in the foreground");
                }
                _ if step.is_listening => return Ok(Self { revision: p::REVISION, facts }),
                (None, Some(next_us)) => drop(instance.run(next_us)?),
                (None, None) => {
                    break format!("does not listen on the TCP ports {:?}", program.ports);
                }
            }
        };
        let name = program.command.first().map_or("", String::as_str);
        let log: String = instance.last_lines().flat_map(|line| ["\n  ", line]).collect();
        let log = if log.is_empty() { log } else { format!(". Its last messages:{log}") };
        Err(Error::new(format!("the server `{name}` {problem}{log}")))
    }

    /// Checks that this machine has the same files and runtime revision.
    ///
    /// # Errors
    ///
    /// The first difference, and its remedy.
    pub fn check_host(&self) -> Result<(), Error> {
        self.check_with(|query| query.read_host().ok().flatten())
    }

    /// Like [`Self::check_host`], for the result of [`Self::copy`].
    ///
    /// # Errors
    ///
    /// The first difference, and its remedy.
    pub fn check(&self, copies: &Recording) -> Result<(), Error> {
        self.check_with(|query| copies.get(query).flatten())
    }

    /// Copies each file from a source that has the right version of it, or else from the host.
    ///
    /// # Errors
    ///
    /// If a file cannot be copied, or the copies differ from the manifest.
    pub fn copy(&self, sources: &[Recording], to: &mut Recording) -> Result<(), Error> {
        for ((path, kind), &hash) in &self.facts {
            let query = Query { path: path.into(), kind: *kind };
            let is_right = |answer| query.fact(answer).is_ok_and(|it| it == hash);
            let source = sources.iter().find(|it| it.get(&query).is_some_and(is_right));
            let answer = source.and_then(|it| it.get(&query)).map_or_else(|| query.read_host(), Ok);
            answer.and_then(|it| to.add(&query, it)).map_err(|it| Error::copying(&query, &it))?;
        }
        self.check(to)
    }

    fn check_with(&self, answer: impl Fn(&Query) -> Answer) -> Result<(), Error> {
        let facts = self.facts.keys().map(|(path, kind)| {
            let query = Query { path: path.into(), kind: *kind };
            ((path.clone(), *kind), query.fact(answer(&query)).unwrap_or(0))
        });
        match self.difference(&Self { revision: p::REVISION, facts: facts.collect() }) {
            None => Ok(()),
            Some(difference) => Err(Error::incompatible(format!(
                "this machine does not match the cluster's server: {difference}. Install the same packages and files as \
                 on the other nodes"
            ))),
        }
    }

    /// Describes the first difference between two machines, if there is one.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Option<String> {
        if self.revision != other.revision {
            let (ours, theirs) = (self.revision, other.revision);
            return Some(format!(
                "the HovercRaft releases have the runtime revisions {ours} and {theirs}"
            ));
        }
        // A fact that only one machine has follows from another fact, or from the date of its trial.
        let mut common =
            self.facts.iter().filter_map(|(key, &ours)| Some((key, ours, *other.facts.get(key)?)));
        let ((path, kind), ours, theirs) = common.find(|(_, ours, theirs)| ours != theirs)?;
        let path = path.display();
        Some(match *kind {
            _ if ours == 0 || theirs == 0 => {
                format!("{path} is missing or unreadable on one machine")
            }
            p::FACT_METADATA => format!("{path} differs in its size, permissions or link target"),
            p::FACT_LISTING => format!("the directory {path} has different entries"),
            _ => format!("{path} differs in its content"),
        })
    }

    /// The manifest without a directory and its contents.
    #[must_use]
    pub fn outside(&self, directory: &str) -> Self {
        let resolved = fs::canonicalize(directory).unwrap_or_else(|_| directory.into());
        let mut manifest = self.clone();
        manifest
            .facts
            .retain(|(path, _), _| !path.starts_with(directory) && !path.starts_with(&resolved));
        manifest
    }

    /// The form for log entries.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.revision.to_le_bytes().to_vec();
        for ((path, kind), hash) in &self.facts {
            put(&mut bytes, p::FACT, *kind, *hash, path.as_os_str().as_bytes());
        }
        bytes
    }

    /// Reads the result of [`Self::to_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let facts =
            records(bytes.get(8..)?).map(|it| ((OsStr::from_bytes(it.bytes).into(), it.a), it.b));
        let manifest = Self { revision: word(bytes), facts: facts.collect() };
        (manifest.to_bytes() == bytes).then_some(manifest)
    }
}
