//! Answers the server's queries about host files, which are input that the log lacks.
//!
//! Invariants:
//! - J1. With a data directory, an answer is durable before the output of its step leaves the supervisor.
//! - J2. An entry that is executed again gets the recorded answers.
//! - J3. Until it listens, a new server sees the files that the members agreed on, whatever the host has by then.

use std::error::Error;
use std::io;
use std::path::Path;

use server_host::{Answer, Host, Query, Recording, Step};

use super::recordings::{Draft, temporary};
use crate::storage::Storage;
use crate::wire::Launch;

#[derive(Debug, Default)]
pub(crate) struct Journal {
    storage: Storage,
    /// The current entry. Its time tells it from an uncommitted one that a backup has executed at the same index.
    index: u64,
    time_us: u64,
    /// The entry's recordings, from the first query of a step to its end.
    saved: Option<Vec<Recording>>,
    draft: Option<Draft>,
    /// The files of the next start, and its nonce.
    prepared: Option<(Recording, [u8; 32])>,
    /// The files of the server that is starting, and the index of its start.
    agreed: Option<(Recording, u64)>,
    /// Whether the server has sent a query. The supervisor clears it within the same entry.
    pub(crate) was_asked: bool,
}

impl Journal {
    pub(crate) fn new(storage: Storage) -> Self {
        Self { storage, ..Self::default() }
    }

    fn name(&self) -> String {
        format!("{:016}-{}", self.index, self.time_us)
    }

    pub(crate) fn begin_step(&mut self, index: u64, time_us: u64) {
        (self.index, self.time_us) = (index, time_us);
    }

    /// J1.
    pub(crate) fn end_step(&mut self, step: Step) -> io::Result<()> {
        self.saved = None;
        self.agreed.take_if(|_| step.is_listening || step.exit.is_some());
        self.draft.take().map_or(Ok(()), |draft| draft.save(&self.name()).map(drop))
    }

    /// Secures the files of a start, from the copies of trial starts or else from the host.
    pub(crate) fn prepare(
        &mut self,
        index: u64,
        launch: &Launch,
        trials: &mut Vec<Recording>,
        work_dir: &Path,
    ) -> Result<(), Box<dyn Error>> {
        if self.prepared.as_ref().is_some_and(|(_, nonce)| *nonce == launch.nonce) {
            return Ok(());
        }
        let mut sources = std::mem::take(trials);
        sources.extend(self.prepared.take().map(|(files, _)| files));
        let digits = hex::encode(launch.nonce);
        let (manifest, label) = (&launch.description.manifest, format!("start-{digits}"));
        let files = if let Some(files) = self.storage.find(&label)? {
            manifest.check(&files)?;
            files
        } else if let Some(own) = self.storage.own() {
            let mut draft = Draft::new(&own.directory()?, index)?;
            if let Err(error) = manifest.copy(&sources, &mut draft.recording) {
                draft.discard();
                return Err(error.into());
            }
            draft.save(&format!("{index:016}-{label}"))?
        } else {
            let mut files = temporary(work_dir)?;
            manifest.copy(&sources, &mut files)?;
            files
        };
        self.prepared = Some((files, launch.nonce));
        Ok(())
    }

    /// Puts the prepared files in force (J3).
    pub(crate) fn start(&mut self, index: u64) {
        self.agreed = self.prepared.take().map(|(files, _)| (files, index));
    }
}

impl Host for Journal {
    fn answer(&mut self, query: &Query) -> io::Result<Answer> {
        self.was_asked = true;
        if self.saved.is_none() {
            self.saved = Some(self.storage.load(&self.name())?);
        }
        let drafted = self.draft.iter().map(|draft| &draft.recording);
        if let Some(answer) =
            self.saved.iter().flatten().chain(drafted).find_map(|it| it.get(query))
        {
            return Ok(answer); // J2
        }
        let agreed = self.agreed.as_ref().and_then(|(files, at)| Some((files.get(query)?, *at)));
        let answer = match agreed {
            // A replay of the start loads these files again. One that begins at a later snapshot does not.
            Some((answer, at)) if at == self.index => return Ok(answer),
            Some((answer, _)) => answer,
            None => query.read_host()?,
        };
        let Some(own) = self.storage.own() else { return Ok(answer) };
        let draft = match &mut self.draft {
            Some(draft) => draft,
            none => none.insert(Draft::new(&own.directory()?, self.index)?),
        };
        let copy = draft.recording.add(query, answer);
        // The node stops now, and a partial copy would keep its disk full.
        if let Some(draft) = self.draft.take_if(|_| copy.is_err()) {
            draft.discard();
        }
        copy
    }
}

/// Copies what a trial start reads, except for the data directory, which can be large.
#[derive(Debug)]
pub(crate) struct TrialHost {
    pub(crate) copies: Option<Recording>,
    pub(crate) data: Option<String>,
}

impl Host for TrialHost {
    fn answer(&mut self, query: &Query) -> io::Result<Answer> {
        let is_data = self.data.as_ref().is_some_and(|data| query.path().starts_with(data));
        let Some(copies) = self.copies.as_mut().filter(|_| !is_data) else {
            return query.read_host();
        };
        copies.get(query).map_or_else(|| copies.add(query, query.read_host()?), Ok)
    }
}
