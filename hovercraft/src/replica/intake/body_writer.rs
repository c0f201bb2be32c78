//! The stage that copies a session's new request from its packet into the store (design HC6b, HC7d, HC8).
//!
//! It advances the end of the waiting list. `admission.rs` decides which requests it gets.

use planted::Plant;
use r2p2::buffer::Pool;
use r2p2::request_id::{ClientAddress, RequestId};
use r2p2::usual::UsualRequest;

use super::packets::Arrival;
use crate::entry::EntryKind;
use crate::log_time::Heard;
use crate::replica::Counters;
use crate::replica::body_hashes::hash_body;
use crate::replica::keys::Keys;
use crate::store::{BodyRef, Origin, Store};
use crate::table::Table;
use crate::trace::Trace;

/// The state that the stage reads and writes.
pub(super) struct BodyWriter<'a> {
    pub(super) table: &'a Table,
    pub(super) keys: &'a Keys,
    pub(super) heard: &'a Heard,
    pub(super) store: &'a mut Store,
    pub(super) pool: &'a mut Pool,
    pub(super) trace: &'a mut Trace,
    pub(super) counters: &'a mut Counters,
}

impl BodyWriter<'_> {
    /// Stores the request as a waiting body. Returns `None` if the store or the tables know the request, or the store
    /// is full.
    #[inline(always)]
    pub(super) fn store(
        self,
        arrival: &Arrival<'_>,
        request: &UsualRequest<'_>,
    ) -> Option<BodyRef> {
        let Self { table, keys, heard, store, pool, trace, counters } = self;
        let UsualRequest { session, number, above_floor, reads, body, .. } = *request;
        let is_new = reads || table.is_new(session, number);
        if !(is_new || planted::is(Plant::Hc7dShort)) {
            return None;
        }
        let id = RequestId { session, number, client: ClientAddress::default() };
        let at = store.insert_new(
            id,
            #[inline(always)]
            || hash_body(table, keys, &id, body),
            #[inline(always)]
            || Origin {
                client: arrival.from.into(),
                plain: false,
                kind: if reads { EntryKind::Read } else { EntryKind::Write },
                above_floor,
                age_from: arrival.not_before,
                age_log_us: heard.passed_by(arrival.not_before),
            },
            body,
            true,
            pool,
        )?;
        trace.record_whole(session, number);
        counters.body_bytes_copied = counters.body_bytes_copied.wrapping_add(body.len() as u64);
        Some(at)
    }
}
