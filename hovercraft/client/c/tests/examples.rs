//! The example of each client, on a cluster whose leader is killed while it counts.
#![allow(clippy::unwrap_used, reason = "functions that only tests call")]

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use hovercraft_testkit::os::{Process, built, run};
use hovercraft_testkit::{Builder, TestCluster};

#[path = "examples/guide.rs"]
mod guide;

const NUMBER: &str = "6000";
const SONAME: &str = "libhovercraft_c.so.0";

fn nodes(program: &str, service: &str) -> Builder {
    TestCluster::processes(built(program)).service(service).config("timing: ()").without_key()
}

fn counter() -> TestCluster {
    nodes("counter", "counter").start()
}

fn store() -> TestCluster {
    nodes("hovercraft-node", "kv").start()
}

/// The library of this build, whichever programs are under test. It gets the link that `cargo build` gives users.
fn library() -> PathBuf {
    let library = testing::shared_library("hovercraft-c").unwrap();
    let profile = library.ancestors().nth(5).unwrap();
    let target = std::fs::read_link(profile.join(SONAME)).unwrap();
    if let Err(error) = std::os::unix::fs::symlink(target, library.with_file_name(SONAME)) {
        assert_eq!(error.kind(), std::io::ErrorKind::AlreadyExists);
    }
    library
}

/// Every addition is counted once, though the leader dies when half of them are.
fn count(cluster: &TestCluster, mut example: Command) {
    let errors = std::fs::File::create(cluster.path("example.log")).unwrap();
    example.args(["cluster.ron", NUMBER]).stdout(Stdio::piped()).stderr(errors);
    let mut example = Process::spawn(&mut example);
    let mut lines = BufReader::new(example.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("half"));
    cluster.kill(cluster.leader());
    assert_eq!(lines.next().as_deref(), Some(NUMBER));
    assert_eq!((example.exit_code(), &*cluster.log("example")), (Some(0), ""));
}

#[test]
fn tasks_in_rust() {
    let cluster = counter();
    count(&cluster, cluster.command(built("examples/count"), ""));
}

/// Returns a command that runs the compiled program, which is `program` in the cluster's directory.
fn compile(cluster: &TestCluster, source: &str, standard: &str) -> Command {
    let (here, library) = (Path::new(env!("CARGO_MANIFEST_DIR")), library());
    let libraries = library.parent().unwrap();
    let mut compiler = cluster
        .command("cc", &format!("-Wall -Wextra -Wpedantic -Werror -std={standard} -o program"));
    compiler.arg(here.join(source)).arg("-I").arg(here).arg("-L").arg(libraries);
    run(compiler.arg("-lhovercraft_c").arg(format!("-Wl,-rpath,{}", libraries.display())))
        .succeeds();
    cluster.command(cluster.path("program"), "")
}

#[test]
fn submit_and_poll_in_c() {
    let cluster = counter();
    count(&cluster, compile(&cluster, "examples/count.c", "c99"));
}

/// A command that uses the Python package.
fn python(cluster: &TestCluster, program: &str) -> Command {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../python");
    let mut python = cluster.command("python3", "-B");
    python
        .arg(package.join(program))
        .env("PYTHONPATH", package)
        .env("HOVERCRAFT_LIBRARY", library());
    python
}

#[test]
fn asyncio_in_python() {
    testing::needs!("python3");
    let cluster = counter();
    count(&cluster, python(&cluster, "examples/count.py"));
}

#[test]
fn python_tells_ends_apart() {
    testing::needs!("python3");
    let cluster = counter();
    let mut tests = python(&cluster, "tests/test_calls.py");
    run(tests.env_remove("HOVERCRAFT_CONFIG").env("CLUSTER", cluster.path("cluster.ron")))
        .succeeds();
}

#[test]
fn python_calls_end_on_time_and_workers_close_their_sessions() {
    testing::needs!("python3");
    let nodes = TestCluster::processes(built("counter")).service("counter").without_key().steady();
    let cluster = nodes.config("limits: (sessions_max: 8)").start();
    let pids = [1, 2, 3].map(|id| format!("{} ", cluster.pid(id))).concat();
    run(python(&cluster, "tests/test_timeouts.py").env("PIDS", pids)).succeeds();
}

#[test]
fn python_keeps_sessions_alive() {
    testing::needs!("python3");
    let fields = r#"name: "main", limits: (plain_window: "300ms", unordered_expiry: "100ms",
        answer_ttl: "100ms", packet_life: "50ms", copies_within: "400us", session_expiry: "3s")"#;
    // A series of elections would outlast these sessions.
    let nodes = TestCluster::processes(built("counter")).service("counter").without_key().steady();
    let cluster = nodes.config(fields).start();
    run(&mut python(&cluster, "tests/test_sessions.py")).succeeds();
}

#[test]
fn listeners_and_readers_in_c() {
    let store = store();
    run(compile(&store, "tests/streams.c", "c11").arg("cluster.ron")).succeeds();

    let mut example = compile(&store, "examples/listen.c", "c99");
    let _example = store.spawn("listen", example.args(["cluster.ron", "1", "d"]));
    assert!(store.wait_for_log("listen", "").starts_with("d1: 18 bytes at index "));
}

#[test]
fn listeners_and_readers_in_python() {
    python_on_a_store("tests/test_streams.py");
}

#[test]
fn the_key_value_client_in_python() {
    python_on_a_store("tests/test_kv.py");
    python_on_a_store("tests/test_kv_faults.py");
}

fn python_on_a_store(program: &str) {
    testing::needs!("python3");
    let store = store();
    let nodes = [1, 2, 3].map(|id| format!("{}={} ", store.admin(id), store.pid(id))).concat();
    run(python(&store, program).env("NODES", nodes)).succeeds();
}

/// Errors have a message.
#[test]
fn a_file_that_is_not_there_is_an_error() {
    let cluster = nodes("counter", "counter").create();
    run(compile(&cluster, "examples/count.c", "c99").args(["nowhere.ron", "1"]))
        .exits(1)
        .warns("nowhere.ron");
}

#[test]
fn the_abi_is_unchanged_and_options_go_by_name() {
    let cluster = counter();
    let version = run(compile(&cluster, "tests/abi.c", "c11").arg("cluster.ron")).succeeds().stdout;
    assert_eq!(version.trim(), env!("CARGO_PKG_VERSION"));
    run(&mut cluster.command("readelf", "-d program")).prints("[libhovercraft_c.so.0]");
}
