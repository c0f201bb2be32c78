//! A majority and its clients can reach each other, but some paths drop all packets or the long ones (design HC27).
//!
//! `HOVERCRAFT_PROGRAMS` selects the nodes' program, so that these tests can be shown to fail with an earlier release.

use hovercraft_testkit::os::built;
use hovercraft_testkit::processes::Network;

use crate::support::*;

const SETUPS: [&str; 3] = ["fan_out: multicast", "fan_out: unicast", "mode: raft"];

/// Three maximum election timeouts. A leader that steps down because of a fault does so within this time.
const LASTING: Duration = Duration::from_millis(2_400);

const CLIENT: &str = "10.77.0.100";
const OTHER_CLIENT: [u8; 4] = [10, 77, 0, 44];

/// The packets that a tunnel drops.
const LONG: &str = "meta l4proto udp ip length > 1400";

/// No node runs yet. Without root, reports a skip.
fn create(fields: &str) -> Option<TestCluster> {
    let builder = TestCluster::processes(built("hovercraft-node")).config(fields);
    Some(builder.namespaces().map_err(testing::skip).ok()?.create())
}

/// Admits clients with the file `key`, and those without a key.
fn start_with_key(cluster: &TestCluster) {
    create_client_keys(cluster, &["key"]);
    list_clients(cluster, &[("key", "write")], r#"(from: "10.77.0.0/24", may: write)"#);
    cluster.start_all();
}

fn term(cluster: &TestCluster) -> u64 {
    let leader = cluster.leader();
    cluster.wait_for_report(leader, |_| true).term
}

fn repair(cluster: &TestCluster) {
    ALL.into_iter().chain([Network::CLIENT]).for_each(|it| cluster.network().stop_dropping(it));
}

/// Applies a fault to the leader, and calls `serve` until that leader has stayed for [`LASTING`].
///
/// A stall of the machine can cause an election, and the fault then moves to the next leader. A cluster that keeps
/// changing its leader therefore fails.
fn serve_under_one_leader(cluster: &TestCluster, fault: impl Fn(u8), mut serve: impl FnMut()) {
    wait_until("a leader that stays despite the fault", || {
        let before = term(cluster);
        fault(cluster.leader());
        let end = Instant::now() + LASTING;
        while {
            serve();
            Instant::now() < end
        } {
            thread::sleep(Duration::from_millis(100));
        }
        let has_stayed = term(cluster) == before;
        if !has_stayed {
            repair(cluster);
        }
        has_stayed
    });
}

/// Uses an open session and new clients, with and without a key, while `fault` separates them from the leader.
fn serves_all_clients(setup: &str, fault: impl Fn(&Network, u8)) {
    let Some(cluster) = &create(setup) else { return };
    cluster.network().run(Network::CLIENT, "ip address add 10.77.0.44/24 dev eth0");
    start_with_key(cluster);
    let connect = |key| patient(&with_key(cluster, key)).connect().unwrap();
    let (mut open, mut count) = ([None, Some("key")].map(connect), 0);
    let mut serve = |client: &mut Client| {
        count += 1;
        assert_eq!(increment_once(client, b"n"), count, "each write is executed once");
        put(client, b"k", &count.to_be_bytes());
        assert_value(client, b"k", &count.to_be_bytes());
    };
    // A leader that hears no client at all transfers leadership, which would hide the fault.
    let mut other = cluster.client_with(|it| it.source_address(OTHER_CLIENT.into()));
    let keep_leader_busy = || {
        put(&mut other, b"other", b"");
        thread::sleep(Duration::from_millis(20));
    };
    meanwhile(keep_leader_busy, || {
        serve_under_one_leader(
            cluster,
            |leader| fault(cluster.network(), leader),
            || {
                // A detour applies to a host and a key. Each kind of client must be the first to need one.
                serve(&mut open[0]);
                serve(&mut connect(Some("key")));
                serve(&mut connect(None));
                serve(&mut open[1]);
            },
        );
    });
    cluster.assert_equal_states();
}

fn drop_replies(network: &Network, leader: u8) {
    let replies = format!("meta l4proto udp ip saddr 10.77.0.{leader} ip daddr {CLIENT}");
    network.drop_packets(Network::CLIENT, &replies);
}

/// A follower answers each retry, so the client is served either way, but ever more slowly without a detour.
#[test]
fn writes_in_mode_raft_stop_needing_retries() {
    let Some(cluster) = &create("mode: raft") else { return };
    cluster.start_all();
    // Without early retries, which go to the same node, the leader sees no retry.
    let mut client = slow_to_retry(cluster, Duration::from_millis(200));
    let serve = || {
        wait_until("a write without a retry", || {
            let before = client.counters().repeated;
            put(&mut client, b"k", b"v");
            client.counters().repeated == before
        });
    };
    serve_under_one_leader(cluster, |leader| drop_replies(cluster.network(), leader), serve);
}

/// Such a client changes the ID of its opening request at each attempt, as any client does after a second.
#[test]
fn a_client_that_has_backed_off_still_opens_a_session() {
    concurrently([None, Some("key")], |key| {
        let Some(cluster) = &create("") else { return };
        start_with_key(cluster);
        let pause = Duration::from_millis(700);
        let builder = patient(&with_key(cluster, key)).retry(Retry::Fixed(pause)).retry_max(pause);
        drop_replies(cluster.network(), cluster.leader());
        put(&mut builder.connect().unwrap(), b"k", b"v");
    });
}

#[test]
fn followers_reply_to_clients_that_the_leader_cannot_reach() {
    concurrently(SETUPS, |setup| serves_all_clients(setup, drop_replies));
}

#[test]
fn followers_relay_for_clients_that_are_cut_off_from_the_leader() {
    concurrently(SETUPS, |setup| {
        serves_all_clients(setup, |network, leader| {
            drop_replies(network, leader);
            network.drop_packets(leader, &format!("meta l4proto udp ip saddr {CLIENT}"));
        });
    });
}

/// The number of messages that the nodes have sent in halves.
fn split(cluster: &TestCluster) -> u64 {
    let of = |id| cluster.wait_for_report(id, |_| true).counters.replica["messages_split"];
    ALL.map(of).iter().sum()
}

fn is_narrow(cluster: &TestCluster, id: u8) -> bool {
    cluster.wait_for_report(id, |_| true).narrow
}

/// Writes and reads values of 5 kB while `fault` drops long packets. Then repairs the path.
fn serves_long_values(setup: &str, fault: impl Fn(&Network, u8)) {
    let Some(cluster) = &create(setup) else { return };
    cluster.start_all();
    let (mut client, mut byte) = (cluster.client(), 0_u8);
    let mut serve = || {
        byte = byte.wrapping_add(1);
        put(&mut client, b"long", &[byte; 5_000]);
        put(&mut client, b"short", &[byte]);
        assert_value(&mut client, b"long", &[byte; 5_000]);
    };
    serve_under_one_leader(cluster, |leader| fault(cluster.network(), leader), &mut serve);
    cluster.assert_equal_states();
    wait_until("messages in halves", || split(cluster) > 0);
    cluster.ctl_until("health", |it| it.stdout.contains("receives small packets from node"));

    repair(cluster);
    wait_until("the end of the fallback", || {
        let before = split(cluster);
        serve();
        cluster.assert_equal_states();
        !ALL.iter().any(|&id| is_narrow(cluster, id)) && split(cluster) == before
    });
}

fn followers_of(leader: u8) -> impl Iterator<Item = u8> {
    ALL.into_iter().filter(move |&id| id != leader)
}

#[test]
fn long_values_are_served_through_a_tunnel_before_the_followers() {
    concurrently(SETUPS, |setup| {
        serves_long_values(setup, |network, leader| {
            let long = format!("{LONG} ip saddr {{ 10.77.0.{leader}, {CLIENT} }}");
            followers_of(leader).for_each(|id| network.drop_packets(id, &long));
        });
    });
}

#[test]
fn long_values_are_served_with_a_small_mtu_on_the_leaders_link() {
    concurrently(SETUPS, |setup| {
        serves_long_values(setup, |network, leader| {
            network.drop_packets(leader, LONG);
            for host in followers_of(leader).chain([Network::CLIENT]) {
                network.drop_packets(host, &format!("{LONG} ip saddr 10.77.0.{leader}"));
            }
        });
    });
}

#[test]
fn a_snapshot_is_transferred_through_a_tunnel() {
    concurrently(["hovercraft", "raft"], |mode| {
        let Some(cluster) = &create(&format!("mode: {mode}, {SHORT_LOG}")) else { return };
        cluster.start_all();
        let mut client = cluster.client();
        put(&mut client, b"long", &[7; 100_000]);
        all_vote(cluster, "", &ALL);
        cluster.kill(3);
        // The log no longer has the long value.
        increment(&mut client, b"n", 1_100);
        cluster.network().drop_packets(3, LONG);
        cluster.start(3);
        cluster.wait_for_report(3, |it| it.standing == "voter");
        equal_states(cluster);
        cluster.wait_for_report(3, |it| it.counters.replica["snapshots_installed"] > 0);
    });
}
