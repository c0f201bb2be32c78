//! A service and clusters for the tests.

use std::ffi::OsStr;
use std::io::Write as _;
use std::process::Command;
use std::{env, fs, thread};

use hovercraft_sdk::node::Node;
use hovercraft_sdk::service::*;
use hovercraft_sdk::testing::{Encryption, TestCluster};
use hovercraft_testkit::os::run;
use hovercraft_testkit::processes::run_as_node;
use hovercraft_testkit::{Builder, Program};

pub(crate) const STREAM: u64 = 1;

/// The environment variable that marks a test's own process.
pub(crate) const ALONE: &str = "HOVERCRAFT_TEST_ALONE";

/// Counts writes, and emits each request on [`STREAM`]. The request `close` closes the stream.
#[derive(Default)]
pub(crate) struct Feed(u64);

impl Machine for Feed {
    type Settings = ();

    fn execute(&mut self, env: &mut Env, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        if self.0 == 0 {
            env.open_stream(STREAM, StreamOptions::newest(10_000)).unwrap();
        }
        self.0 += 1;
        match request {
            b"close" => _ = env.close_stream(STREAM),
            _ => _ = env.emit(STREAM, b"", request),
        }
        reply.write(self.0.to_string().as_bytes());
        Outcome::Done
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(self.0.to_be_bytes().to_vec()))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        SnapshotReader::new(snapshot).array().map(|bytes| self.0 = u64::from_be_bytes(bytes))
    }
}

pub(crate) fn feed() -> Node {
    Node::new("feed", Runtime::<Feed>::default)
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn node() {
    run_as_node(|words| feed().args(words).run());
}

/// A cluster like that of `hovercraft-ctl init`: client keys, encryption, and the log on disk.
pub(crate) fn cluster() -> Builder {
    cluster_in_memory().on_disk()
}

pub(crate) fn cluster_in_memory() -> Builder {
    let builder = TestCluster::processes(Program::test("support::node")).service("feed");
    builder.encryption(Encryption::Required)
}

/// Runs the calling test in a process of its own, where no other test changes the threads and descriptors. As under a
/// service manager, that process has a low limit on open files, and a path in `NOTIFY_SOCKET`.
pub(crate) fn alone(test: impl FnOnce()) {
    if env::var_os(ALONE).is_some() { test() } else { run_again("1".as_ref()) }
}

/// Runs the calling test in a new process, with `value` in [`ALONE`].
pub(crate) fn run_again(value: &OsStr) {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -Sn 1000 && exec "$@""#, "sh"]).arg(env::current_exe().unwrap());
    command.env("NOTIFY_SOCKET", directory.path().join("notify"));
    command.args(["--exact", thread::current().name().unwrap(), "--nocapture"]);
    let output = run(command.env(ALONE, value)).succeeds().prints("1 passed");
    // It may report a skipped check.
    std::io::stderr().write_all(output.stderr.as_bytes()).unwrap();
}

/// The names of this process's threads, in alphabetical order.
pub(crate) fn threads() -> Vec<String> {
    let tasks = fs::read_dir("/proc/self/task").unwrap().flatten();
    let names = tasks.flat_map(|task| fs::read_to_string(task.path().join("comm")));
    let mut names: Vec<_> = names.map(|name| name.trim().to_owned()).collect();
    names.sort();
    names
}

/// The number of this process's open descriptors.
pub(crate) fn descriptors() -> usize {
    fs::read_dir("/proc/self/fd").unwrap().count()
}
