//! Snapshot files, with their session tables and stored replies.

use std::sync::LazyLock;

use hovercraft::limits::Limits;
use hovercraft::snapshot::{Front, build, build_unverified, front, inspect, verify};
use hovercraft::table::Table;
use kv::Kv;
use r2p2::service::SnapshotBytes;

use crate::chunked::Chunked;
use crate::draw::flip_bit;

const RELEASED: &[u8] = include_bytes!("../../../src/snapshot/format-1.snapshot");

static LIMITS: LazyLock<Limits> = LazyLock::new(|| match front(&mut Chunked(RELEASED)) {
    Front::Snapshot(head) => head.point.configuration.data.limits,
    other => panic!("the released snapshot is {other:?}"),
});

/// The input is a snapshot with any hash, or a session table alone. True if it is valid.
pub(crate) fn snapshot(bytes: &[u8]) -> bool {
    if let Ok(table) = Table::restore(bytes, &LIMITS, 1) {
        assert_eq!(table.image(), bytes);
        return true;
    }
    let built = build_unverified(Kv::default(), &mut Chunked(bytes), &LIMITS, 1);
    let Ok(built) = built else { return false };
    // `inspect` trusts the limits in the file, which are now known to be at most ours.
    let summary = inspect(&mut SnapshotBytes::new(bytes.to_vec()));
    let summary = summary.unwrap_or_else(|error| panic!("only a node accepts it: {error}"));
    assert_eq!(summary.head, built.network.head);
    let len = usize::try_from(summary.bytes).unwrap_or(usize::MAX);
    let file = [&bytes[..len - 8], &summary.hash.to_be_bytes()].concat();
    for (file, is_intact) in [(flip_bit(&file).0, false), (file, true)] {
        let stream = || SnapshotBytes::new(file.clone());
        assert_eq!(verify(&mut stream(), summary.bytes).is_ok(), is_intact);
        assert_eq!(build(Kv::default(), &mut stream(), &LIMITS, 1).is_ok(), is_intact);
    }
    true
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // The level and log time, a request ID, an ordered session, their slots, and an access list.
    let parts: [&[u64]; _] = [
        &[u64::from_be_bytes(*b"HCTABLE2"), 5, 9],
        &[1, 18, 0, 1, 2, 3, 0, 8, 0],
        &[1, 5, 1, 9, 3, 1, (1 << 32) + 1],
        &[3, 6, 7, 0],
        &[8, 1],
    ];
    vec![RELEASED.to_vec(), parts.concat().into_iter().flat_map(u64::to_be_bytes).collect()]
}
