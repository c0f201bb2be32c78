//! A summary of the dropped events of an entry that has emitted more than its stream retains.
//!
//! No listener can keep up with such an entry. The summary spares a gap to those whose filter excludes the dropped keys.
//! It is not part of the replicated state, because a node without it only reports more gaps.

use core::ops::Range;

use crate::Listen;
use crate::segments::Stored;

#[derive(Clone, Debug, Default)]
pub(crate) struct Overrun {
    /// The log index of the entry.
    index: Option<u64>,
    /// The numbers of its dropped events.
    numbers: Range<u64>,
    /// The longest prefix of all their keys.
    prefix: Vec<u8>,
}

impl Overrun {
    /// Notes a dropped event. `emitting` is the index of the entry that needs its space.
    #[inline]
    pub(crate) fn record(&mut self, number: u64, event: &Stored<'_>, emitting: Option<u64>) {
        if self.index == Some(event.index) && self.numbers.end == number {
            let common = self.prefix.iter().zip(event.key).take_while(|(a, b)| a == b).count();
            self.prefix.truncate(common);
            self.numbers.end += 1;
        } else if emitting == Some(event.index) {
            (self.index, self.numbers) = (emitting, number..number + 1);
            event.key.clone_into(&mut self.prefix);
        }
    }

    /// Whether the filter is known to exclude all events with these numbers.
    pub(crate) fn excludes(&self, numbers: &Range<u64>, listen: &Listen) -> bool {
        let is_covered = self.numbers.start <= numbers.start && numbers.end <= self.numbers.end;
        is_covered && !listen.key.starts_with(&self.prefix) && !listen.matches(&self.prefix)
    }
}
