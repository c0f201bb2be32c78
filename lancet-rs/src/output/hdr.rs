//! The interval log format of `HdrHistogram`, with one interval per batch.

use core::time::Duration;

use anyhow::anyhow;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};

use crate::batches::Batches;

const HEADER: &str = "#[Histogram log format version 1.3]
#[Latencies in nanoseconds from the scheduled time. An unanswered request is recorded as 600 s.]
\"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"
";

/// The encoded intervals, or the first error.
pub(crate) struct Log(Result<Vec<u8>, String>);

impl Default for Log {
    fn default() -> Self {
        Self(Ok(HEADER.into()))
    }
}

impl Log {
    /// Appends the batches of a phase whose run started at `offset`.
    pub(crate) fn add(&mut self, tag: Option<&str>, offset: Duration, phase: &Batches) {
        if let Ok(bytes) = &mut self.0
            && let Err(error) = encode(bytes, tag, offset, phase)
        {
            self.0 = Err(error.to_string());
        }
    }

    pub(crate) fn bytes(&self) -> anyhow::Result<Vec<u8>> {
        self.0.clone().map_err(|error| anyhow!("cannot encode a histogram: {error}"))
    }
}

fn encode(
    bytes: &mut Vec<u8>,
    tag: Option<&str>,
    offset: Duration,
    phase: &Batches,
) -> anyhow::Result<()> {
    let mut serializer = V2DeflateSerializer::new();
    let mut writer = IntervalLogWriterBuilder::new().begin_log_with(bytes, &mut serializer)?;
    for batch in &phase.list {
        let (start, tag) = (offset + batch.start, tag.and_then(Tag::new));
        writer.write_histogram(&batch.latencies, start, batch.length, tag)?;
    }
    Ok(())
}
