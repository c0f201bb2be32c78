//! The bodies of ticks, and of the entries that configure a state machine (docs/internals/wire.md).
//!
//! ```text
//! tick        nothing, or clocks
//! configure   version 2 · flags 1 · [clocks] · [length 4 · description] · [settings]
//! clocks      earliest date 8 · latest date 8
//! ```

use r2p2::service::change::Change;
use r2p2::service::events::{Clocks, INTERFACE_MAX, SETTINGS_MAX};

/// The flags of the parts that follow. The last two need protocol level 9.
const SETTINGS: u8 = 1;
const CLOCKS: u8 = 2;
const INTERFACE: u8 = 4;

pub(crate) fn clocks(clocks: Clocks) -> Vec<u8> {
    [clocks.earliest_us.to_be_bytes(), clocks.latest_us.to_be_bytes()].concat()
}

/// Reads the clocks at the start of `body`, and removes them from it.
pub(crate) fn take_clocks(body: &mut &[u8]) -> Option<Clocks> {
    let earliest_us = u64::from_be_bytes(take(body)?);
    let latest_us = u64::from_be_bytes(take(body)?);
    (earliest_us <= latest_us).then_some(Clocks { earliest_us, latest_us })
}

fn take<const N: usize>(body: &mut &[u8]) -> Option<[u8; N]> {
    body.split_off(..N)?.try_into().ok()
}

fn take_text(body: &mut &[u8], len: usize, len_max: usize) -> Option<String> {
    let bytes = body.split_off(..len).filter(|_| len <= len_max)?;
    str::from_utf8(bytes).ok().map(str::to_owned)
}

pub(crate) fn configure(change: &Change) -> Vec<u8> {
    let flags = (SETTINGS * u8::from(change.settings.is_some()))
        | (CLOCKS * u8::from(change.clocks.is_some()))
        | (INTERFACE * u8::from(change.interface.is_some()));
    let mut body = change.version.to_be_bytes().to_vec();
    body.push(flags);
    body.extend(change.clocks.map(clocks).unwrap_or_default());
    if let Some(interface) = &change.interface {
        body.extend(u32::try_from(interface.len()).unwrap_or(u32::MAX).to_be_bytes());
        body.extend(interface.as_bytes());
    }
    body.extend(change.settings.as_deref().unwrap_or_default().as_bytes());
    body
}

pub(crate) fn parse_configure(mut body: &[u8]) -> Option<Change> {
    let body = &mut body;
    let mut change = Change { version: u16::from_be_bytes(take(body)?), ..Change::default() };
    let [flags] = take(body)?;
    if flags & CLOCKS != 0 {
        change.clocks = Some(take_clocks(body)?);
    }
    if flags & INTERFACE != 0 {
        let len = u32::from_be_bytes(take(body)?) as usize;
        change.interface = Some(take_text(body, len, INTERFACE_MAX)?);
    }
    if flags & SETTINGS != 0 {
        change.settings = Some(take_text(body, body.len(), SETTINGS_MAX)?);
    }
    (body.is_empty() && flags & !(SETTINGS | CLOCKS | INTERFACE) == 0).then_some(change)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(version: u16, settings: Option<&str>) -> Change {
        Change { version, settings: settings.map(str::to_owned), ..Change::default() }
    }

    #[test]
    fn a_configuration_has_the_documented_bytes() {
        let clocks = Some(Clocks { earliest_us: 5, latest_us: 6 });
        let described = Change { clocks, interface: Some("{}".to_owned()), ..change(1, Some("a")) };
        let described_bytes = b"\0\x01\x07\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x06\0\0\0\x02{}a";
        for (change, bytes) in [
            (change(258, Some("a")), &[1, 2, 1, b'a'][..]),
            (change(0, Some("")), &[0, 0, 1]),
            (change(1, None), &[0, 1, 0]),
            (described, described_bytes),
        ] {
            assert_eq!(configure(&change), bytes);
            assert_eq!(parse_configure(bytes), Some(change));
        }
    }

    #[test]
    fn a_malformed_configuration_is_refused() {
        let too_long = configure(&change(1, Some(&"a".repeat(SETTINGS_MAX + 1))));
        let clocks = Some(Clocks { earliest_us: 6, latest_us: 5 });
        let reversed = configure(&Change { clocks, ..change(1, None) });
        let short = [&[0, 1][..], &[0, 1, 2], &[0, 1, 8], &[0, 1, 0, 0], &[0, 1, 1, 0xFF]];
        for body in short.into_iter().chain([&[0, 1, 4, 0, 0, 0, 1][..], &too_long, &reversed]) {
            assert_eq!(parse_configure(body), None, "{body:?}");
        }
    }
}
