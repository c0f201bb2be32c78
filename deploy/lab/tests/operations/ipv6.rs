//! Moves a running cluster from IPv4 to IPv6 node by node, as docs/reference/ipv6.md describes. Meanwhile clients of
//! both families increment one counter, with a client key.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use hovercraft_config::ClusterKey;

use super::*;

// The fields of a member, in which N stands for its ID.
const FOUR: &str = r#"data: "10.77.0.N:8000", admin: "10.77.0.N:9000""#;
const SIX: &str = r#"data: "[fd00::N]:8000", admin: "[fd00::N]:9000""#;
const FOUR_SIX: &str =
    r#"data: "10.77.0.N:8000", admin: "10.77.0.N:9000", secondary: "[fd00::N]:8000""#;
const SIX_FOUR: &str =
    r#"data: "[fd00::N]:8000", admin: "[fd00::N]:9000", secondary: "10.77.0.N:8000""#;
/// The names have both kinds of address.
const NAMES: &str = r#"data: "nodeN:8000", admin: "nodeN:9000""#;

const GROUP_FOUR: &str = r#"multicast: "239.1.1.1:8000""#;
const GROUP_SIX: &str = r#"multicast: "[ff15::1:1]:8000""#;

/// Between two requests of a client.
const PAUSE: Duration = Duration::from_millis(50);

fn write(cluster: &TestCluster, file: &str, multicast: &str, members: [&str; 3]) {
    let member =
        |id: usize| format!("(id: {id}, {})", members[id - 1].replace('N', &id.to_string()));
    let (members, disk) =
        ([1, 2, 3].map(member).join(", "), r#"durability: disk, data_dir: "data/{id}","#);
    let storage = if is_on_disk() { disk } else { "durability: memory," };
    let text = format!(
        r#"(key_file: "cluster.key", clients: (keys: [(name: "app", may: write, file: "client.key")]),
          encryption: off, groups: [(
            {multicast}, {storage} idle: sleep, members: [{members}],
            timing: (heartbeat: "20ms", election_min: "1500ms", election_max: "2000ms"))])"#
    );
    fs::write(cluster.path(file), text).unwrap();
}

/// The operator works on the host of node 1.
fn ctl(cluster: &TestCluster, line: &str) -> Command {
    cluster.command_on(1, program("hovercraft-ctl"), line)
}

/// The node finds its ID by its address.
fn start(cluster: &TestCluster, id: u8) {
    cluster
        .adopt(id, cluster.spawn(id, &mut cluster.command_on(id, program("hovercraft-node"), "")));
}

fn wait_for_health(cluster: &TestCluster) {
    wait_until("a healthy cluster", || run(&mut ctl(cluster, "health")).is_success());
}

fn roll(cluster: &TestCluster) {
    for id in 1..=3 {
        cluster.stop(id);
        start(cluster, id);
        wait_for_health(cluster);
    }
}

/// Increments the counter from the host 4 or 6.
fn increment(cluster: &TestCluster, host: u8) -> u64 {
    let script = format!(
        r#"mount --bind hosts /etc/hosts; exec "$0" --config client-{host}.ron --timeout 20s incr n"#
    );
    let mut shell = cluster.command_on(host, "sh", "-ec");
    number(run(shell.arg(script).arg(program("kvctl")).env("HOVERCRAFT_KEY", "app")))
}

/// Until every data address is IPv6.
fn move_addresses(cluster: &TestCluster, six_may_start: &AtomicBool) {
    let (groups, mut members) = (format!("{GROUP_FOUR}, secondary_{GROUP_SIX}"), [FOUR_SIX; 3]);
    write(cluster, "cluster.ron", &groups, members);
    roll(cluster);
    six_may_start.store(true, Relaxed);
    for id in 1..=3 {
        cluster.stop(id);
        members[usize::from(id) - 1] = SIX_FOUR;
        write(cluster, "cluster.ron", &groups, members);
        let line =
            format!("members replace --id {id} --data [fd00::{id}]:8000 --admin [fd00::{id}]:9000");
        let mut replace = cluster.spawn("replace", &mut ctl(cluster, &line));
        cluster.wait_for_log("replace", &format!("node {id} now has the address"));
        start(cluster, id);
        assert_eq!(replace.exit_code(), Some(0));
        wait_for_health(cluster);
    }
}

#[test]
#[ignore = "deploy/tests/ipv6.sh runs it"]
fn node_by_node() {
    // Hosts 1 to 3 have both families. The clients' hosts are 4, with only IPv4, and 6, with only IPv6.
    let cluster = &nodes().nodes(6).namespaces().unwrap().create();
    for host in [1, 2, 3, 6] {
        cluster.network().run(host, &format!("ip address add fd00::{host}/64 dev eth0 nodad"));
    }
    let drop_ipv4 = |host| cluster.network().run(host, "ip -4 address flush dev eth0");
    drop_ipv4(6);
    let names = [1, 2, 3].map(|id| format!("10.77.0.{id} node{id}\nfd00::{id} node{id}\n"));
    fs::write(cluster.path("hosts"), names.concat()).unwrap();
    ClusterKey::new([1; 32]).save_new(&cluster.path("client.key")).unwrap();
    write(cluster, "cluster.ron", GROUP_FOUR, [FOUR; 3]);
    write(cluster, "client-4.ron", GROUP_FOUR, [FOUR; 3]);
    write(cluster, "client-6.ron", GROUP_SIX, [NAMES; 3]);
    (1..=3).for_each(|id| start(cluster, id));
    if is_on_disk() {
        run(&mut ctl(cluster, "--timeout 60s bootstrap")).succeeds();
    }
    wait_for_health(cluster);

    let (mut four, mut six, six_may_start) = (Vec::new(), Vec::new(), AtomicBool::new(false));
    let over_six = || {
        sleep(PAUSE);
        six.extend(six_may_start.load(Relaxed).then(|| increment(cluster, 6)));
    };
    let over_four = || {
        sleep(PAUSE);
        four.push(increment(cluster, 4));
    };
    meanwhile(over_six, || {
        meanwhile(over_four, || move_addresses(cluster, &six_may_start));
        write(cluster, "cluster.ron", GROUP_SIX, [SIX; 3]);
        roll(cluster);
        (1..=3).for_each(drop_ipv4);
        run(&mut ctl(cluster, "transfer")).succeeds();
        run(&mut ctl(cluster, "members list")).succeeds();
    });
    println!("{} increments over IPv4, and {} over IPv6", four.len(), six.len());
    assert!(!four.is_empty() && !six.is_empty());
    let mut sums = [four, six].concat();
    sums.sort_unstable();
    assert_eq!(sums, Vec::from_iter(1..=sums.len() as u64), "an increment was lost or repeated");
}
