//! A standalone Redis as the source, and `hovercraft-redis` as a child process.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use hovercraft_client::test_server::TestServer;
use hovercraft_testkit::os::Process;
use tempfile::TempDir;

use crate::support::{Client, Running, eventually, server};

pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// Starts `hovercraft-redis` in this directory.
    pub(crate) fn spawn(&self, arguments: &str) -> Tool {
        let log = self.path(&format!("log-{}", rand::random::<u64>()));
        let mut command = Command::new(env!("CARGO_BIN_EXE_hovercraft-redis"));
        command.args(arguments.split(' ')).env("HOVERCRAFT_CONFIG", "cluster.ron");
        Tool(Process::logged(command.current_dir(&self.0), &log), log)
    }

    /// Runs it, and checks its exit status and a part of its output.
    #[track_caller]
    pub(crate) fn run(&self, arguments: &str, status: i32, part: &str) -> String {
        self.spawn(arguments).ends(status, part)
    }
}

/// Dropping it sends `SIGKILL`.
pub(crate) struct Tool(Process, PathBuf);

impl Tool {
    pub(crate) fn output(&self) -> String {
        fs::read_to_string(&self.1).unwrap()
    }

    pub(crate) fn prints(&mut self, part: &str) {
        eventually(|| {
            let has_ended = self.0.has_exited();
            let is_printed = self.output().contains(part);
            assert!(is_printed || !has_ended, "{}", self.output());
            is_printed.then_some(())
        });
    }

    #[track_caller]
    pub(crate) fn ends(mut self, status: i32, part: &str) -> String {
        let (ended, output) = (self.0.exit_code(), self.output());
        assert!(ended == Some(status) && output.contains(part), "{ended:?}: {output}");
        output
    }
}

/// A standalone Redis on a TCP port.
pub(crate) struct Standalone {
    child: Process,
    pub(crate) files: Scratch,
    pub(crate) address: String,
}

impl Standalone {
    /// `PORT` in the settings stands for its port.
    pub(crate) fn start(settings: &str) -> Self {
        let files = Scratch::new();
        let port = testing::reserve_port();
        let common = "bind 127.0.0.1\nport PORT\nunixsocket socket\nsave ''\nrepl-diskless-sync-delay 0\nhz 100\n\
            enable-debug-command yes\n";
        files.write("redis.conf", [common, settings].concat().replace("PORT", &port.to_string()));
        Self { child: Self::spawn(&files), files, address: format!("127.0.0.1:{port}") }
    }

    /// Returns when the server accepts connections.
    fn spawn(files: &Scratch) -> Process {
        let (mut command, log) = (Command::new("redis-server"), files.path("log"));
        let mut child = Process::logged(command.arg("./redis.conf").current_dir(&files.0), &log);
        eventually(|| {
            assert!(!child.has_exited(), "{}", fs::read_to_string(&log).unwrap());
            UnixStream::connect(files.path("socket")).ok()
        });
        child
    }

    /// Kills it, and starts it with its last RDB file.
    pub(crate) fn restart(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.child = Self::spawn(&self.files);
    }

    pub(crate) fn client(&self) -> Client<UnixStream> {
        let socket = eventually(|| UnixStream::connect(self.files.path("socket")).ok());
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        Client(socket, Vec::new())
    }
}

/// A server with a proxy, and a directory with their cluster.ron.
pub(crate) struct Target {
    pub(crate) proxy: Running,
    pub(crate) server: TestServer,
    pub(crate) files: Scratch,
}

impl Target {
    pub(crate) fn start() -> Self {
        Self::of(server())
    }

    pub(crate) fn of(server: TestServer) -> Self {
        let files = Scratch::new();
        files.write("cluster.ron", server.config(&[]).replace("mode:", "service: redis, mode:"));
        Self { proxy: Running::before(&server), server, files }
    }

    pub(crate) fn client(&self) -> Client<TcpStream> {
        self.proxy.client()
    }

    /// Starts a follower, and waits until the cluster has caught up.
    pub(crate) fn follow(&self, source: &Standalone, options: &str) -> Tool {
        let mut follower = self.files.spawn(&format!("--follow {}{options}", source.address));
        follower.prints("in sync");
        follower
    }
}

/// A description of all keys in the databases 0 and 3, with their values and expiry times.
pub(crate) fn contents<S: std::io::Read + std::io::Write>(client: &mut Client<S>) -> Vec<String> {
    let sorted = |list: String| {
        let mut words: Vec<String> =
            list[2..list.len() - 1].split_whitespace().map(str::to_owned).collect();
        words.sort();
        words
    };
    let mut all = Vec::new();
    for db in [3, 0] {
        client.ask(&format!("select {db}"));
        for key in sorted(client.ask("keys *")) {
            let value = match client.ask(&format!("type {key}")).as_str() {
                "+string" => client.ask(&format!("get {key}")),
                "+list" => client.ask(&format!("lrange {key} 0 -1")),
                "+zset" => client.ask(&format!("zrange {key} 0 -1 withscores")),
                "+set" => sorted(client.ask(&format!("smembers {key}"))).join(" "),
                "+hash" => sorted(client.ask(&format!("hgetall {key}"))).join(" "),
                _ => client.ask(&format!("xrange {key} - +; xpending {key} g")),
            };
            all.push(format!("{db} {key} {} {value}", client.ask(&format!("pexpiretime {key}"))));
        }
    }
    all
}
