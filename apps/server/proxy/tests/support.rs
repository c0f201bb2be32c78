//! Three node processes and their proxies, on loopback addresses of their own.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command};
use std::time::{Duration, Instant};
use std::{env, thread};

use hovercraft_client::Options;
use hovercraft_config::Cluster;
use hovercraft_node::Services;
use server_service::control::Control;

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Makes the test program a node with these arguments.
const NODE: &str = "HOVERCRAFT_TEST_NODE";

pub(crate) const MEMCACHED: &str =
    r#"command: ["memcached", "-p", "11211", "-c", "4000"], ports: [11211]"#;

pub(crate) fn wait_for<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = ask() {
            return found;
        }
        assert!(began.elapsed() < PATIENCE, "no {what} within {PATIENCE:?}");
        thread::sleep(Duration::from_millis(20));
    }
}

pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) struct Nodes {
    pub(crate) cluster: Cluster,
    pub(crate) directory: PathBuf,
    pub(crate) processes: [Option<Process>; 3],
    _reservation: UdpSocket,
}

impl Nodes {
    /// `server` is the content of that section, and `fields` are more fields of the group.
    pub(crate) fn new(server: &str, fields: &str) -> Self {
        let mut nodes = Self::stopped(server, fields);
        (1..=3).for_each(|id| nodes.start(id));
        nodes
    }

    /// `@` in `server` stands for the directory.
    pub(crate) fn stopped(server: &str, fields: &str) -> Self {
        if let Ok(words) = env::var(NODE) {
            let _ = hovercraft_node::follow(
                "node",
                &Services::new().with_ours(),
                words.lines().map(Into::into),
            );
            process::exit(1);
        }
        let third = process::id() % 251;
        let reserve = |it| Some((it, UdpSocket::bind(format!("127.{it}.{third}.254:8199")).ok()?));
        let (second, _reservation) = (60..100).find_map(reserve).unwrap();
        let directory =
            env::temp_dir().join(format!("hovercraft-proxy-test-{}-{second}", process::id()));
        fs::create_dir_all(&directory).unwrap();
        let ip = format!("127.{second}.{third}");
        let members = [1, 2, 3]
            .map(|id| format!(r#"(id: {id}, data: "{ip}.{id}:8300", admin: "{ip}.{id}:9300")"#));
        let server = server.replace('@', directory.to_str().unwrap());
        let key = File::options().write(true).create(true).truncate(true).mode(0o600).clone();
        writeln!(key.open(directory.join("key")).unwrap(), "{}", "5a".repeat(32)).unwrap();
        let text = format!(
            r#"(key_file: "key", groups: [(service: server, server: ({server}, work_dir: {directory:?}), members: [{}],
            timing: (heartbeat: "20ms", election_min: "600ms", election_max: "800ms"), {fields})])"#,
            members.join(", ")
        );
        fs::write(directory.join("cluster.ron"), text).unwrap();
        let cluster = Cluster::load(&directory.join("cluster.ron")).unwrap();
        Self { cluster, directory, processes: [None, None, None], _reservation }
    }

    pub(crate) fn start(&mut self, id: usize) {
        self.start_with(id, &self.cluster.file.clone());
    }

    pub(crate) fn start_with(&mut self, id: usize, config: &Path) {
        let words = format!("--udp\n--\n--config\n{}\n--id\n{id}", config.display());
        self.processes[id - 1] = Some(self.spawn_node(&id.to_string(), &words));
    }

    /// Starts an observer with the directory `dobserver`, and returns its address.
    pub(crate) fn observer(&self) -> (Process, SocketAddr) {
        let address = SocketAddr::new(self.admin(1).ip(), 9_301);
        let words = format!("--\n--config\n{}\n--observe\n{address}", self.cluster.file.display());
        (self.spawn_node("observer", &words), address)
    }

    fn spawn_node(&self, name: &str, words: &str) -> Process {
        let log = File::create(self.directory.join(format!("{name}.log"))).unwrap();
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .args(["--exact", thread::current().name().unwrap(), "--nocapture"])
            .env(NODE, words);
        Process(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    }

    /// Waits until each node has a complete snapshot in its data directory `d{id}`.
    pub(crate) fn wait_for_snapshots(&self) {
        for id in 1..=3 {
            let files = || fs::read_dir(self.directory.join(format!("d{id}"))).unwrap().flatten();
            wait_for("snapshot", || {
                files().find(|it| it.path().extension().is_some_and(|it| it == "snapshot"))
            });
        }
    }

    pub(crate) fn admin(&self, id: usize) -> SocketAddr {
        self.cluster.groups[0].members[id - 1].admin
    }

    pub(crate) fn leader(&self) -> usize {
        let leads = |&id: &usize| {
            let status =
                hovercraft_node::ctl::get(self.admin(id), "/status", PATIENCE).unwrap_or_default();
            serde_json::from_slice::<serde_json::Value>(&status)
                .is_ok_and(|it| it["role"] == "leader")
        };
        wait_for("leader", || (1..=3).find(leads))
    }

    pub(crate) fn control(&self) -> Control {
        let options = Options {
            connect_timeout: PATIENCE,
            request_timeout: PATIENCE / 4,
            ..Options::default()
        };
        Control::new(&self.cluster, &options).unwrap()
    }

    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.directory.join(format!("{name}.log"))).unwrap()
    }

    pub(crate) fn spawn_proxy(&self, name: &str) -> Process {
        let log = File::create(self.directory.join(format!("{name}.log"))).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_hovercraft-proxy"));
        command
            .args(["--listen", "127.0.0.1:0", "--timeout", "30s", "--config"])
            .arg(&self.cluster.file);
        Process(command.stderr(log).spawn().unwrap())
    }

    pub(crate) fn proxy(&self, name: &str) -> (Process, SocketAddr) {
        let mut process = self.spawn_proxy(name);
        let address = wait_for("proxy", || {
            assert_eq!(process.0.try_wait().unwrap(), None);
            self.log(name).split_once("listening at ")?.1.split_once('\n')?.0.parse().ok()
        });
        (process, address)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.processes = [None, None, None];
        for file in
            fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|it| it.path())
        {
            if thread::panicking() && file.extension().is_some_and(|it| it == "log") {
                eprintln!("{}:\n{}", file.display(), fs::read_to_string(&file).unwrap_or_default());
            }
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

pub(crate) fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

/// Sends a request, and returns as many lines as `lines`. They are short if the connection ends.
pub(crate) fn ask(mut socket: &TcpStream, request: &str, lines: usize) -> String {
    socket.write_all(request.as_bytes()).unwrap();
    BufReader::new(socket).lines().take(lines).map_while(Result::ok).collect::<Vec<_>>().join("|")
}
