//! Ordered sessions on node processes (HC22). A client that loses packets places orders and cancels them at once.

use core::net::SocketAddr;
use core::time::Duration;
use std::time::Instant;

use dataplane::backend::{Arrival, BackendCounters, Queue};
use dataplane::udp::Udp;
use hovercraft_client::{Client, Kind, Options, SessionOptions};
use hovercraft_config::{Cluster, ClusterKey};
use kv::{Request, Response};

use crate::support::processes::{Process, ctl, said, start, switch};
use crate::support::{Files, PATIENCE, PATIENT_LIMITS, TIMING, concurrently, wait_for};

const ALL: [u8; 3] = [1, 2, 3];
const PAIRS: u64 = 1_000;

/// A socket that loses 2 % of the datagrams in each direction.
struct Lossy {
    socket: Udp,
    random: u64,
}

fn is_lost(random: &mut u64) -> bool {
    *random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    (*random >> 33).is_multiple_of(50)
}

impl Queue for Lossy {
    fn now(&self) -> Duration {
        self.socket.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.socket.receive(&mut |arrival| {
            if !is_lost(&mut self.random) {
                take(arrival);
            }
        })
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        is_lost(&mut self.random) || self.socket.send(to, head, tail)
    }

    fn flush(&mut self) {
        self.socket.flush();
    }

    fn wait(&mut self, for_at_most: Duration) {
        self.socket.wait(for_at_most);
    }

    fn counters(&self) -> BackendCounters {
        self.socket.counters()
    }
}

fn connect(cluster: &Cluster, session: SessionOptions) -> Client<Lossy> {
    let timeout = Duration::from_secs(25);
    let options =
        Options { connect_timeout: PATIENCE, request_timeout: timeout, ..Options::default() };
    let socket = Client::socket(cluster, &options).unwrap();
    let address = socket.own();
    Client::on_with(Lossy { socket, random: 1 }, address, cluster, &options, session)
        .unwrap_or_else(|error| panic!("{error}"))
}

/// Sends [`PAIRS`] orders, each followed by its cancellation, and calls `midway` with requests in flight. Some orders
/// take several packets. Returns how many cancellations were executed before their order.
fn inversions(client: &mut Client<Lossy>, midway: impl FnOnce()) -> u64 {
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

fn kill(node: &mut Process) {
    node.signal("-KILL");
    node.end();
}

/// The leader dies under load. It returns, catches up by a snapshot, and leads the same session again.
fn survives_its_leader(files: &Files, cluster: &Cluster) {
    let mut nodes = start(files, &ALL);
    let mut client = connect(cluster, SessionOptions::ORDERED);
    let leader = files.leader(&ALL);
    let node = &mut nodes[usize::from(leader) - 1];
    assert_eq!(inversions(&mut client, || kill(node)), 0);
    *node = Process::start(files, leader);
    wait_for("its return as leader", || {
        ctl(&files.config, &["transfer", "--to", &leader.to_string()])
            .status
            .success()
            .then_some(())
    });
    assert_eq!(inversions(&mut client, || ()), 0);
    assert_eq!(client.counters().sessions, 1);
}

#[test]
fn no_cancellation_overtakes_its_order_in_any_replicated_mode() {
    let aggregated = "\"hovercraft++\", switches: [\"SWITCH\"]";
    concurrently(["raft", "hovercraft", aggregated], |mode| {
        let files = Files::new(3, &format!("mode: {mode}, idle: sleep, {TIMING}"));
        let _aggregator = (mode == aggregated).then(|| switch(&files, None));
        survives_its_leader(&files, &files.cluster);
    });
}

#[test]
fn an_unreplicated_server_keeps_the_order_only_for_an_ordered_session() {
    let files = Files::new(1, &format!("mode: unreplicated, idle: sleep, {PATIENT_LIMITS}"));
    let _node = start(&files, &[1]);
    assert_eq!(inversions(&mut connect(&files.cluster, SessionOptions::ORDERED), || ()), 0);
    assert!(inversions(&mut connect(&files.cluster, SessionOptions::default()), || ()) > 0);
}

#[test]
fn a_client_with_a_key_keeps_its_order() {
    let files = Files::new(3, &format!("idle: sleep, {TIMING}"));
    let key = files.directory.join("trader.key");
    ClusterKey::new([1; 32]).save_new(&key).unwrap();
    hovercraft_node::ctl::look_under(&files.cluster.load_keys().unwrap().unwrap().0.keys());
    let clients = "(clients: (keys: [(name: \"trader\", may: write, file: \"trader.key\")]),";
    std::fs::write(&files.config, files.cluster.to_ron().replacen("(\n", clients, 1)).unwrap();
    let mut cluster = files.cluster.clone();
    cluster.own_key = Some(key.display().to_string());
    survives_its_leader(&files, &cluster);
}

#[test]
fn a_session_stays_ordered_when_all_nodes_restart_from_disk() {
    let files = Files::new(
        3,
        &format!("durability: disk, data_dir: \"data/{{id}}\", idle: sleep, {TIMING}"),
    );
    let mut nodes = start(&files, &ALL);
    let mut client = connect(&files.cluster, SessionOptions::ORDERED);
    let restart = || {
        nodes.iter_mut().for_each(kill);
        nodes = start(&files, &ALL);
    };
    assert_eq!(inversions(&mut client, restart), 0);
    assert_eq!(client.counters().sessions, 1);
    assert!(inversions(&mut connect(&files.cluster, SessionOptions::default()), || ()) > 0);
    // A new cluster starts with the rules of its release.
    let (code, output, _) = said(&ctl(&files.config, &["upgrade"]));
    assert!(code == Some(0) && output.contains("nothing to do"), "{output}");
    files.equal_states(&ALL);
}
