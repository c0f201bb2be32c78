//! Replaces every member listed in a file, one by one, while the cluster serves. Clients and `hovercraft-ctl` keep
//! working with the old file. Programs also cope with host names that move, or that do not resolve yet.

use std::net::{SocketAddr, UdpSocket};

use hovercraft_client::{Listen, ListenError, Listener, Sources};
use hovercraft_config::Cluster;

use crate::support::*;

/// Adds and promotes node `new`, then removes and stops `old`. The operator uses the first cluster.ron.
fn replace(cluster: &TestCluster, old: u8, new: u8) {
    let listed = cluster.entries(&[cluster.running(), vec![new]].concat());
    cluster.variant(&format!("{new}.ron"), &[(&cluster.entries(&ALL), &listed)]);
    cluster.start_with(new, &format!("--config {new}.ron"));
    let (data, admin) = (cluster.data(new), cluster.admin(new));
    cluster.ctl(&format!("members add --id {new} --data {data} --admin {admin}")).succeeds();
    cluster.ctl(&format!("members promote --id {new}")).succeeds();
    cluster.ctl(&format!("members remove --id {old}")).succeeds();
    cluster.kill(old);
}

/// Every command finds members 3, 4 and 5 by a file that names 1, 2 and 3.
fn finds_everybody(cluster: &TestCluster) {
    let members = |list: Value| {
        let id = |one: &Value| one.get("id").or(one.get("node"))?.as_u64();
        list.get("members").unwrap_or(&list).as_array().unwrap().iter().map(id).collect()
    };
    for line in ["members list --json", "status --json", "top --json --every 50ms"] {
        // The last change may have moved the lead.
        cluster.ctl_until(line, |it| it.is_success() && Some(vec![3, 4, 5]) == members(it.json()));
    }
    // Node 3 would start with that file again.
    cluster.ctl_until("health --json", |output| {
        Some(vec![3, 4, 5]) == members(output.json())
            && output.stdout.contains("the cluster.ron of node 3 lacks nodes 4, 5")
    });
    cluster
        .ctl_until("trace --last 1", |it| it.is_success() && !it.stdout.is_empty())
        .prints("node");
    for (line, words) in [
        ("config", "nodes"),
        ("reload", "node 4"),
        ("transfer --to 5", "node 5 leads"),
        ("drain --node 5", "may be stopped"),
    ] {
        cluster.ctl(line).succeeds().prints(words);
    }
}

/// Reads all that a listener has received.
fn drain(listener: &mut Listener) {
    let mut next = listener.next(Duration::ZERO);
    while matches!(next, Ok(Some(_))) {
        next = listener.next(Duration::ZERO);
    }
    assert!(matches!(next, Ok(None) | Err(ListenError::Unavailable(_))), "{next:?}");
}

/// Reads a listener until one of these nodes serves it.
fn wait_for_node(listener: &mut Listener, nodes: &[SocketAddr]) {
    wait_until("a node for the listener", || {
        drain(listener);
        listener.node().is_some_and(|node| nodes.contains(&node))
    });
}

#[test]
fn a_client_and_an_operator_with_an_old_file_go_on_with_the_cluster() {
    let cluster = &nodes(3).mode("raft").steady().start();
    let (mut client, mut written) = (cluster.client(), 0);
    // It stays with the node that is replaced last, unless that node sends it away during a change of leader.
    let mut listener = cluster.wait_for("a listener at node 3", || {
        let listener = patient(&cluster.config()).listen(Listen::stream(1), &Sources::default());
        listener.ok().filter(|it| it.node() == Some(cluster.admin(3)))
    });
    let write = || {
        written += increment(&mut client, b"n", 20).len();
        drain(&mut listener);
    };
    meanwhile(write, || {
        replace(cluster, 1, 4);
        replace(cluster, 2, 5);
        finds_everybody(cluster);
        let mut fresh = cluster.client();
        increment_once(&mut fresh, b"fresh");
        // Clients refresh the members every five seconds, plus or minus a quarter. They know the new ones before the
        // last old one stops.
        thread::sleep(Duration::from_secs(7));
        replace(cluster, 3, 6);
        increment(&mut fresh, b"fresh", 50);
    });
    // No member listed in its file is running now.
    written += increment(&mut client, b"n", 200).len();
    wait_for_node(&mut listener, &[4, 5, 6].map(|id| cluster.admin(id)));
    // It learns of the last one when it asks next.
    wait_until("the members of today", || {
        written += increment(&mut client, b"n", 20).len();
        client.servers() == [4, 5, 6].map(|id| cluster.data(id))
    });
    // Each request was executed once, even if it was sent to a node that was leaving.
    let now = cluster.variant("now.ron", &[(&cluster.entries(&ALL), &cluster.entries(&[4, 5, 6]))]);
    let mut reader = patient(&Cluster::load(&now).unwrap()).connect().unwrap();
    assert_eq!(increment_once(&mut reader, b"n"), i64::try_from(written).unwrap() + 1);
}

#[test]
fn a_running_status_follows_the_members_while_all_are_replaced() {
    let cluster = &nodes(3).start();
    let _watch = cluster.spawn("watch", &mut cluster.command(CTL, "status --watch --json"));
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        replace(cluster, old, new);
        wait_until("a line with the running members", || {
            let output = cluster.log("watch");
            let line =
                serde_json::from_str::<Vec<Value>>(output.lines().last().unwrap_or_default());
            let ids = line.unwrap_or_default().into_iter().map(|status| status["id"].clone());
            Value::from_iter(ids) == json!(cluster.running())
        });
    }
}

/// HC11a: no file of node 3 knows of the leader, and its log begins with configurations that do not either.
#[test]
fn hc11a_a_node_with_an_old_file_votes_again_under_a_leader_that_came_later() {
    let cluster = nodes(3).steady().start();
    replace(&cluster, 1, 4);
    cluster.ctl("transfer --to 4").succeeds();
    cluster.kill(3);
    increment(&mut cluster.client(), b"n", 100);
    cluster.start(3);
    wait_until("the vote of node 3", || all_vote(&cluster, "", &[2, 3, 4])["leader"] == 4);
}

#[test]
fn clients_and_listeners_resolve_the_names_again_when_no_member_answers() {
    for mode in ["hovercraft", "raft"] {
        let cluster = nodes(3).mode(mode).config("fan_out: unicast").steady().start();
        // The file as a program has it that resolved the names before the members moved. An address resolves to itself.
        let (mut config, mut former_hosts) = (cluster.config(), Vec::new());
        let members = config.groups[0].members.iter_mut();
        for address in members.flat_map(|member| [&mut member.data, &mut member.admin]) {
            let silent = UdpSocket::bind((address.ip(), 0)).unwrap();
            let name = address.to_string();
            *address = silent.local_addr().unwrap();
            config.names.push((*address, name));
            former_hosts.push(silent);
        }
        let mut client = patient(&config).connect().unwrap();
        assert_eq!(increment_once(&mut client, b"n"), 1, "{mode}");
        let mut listener = patient(&config).listen(Listen::stream(1), &Sources::default()).unwrap();
        wait_for_node(&mut listener, &ALL.map(|id| cluster.admin(id)));
    }
}

/// The unit of a node restarts it after status 1, and not after status 2.
#[test]
fn a_node_whose_name_does_not_resolve_fails_so_that_it_is_restarted() {
    let cluster = nodes(3).create();
    // The resolver rejects an empty label without asking a server.
    let names = ALL.map(|id| (cluster.data(id).to_string(), format!("node..{id}:8000")));
    let names = names.each_ref().map(|(address, name)| (address.as_str(), name.as_str()));
    for unresolved in [&names[..1], &names[..]] {
        cluster.variant("names.ron", unresolved);
        let mut node = cluster.node_command(1, "--config names.ron");
        run(&mut node).exits(1).says(r#""node..1:8000" cannot be resolved"#);
    }
    run(&mut cluster.node_command(1, "--config names.ron --check-config")).exits(2);
}
