//! The results of a run, which `--resume` reads.
//!
//! The file's first line is the seed. Each other line describes a step: its name, outcome, seconds, CPU seconds and
//! source revision, and then its notes, separated by tabs.

use std::fmt::Write as _;
use std::path::Path;
use std::{fs, io};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Outcome {
    Passed,
    Failed,
    /// The machine lacks something that the step needs.
    Skipped,
}

impl Outcome {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "FAILED",
            Self::Skipped => "skipped",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) name: String,
    pub(super) outcome: Outcome,
    pub(super) seconds: u64,
    pub(super) cpu_seconds: u64,
    pub(super) revision: String,
    /// Each is a kind (`skipped`, `late` or `result`), a space and a text.
    pub(super) notes: Vec<String>,
}

impl Record {
    pub(super) fn notes_of<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a str> {
        self.notes.iter().filter_map(move |note| note.strip_prefix(kind)?.strip_prefix(' '))
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split('\t');
        let (name, outcome) = (fields.next()?, fields.next()?);
        Some(Self {
            name: name.to_owned(),
            outcome: [Outcome::Passed, Outcome::Failed, Outcome::Skipped]
                .into_iter()
                .find(|it| it.name() == outcome)?,
            seconds: fields.next()?.parse().ok()?,
            cpu_seconds: fields.next()?.parse().ok()?,
            revision: fields.next()?.to_owned(),
            notes: fields.map(str::to_owned).collect(),
        })
    }
}

#[derive(Debug)]
pub(super) struct Journal {
    pub(super) seed: u32,
    pub(super) records: Vec<Record>,
}

impl Journal {
    pub(super) fn read(file: &Path) -> io::Result<Self> {
        let text = fs::read_to_string(file)?;
        let mut lines = text.lines();
        let seed = lines.next().and_then(|line| line.parse().ok());
        let parsed = seed.zip(lines.map(Record::parse).collect());
        let (seed, records) = parsed.ok_or_else(|| io::Error::other("the file is damaged"))?;
        Ok(Self { seed, records })
    }

    /// Replaces the file atomically, so that a run can be interrupted at any time.
    pub(super) fn write(&self, file: &Path) -> io::Result<()> {
        let mut text = format!("{}\n", self.seed);
        for Record { name, outcome, seconds, cpu_seconds, revision, notes } in &self.records {
            let _ =
                write!(text, "{name}\t{}\t{seconds}\t{cpu_seconds}\t{revision}", outcome.name());
            text.extend(notes.iter().flat_map(|note| ["\t", note]).chain(["\n"]));
        }
        let new = file.with_extension("new");
        fs::write(&new, text)?;
        fs::rename(new, file)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Record> {
        self.records.iter().find(|record| record.name == name)
    }

    pub(super) fn outcome(&self, name: &str) -> Option<Outcome> {
        self.get(name).map(|record| record.outcome)
    }
}
