//! Scans a data directory, including its whole log, without changing anything.
//!
//! Invariants:
//! - V1. The log reaches back to the newest snapshot, or to the start if there is none. Otherwise a file is missing.
//! - V2. Entries after a snapshot count only if the log contains the snapshot's last entry (Raft, section 7).
//! - V3. The log ends before the end of its last file (W4 of the writer). Otherwise the newest files are missing.
//!   Earlier releases could fill their last file, so this applies only after a double mark.

use core::ops::Range;

use hovercraft::disk::Membership;
use hovercraft::snapshot;
use raft_core::ids::LogIndex;

use crate::error::{Damage, StorageError};
use crate::files::{Files, Name, Point};
use crate::identity::Identity;
use crate::reader::Reader;
use crate::record::{FoundEntry, Standing, Stored};
use crate::snapshots::read_snapshot;

/// Positions have 64 bits.
const FILES_MAX: u64 = 1 << 37;

/// A position in a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Place {
    /// The file.
    pub file: Name,
    /// The byte offset in the file.
    pub offset: u64,
}

/// The contents of a data directory, up to the first corruption.
#[derive(Clone, Debug)]
pub struct Survey {
    /// The directory's identity.
    pub identity: Identity,
    /// Its files, each with its length in bytes.
    pub files: Vec<(Name, u64)>,
    /// The newest snapshot, with its length in bytes. Its contents have not been read.
    pub snapshot: Option<(Point, u64)>,
    /// The persistent state in the log.
    pub standing: Standing,
    /// The cluster that the incarnation belongs to.
    pub membership: Option<Membership>,
    /// The index of the log's first entry, or of the next entry if the log is empty.
    pub first: LogIndex,
    /// The size of the torn writes at [`Self::end`], or zero if there are none.
    pub torn: usize,
    /// Corruption that prevents a node from resuming. The other fields then describe the log up to that point.
    pub damage: Option<Damage>,
    /// Where the next write begins.
    pub(crate) position: u64,
    /// Numbers of the log's files.
    pub(crate) numbers: Range<u64>,
    /// The files at which reading can start, each with the last index before it.
    pub(crate) marks: Vec<(u64, LogIndex)>,
    /// Whether the log continues the snapshot (V2).
    pub(crate) joins_snapshot: bool,
    /// V3: whether the last record was a mark, and whether the last mark was the second of two.
    after_mark: bool,
    double_mark: bool,
    /// Entries read.
    entries: u64,
    /// Truncations: among the first so many entries, those from this index on were removed. Both values increase.
    cuts: Vec<(u64, LogIndex)>,
}

/// Scans a data directory.
///
/// # Errors
///
/// [`StorageError`] if the identity cannot be read, or on an I/O error. Other corruption is reported in the result.
pub fn survey(files: &impl Files) -> Result<Survey, StorageError> {
    let listed = files.clone().list()?;
    let has = |name| listed.iter().any(|file| file.0 == name);
    if !has(Name::Identity) {
        let unfinished = listed.is_empty() || has(Name::NewIdentity);
        let missing =
            Damage::new(Name::Identity, 0, "the file is missing, but other files of a node exist");
        return Err(if unfinished { StorageError::Empty } else { missing.into() });
    }
    let snapshot = listed.iter().rev().find_map(|&(name, len)| match name {
        Name::Snapshot(point) => Some((point, len)),
        _ => None,
    });
    let mut survey =
        Survey { snapshot, files: listed, ..Survey::empty(Identity::read(&mut files.clone())?) };
    match survey.read(files) {
        Err(StorageError::Damaged(damage)) => survey.damage = Some(damage),
        read => read?,
    }
    Ok(survey)
}

impl Survey {
    pub(crate) fn empty(identity: Identity) -> Self {
        Self {
            identity,
            files: Vec::new(),
            snapshot: None,
            standing: Standing::default(),
            membership: None,
            first: LogIndex::ZERO.next(),
            torn: 0,
            damage: None,
            position: 0,
            numbers: 0..0,
            marks: Vec::new(),
            joins_snapshot: true,
            after_mark: false,
            double_mark: false,
            entries: 0,
            cuts: Vec::new(),
        }
    }

    /// The end of the last complete write.
    #[must_use]
    pub fn end(&self) -> Place {
        let (file, offset) = self.identity.locate(self.position);
        Place { file, offset }
    }

    /// Whether the log ends exactly with its last file. Newer files may be missing then.
    #[must_use]
    pub fn fills_last_file(&self) -> bool {
        !self.numbers.is_empty() && self.position / self.identity.file_bytes == self.numbers.end
    }

    /// The last entry that a replay reaches: the log's, or the snapshot's if the log does not continue it.
    #[must_use]
    pub fn last(&self) -> Point {
        if self.joins_snapshot { self.standing.last.max(self.covered()) } else { self.covered() }
    }

    /// The last entry that the snapshot covers.
    pub(crate) fn covered(&self) -> Point {
        self.snapshot.map(|(point, _)| point).unwrap_or_default()
    }

    fn damaged(&self, position: u64, what: &str) -> Damage {
        let (file, offset) = self.identity.locate(position);
        Damage::new(file, offset, what)
    }

    fn read(&mut self, files: &impl Files) -> Result<(), StorageError> {
        // The log before a missing or truncated file is still read, for a recovery.
        let counted = self.count_files();
        let read = if self.numbers.is_empty() { Ok(()) } else { self.read_log(files) };
        counted?;
        read
    }

    fn read_log(&mut self, files: &impl Files) -> Result<(), StorageError> {
        let identity = self.identity.clone();
        let mut reader = Reader::new(files.clone(), &identity, &self.numbers);
        let mut begun = None;
        while let Some((position, mut batch)) = reader.next_batch()? {
            let number = position / identity.file_bytes;
            while !batch.is_empty() {
                let first_of = (begun.replace(number) != Some(number)).then_some(number);
                let record = Stored::read(&mut batch).ok_or("a record is invalid");
                let followed = record.and_then(|record| self.follow(first_of, &record));
                followed.map_err(|what| self.damaged(position, what))?;
            }
        }
        self.position = reader.position;
        self.torn = reader.torn()?;
        if self.marks.is_empty() {
            return Err(self
                .damaged(
                    self.position,
                    "the start of the log is missing. A file may have been removed",
                )
                .into());
        }
        if self.double_mark && self.fills_last_file() {
            let what = "the file is missing, and the previous file is full: the newest entries may be lost";
            return Err(self.damaged(self.position, what).into()); // V3
        }
        if self.membership.is_none() {
            // A bootstrap from a snapshot was interrupted.
            (self.snapshot, self.joins_snapshot) = (None, true);
        }
        Ok(())
    }

    /// Finds the log files that are numbered consecutively and have the right length. Fails if there are others.
    fn count_files(&mut self) -> Result<(), Damage> {
        let numbers = &mut self.numbers;
        for &(name, len) in &self.files {
            let Name::Log(number) = name else { continue };
            if numbers.start == numbers.end && number < FILES_MAX {
                *numbers = number..number;
            }
            if number != numbers.end || number >= FILES_MAX {
                return Err(Damage::new(Name::Log(numbers.end), 0, "the file is missing"));
            }
            let right = self.identity.file_bytes;
            if len != right {
                return Err(Damage::new(
                    name,
                    len.min(right),
                    format_args!("the file has {len} bytes instead of {right}"),
                ));
            }
            numbers.end += 1;
        }
        if self.numbers.is_empty() {
            return Err(Damage::new(Name::Log(0), 0, "all log files are missing"));
        }
        Ok(())
    }

    /// Applies a record. `first_of` is the file whose reader sees this record first. Only a mark in that position
    /// allows older files to be released.
    fn follow(&mut self, first_of: Option<u64>, record: &Stored<'_>) -> Result<(), &'static str> {
        let is_mark = matches!(record, Stored::Mark { .. });
        let after_mark = core::mem::replace(&mut self.after_mark, is_mark);
        match *record {
            Stored::Mark { last, .. } => {
                self.double_mark = after_mark;
                if self.marks.is_empty() {
                    self.begin_behind(last)?;
                } else if last != self.standing.last {
                    return Err("this mark does not match the end of the preceding log");
                }
                self.marks.extend(first_of.map(|number| (number, last.index)));
            }
            _ if self.marks.is_empty() => return Err("the start of the log is missing"),
            Stored::Behind(point) => self.begin_behind(point)?,
            Stored::Entry(entry) => {
                if entry.index <= self.standing.last.index {
                    self.cut(entry.index);
                }
                if entry.index <= self.covered().index {
                    self.joins_snapshot = entry.point() == self.covered();
                }
                self.first = self.first.min(entry.index);
                self.entries += 1;
            }
            Stored::Membership(bytes) if !bytes.is_empty() => {
                self.membership = Some(
                    Membership::from_bytes(bytes).map_err(|_| "a membership record is invalid")?,
                );
            }
            Stored::Membership(_) | Stored::Vote(..) | Stored::Committed(_) => {}
        }
        self.standing.follow(record)
    }

    fn begin_behind(&mut self, point: Point) -> Result<(), &'static str> {
        if point.index > self.covered().index {
            return Err("an earlier snapshot or log file is missing"); // V1
        }
        self.cut(LogIndex::ZERO);
        (self.first, self.joins_snapshot) = (point.index.next(), point == self.covered());
        Ok(())
    }

    fn cut(&mut self, from: LogIndex) {
        while self.cuts.pop_if(|cut| cut.1 >= from).is_some() {}
        self.cuts.push((self.entries, from));
    }

    /// Reads the snapshot, if there is one, and verifies its hash.
    ///
    /// # Errors
    ///
    /// [`StorageError::Damaged`], or an I/O error.
    pub fn verify_snapshot(&self, files: &impl Files) -> Result<(), StorageError> {
        self.snapshot.map_or(Ok(()), |(point, len)| {
            read_snapshot(files, point, |bytes| snapshot::verify(bytes, len))
        })
    }

    /// Passes each entry after the snapshot to `take`, in order. Entries that were later truncated are skipped.
    ///
    /// # Errors
    ///
    /// [`StorageError::Unusable`] with the error from `take`, or an I/O error.
    pub fn replay<E: core::fmt::Display>(
        &self,
        files: &impl Files,
        mut take: impl FnMut(FoundEntry<'_>) -> Result<(), E>,
    ) -> Result<(), StorageError> {
        if !self.joins_snapshot {
            return Ok(());
        }
        let mut reader = Reader::new(files.clone(), &self.identity, &self.numbers);
        let (mut cuts, mut count) = (self.cuts.iter().peekable(), 0);
        while let Some((position, mut batch)) = reader.next_batch()? {
            while let Some(record) = Stored::read(&mut batch) {
                let Stored::Entry(entry) = record else { continue };
                count += 1;
                while cuts.next_if(|cut| cut.0 < count).is_some() {}
                if entry.index > self.covered().index
                    && cuts.peek().is_none_or(|cut| entry.index < cut.1)
                {
                    take(entry).map_err(|why| {
                        let ((file, offset), index) =
                            (self.identity.locate(position), entry.index.to_wire());
                        StorageError::Unusable(format!(
                            "{file}, offset {offset}, entry {index}: {why}"
                        ))
                    })?;
                }
            }
        }
        if reader.position != self.position {
            return Err(self
                .damaged(reader.position, "a second read returned different data")
                .into());
        }
        Ok(())
    }
}
