//! The files of an observer's retained log, in the subdirectory [`DIRECTORY`]. `retention.rs` writes them.
//!
//! | file | content |
//! |---|---|
//! | `INDEX-TERM.snapshot` | a hard link to a snapshot that the data directory had |
//! | `INDEX.entries` | the entries after that index, as frames (`shipping/frames.rs`) under the zero key |
//!
//! A frame has the time at which the observer received its entries, in 8 bytes, and then their records. The first frame
//! of a file has no records, and its time is that of the entry at the file's index.
//!
//! Invariants:
//! - R1. An entry was committed no later than its time, by the observer's clock.
//! - R2. A range begins with a snapshot, and has every entry up to its end. A missing or corrupt frame ends it.

use core::fmt;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use hovercraft::snapshot::{Front, front};
use hovercraft::wire::ClusterKeys;
use hovercraft_storage::{Name, Point};
use hovercraft_types::date::Date;

use crate::shipping::frames::{Frame, FrameReader, FrameWriter, Record};
use crate::storage::file_bytes::FileBytes;

/// Release 0.3.0 refuses a data directory with this subdirectory, and names it.
pub(crate) const DIRECTORY: &str = "retained-log";

/// An entry, and when the observer received it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Moment {
    pub(crate) index: u64,
    pub(crate) time: Date,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "index {} ({})", self.index, self.time)
    }
}

/// The states that can be recovered without crossing a gap (R2).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Range {
    pub(crate) first: Moment,
    pub(crate) last: Moment,
}

impl Range {
    pub(crate) fn contains(&self, index: u64) -> bool {
        (self.first.index..=self.last.index).contains(&index)
    }
}

/// The files of one index.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Part {
    /// With its length in bytes.
    pub(super) snapshot: Option<(Point, u64)>,
    pub(super) entry_bytes: u64,
    /// The time in its first frame, if that is readable.
    pub(super) time: Option<Date>,
}

/// A retained log.
#[derive(Debug)]
pub(crate) struct Retained {
    pub(crate) path: PathBuf,
    pub(super) parts: BTreeMap<u64, Part>,
}

impl Retained {
    pub(crate) fn empty(data_dir: &Path) -> Self {
        Self { path: data_dir.join(DIRECTORY), parts: BTreeMap::new() }
    }

    /// Lists the files, which must be those of this cluster. A missing directory has none.
    pub(crate) fn open(data_dir: &Path, cluster_id: u64) -> io::Result<Self> {
        let mut log = Self::empty(data_dir);
        let files = match fs::read_dir(&log.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(log),
            files => files?,
        };
        for file in files {
            let file = file?;
            let (name, len) = (file.file_name(), file.metadata()?.len());
            let name = name.to_string_lossy();
            if let Some(Name::Snapshot(point)) = Name::parse(&name) {
                if let Front::Snapshot(head) = front(&mut FileBytes::open(&file.path())?)
                    && head.cluster_id != cluster_id
                {
                    return Err(io::Error::other("it belongs to another cluster. Move it away"));
                }
                log.parts.entry(point.index.to_wire()).or_default().snapshot = Some((point, len));
            } else if let Some(Ok(index)) = name.strip_suffix(".entries").map(str::parse) {
                let time = log.frames(index).next()?.map(|(moment, _)| moment.time);
                let part = log.parts.entry(index).or_default();
                (part.entry_bytes, part.time) = (len, time);
            }
        }
        Ok(log)
    }

    pub(super) fn entries_file(&self, index: u64) -> PathBuf {
        self.path.join(format!("{index:016}.entries"))
    }

    pub(super) fn snapshot_file(&self, point: Point) -> PathBuf {
        self.path.join(Name::Snapshot(point).to_string())
    }

    pub(super) fn frames(&self, index: u64) -> Frames {
        Frames { file: self.entries_file(index), reader: None, last: index }
    }

    /// Reads all entries, and passes the last one of each frame in a range to `each`.
    pub(crate) fn ranges(&self, mut each: impl FnMut(Moment)) -> io::Result<Vec<Range>> {
        let mut ranges = Vec::<Range>::new();
        for (&index, part) in &self.parts {
            let continues = ranges.last().is_some_and(|range| range.last.index == index);
            if !continues {
                let Some((_, time)) = part.snapshot.zip(part.time) else { continue };
                let first = Moment { index, time };
                ranges.push(Range { first, last: first });
                each(first);
            }
            let mut frames = self.frames(index);
            while let Some((moment, _)) = frames.next()? {
                if let Some(range) = ranges.last_mut().filter(|it| moment.index > it.last.index) {
                    range.last = moment;
                    each(moment);
                }
            }
        }
        Ok(ranges)
    }

    /// Passes each readable entry to `each`, with its time. It continues after a gap.
    pub(crate) fn read_all(&self, mut each: impl FnMut(Date, Record<'_>)) -> io::Result<()> {
        for &index in self.parts.keys() {
            let mut frames = self.frames(index);
            while let Some((moment, records)) = frames.next()? {
                Record::all(records).for_each(|record| each(moment.time, record));
            }
        }
        Ok(())
    }

    /// The last snapshot at or before this index, with its length in bytes.
    pub(crate) fn snapshot_before(&self, index: u64) -> Option<(Point, u64)> {
        self.parts.range(..=index).rev().find_map(|(_, part)| part.snapshot)
    }

    /// Passes the entries after `after` and up to `last` to `take`. Fails at a gap.
    pub(crate) fn replay(
        &self,
        (after, last): (u64, u64),
        mut take: impl FnMut(Record<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let start = self.parts.range(..=after).next_back().map_or(0, |(&index, _)| index);
        let mut next = after + 1;
        for &index in self.parts.range(start..).map(|it| it.0).take_while(|&&it| it < last) {
            let mut frames = self.frames(index);
            while next <= last
                && let Some((_, records)) = frames.next().map_err(|error| error.to_string())?
            {
                for record in Record::all(records) {
                    if record.index == next && next <= last {
                        take(record).map_err(|why| format!("entry {next}: {why}"))?;
                        next += 1;
                    }
                }
            }
        }
        if next <= last { Err(format!("the retained log lacks entry {next}")) } else { Ok(()) }
    }
}

/// The checksums depend on the index, so that a renamed file is not read.
pub(crate) fn frame_writer(file: File, index: u64) -> FrameWriter<File> {
    FrameWriter::new(file, ClusterKeys::NONE.first_mac(), &index.to_string())
}

/// Reads one file of entries.
pub(super) struct Frames {
    file: PathBuf,
    reader: Option<FrameReader<BufReader<File>>>,
    last: u64,
}

impl Frames {
    /// The last entry of the next frame, and the frame's records. `None` if that frame is missing or corrupt.
    pub(super) fn next(&mut self) -> io::Result<Option<(Moment, &[u8])>> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            unopened => match File::open(&self.file) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                file => unopened.insert(FrameReader::new(
                    BufReader::new(file?),
                    ClusterKeys::NONE.first_mac(),
                    &self.last.to_string(),
                )),
            },
        };
        let payload = match reader.read() {
            Ok(Frame::Entries(payload)) => payload,
            Err(error) if error.raw_os_error().is_some() => return Err(error),
            _ => return Ok(None),
        };
        Ok(payload.split_first_chunk().and_then(|(time, records)| {
            self.last = Record::end_of(records, self.last.checked_add(1)?)? - 1;
            let time = Date::from_unix_ms(u64::from_be_bytes(*time));
            Some((Moment { index: self.last, time }, records))
        }))
    }
}
