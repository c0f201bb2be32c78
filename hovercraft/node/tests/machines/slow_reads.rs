//! Reads that are slow or abort, on node processes (design HC5a, HC5b).

use core::ops::RangeInclusive;

use hovercraft_machine::{Env, Machine, Runtime};
use r2p2::service::{ChangesState, Outcome, Reply, RestoreError, Snapshot, SnapshotBytes};

use crate::support::*;

const BEGINS: &str = "a slow read begins";

/// The read that overflows the stack.
const OVERFLOW: &[u8] = b"overflow";
/// The read that aborts on two threads of its own.
const PARALLEL_ABORT: &[u8] = b"abort";

fn recurse(depth: u64) -> u64 {
    if depth == u64::MAX { 0 } else { std::hint::black_box(recurse(depth + 1)) }
}

/// Any other read names a file, and lasts while that exists.
#[derive(Default)]
struct Waiter;

impl Machine for Waiter {
    type Settings = ();
    const VERSIONS: RangeInclusive<u16> = 1..=1;

    fn execute(&mut self, _: &mut Env<()>, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Done
    }

    fn query(
        &self,
        _: &Env<()>,
        request: &[u8],
        _: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        if request == OVERFLOW {
            recurse(0);
        }
        if request == PARALLEL_ABORT {
            concurrently([1, 2], |_| std::process::abort());
        }
        let exists = || fs::exists(str::from_utf8(request).unwrap()).unwrap();
        if exists() {
            eprintln!("{BEGINS}");
        }
        while exists() {
            thread::sleep(Duration::from_millis(10));
        }
        Ok(Outcome::Done)
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, _: u16, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn node() {
    super::run_as_node_of(Runtime::<Waiter>::default);
}

#[test]
fn hc5a_retries_leave_a_slow_read_on_one_node() {
    let site = super::running(Program::test("machines::slow_reads::node"))
        .config("threads: split")
        .start();
    let executions = || ALL.iter().map(|id| site.log(id).matches(BEGINS).count()).sum::<usize>();
    let clients = [site.client(), site.client_with(|it| it.read_index())];
    for (before, mut client) in clients.into_iter().enumerate() {
        let file = site.path(format!("slow-{before}"));
        fs::write(&file, "").unwrap();
        thread::scope(|scope| {
            scope.spawn(|| super::call(&mut client, Kind::Read, file.to_str().unwrap()));
            wait_until("an execution", || executions() > before);
            thread::sleep(Duration::from_millis(600));
            fs::remove_file(&file).unwrap();
        });
        assert_eq!(executions(), before + 1);
    }
    let dropped = |&id| site.metric(id, r#"read_retries_total outcome="dropped""#);
    wait_until("dropped retries", || ALL.iter().filter_map(dropped).sum::<f64>() > 0.0);
}

#[test]
fn health_names_a_read_that_hangs() {
    let site = super::running(Program::test("machines::slow_reads::node")).nodes(1).start();
    let (file, mut client) = (site.path("slow"), site.client());
    fs::write(&file, "").unwrap();
    thread::scope(|scope| {
        scope.spawn(|| super::call(&mut client, Kind::Read, file.to_str().unwrap()));
        site.ctl_until("health", |it| it.stdout.contains("s: executing a read"));
        fs::remove_file(&file).unwrap();
    });
}

#[test]
fn hc5b_a_read_that_aborts_ends_one_node() {
    concurrently([OVERFLOW, PARALLEL_ABORT], ends_one_node);
}

fn ends_one_node(read: &[u8]) {
    let site = super::running(Program::test("machines::slow_reads::node")).start();
    // The retries outlast a hold that is not renewed.
    let mut client = site.client_with(|it| it.request_timeout(Duration::from_secs(7)));
    assert!(client.call(Kind::Read, read).is_err());
    let aborted =
        ALL.into_iter().filter(|id| site.log(id).contains("the service aborted in a read"));
    let [victim] = Vec::from_iter(aborted)[..] else { panic!("not exactly one node has aborted") };
    assert_eq!(site.exit_code(victim), None, "a signal ends it");
    super::write(&mut site.client(), "anything");
}
