//! The stage that copies a range of the log into an append.

use raft_core::entry::Payload;
use raft_core::ids::LogIndex;
use raft_core::message::Append;

use crate::log_meta::LogMeta;
use crate::replica::Core;
use crate::replica::log::key_of;
use crate::store::Store;
use crate::wire::{self, AppendWriter};

/// The state that an append's contents come from.
pub(super) struct AppendSource<'a> {
    pub(super) core: &'a Core,
    pub(super) meta: &'a LogMeta,
    pub(super) store: &'a Store,
    /// A reusable buffer for an encoded configuration.
    pub(super) configuration_bytes: &'a mut Vec<u8>,
    /// Whether short bodies travel inside the appends.
    pub(super) inlines: bool,
}

impl AppendSource<'_> {
    /// Writes all that follows the header of `append`. Returns the length of the message.
    #[inline(always)]
    pub(super) fn write(self, append: &Append, mut writer: AppendWriter<'_>) -> usize {
        let mut previous = append.previous_index;
        let mut ends_with_configuration = false;
        while writer.missing() > 0 {
            let run = self.core.entries_after(previous);
            let run = &run[..run.len().min(writer.missing())];
            let last = run.last().expect("the log holds the entries of an append");
            ends_with_configuration = matches!(last.payload, Payload::Configuration);
            writer.entries(run);
            previous = previous.plus(run.len() as u64);
        }
        if ends_with_configuration {
            core::hint::cold_path();
            let configuration = self.core.configuration_at(append.last_index());
            self.configuration_bytes.clear();
            let encoded = wire::configuration::encode(configuration, self.configuration_bytes);
            encoded.expect("a configuration in the log was checked");
            writer.configuration(self.configuration_bytes);
        }
        if self.inlines {
            self.write_bodies(append.previous_index, append.last_index(), &mut writer);
        }
        writer.finish()
    }

    /// Writes the short bodies of the entries after `previous`, up to `last`.
    #[inline(always)]
    fn write_bodies(&self, previous: LogIndex, last: LogIndex, writer: &mut AppendWriter<'_>) {
        let (older, newer) = self.core.entries(previous.next(), last);
        for (place, entry) in older.iter().chain(newer).enumerate() {
            if !matches!(entry.payload, Payload::Command(request) if request.inline) {
                continue;
            }
            let meta = self.meta.get(previous.plus(1 + place as u64));
            let applied = || self.store.find(&key_of(entry)?);
            // A released body is left out. A follower that needs it recovers it.
            if let Some(body) = meta.and_then(|meta| meta.body).or_else(applied) {
                writer.body(place, self.store.body(body));
            }
        }
    }
}
