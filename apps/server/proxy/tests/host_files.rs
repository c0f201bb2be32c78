//! Host files that change after the server has read them.

use std::fmt::Display;
use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use hovercraft_config::Durability;
use hovercraft_testkit::Builder;
use hovercraft_testkit::processes::OBSERVER;
use rustix::process::{Pid, Signal, getpgid, kill_process_group};
use server_service::wire::Phase;

use crate::support::*;

pub(crate) const ON_DISK: &str = r#"durability: disk, data_dir: "data/{id}""#;

/// A cluster that runs shell.c. `$H` is a host directory, whose file `file` contains `old`.
pub(crate) struct Shell {
    proxy: Process,
    pub(crate) nodes: TestCluster,
    pub(crate) host: PathBuf,
    pub(crate) address: SocketAddr,
}

impl Shell {
    pub(crate) fn new(commands: [&str; 2], fields: &str) -> Self {
        Self::start(Self::builder(commands).config(fields))
    }

    pub(crate) fn builder([at_start, at_exit]: [&str; 2]) -> Builder {
        serving(&format!(
            r#"command: ["{{directory}}/shell", {at_start:?}, {at_exit:?}], ports: [7000], check: later, environment: {{"H": "{{directory}}/host"}}"#
        ))
    }

    fn start(builder: Builder) -> Self {
        Self::prepared(builder, |_| {})
    }

    /// `prepare` runs before the nodes start.
    pub(crate) fn prepared(builder: Builder, prepare: impl FnOnce(&TestCluster)) -> Self {
        let nodes = builder.create();
        prepare(&nodes);
        let [program, host] = ["shell", "host"].map(|name| nodes.path(name));
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/shell.c");
        run(Command::new("cc").args([source, "-o"]).arg(program)).succeeds();
        fs::create_dir(&host).unwrap();
        fs::write(host.join("file"), "old\n").unwrap();
        nodes.start_all();
        let (proxy, address) = proxy(&nodes, "proxy");
        let shell = Self { proxy, nodes, host, address };
        shell.run(":");
        if shell.nodes.group().durability == Durability::Disk {
            wait_for_snapshots(&shell.nodes);
        }
        shell
    }

    /// Returns the commands' output as one line, once every node has executed them.
    pub(crate) fn run(&self, commands: &str) -> String {
        let output = ask(&connect(self.address), &format!("echo $( {commands})\n"), 1);
        let mut control = control(&self.nodes);
        let date_us = control.status().unwrap().date_us;
        for id in 1..=3 {
            wait_for("node", || {
                // A proxy's request advances the date on every node.
                drop(connect(self.address));
                control.status_of(self.nodes.admin(id)).ok().filter(|it| it.date_us > date_us)
            });
        }
        output
    }

    /// Waits until every node has closed all earlier connections. The server gets no input while the result is open.
    pub(crate) fn quiesce(&self) -> TcpStream {
        // The proxy accepts connections in order, so this reply follows the opening of all others.
        let last = connect(self.address);
        assert_eq!(ask(&last, "echo ready\n", 1), "ready");
        let mut control = control(&self.nodes);
        let quiet =
            wait_for("one connection", || control.status().ok().filter(|it| it.connections == 1));
        for id in 1..=3 {
            wait_for("node", || {
                let status = control.status_of(self.nodes.admin(id)).ok();
                status.filter(|it| it.connections == 1 && it.date_us >= quiet.date_us)
            });
        }
        last
    }

    pub(crate) fn power_cycle(&self) {
        self.nodes.kill_all();
        self.nodes.start_all();
    }

    pub(crate) fn suspend(&self, id: u8) -> Suspended {
        let pid = control(&self.nodes).status_of(self.nodes.admin(id)).unwrap().process_id;
        let group = getpgid(Some(Pid::from_raw(pid.cast_signed()).unwrap())).unwrap();
        kill_process_group(group, Signal::STOP).unwrap();
        Suspended(group)
    }

    /// The files in which a node has copies of host files.
    fn recordings(&self, id: impl Display) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.nodes.path(format!("data/{id}/server")));
        let paths = entries.into_iter().flatten().map(|it| it.unwrap().path());
        paths.filter(|it| !it.ends_with("last-step")).collect()
    }
}

#[test]
fn a_replay_sees_the_contents_absences_and_listings_of_the_first_execution() {
    let shell = Shell::new([":"; 2], ON_DISK);
    let load = "(cd $H; cat file; test -e later || echo absent; echo *) >seen; cat seen";
    assert_eq!(shell.run(load), "old absent file");
    fs::rename(shell.host.join("file"), shell.host.join("later")).unwrap();
    shell.power_cycle();
    assert_eq!(shell.run("cat seen"), "old absent file");
}

#[test]
fn a_node_stops_if_its_replay_differs_or_its_copies_are_damaged() {
    let shell = Shell::new([":"; 2], ON_DISK);
    assert_eq!(shell.run("cat $H/file"), "old");
    shell.nodes.kill_all();
    fs::write(shell.host.join("file"), "new\n").unwrap();
    shell.recordings(1).iter().for_each(|path| fs::remove_file(path).unwrap());
    for path in shell.recordings(2) {
        let mut bytes = fs::read(&path).unwrap();
        bytes[0] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    shell.nodes.start(3);
    for (id, cause) in [(1, "differs from its first execution"), (2, "the file is damaged")] {
        shell.nodes.start(id);
        assert_eq!(shell.nodes.exit_code(id), Some(1));
        assert!(shell.nodes.log(id).contains(cause));
    }
}

#[test]
fn a_new_cluster_is_not_compared_with_the_last_one_in_its_directories() {
    let mut shell = Shell::new([":"; 2], ON_DISK);
    shell.nodes.kill_all();
    shell.proxy.kill().unwrap();
    let directories = ["data/1", "data/2", "data/3"].map(|it| shell.nodes.path(it));
    let [last_step, foreign] =
        ["last-step", "1-notes"].map(|it| directories[0].join("server").join(it));
    let index = || fs::read(&last_step).unwrap()[..8].to_vec();
    let (old_index, old_recordings) = (index(), shell.recordings(1));
    fs::write(&foreign, "").unwrap();
    let paths =
        directories.iter().flat_map(|it| it.read_dir().unwrap()).map(|it| it.unwrap().path());
    paths.filter(|it| it.is_file()).for_each(|it| fs::remove_file(it).unwrap());
    shell.power_cycle();
    shell.nodes.bootstrap();
    (shell.proxy, shell.address) = proxy(&shell.nodes, "second");
    wait_for("the old index", || {
        assert_eq!(shell.run("echo up"), "up");
        (index() > old_index).then_some(())
    });
    assert!(foreign.exists() && !old_recordings.iter().any(|it| it.exists()));
}

fn edit_during_restart(fields: &str) {
    let shell = Shell::new(["cat $H/file >>seen", ":"], fields);
    let mut restarter = control(&shell.nodes);
    // The old server exits when the test kills it.
    thread::spawn(move || restarter.restart(10 * PATIENCE));
    let mut control = control(&shell.nodes);
    wait_for("grace period", || control.status().ok().filter(|it| it.phase == Phase::Stopping));
    shell.run(":");
    fs::write(shell.host.join("file"), "edited\n").unwrap();
    if fields == ON_DISK {
        shell.power_cycle();
    }
    ask(&connect(shell.address), "kill -9 $PPID\n", 1);
    assert_eq!(shell.run("cat seen"), "old old");
}

#[test]
fn a_restart_uses_the_files_of_its_trial() {
    edit_during_restart("");
}

#[test]
fn the_files_of_a_restart_survive_a_power_failure() {
    edit_during_restart(ON_DISK);
}

/// Suspends the server of a node until it is dropped. The node still stores and acknowledges entries.
pub(crate) struct Suspended(Pid);

impl Drop for Suspended {
    fn drop(&mut self) {
        let _ = kill_process_group(self.0, Signal::CONT);
    }
}

/// Lets only the leader copy a host file into `seen`. The followers read it after `meanwhile`.
fn load_on_leader(shell: &Shell, name: &str, meanwhile: impl FnOnce()) -> TcpStream {
    let (mut client, leader) = (shell.quiesce(), shell.nodes.leader());
    let _followers: Vec<_> =
        (1..=3).filter(|&id| id != leader).map(|id| shell.suspend(id)).collect();
    let waits = || shell.nodes.log("proxy").matches("only 1 of 3 voters have confirmed").count();
    let (before, load) = (waits(), format!("read x <$H/{name}; echo $x >seen; echo loaded\n"));
    client.write_all(load.as_bytes()).unwrap();
    client.set_nonblocking(true).unwrap();
    wait_for("held output", || {
        assert!(client.peek(&mut [0]).is_err(), "only the leader has read the file");
        (waits() > before).then_some(())
    });
    client.set_nonblocking(false).unwrap();
    meanwhile();
    client
}

#[test]
fn output_waits_until_a_majority_has_the_same_copy_of_a_host_file() {
    // In this mode, the leader sends all replies. A node with a suspended server must not take over.
    let shell = Shell::start(Shell::builder([":"; 2]).mode("raft").on_disk().steady());
    assert_eq!(ask(&load_on_leader(&shell, "file", || {}), "", 1), "loaded");
    let write = |text| fs::write(shell.host.join("other"), text).unwrap();
    write("one\n");
    assert_eq!(ask(&load_on_leader(&shell, "other", || write("two\n")), "", 1), "");
    assert!(shell.nodes.log("proxy").contains("whose host files or state differ"));
    let seen = wait_for("the majority's output", || {
        let mut client = connect(shell.address);
        client.write_all(b"cat seen\n").ok()?;
        Some(ask(&client, "", 1)).filter(|it| !it.is_empty())
    });
    assert_eq!(seen, "two");
}

#[test]
fn two_nodes_that_missed_a_host_file_do_not_outvote_the_one_that_read_it() {
    let shell = Shell::new([":"; 2], ON_DISK);
    shell.nodes.kill(3);
    let client = connect(shell.address);
    assert_eq!(ask(&client, "cat $H/file >seen; cat seen\n", 1), "old");
    // Its batch follows the proxy's report.
    assert_eq!(ask(&client, "echo reported\n", 1), "reported");
    fs::remove_file(shell.host.join("file")).unwrap();
    shell.nodes.kill(2);
    fs::remove_dir_all(shell.nodes.path("data/2")).unwrap();
    [3, 2].into_iter().for_each(|id| shell.nodes.start(id));
    let log = wait_for("a comparison of all three nodes", || {
        // If the leader has compared states before node 2 was back, that alarm hides the one about the output. The
        // leader's next comparison of states can be minutes away.
        let noticed = shell.nodes.get(1, "/noticed");
        if !noticed.contains("of_output") && noticed.contains(r#""verdict":"different""#) {
            shell.nodes.ctl("compare");
        }
        let log = shell.nodes.log(1);
        let is_split = log.lines().any(|line| line.matches(" differs from ").count() == 2);
        (is_split || log.contains("equal again")).then_some(log)
    });
    assert!(!log.contains("restoring this node's state"));
    let is_wrong = |id: u8| shell.nodes.log(id).contains("state is wrong");
    assert_eq!([1, 3].map(is_wrong), [false, true]);
    assert!(
        is_wrong(2) || log.contains("equal again"),
        "node 2 has a wrong state, and does not say so"
    );
}

#[test]
fn an_observer_replays_from_its_copies_and_stops_without_them() {
    let shell = Shell::new([":"; 2], ON_DISK);
    shell.nodes.start(OBSERVER);
    let (address, control) = (shell.nodes.admin(OBSERVER), control(&shell.nodes));
    let files = || control.outside_data_of(address).ok().flatten().map(|it| it.paths);
    wait_for("observer", files);
    assert_eq!(shell.run("echo >/tmp/$(cat $H/file)"), "");
    assert_eq!(wait_for("file", || files().filter(|it| !it.is_empty())), ["/tmp/old"]);
    shell.nodes.kill(OBSERVER);
    fs::write(shell.host.join("file"), "new\n").unwrap();
    shell.nodes.start(OBSERVER);
    assert_eq!(wait_for("replay", files), ["/tmp/old"]);
    shell.nodes.kill(OBSERVER);
    shell.recordings("observer").iter().for_each(|path| fs::remove_file(path).unwrap());
    shell.nodes.start(OBSERVER);
    assert_eq!(shell.nodes.exit_code(OBSERVER), Some(1));
    assert!(shell.nodes.log(OBSERVER).contains("differs from its first execution"));
}
