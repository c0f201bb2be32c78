//! Runs the commands of the pages in docs/guide, on clusters whose files `hovercraft-ctl init` has written.

mod benchmarking;
mod kv;
mod redis;
mod redis_migration;
#[cfg(target_arch = "x86_64")]
mod servers;

use std::net::{IpAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::{env, fs};

use hovercraft_testkit::TestCluster;
use hovercraft_testkit::os::{Output, Process, built, run, wait_for};
use testing::Page;

/// The pages expect no election, even if this machine stalls.
const SHARED_MACHINE: &str =
    r#"timing: (heartbeat: "50ms", election_min: "1500ms", election_max: "2s")"#;

/// The reason for leaving out a block that installs or starts a service of the host.
const NEEDS_SYSTEMD: &str = "needs systemd, and the package with its user";

/// A reader's shell, in the directory of a test cluster. Its processes end with that cluster.
struct Terminal {
    cluster: TestCluster,
    /// The pages' hosts and paths, each with the text that replaces it.
    replacements: Vec<(&'static str, String)>,
    /// The value that the reader has exported for `redis-cli`.
    redis_password: OnceLock<String>,
}

impl Terminal {
    /// Opens an empty directory. `programs` are those that the commands need from other crates.
    fn new(programs: &[&str]) -> Self {
        programs.iter().for_each(|program| drop(built(program)));
        let cluster = TestCluster::processes(built("hovercraft-node")).create();
        for name in ["cluster.ron", "cluster.key"] {
            fs::remove_file(cluster.path(name)).unwrap();
        }
        let first = cluster.data(1).ip().to_string();
        let subnet = first.strip_suffix('1').unwrap();
        let replacements = vec![
            // The test's user can read the keys.
            ("sudo ", String::new()),
            ("/usr/bin/hovercraft", "hovercraft".to_owned()),
            ("/etc/hovercraft", cluster.path(".").display().to_string()),
            ("127.0.0.1", first.clone()),
            ("0.0.0.0:", format!("{first}:")),
            (" 10.0.0.", format!(" {subnet}")),
            ("10.1.0.", subnet.to_owned()),
            ("db1 db2 db3", format!("{subnet}1 {subnet}2 {subnet}3")),
            ("old:6379", format!("{subnet}9:6379")),
            // The old server has no password.
            ("redis-cli -h old", "env -u REDISCLI_AUTH redis-cli -h old".to_owned()),
            ("-h old", format!("-h {subnet}9")),
            // Another program may use the server's port on this machine.
            ("server try", "server try --listen 127.0.0.1:0".to_owned()),
            // A later `-h` overrides this one.
            ("redis-cli", format!("redis-cli -h {first}")),
        ];
        Self { cluster, replacements, redis_password: OnceLock::new() }
    }

    /// The address that stands for 10.0.0.`number`. Host 1 also stands for 127.0.0.1.
    fn host(&self, number: u8) -> IpAddr {
        let IpAddr::V4(first) = self.cluster.data(1).ip() else { panic!("loopback has IPv4") };
        let [a, b, c, _] = first.octets();
        IpAddr::from([a, b, c, number])
    }

    /// A shell that stops at the first failure. Programs in the directory `bin` hide the installed ones.
    fn shell(&self, script: &str) -> Command {
        let replace = |script: String, (from, to): &(&str, String)| script.replace(from, to);
        let script = self.replacements.iter().fold(script.to_owned(), replace);
        let own = [self.cluster.path("bin"), built("hovercraft-ctl").with_file_name("")];
        let installed = env::var_os("PATH").unwrap();
        let path = env::join_paths(own.into_iter().chain(env::split_paths(&installed))).unwrap();
        let mut shell = self.cluster.command("bash", "-euo pipefail -c");
        shell
            .arg(script)
            .env("PATH", path)
            .envs(self.redis_password.get().map(|text| ("REDISCLI_AUTH", text)));
        shell
    }

    #[track_caller]
    fn run(&self, script: &str) -> Output {
        run(&mut self.shell(script))
    }

    /// Runs a script that must succeed, and returns its standard output.
    #[track_caller]
    fn output(&self, script: &str) -> String {
        self.run(script).succeeds().stdout
    }

    /// Starts a script whose last line keeps running, and returns that process. Its output is in the log `name`.
    fn spawn(&self, name: &str, script: &str) -> Process {
        let script = script.replace("\\\n", "");
        let (first, last) = script.trim_end().rsplit_once('\n').unwrap_or(("", &script));
        self.cluster.spawn(name, &mut self.shell(&format!("{first}\nexec {last}")))
    }

    /// Like [`Self::spawn`], and waits until the process accepts connections at this host and port.
    #[track_caller]
    fn serve(&self, name: &str, script: &str, host: u8, port: u16) -> Process {
        let mut server = self.spawn(name, script);
        wait_for(&format!("the port of {name}"), || {
            assert!(!server.has_exited(), "{name} has exited");
            TcpStream::connect((self.host(host), port)).ok()
        });
        server
    }

    /// Runs a script with `hovercraft-ctl init`, and adapts its cluster.ron to a shared machine.
    #[track_caller]
    fn init(&self, script: &str) {
        self.run(script).succeeds();
        // Nodes that poll would slow down other tests.
        let sleeps = self.read("cluster.ron").contains("idle: sleep");
        let idle = if sleeps { "" } else { "idle: sleep, " };
        let settings = format!("{SHARED_MACHINE}, {idle}allow_tmpfs: true, durability:");
        self.cluster.edit("durability:", &settings);
    }

    /// Starts the nodes, bootstraps their cluster, and waits until they serve.
    #[track_caller]
    fn start_nodes(&self) {
        self.cluster.start_all();
        self.wait_for_nodes();
    }

    #[track_caller]
    fn wait_for_nodes(&self) {
        (1..=3).for_each(|node| self.cluster.wait_until_ready(node));
    }

    /// Starts a Redis proxy with the command line of the package's unit.
    #[track_caller]
    fn start_redis_unit(&self) -> Process {
        let unit = read_source("deploy/package/hovercraft-redis.service");
        self.serve("unit", exec_start(&unit).lines().next().unwrap(), 1, 6_379)
    }

    /// Makes a page's line that exports `REDISCLI_AUTH` apply to all later scripts.
    #[track_caller]
    fn log_in_to_redis(&self, export: &str) {
        let password = self.output(&format!("{export}\nprintf %s \"$REDISCLI_AUTH\""));
        self.redis_password.set(password).unwrap();
    }

    #[track_caller]
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.cluster.path(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.cluster.path(name), text).unwrap();
    }
}

/// Whether this is a step of `deploy/test.sh --long`.
fn is_long_run() -> bool {
    env::var_os("HOVERCRAFT_TESTS").is_some_and(|size| size == "long")
}

fn read_source(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).unwrap()
}

/// A page's code blocks in a language other than `sh`.
#[track_caller]
fn listings<const COUNT: usize>(page: &str, language: &str) -> [String; COUNT] {
    Vec::from_iter(Page::read(page).listings(language).map(str::to_owned)).try_into().unwrap()
}

/// Splits a block that has one command in each line. It fails if the block has got a command that the test lacks.
#[track_caller]
fn lines<const COUNT: usize>(block: &str) -> [&str; COUNT] {
    Vec::from_iter(block.lines()).try_into().unwrap()
}

/// The text after the last `ExecStart=` of a systemd unit.
fn exec_start(unit: &str) -> &str {
    unit.rsplit_once("\nExecStart=").unwrap().1
}
