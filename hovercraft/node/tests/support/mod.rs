//! Files, addresses and clients for the tests of this crate.
#![allow(dead_code, reason = "each test program uses its part")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod addresses;
pub(crate) mod processes;
pub(crate) mod server;

use core::fmt::Debug;
use core::time::Duration;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::Instant;

use hovercraft_client::{Client, Kind, Options, SubmitError};
use hovercraft_config::{Cluster, Mode};
use hovercraft_node::report::NodeStatus;
use hovercraft_node::{Node, Plan, ctl};
use kv::{Kv, Request, Response};

use self::addresses::network_of_our_own;

/// How long anything may take before a test gives up: the machine may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A shared machine often stalls for longer than the default election timeout, and seldom for longer than this one.
pub(crate) const TIMING: &str =
    "timing: (heartbeat: \"20ms\", election_min: \"600ms\", election_max: \"800ms\")";

/// For tests that rely on keeping their leader: a stall of the machine is shorter than these timeouts.
pub(crate) const STEADY_TIMING: &str =
    "timing: (heartbeat: \"20ms\", election_min: \"1500ms\", election_max: \"2000ms\")";

/// For clients without a session, which repeat a request for a short time or never. Under the default limits, a request
/// or an answer that waits for 400 ms is dropped, and a stall of the machine can be longer. `copies_within` has its
/// default value.
pub(crate) const PATIENT_LIMITS: &str = "limits: (unordered_expiry: \"1s\", answer_ttl: \"1900ms\", \
                                         plain_window: \"3s\", copies_within: \"400us\")";

/// A temporary directory with a cluster.ron.
pub(crate) struct Files {
    pub(crate) directory: PathBuf,
    pub(crate) config: PathBuf,
    pub(crate) cluster: Cluster,
}

impl Files {
    /// One group of `nodes` on unused loopback addresses. `fields` adds group fields, in which SWITCH is replaced by an
    /// aggregator address.
    pub(crate) fn new(nodes: u8, fields: &str) -> Self {
        let [third, fourth] = network_of_our_own(100..200);
        let directory = format!("hovercraft-node-test-{}-{third}-{fourth}", std::process::id());
        let directory = std::env::temp_dir().join(directory);
        std::fs::create_dir_all(&directory).unwrap();
        let members: Vec<String> = (1..=nodes)
            .map(|id| {
                let ip = format!("127.{third}.{fourth}.{id}");
                format!("(id: {id}, data: \"{ip}:8200\", admin: \"{ip}:9200\")")
            })
            .collect();
        let multicast = format!("239.{third}.{fourth}.7:8200");
        let fields = fields.replace("SWITCH", &format!("127.{third}.{fourth}.99:8200"));
        let text = format!(
            "(key_file: \"cluster.key\", groups: [(members: [{}], multicast: \"{multicast}\", {fields})])",
            members.join(", ")
        );
        let config = directory.join("cluster.ron");
        std::fs::write(&config, text).unwrap();
        let key = hovercraft_config::ClusterKey::new([9; 32]);
        key.save_new(&directory.join("cluster.key")).unwrap();
        let cluster = Cluster::load(&config).unwrap();
        Self { directory, config, cluster }
    }

    /// One node, with the service kv.
    pub(crate) fn start(&self, id: u8) -> Node {
        let plan = Plan::new(self.cluster.clone(), None, Some(id)).unwrap();
        Node::start(plan, Kv::default).unwrap_or_else(|error| panic!("{error}"))
    }

    /// All nodes of the file.
    pub(crate) fn start_all(&self) -> Vec<Node> {
        let members = &self.cluster.groups[0].members;
        members.iter().map(|member| self.start(member.id.number())).collect()
    }

    pub(crate) fn admin(&self, id: u8) -> SocketAddr {
        self.cluster.groups[0].members[usize::from(id) - 1].admin
    }

    /// A node's status, or `None` if it does not respond.
    pub(crate) fn status(&self, id: u8) -> Option<NodeStatus> {
        let answer = ctl::get(self.admin(id), "/status", Duration::from_secs(2)).ok()?;
        Some(serde_json::from_slice(&answer).unwrap())
    }

    pub(crate) fn get(&self, id: u8, path: &str) -> String {
        let answer = ctl::get(self.admin(id), path, PATIENCE).unwrap();
        String::from_utf8(answer).unwrap()
    }

    /// Waits until the running nodes `ids` agree on a leader among them, and returns it.
    pub(crate) fn leader(&self, ids: &[u8]) -> u8 {
        wait_for("a leader that all agree on", || {
            let statuses: Option<Vec<NodeStatus>> = ids.iter().map(|&id| self.status(id)).collect();
            let statuses = statuses?;
            let leader = statuses.iter().find(|status| status.role == "leader")?.id;
            statuses.iter().all(|status| status.leader == Some(leader)).then_some(leader)
        })
    }

    /// Waits until the nodes have applied the same, and asks that their states and scans be equal; the index.
    pub(crate) fn equal_states(&self, ids: &[u8]) -> u64 {
        wait_for("equal applied indexes", || {
            let applied: Option<BTreeSet<(u64, u64)>> = ids
                .iter()
                .map(|&id| self.status(id).map(|status| (status.applied, status.commit)))
                .collect();
            let applied: Vec<(u64, u64)> = applied?.into_iter().collect();
            matches!(applied.as_slice(), [(applied, commit)] if applied == commit).then_some(())
        });
        let state = |id| -> evidence::state::NodeState {
            serde_json::from_str(&self.get(id, "/state?query=070000ffffffff")).unwrap()
        };
        let states: Vec<_> = ids.iter().map(|&id| state(id)).collect();
        for state in &states {
            assert_eq!(state.state_hash, states[0].state_hash, "states differ: {states:?}");
            assert_eq!(state.scan, states[0].scan);
        }
        states[0].applied
    }

    /// What the processes said last.
    fn show_logs(&self) {
        let files = std::fs::read_dir(&self.directory).into_iter().flatten().flatten();
        for file in files.map(|file| file.path()) {
            if file.extension().is_some_and(|extension| extension == "log") {
                let log = std::fs::read_to_string(&file).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let last = &lines[lines.len().saturating_sub(12)..];
                eprintln!("{}:\n{}", file.display(), last.join("\n"));
            }
        }
    }

    pub(crate) fn client(&self) -> Client {
        self.client_for(Duration::from_secs(20))
    }

    /// A client that waits so long for an answer.
    pub(crate) fn client_for(&self, request_timeout: Duration) -> Client {
        // Without a session, `connect` does not wait for the node, and a request is retried only briefly.
        if self.cluster.groups[0].mode == Mode::Unreplicated {
            wait_for("a running node", || self.status(1));
        }
        let options = Options { connect_timeout: PATIENCE, request_timeout, ..Options::default() };
        Client::connect(&self.cluster, &options).unwrap_or_else(|error| panic!("{error}"))
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        if thread::panicking() {
            self.show_logs();
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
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

/// Asks again and again.
pub(crate) fn wait_for<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let begin = Instant::now();
    loop {
        if let Some(found) = ask() {
            return found;
        }
        assert!(begin.elapsed() < PATIENCE, "no {what} within {PATIENCE:?}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Increments one counter `count` times, many at once; asks that each was executed once and each answer is another.
pub(crate) fn increment(client: &mut Client, key: &[u8], count: u64) -> BTreeSet<i64> {
    let mut request = Vec::new();
    Request::Increment { key, by: 1 }.encode(&mut request).unwrap();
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
    values
}

/// One increment; its value.
pub(crate) fn increment_once(client: &mut Client, key: &[u8]) -> i64 {
    *increment(client, key, 1).first().unwrap()
}
