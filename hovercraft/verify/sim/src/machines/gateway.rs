//! A node's mirror of its streams. It follows the application as the gateway thread of `hovercraft-node` does.

use std::collections::VecDeque;

use hovercraft::application::Application;
use hovercraft::replica::Replica;
use hovercraft_streams::{Mirror, Streams};
use r2p2::service::Service as _;

use super::probe::{Action, Release, event};

#[derive(Default)]
pub(super) struct Gateway {
    pub(super) mirror: Option<Mirror>,
    /// The journals that the mirror has not applied.
    pub(super) journals: VecDeque<Vec<u8>>,
    /// Whether the next journal is lost, as if the ring were full.
    pub(super) overflows: bool,
    is_following: bool,
}

/// The streams and their log index, unless the application is inside an entry.
fn streams_of(application: &Application<Release>) -> Option<(&Streams, u64)> {
    let streams = application.service().machine_info()?.streams()?.downcast_ref()?;
    let applied = application.applied();
    (application.started() == applied).then_some((streams, applied.to_wire()))
}

impl Gateway {
    /// Takes the journal. The host calls it after each command.
    pub(super) fn publish(&mut self, application: &Application<Release>) {
        if let Some((streams, applied)) = streams_of(application).filter(|_| self.is_following) {
            let fits = !core::mem::take(&mut self.overflows);
            self.is_following = streams.send_journal(applied, |journal, _| {
                self.journals.extend(fits.then(|| journal.to_vec()));
                fits
            });
        }
    }

    /// Replaces a mirror whose journals have ended.
    pub(super) fn follow(&mut self, application: &Application<Release>) {
        if !self.is_following && self.journals.is_empty() {
            self.mirror = streams_of(application).map(|(streams, applied)| streams.mirror(applied));
            self.is_following = self.mirror.is_some();
        }
    }
}

/// The planted bug `EventBeforeCommit`: a mirror that includes this stream's first event that is not committed.
pub(super) fn speculate(
    replica: &Replica,
    application: &Application<Release>,
    stream: u64,
) -> Option<Mirror> {
    let (streams, _) = streams_of(application)?;
    let status = replica.status();
    let mut uncommitted = (1..=status.last.since(status.commit)).map(|at| status.commit.plus(at));
    let index = uncommitted.find(|&index| {
        let action = replica.body_at(index).and_then(|body| serde_json::from_slice(body).ok());
        matches!(action, Some(Action::Emit { stream: to, .. }) if to == stream)
    })?;
    let (mut streams, (key, body)) = (streams.clone(), event(replica.heard_us(), 0));
    streams.emit(stream, index.to_wire(), &key, &[&body]).ok()?;
    streams.commit();
    Some(streams.mirror(index.to_wire()))
}
