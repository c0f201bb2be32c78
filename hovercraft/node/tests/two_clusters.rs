//! Two loaded clusters share one multicast address. No reply reaches the other cluster's clients, and no write is
//! rejected.

use crate::support;

use std::fs;
use std::thread;
use std::time::Duration;

use hovercraft_client::{Client, ConnectError, Kind, Options};
use hovercraft_config::Cluster;
use kv::{Request, Response};
use support::processes::{Process, ctl, log, start};
use support::{Files, TIMING, increment, wait_for};

const IDS: [u8; 3] = [1, 2, 3];

/// Both with other hosts and, if at all, other keys; the second has the first one's group.
fn two_clusters(with_keys: bool) -> [Files; 2] {
    let fields = format!("mode: hovercraft, idle: sleep, {TIMING}");
    let mut both = [Files::new(3, &fields), Files::new(3, &fields)];
    let group = |files: &Files| files.cluster.groups[0].multicast.unwrap().to_string();
    let (shared, other) = (group(&both[0]), group(&both[1]));
    for (byte, files) in (1..).zip(&mut both) {
        let key = files.directory.join("cluster.key");
        fs::remove_file(&key).unwrap();
        hovercraft_config::ClusterKey::new([byte; 32]).save_new(&key).unwrap();
        let mut text = fs::read_to_string(&files.config).unwrap().replace(&other, &shared);
        if !with_keys {
            text = text.replace(r#"key_file: "cluster.key", "#, "");
        }
        fs::write(&files.config, text).unwrap();
        files.cluster = Cluster::load(&files.config).unwrap();
        assert_eq!(group(files), shared);
    }
    both
}

/// Runs short-lived and long-lived clients. Returns the number of answered increments.
fn load(files: &Files) -> u64 {
    let mut stays = files.client();
    for round in 1..=12 {
        increment(&mut stays, b"n", 100);
        let mut comes = files.client();
        increment(&mut comes, b"n", 20);
        // Long ones: their packets are asked for by leaders.
        let value = vec![b'v'; 30_000];
        let mut put = Vec::new();
        Request::Put { key: &[round], value: &value }.encode(&mut put).unwrap();
        let answer = comes.call(Kind::Write, &put).unwrap();
        assert_eq!(Response::parse(&answer.body), Ok(Response::Done));
        comes.close(Duration::from_secs(1));
    }
    12 * 120
}

fn served_apart(with_keys: bool) {
    let both = two_clusters(with_keys);
    let nodes: Vec<Vec<Process>> = both.iter().map(|files| start(files, &IDS)).collect();
    for files in &both {
        files.leader(&IDS);
    }
    let written = thread::scope(|scope| {
        let loads: Vec<_> = both.iter().map(|files| scope.spawn(|| load(files))).collect();
        loads.into_iter().map(|load| load.join().unwrap()).collect::<Vec<_>>()
    });
    for (files, written) in both.iter().zip(written) {
        let sums = increment(&mut files.client(), b"n", 1);
        assert_eq!(sums.first().copied(), Some(i64::try_from(written).unwrap() + 1));
        files.equal_states(&IDS);
    }
    let text = ctl(&both[0].config, &["health"]).stdout;
    let text = String::from_utf8(text).unwrap();
    assert!(text.contains("note: another cluster has the same multicast address"), "{text}");
    let told = |id| log(&both[0], id).contains("a client of another cluster sends");
    wait_for("a word in the log", || IDS.iter().any(|&id| told(id)).then_some(()));
    // The first cluster stops. Its clients must get no reply instead of one from the other cluster.
    let [first, second] = nodes.try_into().unwrap_or_else(|_| unreachable!());
    let mut stays = both[0].client_for(Duration::from_secs(2));
    drop(first);
    let mut body = Vec::new();
    Request::Get { key: b"n" }.encode(&mut body).unwrap();
    assert!(stays.call(Kind::Read, &body).is_err());
    let impatient = Options { connect_timeout: Duration::from_secs(4), ..Options::default() };
    let refused = Client::connect(&both[0].cluster, &impatient).map(|_| ());
    assert!(matches!(refused, Err(ConnectError::NoAnswer(_))), "{refused:?}");
    drop(second);
}

#[test]
fn two_clusters_with_keys_at_one_group_are_served_apart() {
    served_apart(true);
}

#[test]
fn two_clusters_without_keys_at_one_group_are_served_apart() {
    served_apart(false);
}
