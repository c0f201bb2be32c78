//! What reads and short writes cost in a cluster like the one that `hovercraft-ctl init` writes.

use hovercraft_client::{ClientBuilder, Kind, Retry};
use hovercraft_config::Encryption;
use kv::{Command, Request};

use super::*;

const COUNT: u32 = 100;

/// On disk, encrypted and without multicast. Its clients retry only after a long stall, so that counts are exact.
fn like_init() -> (TestCluster, ClientBuilder) {
    let builder = TestCluster::processes(Program::test("node")).nodes(3).on_disk().steady();
    let site = builder.client_keys().encryption(Encryption::Required).create();
    site.edit(&format!("multicast: \"{}\",", site.group().multicast.unwrap()), "");
    site.start_all();
    (1..=3).for_each(|node| site.wait_until_ready(node));
    let client = patient(&site.config()).retry(Retry::Fixed(Duration::from_secs(4)));
    (site, client)
}

/// A metric's sum over all nodes.
fn total(site: &TestCluster, series: &str) -> f64 {
    (1..=3).map(|node| site.wait_for_metric(node, series, |_| true)).sum()
}

#[test]
fn a_read_runs_on_one_node_without_a_sync() {
    let (site, builder) = like_init();
    let mut connection = Connection::open(&builder).unwrap();
    (0..3).for_each(|_| _ = put(&mut connection, "key", b"value", 0));
    let syncs = || total(&site, "disk_sync_duration_seconds_count");
    let syncs_before = syncs();

    let written_at = connection.index();
    for _ in 0..COUNT {
        connection.txn(Txn::new(&[], &[Op::Get { key: b"key" }], &[])).unwrap();
    }
    // A stalled node orders its reads, and so does a client that must renew its session.
    let (entries, count) = (connection.index() - written_at, f64::from(COUNT));
    let executed = r#"read_index_reads_total outcome="executed""#;
    assert!(entries < 10, "{entries} entries");
    wait_until("the metrics", || total(&site, executed) > count - 10.0);
    assert!(total(&site, executed) <= count);
    assert!(syncs() - syncs_before < 0.4 * count, "an ordered read needs three syncs");
}

#[test]
fn a_short_write_goes_to_one_node() {
    let (site, builder) = like_init();
    let mut connection = Connection::open(&builder.retry(Retry::Adaptive)).unwrap();
    let packets = || total(&site, "request_packets_total");
    let (before, count) = (packets(), f64::from(COUNT));
    (0..COUNT).for_each(|_| _ = put(&mut connection, "key", b"value", 0));
    let retries = f64::from(u32::try_from(connection.client().counters().repeated).unwrap());
    wait_until("the metrics", || packets() - before >= count);
    let first_attempts = packets() - before - 3.0 * retries;
    assert!(first_attempts < 2.0 * count, "{first_attempts} packets, as with a copy for each node");
    assert_eq!(total(&site, "recovery_bodies_total"), 0.0);
}

#[test]
fn a_read_gets_an_entry_behind_an_own_write_and_for_the_time_of_a_lease() {
    let (_site, builder) = like_init();
    let mut connection = Connection::open(&builder).unwrap();
    let ordered = |it: &mut Connection| it.client().read_index_counters().unwrap().ordered;
    let [mut write, mut read] = [Vec::new(), Vec::new()];
    Request::Put { key: b"key", value: b"value" }.encode(&mut write).unwrap();
    Request::Get { key: b"key" }.encode(&mut read).unwrap();
    connection.client().submit(Kind::Write, &write, 0).unwrap();
    connection.client().call(Kind::Read, &read).unwrap();
    assert_eq!(ordered(&mut connection), 1);

    let lease = connection.lease(Command::LeaseGrant { ttl_ms: 60_000 }).unwrap().id;
    thread::sleep(Duration::from_millis(50));
    let status = connection.lease(Command::LeaseTtl { lease, keys_from: None }).unwrap();
    assert!(status.remaining_ms <= 59_950, "{status:?}");
    assert_eq!(ordered(&mut connection), 2);
}

#[test]
fn reads_without_entries_do_not_let_a_kept_alive_session_expire() {
    let site = nodes(3).config(r#"limits: (session_expiry: "10s")"#).start();
    let builder = patient(&site.config()).request_timeout(Duration::from_secs(5));
    let mut client = builder.keep_alive().prefer_read_index().connect().unwrap();
    let (mut read, until) = (Vec::new(), client.now() + Duration::from_secs(11));
    Request::Get { key: b"key" }.encode(&mut read).unwrap();
    while client.now() < until {
        client.call(Kind::Read, &read).unwrap();
        assert_eq!(client.poll(Duration::from_millis(20)).next(), None);
    }
    let counters = client.read_index_counters().unwrap();
    assert!(counters.answered > counters.ordered, "{counters:?}");
    assert!(client.counters().not_sent < 20, "{:?}", client.counters());
    assert_eq!((client.session_end(), client.counters().sessions), (None, 1));
}
