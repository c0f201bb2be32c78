//! The description of a server, and the temporary directory in which a test runs it.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use hovercraft_testkit::os::{Process, run, wait_for};
use rustix::process::geteuid;
use tempfile::TempDir;

use crate::load::{Client, Load};

/// Finds Debian's programs, and not those of a version manager.
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
const NOBODY: u32 = 65_534;

/// In all texts, `@DATA` is the data directory, and `@PORT` and `@TLS` are the first and second port.
pub(crate) struct Server {
    /// The Debian packages of the server and its clients.
    pub(crate) packages: &'static [&'static str],
    pub(crate) ports: usize,
    /// The names and contents of files in the data directory.
    pub(crate) files: &'static [(&'static str, &'static str)],
    /// A shell script that runs in the data directory before the first start.
    pub(crate) prepare: &'static str,
    /// Words that are separated by one space. `@PG` is the directory of PostgreSQL's programs.
    pub(crate) command: &'static str,
    /// A shell script that runs against the server before the clients start. It is retried until it succeeds.
    pub(crate) setup: &'static str,
    /// The value of `check` in a cluster.
    pub(crate) check: &'static str,
    pub(crate) clients: &'static [fn(&Client)],
}

pub(crate) struct Site {
    pub(crate) server: &'static Server,
    pub(crate) directory: TempDir,
    pub(crate) data: PathBuf,
    pub(crate) ports: Vec<u16>,
}

/// Prepares the server's data directory and runs the test, or reports why it is skipped.
pub(crate) fn with(server: &'static Server, test: fn(&Site)) {
    if !cfg!(target_arch = "x86_64") {
        return testing::skip("needs x86-64");
    }
    if let Some(package) = server.packages.iter().find(|package| !is_installed(package)) {
        return testing::skip(format_args!("the Debian package {package} is not installed"));
    }
    let ports = free_ports(server.ports);
    let directory = TempDir::new().unwrap();
    let site = Site { server, data: directory.path().join("data"), directory, ports };
    fs::create_dir_all(&site.data).unwrap();
    give_away(&site.data);
    for (name, content) in server.files {
        fs::write(site.data.join(name), site.expand(content)).unwrap();
    }
    run(&mut site.unprivileged(shell(&site.expand(server.prepare)))).succeeds();
    test(&site);
}

/// Root runs commands as `nobody`.
pub(crate) fn run_unprivileged(command: &mut Command) -> &mut Command {
    if geteuid().is_root() { command.uid(NOBODY).gid(NOBODY) } else { command }
}

/// Gives a file to the user of [`run_unprivileged`].
pub(crate) fn give_away(path: &Path) {
    if geteuid().is_root() {
        std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
}

fn is_installed(package: &str) -> bool {
    let query = Command::new("dpkg-query").args(["-Wf", "${db:Status-Status}", package]).output();
    query.is_ok_and(|output| output.stdout == b"installed")
}

pub(crate) fn free_ports(count: usize) -> Vec<u16> {
    (0..count).map(|_| testing::reserve_port()).collect()
}

pub(crate) fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// A shell with an empty environment, so that clients use no HTTP proxy and no settings of the user.
pub(crate) fn shell(script: &str) -> Command {
    let mut command = Command::new("/bin/bash");
    command.args(["-euo", "pipefail", "-c", script]).env_clear().env("PATH", PATH);
    command.stdin(Stdio::null());
    command
}

/// Replaces `@PORT` and `@TLS`.
pub(crate) fn with_ports(text: &str, ports: &[u16]) -> String {
    let names = ["@PORT", "@TLS"].into_iter().zip(ports);
    names.fold(text.to_owned(), |text, (name, port)| text.replace(name, &port.to_string()))
}

/// The directory of the newest installed version.
pub(crate) fn postgresql_directory() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").unwrap();
    versions.map(|entry| entry.unwrap().path()).max().unwrap()
}

impl Site {
    fn expand(&self, text: &str) -> String {
        let text = with_ports(text, &self.ports).replace("@DATA", self.data.to_str().unwrap());
        if !text.contains("@PG") {
            return text;
        }
        text.replace("@PG", postgresql_directory().join("bin").to_str().unwrap())
    }

    pub(crate) fn command(&self) -> Vec<String> {
        self.server.command.split(' ').map(|word| self.expand(word)).collect()
    }

    /// Several servers refuse to run as root.
    fn unprivileged(&self, mut command: Command) -> Command {
        run_unprivileged(&mut command).current_dir(&self.data).env_clear().env("PATH", PATH);
        command
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read(self.directory.path().join("server.log")).unwrap_or_default();
            eprintln!("{}", String::from_utf8_lossy(&log[log.len().saturating_sub(6_000)..]));
        }
    }
}

pub(crate) fn serves_alone(site: &Site) {
    let words = site.command();
    let mut server = site.unprivileged(Command::new(&words[0]));
    let server = server.args(&words[1..]).stdin(Stdio::null()).process_group(0);
    let _server = Process::logged(server, site.directory.path().join("server.log"));
    for &port in &site.ports {
        wait_for("the server's port", || TcpStream::connect(local(port)).ok());
    }
    let mut load = Load::start(site, &site.ports);
    for _ in 0..4 {
        load.advance();
    }
    load.finish();
}
