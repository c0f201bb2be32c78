//! The host files that a server reads while it starts. All nodes need equal copies of them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::probe::{await_listening, trial_origin};
use crate::protocol::{self as p, put, records, word};
use crate::tree::{self, FACT_LINKS, FACT_TIMES, FACT_TREE};
use crate::{Answer, Attributes, Error, Instance, Options, Program, Query, Recording};

/// The facts that a start can do without, and their names.
const OPTIONAL: [(u64, &str); 2] = [(FACT_TIMES, "modification times"), (FACT_LINKS, "hard links")];

/// The hash of a fact, from the answers of `ask`.
fn fact(query: &Query, mut ask: impl FnMut(&Query) -> io::Result<Answer>) -> io::Result<u64> {
    if query.kind == FACT_TREE { tree::hash(query.path(), ask) } else { query.fact(ask(query)?) }
}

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
        Self::of_start(Instance::start_as(true, program, &trial_origin(None), options)?, program)
    }

    /// Runs a trial instance that was just loaded.
    pub(crate) fn of_start(instance: Instance, program: &Program) -> Result<Self, Error> {
        let mut facts = BTreeMap::new();
        await_listening(instance, program, |instance| {
            // The files of an exported data directory have relative paths.
            let seen =
                instance.records().filter(|it| it.kind == p::FACT && it.bytes.starts_with(b"/"));
            facts.extend(seen.map(|it| ((OsStr::from_bytes(it.bytes).into(), it.a), it.b)));
        })?;
        Ok(Self { revision: p::REVISION, facts })
    }

    /// The manifest of a server on an image. It has only the revision of this machine's runtime.
    #[must_use]
    pub fn without_files() -> Self {
        Self { revision: p::REVISION, facts: BTreeMap::new() }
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
            if *kind == FACT_TREE {
                let copied = tree::traverse(path, |it| to.add(it, it.read_host()?), |_, _| Ok(()));
                copied.map_err(|error| Error::copying(&query, &error))?;
                continue;
            }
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
            ((path.clone(), *kind), fact(&query, |query| Ok(answer(query))).unwrap_or(0))
        });
        match self.first_difference(&Self { revision: p::REVISION, facts: facts.collect() }) {
            None => Ok(()),
            Some(difference) => Err(Error::incompatible(format!(
                "this machine does not match the cluster's server: {difference}. Install the same packages and files as \
                 on the other nodes"
            ))),
        }
    }

    /// Describes the first difference between two machines, if there is one. [`Attributes`] do not count.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Option<String> {
        let mut required = self.clone();
        required.drop_attributes_unlike(other);
        required.first_difference(other)
    }

    fn first_difference(&self, other: &Self) -> Option<String> {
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
            FACT_TREE => format!(
                "the files in {path} differ in their names, permissions or contents. Copy that directory from one \
                 machine to the others, with `rsync -aH --delete`"
            ),
            FACT_TIMES | FACT_LINKS => {
                format!("the files in {path} differ in their times or hard links")
            }
            _ => format!("{path} differs in its content"),
        })
    }

    /// Like [`Self::probe`], with one hash for the files in the data directory, and with its [`Attributes`]. Nodes of
    /// release 0.2.0 cannot check the result.
    ///
    /// # Errors
    ///
    /// As [`Self::probe`].
    pub fn probe_tree(program: &Program, options: &Options) -> Result<Self, Error> {
        let origin = trial_origin(Some(Attributes::ALL));
        let mut manifest =
            Self::of_start(Instance::start_as(true, program, &origin, options)?, program)?;
        let Some(data) = program.data.as_deref().map(Path::new) else { return Ok(manifest) };
        for kind in [FACT_TREE, FACT_TIMES, FACT_LINKS] {
            let query = Query::new(data, kind);
            let hash = fact(&query, Query::read_host).map_err(|it| Error::copying(&query, &it))?;
            manifest.facts.insert((data.to_owned(), kind), hash);
        }
        Ok(manifest)
    }

    /// The [`Origin::keeps`](crate::Origin::keeps) of a first start with this manifest.
    #[must_use]
    pub fn attributes(&self) -> Option<Attributes> {
        let has = |wanted| self.facts.keys().any(|(_, kind)| *kind == wanted);
        has(FACT_TREE).then(|| Attributes::new(has(FACT_TIMES), has(FACT_LINKS)))
    }

    /// Removes the [`Attributes`] that another machine does not share, and returns their names.
    pub fn drop_attributes_unlike(&mut self, other: &Self) -> Vec<&'static str> {
        let mut dropped = Vec::new();
        self.facts.retain(|key, hash| {
            let name =
                OPTIONAL.iter().find(|it| it.0 == key.1 && other.facts.get(key) != Some(hash));
            dropped.extend(name.map(|it| it.1));
            name.is_none()
        });
        dropped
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
