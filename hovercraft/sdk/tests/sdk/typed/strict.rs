//! The rules that begin with a service's first description, and the replay of earlier entries.

use hovercraft_sdk::node::Node;
use hovercraft_sdk::service::{Context as Entry, Outcome, Reply, Service as _, ServiceEvent};
use hovercraft_sdk::testing::{Encryption, TestCluster};
use hovercraft_sdk::typed::*;
use hovercraft_testkit::Program;
use hovercraft_testkit::os::Output;
use hovercraft_testkit::processes::{patient, run_as_node};
use r2p2::service::change::Change;
use serde::{Deserialize, Serialize};

use super::Replicas;
use super::ledger::{Ledger, LedgerClient};

#[derive(Clone, Default, State)]
struct Queue {
    jobs: Map<u32, String>,
    fired: u32,
}

#[derive(Deserialize, Serialize)]
struct Job {
    len: usize,
}

#[service(name = "queue", events = String, event_bytes = 1_024, acknowledged_from = 1)]
impl Queue {
    pub fn push(&mut self, job: Job) -> usize {
        self.jobs.insert(
            self.jobs.last_key_value().map_or(0, |(last, _)| last + 1),
            "x".repeat(job.len),
        );
        self.jobs.len()
    }

    pub fn take_all(&mut self) -> Vec<String> {
        core::iter::from_fn(|| self.jobs.pop_first()).map(|(_, job)| job).collect()
    }

    pub fn arm(&mut self, context: &mut Context<Self>, count: u32) -> u32 {
        (0..count).for_each(|key| context.set_timer(key, core::time::Duration::ZERO));
        self.fired
    }

    pub fn list(&self) -> Vec<String> {
        self.jobs.values().cloned().collect()
    }

    pub fn announce(&mut self, context: &mut Context<Self>, len: usize) {
        context.emit("x".repeat(len));
    }

    pub fn acknowledge(&mut self, context: &mut Context<Self>, number: u64) {
        context.acknowledge(number);
    }

    pub fn arm_broken(&mut self, context: &mut Context<Self>) {
        context.set_timer((), core::time::Duration::ZERO);
    }

    #[timer]
    fn fire(&mut self, _key: u32) {
        self.fired += 1;
    }

    #[timer]
    fn broken(&mut self, (): ()) {
        panic!("it is broken");
    }
}

/// `push(Job { len: 1, dry_run: true })`
const WITH_UNKNOWN_FIELD: &[u8] = b"\x82\x64push\xa2\x63len\x01\x67dry_run\xf5";

/// One instance, with replies of at most 100 bytes.
struct Instance {
    runtime: Runtime<Queue>,
    entry: Entry,
}

impl Instance {
    fn execute(&mut self, request: &[u8]) -> (Outcome, Vec<u8>) {
        self.entry.index += 1;
        let mut body = Vec::new();
        (self.runtime.execute(&self.entry, request, &mut Reply::new(&mut body, 100)), body)
    }

    fn call<T>(&mut self, request: Request<T>) -> (Outcome, Vec<u8>) {
        self.execute(request.body().unwrap())
    }
}

#[test]
fn a2_earlier_entries_keep_their_rules_and_later_ones_are_strict() {
    let mut queue = Instance { runtime: Runtime::default(), entry: Entry::default() };
    queue
        .runtime
        .handle_event(&queue.entry, ServiceEvent::Configure { version: 1, settings: None });
    assert_eq!(queue.execute(WITH_UNKNOWN_FIELD), (Outcome::Done, vec![1]));
    assert_eq!(queue.execute(b"\x81\x64push").1, b"\x82\x68rejected\x69malformed");
    queue.call(QueueRequest::push(Job { len: 200 }));
    assert_eq!(queue.call(QueueRequest::take_all()).0, Outcome::Done);
    queue.call(QueueRequest::arm(200));
    assert_eq!(queue.call(QueueRequest::arm(0)).1, [0x18, 200], "all timers have fired");

    let support = queue.runtime.machine_info().unwrap().support();
    Change::of(&support, 1, "", 0).deliver(&mut queue.runtime, &queue.entry);
    let reason =
        b"\x83\x68rejected\x69malformed\x78\x32the argument `job` has the unknown field `dry_run`";
    assert_eq!(queue.execute(WITH_UNKNOWN_FIELD), (Outcome::Failed, reason.to_vec()));
    assert_eq!(queue.call(QueueRequest::push(Job { len: 200 })).1, [1]);
    assert_eq!(queue.call(QueueRequest::take_all()).1, b"\x82\x68rejected\x6ereply-too-long");
    assert_eq!(queue.call(QueueRequest::list()).1, b"\x82\x68rejected\x6ereply-too-long");
    assert_eq!(queue.runtime.machine().jobs.len(), 1);
    queue.call(QueueRequest::arm(200));
    assert_eq!(queue.call(QueueRequest::arm(0)).1, [0x19, 1, 8], "64 more have fired");
}

#[test]
fn a_reply_that_a_client_with_a_key_could_not_get_undoes_its_write() {
    let mut queue = Replicas::of::<Queue>(1);
    queue.call(QueueRequest::push(Job { len: r2p2::signed::REPLY_MAX })).unwrap();
    assert_eq!(queue.call(QueueRequest::take_all()), Err(Error::Rejected(Rejection::ReplyTooLong)));
    assert_eq!(queue.call(QueueRequest::push(Job { len: 0 })), Ok(2));
}

#[test]
fn writes_get_their_turn_in_a_burst_of_timers() {
    let cluster = TestCluster::simulated(Runtime::<Queue>::default).start();
    let mut queue = QueueClient::new(cluster.connect());
    queue.arm(10_000).wait().unwrap();
    let fired = queue.arm(0).wait().unwrap();
    assert!(fired < 5_000, "{fired}");
    cluster.advance(core::time::Duration::from_secs(1));
    assert_eq!(queue.arm(0).wait(), Ok(10_000), "ticks have fired the others");
    cluster.assert_equal_states();
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn node() {
    run_as_node(|words| Node::of::<Queue>().args(words).run());
}

#[test]
fn an_operator_sees_rejections_a_full_stream_and_a_timer_that_has_panicked() {
    let cluster =
        TestCluster::processes(Program::test("typed::strict::node")).service("queue").on_disk();
    let cluster = cluster.encryption(Encryption::Required).steady().start();
    let mut queue = QueueClient::new(cluster.client());
    queue.push(Job { len: 1 }).wait().unwrap();
    let answer = queue.call(hovercraft_sdk::client::Kind::Write, WITH_UNKNOWN_FIELD).unwrap();
    let reason = "the argument `job` has the unknown field `dry_run`";
    let rejected = Err(Error::Rejected(Rejection::Argument(reason.to_owned())));
    assert_eq!(QueueRequest::push(Job { len: 1 }).decode(&answer), rejected);
    cluster.wait_for_log(2, &format!("`push`: {reason}"));
    for (series, count) in [
        (r#"service_method_calls_total method="push""#, 2.0),
        (r#"service_method_errors_total method="push""#, 1.0),
        (r#"service_method_duration_seconds_count method="push""#, 2.0),
        (r#"service_method_rejections_total reason="malformed""#, 1.0),
    ] {
        assert_eq!(cluster.metric(2, series), Some(count), "{series}");
    }

    let error = LedgerClient::new(cluster.client()).deposit(1, 5).wait().unwrap_err();
    assert!(!error.may_have_been_executed());
    assert!(
        error
            .to_string()
            .contains("a client of the service ledger, but its group in cluster.ron runs queue")
    );
    let error =
        Subscription::<Ledger>::new().listen(&patient(&cluster.config())).map(drop).unwrap_err();
    assert!(error.to_string().contains("a client of the service ledger"), "{error}");

    let wait_for_finding = |text| {
        cluster.ctl_until("health", |output| !output.is_success() && output.text().contains(text));
    };
    queue.announce(800).wait().unwrap();
    wait_for_finding("fill 823 of the service's 896 bytes");
    queue.acknowledge(1).wait().unwrap();
    cluster.ctl_until("health", Output::is_success);
    queue.arm_broken().wait().unwrap();
    wait_for_finding("the timer `broken` of the service panicked");
}
