//! Where clients send requests only to the leader, a new one notifies recent clients. They then find it without a
//! timeout (design HC19d).

use core::time::Duration;

use r2p2::answer::AnswerForm;
use r2p2::refusal::Refusal;
use raft_core::entry::Payload;
use raft_core::ids::LogIndex;

use crate::log_time::micros;
use crate::replica::Replica;

/// The leader notifies the clients of this many entries at the end of the log, unless an entry is older than `AGE_MAX`.
const ENTRIES: u64 = 4_096;
const AGE_MAX: Duration = Duration::from_secs(5);

impl Replica {
    /// The message is a hint. A client that does not get it finds the leader by its probes.
    #[cold]
    pub(in crate::replica) fn announce_leadership(&mut self) {
        if !self.inlining.is_on() {
            return;
        }
        let last = self.core.last_index();
        let first = LogIndex::from_wire(last.to_wire().saturating_sub(ENTRIES));
        let (older, newer) = self.core.entries(first.max(self.core.first_index()), last);
        let oldest_us = self.heard.us().saturating_sub(micros(AGE_MAX));
        let requests = older.iter().chain(newer).rev().filter_map(|entry| match &entry.payload {
            Payload::Command(request) if request.id.session != 0 => Some(request),
            _ => None,
        });
        let recent = requests.take_while(|request| request.stamp_us >= oldest_us);
        let mut clients: Vec<_> =
            recent.map(|request| (request.id.session, request.client.unmarked())).collect();
        // The sort is stable, so a session's newest address stays.
        clients.sort_by_key(|(session, _)| *session);
        clients.dedup_by_key(|(session, _)| *session);
        for (session, client) in clients {
            let packet = AnswerForm::Extended { session, number: 0 }.refusal(Refusal::NEW_LEADER);
            self.outbox.to_client(client.socket(), &[&packet]);
        }
    }
}
