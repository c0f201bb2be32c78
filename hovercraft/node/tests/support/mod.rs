//! What the tests of this crate add to the test kit: its programs, requests of the key-value store, and keys.

pub(crate) mod server;

use core::fmt::Debug;
pub(crate) use core::time::Duration;
use std::collections::BTreeSet;
pub(crate) use std::time::Instant;
pub(crate) use std::{fs, thread};

use evidence::state::NodeState;
use hovercraft_client::SubmitError;
pub(crate) use hovercraft_client::{Client, Kind, Options, Retry};
use hovercraft_config::{Cluster, ClusterKey};
use hovercraft_node::{Node, Plan, Services};
pub(crate) use hovercraft_testkit::os::{
    Output, Process, Signal, meanwhile, run, wait_for, wait_until,
};
pub(crate) use hovercraft_testkit::processes::{patient, run_as_node};
pub(crate) use hovercraft_testkit::{Builder, PATIENCE, Program, TestCluster};
pub(crate) use kv::{Kv, Request, Response};
use r2p2::service::Service;
pub(crate) use serde_json::{Value, json};

pub(crate) const NODE: &str = env!("CARGO_BIN_EXE_hovercraft-node");
pub(crate) const CTL: &str = env!("CARGO_BIN_EXE_hovercraft-ctl");

pub(crate) const ALL: [u8; 3] = [1, 2, 3];

/// The host number of the switch in [`SWITCHES`].
pub(crate) const SWITCH: u8 = 99;
pub(crate) const SWITCHES: &str = r#"switches: ["{subnet}.99:8200"]"#;

pub(crate) const EARLY_SNAPSHOTS: &str = r#"snapshot_after: "1MiB""#;
pub(crate) const SHORT_LOG: &str =
    "resources: (log_entries: 1024, log_reserve: 64, in_system_max: 256)";

/// For clients without a session, which repeat a request for a short time or never. Under the default limits, a request
/// or an answer that waits for 400 ms is dropped, and a stall of the machine can be longer. `copies_within` has its
/// default value.
pub(crate) const PATIENT_LIMITS: &str = "limits: (unordered_expiry: \"1s\", answer_ttl: \"1900ms\", \
                                         plain_window: \"3s\", copies_within: \"400us\")";

/// A cluster of `hovercraft-node`.
pub(crate) fn nodes(count: u8) -> Builder {
    TestCluster::processes(NODE).nodes(count)
}

/// One server without replication.
pub(crate) fn unreplicated() -> Builder {
    nodes(1).mode("unreplicated").config(PATIENT_LIMITS)
}

/// A cluster whose service is the plain [`Kv`]. Unlike the bundled store, it appends no ticks to the log.
pub(crate) fn plain_nodes(count: u8) -> Builder {
    TestCluster::processes(Program::test("support::plain_node")).nodes(count)
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn plain_node() {
    run_as_node(|words| {
        hovercraft_node::follow("test", &Services::new().with("kv", |_| Kv::default()), words)
    });
}

pub(crate) fn plan(cluster: &TestCluster, id: u8) -> Plan {
    Plan::new(cluster.config(), None, Some(id)).unwrap()
}

/// Runs all members on threads of this process. The cluster does not count them as running.
pub(crate) fn threads<S: Service + Send + 'static>(
    cluster: &TestCluster,
    make: impl Fn() -> S + Clone + Send + Sync + 'static,
) -> Vec<Node> {
    let start =
        |id| Node::start(plan(cluster, id), make.clone()).unwrap_or_else(|error| panic!("{error}"));
    cluster.group().members.iter().map(|member| start(member.id.number())).collect()
}

/// Starts the switch with these arguments.
pub(crate) fn switch(cluster: &TestCluster, arguments: &str) -> Process {
    let program = env!("CARGO_BIN_EXE_hovercraft-switch");
    cluster.spawn("switch", &mut cluster.command(program, &format!("--udp -- {arguments}")))
}

/// Asserts that the running nodes have equal states, and equal scans of the store. Returns the last executed index.
#[track_caller]
pub(crate) fn equal_states(cluster: &TestCluster) -> u64 {
    equal_states_of(cluster, &cluster.running())
}

#[track_caller]
pub(crate) fn equal_states_of(cluster: &TestCluster, ids: &[u8]) -> u64 {
    cluster.assert_equal_states_of(ids);
    let state =
        |&id| serde_json::from_str(&cluster.get(id, "/state?query=070000ffffffff")).unwrap();
    let states: Vec<NodeState> = ids.iter().map(state).collect();
    states.iter().for_each(|state| assert_eq!(state.scan, states[0].scan));
    states[0].applied
}

/// One of the counters of a node's network half.
#[track_caller]
pub(crate) fn counter(cluster: &TestCluster, id: u8, name: &str) -> u64 {
    cluster.report(id).unwrap().counters.replica[name]
}

/// Waits until `members list` shows exactly these members, as voters that answer. Returns the list.
#[track_caller]
pub(crate) fn all_vote(cluster: &TestCluster, options: &str, ids: &[u8]) -> Value {
    let votes = |one: &Value| one["standing"] == "voter" && one["answers"] == true;
    let is_complete = |members: &Vec<Value>| {
        members.iter().all(votes)
            && Value::from_iter(members.iter().map(|one| one["id"].clone())) == json!(ids)
    };
    let line = format!("{options} members list --json");
    cluster.ctl_until(&line, |it| it.json()["members"].as_array().is_some_and(is_complete)).json()
}

/// Waits until `hovercraft-ctl health` prints this text.
#[track_caller]
pub(crate) fn health_says(cluster: &TestCluster, text: &str) -> Output {
    cluster.ctl_until("health", |it| it.stdout.contains(text))
}

/// Kills `hovercraft-ctl` later and later, until it ends by itself. Returns the exit code of that run.
pub(crate) fn interrupt_ctl(cluster: &TestCluster, line: &str) -> Option<i32> {
    let mut delay = Duration::from_millis(1);
    loop {
        let mut ctl = Process::spawn(&mut cluster.command(CTL, line));
        thread::sleep(delay);
        if ctl.has_exited() {
            return ctl.exit_code();
        }
        delay += delay / 2;
    }
}

/// Writes cluster.key. Each key repeats one byte. A new cluster has the key 9.
pub(crate) fn write_keys(cluster: &TestCluster, keys: &[u8]) {
    let text: String = keys.iter().map(|key| format!("{key:02x}").repeat(32) + "\n").collect();
    write_key_file(cluster, "cluster.key", &text);
}

/// Writes a file that only its owner can read.
pub(crate) fn write_key_file(cluster: &TestCluster, name: &str, text: &str) {
    fs::write(cluster.path(name), text).unwrap();
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    fs::set_permissions(cluster.path(name), mode).unwrap();
}

/// Writes other.ron, which has another cluster key and these further changes.
pub(crate) fn write_other_key(cluster: &TestCluster, more: &[(&str, &str)]) {
    ClusterKey::new([8; 32]).save_new(&cluster.path("other.key")).unwrap();
    cluster.variant("other.ron", &[&[("cluster.key", "other.key")], more].concat());
}

/// Creates a client's key file for each name.
pub(crate) fn create_client_keys(cluster: &TestCluster, names: &[&str]) {
    for (byte, name) in (1..).zip(names) {
        ClusterKey::new([byte; 32]).save_new(&cluster.path(name)).unwrap();
    }
}

/// Lists these names with their permissions, and these addresses, in cluster.ron. `cluster.config()` stays without them.
pub(crate) fn list_clients(cluster: &TestCluster, keys: &[(&str, &str)], addresses: &str) {
    let entry = |(name, may): &(_, _)| format!("(name: {name:?}, may: {may}, file: {name:?}),");
    let keys: String = keys.iter().map(entry).collect();
    let clients = format!("(clients: (keys: [{keys}], addresses: [{addresses}]),");
    let open = cluster.config().to_ron().replace("authentication: Some(off),", "");
    fs::write(cluster.path("cluster.ron"), open.replacen("(\n", &clients, 1)).unwrap();
}

/// The configuration of a client with this key file.
pub(crate) fn with_key(cluster: &TestCluster, name: Option<&str>) -> Cluster {
    let mut config = cluster.config();
    config.own_key = name.map(|name| cluster.path(name).display().to_string());
    config
}

/// A client that waits so long for a reply.
pub(crate) fn client_for(cluster: &TestCluster, request_timeout: Duration) -> Client {
    cluster.client_with(|it| it.request_timeout(request_timeout))
}

/// A client that retries only after this long, so that no stall causes a retry.
pub(crate) fn slow_to_retry(cluster: &TestCluster, retry_after: Duration) -> Client {
    let retry = Retry::Fixed(retry_after);
    cluster.client_with(|it| it.request_timeout(PATIENCE).retry(retry).retry_max(retry_after))
}

/// Runs all cases at the same time. Each new cluster waits for three election timeouts, which is most of a short test.
pub(crate) fn concurrently<T: Debug + Send>(
    cases: impl IntoIterator<Item = T>,
    test: impl Fn(T) + Sync,
) {
    thread::scope(|scope| {
        for case in cases {
            // A panic shows the thread's name.
            let named = thread::Builder::new().name(format!("{case:?}"));
            named.spawn_scoped(scope, || test(case)).unwrap();
        }
    });
}

pub(crate) fn encoded(request: Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(&mut bytes).unwrap();
    bytes
}

/// Returns the write's log index.
#[track_caller]
pub(crate) fn put(client: &mut Client, key: &[u8], value: &[u8]) -> u64 {
    let answer = client.call(Kind::Write, &encoded(Request::Put { key, value })).unwrap();
    assert_eq!(Response::parse(&answer.body), Ok(Response::Done));
    answer.index
}

#[track_caller]
pub(crate) fn assert_value(client: &mut Client, key: &[u8], value: &[u8]) {
    let answer = client.call(Kind::Read, &encoded(Request::Get { key })).unwrap();
    assert_eq!(Response::parse(&answer.body), Ok(Response::Value(value)));
}

/// Increments one counter `count` times, many at once. Asserts that each gets a reply with a value of its own.
pub(crate) fn increment(client: &mut Client, key: &[u8], count: u64) -> BTreeSet<i64> {
    let request = encoded(Request::Increment { key, by: 1 });
    let (mut submitted, mut values) = (0, BTreeSet::new());
    while (values.len() as u64) < count {
        while submitted < count && client.open() < 64 {
            match client.submit(Kind::Write, &request, submitted) {
                Ok(_) => submitted += 1,
                // After a long silence it opens a session first.
                Err(SubmitError::Full) => break,
                Err(error) => panic!("{error}"),
            }
        }
        for completion in client.poll(Duration::from_millis(100)) {
            let answer = completion.result.unwrap_or_else(|error| panic!("{error}"));
            let Ok(Response::Integer(value)) = Response::parse(&answer.body) else {
                panic!("no number: {:?}", &*answer.body)
            };
            assert!(values.insert(value), "{value} was answered twice");
        }
    }
    assert_eq!(values.len() as u64, count);
    values
}

/// One increment; its value.
pub(crate) fn increment_once(client: &mut Client, key: &[u8]) -> i64 {
    *increment(client, key, 1).first().unwrap()
}
