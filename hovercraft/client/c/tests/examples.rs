//! The example of each client, on a cluster whose leader is killed while it counts.
#![allow(clippy::unwrap_used, reason = "functions that only tests call")]

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

const NUMBER: &str = "6000";

const PATIENCE: Duration = Duration::from_secs(60);

/// Programs and libraries of this build.
fn built(name: &str) -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let directory = test.ancestors().nth(2).unwrap().to_owned();
    let file = directory.join(name);
    assert!(file.is_file(), "no {}: run the tests of the whole workspace", file.display());
    file
}

/// Three nodes and their directory. Both are removed on drop.
struct Nodes {
    nodes: Vec<Child>,
    directory: PathBuf,
    network: String,
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            let _ = node.kill();
            let _ = node.wait();
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

impl Nodes {
    fn start(test: u8) -> Self {
        Self::start_with(test, &["counter", "--"], "service: counter")
    }

    /// Starts nodes with this command, and with these fields in their group.
    fn start_with(test: u8, program: &[&str], fields: &str) -> Self {
        let process = std::process::id();
        let directory = std::env::temp_dir().join(format!("clients-{process}-{test}"));
        fs::create_dir_all(&directory).unwrap();
        let network = format!("127.{}.{}", 100 + test, process % 251);
        let member = |id| {
            format!("(id: {id}, data: \"{network}.{id}:8400\", admin: \"{network}.{id}:9400\")")
        };
        let members: Vec<String> = (1..=3).map(member).collect();
        let text = format!(
            "(groups: [({fields}, multicast: \"239.{}.{}.1:8400\", members: [{}])])",
            100 + test,
            process % 251,
            members.join(", ")
        );
        fs::write(directory.join("cluster.ron"), text).unwrap();
        let start = |id: u8| {
            let mut command = Command::new(built(program[0]));
            command.args(&program[1..]).args(["--id", &id.to_string(), "--config"]);
            command.arg(directory.join("cluster.ron")).stderr(Stdio::null()).spawn().unwrap()
        };
        Self { nodes: (1..=3).map(start).collect(), directory, network }
    }

    fn config(&self) -> PathBuf {
        self.directory.join("cluster.ron")
    }

    fn status(&self) -> io::Result<String> {
        let mut said = String::new();
        let mut node = TcpStream::connect(format!("{}.1:9400", self.network))?;
        node.set_read_timeout(Some(PATIENCE))?;
        node.write_all(b"GET /status HTTP/1.0\r\n\r\n")?;
        node.read_to_string(&mut said)?;
        Ok(said)
    }

    /// The leader, as soon as the first node knows one. That node may still be starting, or an election may be under way.
    fn leader(&self) -> usize {
        let leader_in = |status: &str| {
            let (_, behind) = status.split_once("\"leader\":")?;
            let digits = behind.trim_start().split(|c: char| !c.is_ascii_digit()).next()?;
            digits.parse::<usize>().ok().filter(|&id| id != 0)
        };
        let (pause, mut waited) = (Duration::from_millis(10), Duration::ZERO);
        loop {
            let status = self.status();
            if let Some(leader) = status.as_deref().ok().and_then(leader_in) {
                return leader;
            }
            assert!(waited < PATIENCE, "no leader: {status:?}");
            thread::sleep(pause);
            waited += pause;
        }
    }

    /// Every addition is counted once, though the leader dies when half of them are.
    fn count(mut self, mut example: Command) {
        example.arg(self.config()).arg(NUMBER).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut example = example.spawn().unwrap();
        let mut lines = BufReader::new(example.stdout.take().unwrap()).lines();
        let first = lines.next().map(Result::unwrap);
        if first.as_deref() == Some("half") {
            let leader = self.leader() - 1;
            self.nodes[leader].kill().unwrap();
        }
        let last = lines.next().map(Result::unwrap);
        let output = example.wait_with_output().unwrap();
        let complained = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{first:?} {last:?} {complained}");
        assert_eq!((first.as_deref(), last.as_deref()), (Some("half"), Some(NUMBER)));
        assert_eq!(complained, "");
    }
}

#[test]
fn tasks_in_rust() {
    Nodes::start(0).count(Command::new(built("examples/count")));
}

fn compile(nodes: &Nodes, source: &str, arguments: &[&str]) -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let program = nodes.directory.join("program");
    let libraries = built("deps/libhovercraft_c.so");
    let libraries = libraries.parent().unwrap();
    let mut compiler = Command::new("cc");
    compiler.args(["-Wall", "-Wextra", "-Wpedantic", "-Werror"]).args(arguments);
    compiler.arg(here.join(source)).arg("-I").arg(here).arg("-L").arg(libraries);
    compiler.arg("-lhovercraft_c").arg(format!("-Wl,-rpath,{}", libraries.display()));
    let output = compiler.arg("-o").arg(&program).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    program
}

#[test]
fn submit_and_poll_in_c() {
    let nodes = Nodes::start(1);
    let program = compile(&nodes, "examples/count.c", &["-std=c99"]);
    nodes.count(Command::new(program));
}

/// A command that uses the Python package. Without Python, returns `None` and reports the skip.
fn python(program: &str) -> Option<Command> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../python");
    if Command::new("python3").arg("--version").output().is_err() {
        testing::skip("no python3 on PATH");
        return None;
    }
    let mut python = Command::new("python3");
    python.arg("-B").arg(package.join(program)).env("PYTHONPATH", package);
    python.env("HOVERCRAFT_LIBRARY", built("deps/libhovercraft_c.so"));
    Some(python)
}

#[test]
fn asyncio_in_python() {
    let Some(example) = python("examples/count.py") else { return };
    Nodes::start(2).count(example);
}

#[test]
fn python_tells_ends_apart() {
    let Some(mut tests) = python("tests/test_calls.py") else { return };
    let nodes = Nodes::start(4);
    let output = tests.env("CLUSTER", nodes.config()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn python_keeps_sessions_alive() {
    let Some(mut tests) = python("tests/test_sessions.py") else { return };
    let fields = r#"name: "main", service: counter, limits: (plain_window: "300ms", unordered_expiry: "100ms",
        answer_ttl: "100ms", packet_life: "50ms", copies_within: "400us", session_expiry: "3s")"#;
    let nodes = Nodes::start_with(6, &["counter", "--"], fields);
    let output = tests.env("HOVERCRAFT_CONFIG", nodes.config()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn key_value_store(test: u8) -> Nodes {
    Nodes::start_with(test, &["hovercraft-node"], "service: kv, idle: sleep")
}

#[test]
fn listeners_and_readers_in_c() {
    let store = key_value_store(7);
    let program = compile(&store, "tests/streams.c", &["-std=c11"]);
    let output = Command::new(program).arg(store.config()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let mut example = Command::new(compile(&store, "examples/listen.c", &["-std=c99"]));
    example.arg(store.config()).args(["1", "d"]).stdout(Stdio::piped());
    let mut example = example.spawn().unwrap();
    let first = BufReader::new(example.stdout.take().unwrap()).lines().next();
    example.kill().unwrap();
    example.wait().unwrap();
    assert!(first.unwrap().unwrap().starts_with("d1: 18 bytes at index "));
}

#[test]
fn listeners_and_readers_in_python() {
    python_on_a_store("tests/test_streams.py", 8);
}

#[test]
fn the_key_value_client_in_python() {
    python_on_a_store("tests/test_kv.py", 9);
    python_on_a_store("tests/test_kv_faults.py", 10);
}

fn python_on_a_store(program: &str, test: u8) {
    let Some(mut tests) = python(program) else { return };
    let store = key_value_store(test);
    let node = |(id, node): (u8, &Child)| format!("{}.{id}:9400={} ", store.network, node.id());
    tests.env("NODES", (1..).zip(&store.nodes).map(node).collect::<String>());
    let output = tests.env("HOVERCRAFT_CONFIG", store.config()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Errors have a message.
#[test]
fn a_file_that_is_not_there_is_an_error() {
    let nodes = Nodes::start(3);
    let program = compile(&nodes, "examples/count.c", &["-std=c99"]);
    let output = Command::new(program).args(["nowhere.ron", "1"]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && said.contains("nowhere.ron"), "{said}");
}

#[test]
fn the_abi_is_unchanged_and_options_go_by_name() {
    let nodes = Nodes::start(5);
    let program = compile(&nodes, "tests/abi.c", &["-std=c11"]);
    let output = Command::new(&program).arg(nodes.config()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), env!("CARGO_PKG_VERSION"));
    let headers = Command::new("readelf").arg("-d").arg(program).output().unwrap();
    assert!(String::from_utf8_lossy(&headers.stdout).contains("[libhovercraft_c.so.0]"));
}
