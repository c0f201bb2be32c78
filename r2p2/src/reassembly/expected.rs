//! The fast path of reassembly: the packet that follows the last one, in a request with the extension.
//!
//! A sender's packets mostly arrive one after the other. The header of the next one is then known to the last bit. One
//! comparison replaces parsing it, looking up its message, and checking that it fits.
//!
//! Invariants:
//! - X1. The expected packet belongs to a stored message. Removing any message ends the expectation.
//! - X2. An expected packet has the same effect here as in [`Reassembly::request`].

use super::{Progress, Reassembly, Request, Taken};
use crate::Instant;
use crate::buffer::Pool;
use crate::extension::{EXTENDED_LEN, Extension, HEAD_MAX};
use crate::header::{Header, MessageKind, Place as PacketPlace};
use crate::packet::{Packet, emit_head};
use crate::request_id::ClientAddress;
use crate::table::Place;

/// The next packet of the message at `place`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    place: Place,
    from: ClientAddress,
    header: Header,
    extension: Extension,
}

impl Expected {
    /// What follows a packet that was just added to a message.
    #[inline(always)]
    pub(super) fn after(packet: &Packet<'_>, from: ClientAddress, place: Place) -> Option<Self> {
        let (header, extension) = (packet.header, packet.extension?);
        if header.kind != MessageKind::Request || extension.flags.opens || header.place.is_last() {
            return None;
        }
        let next = PacketPlace::of(header.place.index() + 1, extension.packets);
        Some(Self { place, from, header: Header { place: next, ..header }, extension })
    }
}

impl Reassembly {
    /// The extension of the packet that [`Self::take_expected`] would take. It is not that of an open request.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn expected(&self) -> Option<&Extension> {
        self.expected.as_ref().map(|expected| &expected.extension)
    }

    /// Processes a datagram that continues the last request. Any other returns `None`, and has no effect.
    #[doc(hidden)]
    #[inline]
    pub fn take_expected(
        &mut self,
        now: Instant,
        from: ClientAddress,
        datagram: &[u8],
        pool: &mut Pool,
    ) -> Option<Progress<Request>> {
        let Expected { place, header, extension, .. } =
            self.expected.filter(|it| it.from == from)?;
        let (head, payload) = datagram.split_first_chunk::<EXTENDED_LEN>()?;
        let mut expected = [0; HEAD_MAX];
        emit_head(
            &Header { kind: MessageKind::Request, ..header },
            Some(&extension),
            &mut expected,
        );
        if expected.first_chunk() != Some(head)
            || self.dies_at(place) <= now
            || !self.table.value(place).lacks(header.place, payload.len())
        {
            return None;
        }
        let (key, packet) =
            (*self.table.key(place), Packet { header, extension: Some(extension), payload });
        Some(match self.add(now, &packet, place, pool) {
            Ok(Taken::Whole(whole)) => Progress::Whole(whole.request(&key, &packet)),
            Ok(Taken::Part) => Progress::Partial,
            Ok(Taken::Duplicate) | Err(_) => unreachable!("X2: the message lacks this packet"),
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use core::assert_matches;
    use core::net::SocketAddr;

    use proptest::prelude::*;

    use super::*;
    use crate::extension::Flags;
    use crate::fragment::Form;
    use crate::header::Policy;
    use crate::reassembly::{Arrived, Settings};

    /// Packet `index` of one of two requests with four packets.
    fn datagram(number: u64, index: u16, repeats: bool, len: usize) -> Vec<u8> {
        let (policy, flags) = (Policy::Replicated, Flags { repeats, ..Flags::NONE });
        let form = Form::Request { session: 5, number, above_floor: 0, policy, flags };
        let fragment = form.fragment(index, len).unwrap();
        [&fragment.head[..], &alloc::vec![index.to_le_bytes()[0]; fragment.range.len()]].concat()
    }

    #[test]
    fn every_packet_after_the_first_is_expected() {
        let (mut reassembly, pool) =
            (Reassembly::new(Settings::default(), 1), &mut Pool::new(1 << 20));
        let (now, from) = (Instant::ZERO, ClientAddress::default());
        let first = datagram(1, 0, false, 5_000);
        reassembly.request(
            Arrived { now, not_before: now, from },
            &Packet::parse(&first).unwrap(),
            pool,
        );
        let later = [1, 2, 3]
            .map(|at| reassembly.take_expected(now, from, &datagram(1, at, false, 5_000), pool));
        assert_matches!(
            later,
            [Some(Progress::Partial), Some(Progress::Partial), Some(Progress::Whole(_))]
        );
    }

    proptest! {
        /// Mostly the next packet arrives. Otherwise one of its properties differs.
        #[test]
        fn x2_the_fast_path_changes_no_result(steps in prop::collection::vec((0..24_u8, 0..4_u16), 0..80)) {
            let settings = Settings { body_max: 5_100, ..Settings::default() };
            let [mut fast, mut general] = [1, 1].map(|seed| Reassembly::new(settings, seed));
            let (pool, mut now, mut index) = (&mut Pool::new(1 << 20), Instant::ZERO, 0);
            for (odd, other) in steps {
                index = if odd < 3 { other } else { (index + 1) % 4 };
                now += Instant::from_millis(if odd == 3 { 400 } else { 3 });
                let from = SocketAddr::from(([10, 0, 0, 1], u16::from(odd == 4))).into();
                let len = if odd == 5 { 5_200 } else { 5_000 };
                let mut bytes = datagram(1 + u64::from(odd == 6), index, odd == 7, len);
                bytes.truncate(bytes.len() - usize::from(odd == 8));
                let (arrived, packet) = (Arrived { now, not_before: now, from }, Packet::parse(&bytes).unwrap());
                let result = fast.take_expected(now, from, &bytes, pool);
                let result = result.unwrap_or_else(|| fast.request(arrived, &packet, pool));
                prop_assert_eq!(result, general.request(arrived, &packet, pool));
                prop_assert_eq!(fast.deadline(), general.deadline());
                prop_assert_eq!(fast.ask_deadline(), general.ask_deadline());
            }
        }
    }
}
