//! Takes the later packets of a long request, whose headers follow from the first one's.

use r2p2::Instant;
use r2p2::extension::{EXTENDED_LEN, Extension};
use r2p2::reassembly::Progress;
use r2p2::request_id::ClientAddress;

use super::packets::{Arrival, Source};
use crate::replica::Replica;
use crate::spans::Span;
use crate::strangers;

impl Replica {
    /// Takes the packet that follows the last one of a partial request. Returns false, and changes nothing, for any
    /// other.
    #[inline(never)]
    pub(super) fn receive_continuation(&mut self, now: Instant, arrival: &Arrival<'_>) -> bool {
        let Some(&Extension { session, flags, .. }) = self.intake.reassembly.expected() else {
            return false;
        };
        let client = ClientAddress::from(arrival.from);
        let (cluster_id, last) = (self.membership.cluster_id(), self.core.last_index());
        let is_ours =
            session == 0 || strangers::is_ours(session ^ client.session_mask(), cluster_id, last);
        if !self.takes_requests() || !is_ours {
            return false;
        }
        let taken =
            self.intake.reassembly.take_expected(now, client, arrival.bytes, &mut self.pool);
        let Some(progress) = taken else { return false };
        let group = self.count_request_packet(now, arrival, flags.copies);
        self.counters.body_bytes_copied += (arrival.bytes.len() - EXTENDED_LEN) as u64;
        if let Progress::Whole(mut request) = progress {
            self.record_span(Span::Complete, request.age_from);
            request.start_age_at_last_packet(arrival.not_before);
            self.on_request(now, request, if group { Source::Group } else { Source::Client });
        }
        true
    }
}
