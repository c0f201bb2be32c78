//! Finds the entry that `recover --until` names, and the snapshot from which a replay reaches it.

use core::fmt;
use core::ops::RangeInclusive;
use core::str::FromStr;
use std::io;
use std::path::Path;

use hovercraft_storage::{Folder, Opened, Point, StorageError};
use raft_core::ids::LogIndex;

use crate::observer::retained::{Moment, Range, Retained};
use crate::shipping::frames::Record;
use crate::storage::date::Date;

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
    pub(super) retained: Retained,
    /// The retained snapshot to begin with, if the directory's own is too late.
    base: Option<(Point, u64)>,
    /// The lines that tell the operator what was chosen.
    pub(super) notes: Vec<String>,
}

impl Target {
    /// The directory's state, with the retained snapshot in place of its own.
    pub(super) fn open_base(
        &self,
        own: &Opened<Folder>,
    ) -> Result<Option<Opened<Folder>>, StorageError> {
        let Some(base) = self.base else { return Ok(None) };
        let mut survey = own.survey.clone();
        survey.snapshot = Some(base);
        Ok(Some(Opened { files: Folder::look_at(&self.retained.path)?, survey }))
    }

    /// Passes the entries after the retained snapshot to `take`, if the replay begins with one.
    pub(super) fn replay_retained(
        &self,
        last: LogIndex,
        take: impl FnMut(Record<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let Some((point, _)) = self.base else { return Ok(()) };
        self.retained.replay((point.index.to_wire(), last.to_wire()), take)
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
        }
    }

    pub(super) fn read(
        retained: Retained,
        own: RangeInclusive<u64>,
        until: Until,
    ) -> io::Result<Self> {
        let (mut before, mut after) = (None, None);
        let ranges = retained.ranges(|moment| {
            let is_within = match until {
                Until::Index(index) => moment.index <= index,
                Until::Time(time) => moment.time <= time,
            };
            // If the clock was set back, the first entry beyond the time counts.
            if after.is_none() {
                *if is_within { &mut before } else { &mut after } = Some(moment);
            }
        })?;
        Ok(Self { retained, own, ranges, before, after })
    }

    /// Whether a replay from the retained log leads from one state to the other. It may continue in the directory's own.
    fn leads(&self, from: u64, to: u64) -> bool {
        let joint = to.min(*self.own.start());
        to <= *self.own.end()
            && self.ranges.iter().any(|it| it.contains(from) && it.contains(joint))
    }

    /// The entry that was received last at that time, unless the log has a gap or ends there.
    fn entry_at(&self, time: Date) -> Option<u64> {
        let before = self.before?;
        let is_end = self.ranges.iter().any(|range| range.last == before);
        (!is_end || before.time == time).then_some(before.index.min(*self.own.end()))
    }

    /// `option` names the target in errors.
    pub(super) fn target(self, option: &str, until: Until, skip: &[u64]) -> Result<Target, String> {
        let (covered, end) = (*self.own.start(), *self.own.end());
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
        let is_executed =
            |index: u64| index <= last && (index > covered || self.leads(index - 1, last));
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
        let base = self.retained.snapshot_before(first).filter(|_| first < covered);
        Ok(Target { last, base, notes: self.notes(last), retained: self.retained })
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
