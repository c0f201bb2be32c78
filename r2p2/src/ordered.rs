//! The wire formats of ordered sessions (wire.md 6, design HC22): the option that opens one, and the gap report.

use crate::answer::Short;
use crate::extension::Extension;
use crate::fragment::{Head, low_16};
use crate::header::{Header, MessageKind, Policy};
use crate::opening::OpeningReply;
use crate::packet::ParseError;

/// The bit by which an open request asks for an ordered session. An open request has its options where other requests
/// have their distance from the floor. A server ignores the options that it does not support.
pub const OPTION: u16 = 1;

/// The reply repeats the granted options in the upper half of the window, which is at most 32,768.
const GRANTED: u32 = (OPTION as u32) << 16;

/// The window field of a reply that grants an ordered session.
#[must_use]
pub const fn grant(window: u32) -> u32 {
    window | GRANTED
}

/// The reply with its real window, if it grants an ordered session.
#[must_use]
pub fn granted(reply: OpeningReply) -> Option<OpeningReply> {
    (reply.window & !0xFFFF == GRANTED)
        .then_some(OpeningReply { window: reply.window & 0xFFFF, ..reply })
}

/// A gap report: the server has a later request of `session`, and lacks `count` requests from number `first` on.
#[must_use]
pub fn gap_report(session: u64, first: u64, count: u16) -> Short {
    let header = Header::single(MessageKind::Ack, Policy::Fixed, low_16(first));
    let extension = Extension { session, number: first, packets: 1, ..Extension::default() };
    Short::new(&Head::new(&header, Some(&extension)), &count.to_be_bytes())
}

/// Reads the payload of a gap report, which is the count of missing requests.
///
/// # Errors
///
/// [`ParseError::Payload`] for another length than two bytes.
pub fn parse_gap(payload: &[u8]) -> Result<u16, ParseError> {
    payload.try_into().map(u16::from_be_bytes).map_err(|_| ParseError::Payload(payload.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_report_has_the_specified_bytes() {
        let expected = [
            &[0xCC, 32, 0x31, 0xC0, 0x01, 0x02, 0, 1][..],
            &[0, 0, 0, 0, 0, 0, 0, 9],
            &[0, 0, 0, 0, 0, 3, 0x01, 0x02],
            &[0, 1, 0, 0, 1, 0, 0, 0],
            &[0, 5],
        ];
        assert_eq!(*gap_report(9, 0x3_0102, 5), expected.concat());
        assert_eq!(parse_gap(&[0, 5]), Ok(5));
        assert_eq!(parse_gap(&[0, 0, 5]), Err(ParseError::Payload(3)));
    }

    #[test]
    fn only_a_reply_that_repeats_the_option_grants_it() {
        let reply = |window| OpeningReply { window, expiry_ms: 7 };
        assert_eq!(reply(grant(32_768)).emit(), [0, 1, 0x80, 0, 0, 0, 0, 7]);
        assert_eq!(granted(reply(0x1_8000)), Some(reply(32_768)));
        assert_eq!(granted(reply(32_768)), None);
        assert_eq!(granted(reply(u32::MAX)), None);
    }
}
