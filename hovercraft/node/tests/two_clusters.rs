//! Two loaded clusters share one multicast address. No reply reaches the other cluster's clients, and no write is
//! rejected.

use hovercraft_client::ConnectError;

use crate::support::*;

/// Runs short-lived and long-lived clients, which send 120 increments in each of 12 rounds.
fn load(cluster: &TestCluster) {
    let mut stays = cluster.client();
    for round in 1..=12 {
        increment(&mut stays, b"n", 100);
        let mut comes = cluster.client();
        increment(&mut comes, b"n", 20);
        // Long ones: their packets are asked for by leaders.
        put(&mut comes, &[round], &[b'v'; 30_000]);
        comes.close(Duration::from_secs(1));
    }
}

/// The clusters have other hosts and, if at all, other keys. The second has the first one's multicast address.
fn served_apart(with_keys: bool) {
    let [first, second] =
        &[(); 2].map(|()| if with_keys { nodes(3) } else { nodes(3).without_key() }.create());
    let multicast = |cluster: &TestCluster| cluster.group().multicast.unwrap().to_string();
    second.edit(&multicast(second), &multicast(first));
    write_keys(second, &[2]);
    let both = [first, second];
    both.into_iter().for_each(TestCluster::start_all);
    both.into_iter().for_each(|cluster| _ = cluster.leader());
    concurrently(0..2, |at| load(both[at]));
    for cluster in both {
        assert_eq!(increment_once(&mut cluster.client(), b"n"), 12 * 120 + 1);
        equal_states(cluster);
    }
    first.ctl("health").prints("note: another cluster has the same multicast address");
    let told = |id| first.log(id).contains("a client of another cluster sends");
    wait_until("a word in the log", || ALL.iter().any(told));
    // The first cluster stops. Its clients must get no reply instead of one from the other cluster.
    let mut stays = client_for(first, Duration::from_secs(2));
    first.kill_all();
    assert!(stays.call(Kind::Read, &encoded(Request::Get { key: b"n" })).is_err());
    let impatient = Options { connect_timeout: Duration::from_secs(4), ..Options::default() };
    let refused = Client::connect(&first.config(), &impatient).map(|_| ());
    assert!(matches!(refused, Err(ConnectError::NoAnswer(_))), "{refused:?}");
}

#[test]
fn two_clusters_with_keys_at_one_group_are_served_apart() {
    served_apart(true);
}

#[test]
fn two_clusters_without_keys_at_one_group_are_served_apart() {
    served_apart(false);
}

#[test]
fn a_client_whose_file_names_members_of_two_clusters_uses_neither() {
    let first = &nodes(1).without_key().start();
    let second = &nodes(3).without_key().start();
    put(&mut first.client(), b"key", b"first");
    put(&mut second.client(), b"key", b"second");
    let mut config = second.config();
    config.groups[0].multicast = None;
    config.groups[0].members.truncate(2);
    config.groups[0].members[0].data = first.data(1);
    // The client cannot hear a node that stalls, or that knows no leader.
    let error = wait_for("a refusal", || patient(&config).connect().err());
    assert!(matches!(error, ConnectError::TwoClusters(_)), "{error}");
    assert!(error.to_string().contains(&first.data(1).to_string()), "{error}");
    let mut reader =
        patient(&config).lazy().request_timeout(Duration::from_secs(1)).connect().unwrap();
    let get = encoded(Request::Get { key: b"key" });
    wait_for("the split", || reader.call(Kind::Read, &get).err().and(reader.two_clusters()));
    assert!(reader.read_stale(&get).is_err());
    first.kill_all();
    assert_value(&mut patient(&config).connect().unwrap(), b"key", b"second");
}
