//! Records a service's `Default`, from which the replay of a whole log begins.

use std::collections::BTreeMap;

use r2p2::service::{SnapshotBytes, snapshot_hash};

use crate::State;
use crate::message::{Decoder, decode};
use crate::state::Encoder;

/// The value of each field, or that of the whole state under the name `self`.
pub(super) fn values(
    state: &impl State,
    version: u16,
    has_fields: bool,
) -> BTreeMap<String, String> {
    let mut encoder = Encoder::new(version);
    state.save(&mut encoder);
    let bytes = encoder.into_bytes();
    let fields = Decoder::new(&bytes, false).raw_fields().filter(|_| has_fields);
    let fields = fields.unwrap_or_else(|| vec![("self", &bytes)]);
    fields.into_iter().map(|(name, value)| (name.to_owned(), text(value))).collect()
}

/// The texts are stored, so they cannot change. Every client can read them, so a string appears only as its hash.
fn text(value: &[u8]) -> String {
    let literal = match value {
        [0x40 | 0x60 | 0x80 | 0xa0] => Some("empty".to_owned()),
        [0x00..0x40, ..] => decode::<i128>(value).ok().map(|number| number.to_string()),
        [0xf4] => Some("false".to_owned()),
        [0xf5] => Some("true".to_owned()),
        _ => None,
    };
    literal.unwrap_or_else(|| {
        format!("#{:016x}", snapshot_hash(&mut SnapshotBytes::new(value.to_vec())))
    })
}
