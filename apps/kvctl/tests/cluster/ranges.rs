//! A read of several pages shows one revision.

use futures_executor::block_on;
use hovercraft_testkit::os::meanwhile;
use kvctl::client::{AsyncConnection, Range, RangeQuery};

use super::*;

/// Three pages.
const KEYS: usize = 2_100;

fn fill(connection: &mut Connection, lease: u64) {
    let keys: Vec<_> = (0..KEYS).map(|number| format!("k/{number:04}")).collect();
    for keys in keys.chunks(100) {
        let puts: Vec<_> =
            keys.iter().map(|key| Op::Put { key: key.as_bytes(), value: b"0", lease }).collect();
        connection.txn(Txn::new(&[], &puts, &[])).unwrap();
    }
}

fn query() -> RangeQuery {
    RangeQuery { prefix: b"k/".to_vec(), ..RangeQuery::default() }
}

/// Gives the first and the last key the same new value, and moves a key between the first and the last page.
fn change(connection: &mut Connection, count: u64) {
    let value = count.to_string();
    let mut places: [&[u8]; 2] = [b"k/0001", b"k/2098+"];
    if count.is_multiple_of(2) {
        places.reverse();
    }
    let ops = [
        Op::Put { key: b"k/0000", value: value.as_bytes(), lease: 0 },
        Op::Delete { key: places[0] },
        Op::Put { key: places[1], value: b"moved", lease: 0 },
        Op::Put { key: b"k/2099", value: value.as_bytes(), lease: 0 },
    ];
    connection.txn(Txn::new(&[], &ops, &[])).unwrap();
}

fn assert_whole(range: &Range) {
    assert_eq!((range.entries.len(), range.more), (KEYS, false));
    assert_eq!(range.entries[0].value, range.entries[KEYS - 1].value);
    assert_eq!(range.entries[0].mod_revision, range.revision);
}

#[test]
fn no_read_shows_half_of_a_transaction() {
    let site = nodes(3).start();
    let mut writer = connect(&site);
    let lease = Lease::grant(&mut writer, 10 * PATIENCE).unwrap();
    fill(&mut writer, lease.id());
    change(&mut writer, 1);
    let mut counts = 2..;
    let mut reader = connect(&site);
    let asynchronous = block_on(AsyncConnection::open(&patient(&site.config()))).unwrap();
    meanwhile(
        || change(&mut writer, counts.next().unwrap()),
        || {
            for _ in 0..3 {
                assert_whole(&reader.get_range(&query()).unwrap());
                assert_whole(&block_on(asynchronous.get_range(query())).unwrap());
                for line in ["get k/ --prefix", "scan"] {
                    let json = run(&mut kvctl(&site, &format!("{line} --json"))).succeeds().json();
                    let pairs = json["pairs"].as_array().unwrap();
                    assert_eq!(pairs.len(), KEYS, "{line}");
                    assert_eq!(pairs[0]["value"], pairs[KEYS - 1]["value"], "{line}");
                }
            }
            // A lagging node may lack the first writes.
            let written = reader.get_range(&query()).unwrap().revision;
            (1..=3).for_each(|id| _ = site.wait_for_report(id, |report| report.applied >= written));
            assert_whole(&reader.get_range(&RangeQuery { is_stale: true, ..query() }).unwrap());

            let from = b"k/0002".to_vec();
            let part = RangeQuery { from, limit: Some(1_001), keys_only: true, ..query() };
            let part = reader.get_range(&part).unwrap();
            assert_eq!((part.entries.len(), part.more), (1_001, true));
            assert_eq!(part.entries[0].key, b"k/0002");
            assert!(part.entries.iter().all(|entry| entry.value.is_empty()));
        },
    );
}

#[test]
fn a_read_succeeds_while_other_keys_change() {
    let site = nodes(1).start();
    let mut writer = connect(&site);
    fill(&mut writer, 0);
    let mut reader = connect(&site);
    let range = meanwhile(|| _ = put(&mut writer, "other", b"", 0), || reader.get_range(&query()));
    assert_eq!(range.unwrap().entries.len(), KEYS);
}

#[test]
fn a_read_shows_all_keys_of_an_expiring_lease_or_none() {
    let site = nodes(1).start();
    let mut connection = connect(&site);
    let lease = Lease::grant(&mut connection, Duration::from_secs(6)).unwrap();
    fill(&mut connection, lease.id());
    drop(lease);
    wait_until("the expiry", || {
        let count = connection.get_range(&query()).unwrap().entries.len();
        assert!(count == KEYS || count == 0, "{count} keys");
        count == 0
    });
}
