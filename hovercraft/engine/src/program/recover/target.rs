//! Finds the entry that `recover --until` names, and the snapshot from which a replay reaches it.

use core::fmt;
use core::ops::RangeInclusive;
use core::str::FromStr;
use std::io;
use std::path::Path;

use hovercraft::wire::entries;
use hovercraft_storage::{Folder, Opened, Point, StorageError};
use hovercraft_types::date::Date;

use crate::observer::retained::{Moment, Range, Retained};
use crate::shipping::frames::Record;

/// The value of `--until`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Until {
    Index(u64),
    Time(Date),
}

impl FromStr for Until {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(index @ 1..) => Ok(Self::Index(index)),
            _ => {
                text.parse().map(Self::Time).map_err(|time| format!("give a log index, or {time}"))
            }
        }
    }
}

impl fmt::Display for Until {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Index(index) => index.fmt(f),
            Self::Time(time) => time.fmt(f),
        }
    }
}

/// What a recovery executes.
pub(crate) struct Target {
    pub(super) last: u64,
    /// The last entry in either log. The retained log is longer if the directory's own is damaged.
    pub(super) end: u64,
    pub(super) retained: Retained,
    /// The retained snapshot to begin with, if the directory's own is too late, or its log too short.
    base: Option<(Point, u64)>,
    /// The replay takes only later entries from the directory's own log.
    pub(super) retained_up_to: u64,
    /// The lines that tell the operator what was chosen.
    pub(super) notes: Vec<String>,
}

impl Target {
    /// The directory's state, with the retained snapshot in place of its own.
    pub(super) fn open_base(&self, own: &Opened<Folder>) -> Result<Option<Opened<Folder>>, String> {
        let Some(base) = self.base else { return Ok(None) };
        let mut survey = own.survey.clone();
        survey.snapshot = Some(base);
        // A damaged log can lack the latest terms.
        let term = &mut survey.standing.term;
        *term = base.0.term.max(*term);
        let after = self.retained_up_to.saturating_sub(1).max(base.0.index.to_wire());
        self.retained.replay((after, self.retained_up_to), |last| {
            *term = entries::read(last.entry).map_or(*term, |it| it.term.max(*term));
            Ok(())
        })?;
        let files = Folder::look_at(&self.retained.path).map_err(|it| self.base_failure(&it))?;
        Ok(Some(Opened { files, survey }))
    }

    /// Describes an error in reading the retained snapshot.
    pub(super) fn base_failure(&self, error: &StorageError) -> String {
        let path = self.retained.path.display();
        match error {
            StorageError::Damaged(damage) => format!(
                "{path}/{damage}. Move that file away, and run the command again. It then begins with an earlier \
                 snapshot, or prints what it can still recover"
            ),
            _ => format!("{path}: {error}"),
        }
    }

    /// Passes the entries after the retained snapshot to `take`, if the replay begins with one.
    pub(super) fn replay_retained(
        &self,
        take: impl FnMut(Record<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let Some((point, _)) = self.base else { return Ok(()) };
        self.retained.replay((point.index.to_wire(), self.retained_up_to), take)
    }
}

/// What a directory holds, seen from one target.
pub(super) struct History {
    retained: Retained,
    /// The indexes from the directory's own snapshot to the end of its log.
    own: RangeInclusive<u64>,
    ranges: Vec<Range>,
    /// The last retained frame within the target, and the first one beyond it.
    before: Option<Moment>,
    after: Option<Moment>,
    /// The last frame that follows `after` and is within the target. The clock was set back before it.
    set_back: Option<Moment>,
}

impl History {
    /// Without a retained log.
    pub(super) fn own(data_dir: &Path, own: RangeInclusive<u64>) -> Self {
        Self {
            retained: Retained::empty(data_dir),
            own,
            ranges: Vec::new(),
            before: None,
            after: None,
            set_back: None,
        }
    }

    pub(super) fn read(
        retained: Retained,
        own: RangeInclusive<u64>,
        until: Until,
    ) -> io::Result<Self> {
        let (mut before, mut after, mut set_back) = (None, None, None);
        let ranges = retained.ranges(|moment| {
            let is_within = match until {
                Until::Index(index) => moment.index <= index,
                Until::Time(time) => moment.time <= time,
            };
            if after.is_none() {
                *if is_within { &mut before } else { &mut after } = Some(moment);
            } else if is_within {
                set_back = Some(moment);
            }
        })?;
        Ok(Self { retained, own, ranges, before, after, set_back })
    }

    /// Where a replay to this index leaves the retained log. It continues in the directory's own, if that has the index.
    fn joint(&self, to: u64) -> u64 {
        if self.own.contains(&to) { *self.own.start() } else { to }
    }

    /// Whether a replay from the retained log leads from one state to the other.
    fn leads(&self, from: u64, to: u64) -> bool {
        self.ranges.iter().any(|it| it.contains(from) && it.contains(self.joint(to)))
    }

    /// Why the time names no single entry, if that is so.
    fn ambiguity(&self) -> Option<String> {
        let (first, later) = self.after.zip(self.set_back)?;
        let otherwise = self.before.map(|Moment { index, .. }| {
            format!(" If it was behind at index {}, give `--until {index}`.", later.index)
        });
        Some(format!(
            "the observer's clock was set back between {first} and {later}. If it was ahead at index {}, give \
             `--until {}`.{} {}",
            first.index,
            later.index,
            otherwise.unwrap_or_default(),
            self.describe()
        ))
    }

    /// The entry that was received last at that time, unless the log has a gap or ends there.
    fn entry_at(&self, time: Date) -> Option<u64> {
        let before = self.before?;
        let is_end = self.ranges.iter().any(|range| range.last == before);
        (!is_end || before.time == time).then_some(before.index)
    }

    /// `option` names the target in errors.
    pub(super) fn target(self, option: &str, until: Until, skip: &[u64]) -> Result<Target, String> {
        let (covered, end) = (*self.own.start(), *self.own.end());
        if let Some(why) = self.ambiguity() {
            return Err(format!("{option} {until}: {why}"));
        }
        let last = match until {
            Until::Index(index) => Some(index),
            Until::Time(time) => self.entry_at(time),
        };
        let last = last.filter(|&last| self.own.contains(&last) || self.leads(last, last));
        let last = last.ok_or_else(|| match until {
            _ if !self.ranges.is_empty() => {
                format!("{option} {until}: this is outside the retained log. {}", self.describe())
            }
            Until::Index(_) => format!(
                "{option} {until}: must be between {covered} and {end}, which the directory holds"
            ),
            Until::Time(_) => format!(
                "{option} {until}: only the retained log of an observer has times (--retain-log), and this \
                 directory has none. Give an index between {covered} and {end}"
            ),
        })?;
        let is_own = |from: u64| from >= covered && last <= end;
        let is_executed =
            |index: u64| index <= last && (is_own(index - 1) || self.leads(index - 1, last));
        if let Some(index) = skip.iter().find(|&&index| !is_executed(index)) {
            return Err(if self.ranges.is_empty() {
                format!("--skip {index}: only entries {} to {last} are executed", covered + 1)
            } else {
                format!(
                    "--skip {index}: no replay leads from it to index {last}. {}",
                    self.describe()
                )
            });
        }
        let first = skip.iter().map(|index| index - 1).fold(last, u64::min);
        let base = self.retained.snapshot_before(first).filter(|_| !is_own(first));
        let end = self.ranges.last().map_or(end, |range| range.last.index.max(end));
        let retained_up_to = self.joint(last);
        Ok(Target {
            last,
            end,
            base,
            retained_up_to,
            notes: self.notes(last),
            retained: self.retained,
        })
    }

    fn notes(&self, last: u64) -> Vec<String> {
        let is_retained = self.ranges.iter().any(|range| range.contains(last));
        let frame = self.before.filter(|it| it.index >= last).or(self.after);
        let Some(Moment { time, .. }) = frame.filter(|_| is_retained) else { return Vec::new() };
        let mut notes = vec![format!("chose index {last}, which the observer received at {time}")];
        let continues = self.ranges.iter().any(|it| it.contains(last) && it.contains(last + 1));
        if let Some(next) = self.after.filter(|_| continues) {
            notes.push(format!("the observer received the next entry at {}", next.time));
        }
        notes
    }

    fn describe(&self) -> String {
        let ranges = self.ranges.iter().map(|it| format!("\n  {} to {}", it.first, it.last));
        let ranges = ranges.collect::<Vec<_>>().join("\n  a GAP, whose entries are missing");
        let (covered, end) = (*self.own.start(), *self.own.end());
        let own = (!self.ranges.iter().any(|it| it.contains(covered) && it.contains(end)))
            .then(|| format!("\n  index {covered} to index {end}, without times"));
        format!("The directory holds:{ranges}{}", own.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use hovercraft_storage::Name;
    use raft_core::ids::{LogIndex, Term};

    use super::*;
    use crate::observer::retained::{DIRECTORY, frame_writer};
    use crate::shipping::frames::tests::records;

    /// The index for a time, in a retained log whose entries from 10 on have these times.
    fn chosen(times: &[u64], time: u64) -> Result<u64, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(DIRECTORY);
        let point = Point { index: LogIndex::from_wire(10), term: Term::from_wire(1) };
        fs::create_dir(&path).unwrap();
        fs::write(path.join(Name::Snapshot(point).to_string()), "").unwrap();
        let file = File::create(path.join("0000000000000010.entries")).unwrap();
        let mut frames = frame_writer(file, 10);
        for (index, time) in (10..).zip(times) {
            let records = records((index > 10).then_some(index), 0);
            frames.write_entries([&time.to_be_bytes()[..], &records]).unwrap();
        }
        let retained = Retained::open(directory.path(), 1).unwrap();
        let until = Until::Time(Date::from_unix_ms(time));
        let history = History::read(retained, 10..=20, until).unwrap();
        history.target("--until", until, &[]).map(|target| target.last)
    }

    #[test]
    fn a_time_is_refused_if_a_wrong_clock_makes_it_ambiguous() {
        let times = [100, 200, 86_400_300, 400, 500, 600];
        let refusal = chosen(&times, 550).unwrap_err();
        for part in ["clock was set back", "ahead at index 12, give `--until 14`", "`--until 11`"] {
            assert!(refusal.contains(part), "{refusal}");
        }
        assert_eq!(chosen(&times, 250), Ok(11));
    }
}
