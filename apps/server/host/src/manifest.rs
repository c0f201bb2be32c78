//! The host files that a server reads while it starts. All nodes need equal copies of them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, SystemTime};

use crate::protocol::{self as p, metadata_hash, mix_bytes, put, records, word};
use crate::{Cpu, Error, Instance, Options, Origin, Program};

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
        let facts = self
            .facts
            .keys()
            .map(|(path, kind)| ((path.clone(), *kind), hash(path, *kind).unwrap_or(0)));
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

/// Computes a fact as the runtime does.
fn hash(path: &Path, kind: u64) -> io::Result<u64> {
    let metadata = fs::symlink_metadata(path)?;
    match kind {
        p::FACT_METADATA => {
            let target = fs::read_link(path).unwrap_or_default();
            Ok(metadata_hash(metadata.mode(), metadata.len(), target.as_os_str().as_bytes()))
        }
        p::FACT_LISTING => {
            let names = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().into_vec()));
            let mut names = names.collect::<io::Result<Vec<_>>>()?;
            names.sort();
            Ok(names.iter().fold(1, |hash, name| mix_bytes(hash, name)))
        }
        _ if !metadata.is_file() => Ok(0),
        _ => {
            let (mut file, mut hash, mut chunk) =
                (File::open(path)?.take(metadata.len()), 1, Vec::new());
            while file.by_ref().take(p::CHUNK as u64).read_to_end(&mut chunk)? > 0 {
                hash = mix_bytes(hash, &chunk);
                chunk.clear();
            }
            Ok(hash)
        }
    }
}
