//! Ordered sessions on node processes (HC22). A client that loses packets places orders and cancels them at once.

use hovercraft_client::ClientBuilder;
use hovercraft_testkit::processes::LossySocket;

use crate::support::*;

const PAIRS: u64 = 1_000;

/// A client that loses 2 % of the datagrams in each direction.
fn connect(builder: ClientBuilder) -> Client<LossySocket> {
    LossySocket::connect(builder, 50)
}

/// Sends [`PAIRS`] orders, each followed by its cancellation, and calls `midway` with requests in flight. Some orders
/// take several packets. Returns how many cancellations were executed before their order.
fn inversions(client: &mut Client<LossySocket>, midway: impl FnOnce()) -> u64 {
    let (mut sent, mut ended, mut inverted, mut midway) = (0, 0, 0, Some(midway));
    let (begin, mut body) = (client.counters().submitted, Vec::new());
    let start = Instant::now();
    while ended < 2 * PAIRS {
        assert!(start.elapsed() < PATIENCE, "{ended} ended: {:?}", client.counters());
        while sent < 2 * PAIRS && client.open() < 64 {
            let key = format!("{}.{}", client.session(), begin + sent / 2).into_bytes();
            let value = vec![b'o'; if sent % 100 == 0 { 4_000 } else { 8 }];
            let request = match sent % 2 {
                0 => Request::Put { key: &key, value: &value },
                _ => Request::Delete { key: &key },
            };
            request.encode(&mut body).unwrap();
            client.submit(Kind::Write, &body, sent).unwrap();
            client.flush();
            sent += 1;
        }
        if let Some(midway) = midway.take_if(|_| sent > PAIRS) {
            midway();
        }
        for completion in client.poll(Duration::from_millis(100)) {
            let answer = completion.result.unwrap_or_else(|error| panic!("{error}"));
            let is_absent = Response::parse(&answer.body) == Ok(Response::Absent);
            inverted += u64::from(completion.tag % 2 == 1 && is_absent);
            ended += 1;
        }
    }
    inverted
}

/// The leader dies under load. It returns, catches up by a snapshot, and leads the same session again.
fn survives_its_leader(cluster: &TestCluster, key: Option<&str>) {
    cluster.start_all();
    let mut client = connect(patient(&with_key(cluster, key)).ordered());
    let leader = cluster.leader();
    assert_eq!(inversions(&mut client, || cluster.kill(leader)), 0);
    cluster.start(leader);
    cluster.ctl_until(&format!("transfer --to {leader}"), Output::is_success);
    assert_eq!(inversions(&mut client, || ()), 0);
    assert_eq!(client.counters().sessions, 1);
}

#[test]
fn no_cancellation_overtakes_its_order_in_any_replicated_mode() {
    let aggregated = &*format!("\"hovercraft++\", {SWITCHES}");
    concurrently(["raft", "hovercraft", aggregated], |mode| {
        let cluster = nodes(3).mode(mode).create();
        let _aggregator = (mode == aggregated).then(|| switch(&cluster, "--config cluster.ron"));
        survives_its_leader(&cluster, None);
    });
}

#[test]
fn an_unreplicated_server_keeps_the_order_only_for_an_ordered_session() {
    let cluster = nodes(1).mode("unreplicated").start();
    assert_eq!(inversions(&mut connect(patient(&cluster.config()).ordered()), || ()), 0);
    assert!(inversions(&mut connect(patient(&cluster.config())), || ()) > 0);
}

#[test]
fn a_client_with_a_key_keeps_its_order() {
    let cluster = nodes(3).create();
    create_client_keys(&cluster, &["trader"]);
    list_clients(&cluster, &[("trader", "write")], "");
    survives_its_leader(&cluster, Some("trader"));
}

#[test]
fn a_session_stays_ordered_when_all_nodes_restart_from_disk() {
    let cluster = nodes(3).on_disk().start();
    let mut client = connect(patient(&cluster.config()).ordered());
    let restart = || {
        cluster.kill_all();
        cluster.start_all();
    };
    assert_eq!(inversions(&mut client, restart), 0);
    assert_eq!(client.counters().sessions, 1);
    assert!(inversions(&mut connect(patient(&cluster.config())), || ()) > 0);
    // A new cluster starts with the rules of its release.
    cluster.ctl("upgrade").succeeds().prints("nothing to do");
    equal_states(&cluster);
}
