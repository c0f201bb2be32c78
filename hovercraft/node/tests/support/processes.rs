//! Nodes as processes, and `hovercraft-ctl`.

use core::time::Duration;
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use super::{Files, wait_for};

pub(crate) const NODE: &str = env!("CARGO_BIN_EXE_hovercraft-node");
pub(crate) const CTL: &str = env!("CARGO_BIN_EXE_hovercraft-ctl");

/// The arguments of a node that runs in a copy of this test binary, one per line.
const WORDS: &str = "HOVERCRAFT_TEST_NODE";

/// The body of an ignored test that [`Process::start_test`] runs as a node.
pub(crate) fn run_as_node(services: &hovercraft_node::Services) {
    if let Ok(words) = std::env::var(WORDS) {
        let _ = hovercraft_node::follow("test", services, words.lines().map(Into::into));
    }
}

/// A node's process, which is killed on drop.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    pub(crate) fn start(files: &Files, id: u8) -> Self {
        Self::start_with(files, &files.config, id)
    }

    /// With another file of the same cluster.
    pub(crate) fn start_with(files: &Files, config: &Path, id: u8) -> Self {
        let log = File::options().create(true).append(true).open(log_of(files, id)).unwrap();
        let mut command = Command::new(NODE);
        command.args(["--udp", "--", "--config"]).arg(config);
        command.args(["--id", &id.to_string()]);
        Self(command.stdin(Stdio::null()).stderr(log).spawn().unwrap())
    }

    /// Starts a copy of this binary, in which the ignored `test` runs a node with its own services.
    pub(crate) fn start_test(
        test: &str,
        files: &Files,
        config: &Path,
        id: u8,
        more: &[&str],
    ) -> Self {
        let log = File::options().create(true).append(true).open(log_of(files, id)).unwrap();
        let id = id.to_string();
        let words =
            [&["--udp", "--", "--config", config.to_str().unwrap(), "--id", &id], more].concat();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", test, "--ignored", "--nocapture"]).env(WORDS, words.join("\n"));
        // Some services panic on purpose. A backtrace can take so long that the node drops the reply as too late.
        command.env("RUST_BACKTRACE", "0");
        Self(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }

    /// After `-STOP` it waits for all threads. They keep running until the one that got the signal is scheduled.
    pub(crate) fn signal(&self, name: &str) {
        testing::signal(self.0.id(), name);
        if name == "-STOP" {
            wait_for("the stop of all threads", || self.is_stopped().then_some(()));
        }
    }

    fn is_stopped(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.0.id())).unwrap().flatten();
        let mut stats = threads.flat_map(|it| std::fs::read_to_string(it.path().join("stat")));
        stats.all(|stat| stat.rsplit(')').next().unwrap().starts_with(" T"))
    }

    /// Waits for the process to exit. Returns the exit code, or `None` after a signal.
    pub(crate) fn end(&mut self) -> Option<i32> {
        wait_for("end of the process", || self.0.try_wait().unwrap()).code()
    }

    /// CPU time, from `/proc`.
    pub(crate) fn processor_time(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.0.id())).unwrap();
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
        let ticks: u64 = [11, 12].iter().map(|&place| fields[place].parse::<u64>().unwrap()).sum();
        // USER_HZ is 100 on every Linux of today.
        Duration::from_millis(10 * ticks)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts the switch of the file's group, with its admin port at `admin`.
pub(crate) fn switch(files: &Files, admin: Option<SocketAddr>) -> Process {
    switch_of(files, &files.config, admin)
}

/// The switch of all groups of this file.
pub(crate) fn switch_of(files: &Files, config: &Path, admin: Option<SocketAddr>) -> Process {
    let log = File::options().create(true).append(true).open(files.directory.join("switch.log"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_hovercraft-switch"));
    command.args(["--udp", "--", "--config"]).arg(config);
    command.args(admin.map(|address| format!("--admin={address}")));
    Process(command.stdin(Stdio::null()).stderr(log.unwrap()).spawn().unwrap())
}

pub(crate) fn log_of(files: &Files, id: u8) -> std::path::PathBuf {
    files.directory.join(format!("node-{id}.log"))
}

pub(crate) fn log(files: &Files, id: u8) -> String {
    std::fs::read_to_string(log_of(files, id)).unwrap()
}

pub(crate) fn start(files: &Files, ids: &[u8]) -> Vec<Process> {
    ids.iter().map(|&id| Process::start(files, id)).collect()
}

pub(crate) fn ctl(config: &Path, args: &[&str]) -> Output {
    Command::new(CTL).arg("--config").arg(config).args(args).output().unwrap()
}

/// Asserts that `hovercraft-ctl compare` finds equal states.
#[track_caller]
pub(crate) fn assert_compares_equal(files: &Files) {
    let (code, out, err) = said(&ctl(&files.config, &["compare"]));
    assert_eq!(code, Some(0), "{out}{err}");
}

pub(crate) fn said(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

/// Kills `hovercraft-ctl` later and later, until it ends by itself. Returns the exit code of that run.
pub(crate) fn interrupt_ctl(config: &Path, args: &[&str]) -> Option<i32> {
    let mut delay = Duration::from_millis(1);
    loop {
        let mut ctl =
            Process(Command::new(CTL).arg("--config").arg(config).args(args).spawn().unwrap());
        std::thread::sleep(delay);
        if let Some(status) = ctl.0.try_wait().unwrap() {
            return status.code();
        }
        delay += delay / 2;
    }
}
