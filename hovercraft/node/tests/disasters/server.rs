//! The service `server`: `hovercraft-ctl server`, and servers that crash or spin.

use std::io::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use hovercraft_client::{Reader, Sources};
use hovercraft_proxy::Settings;

use super::page::Step;
use super::service::index_in;
use super::site::{DIRS, Site};
use crate::support::server::{ask, build, connect};
use crate::support::*;

/// A proxy on a thread, which ends when this is dropped.
struct Proxy {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
}

impl Proxy {
    fn start(site: &Site) -> Self {
        let (listener, stop) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::default());
        let proxy = Self { address: listener.local_addr().unwrap(), stop: Arc::clone(&stop) };
        let (cluster, mut settings) = (site.config(), Settings::default());
        settings.options.connect_timeout = PATIENCE;
        thread::spawn(move || {
            let _ = hovercraft_proxy::Proxy::open(listener, &cluster, settings).unwrap().run(&stop);
        });
        proxy
    }

    /// Increments the server's counters in memory and in its file, and returns both.
    fn count(&self) -> String {
        ask(&connect(self.address), "+")
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
    }
}

/// Three nodes that run tests/support/server.c.
fn serving(on_disk: bool) -> Site {
    let site = Site::new(3, on_disk, "");
    let data = build(&site.path(""));
    serve(&site, &format!(r#"command: ["./server"], data: {data:?}"#));
    site
}

fn serve(site: &Site, fields: &str) {
    let server =
        format!("{fields}, ports: [7000], needs_image: false, work_dir: {:?}", site.path(""));
    site.edit("idle:", &format!("service: server, server: ({server}), idle:"));
    let node = site.path("bin/hovercraft-node");
    fs::remove_file(&node).unwrap();
    std::os::unix::fs::symlink(NODE, node).unwrap();
    site.start_all();
    site.healthy();
}

/// Waits until the status of each member has this value.
fn status_with(site: &Site, field: &str, value: impl Into<Value>) -> Vec<Value> {
    let value = value.into();
    let rows = |output: &Output| output.json().as_array().unwrap().clone();
    rows(
        &site
            .ctl_until("server status --json", |it| rows(it).iter().all(|row| row[field] == value)),
    )
}

#[test]
fn a_backup_is_restored_while_a_proxy_runs() {
    let site = serving(true);
    let proxy = Proxy::start(&site);
    proxy.count();
    site.ctl("snapshot save rescue.snapshot").succeeds();
    let (second, earlier) = (proxy.count(), connect(proxy.address));
    assert_ne!(ask(&earlier, "+"), second);
    let restore = Step::Restore.command();
    let words = restore.trim().trim_start_matches("hovercraft-ctl ");
    site.ctl(&format!("{words} --yes")).succeeds().prints("to undo");
    assert_eq!(ask(&earlier, ""), "", "its connections end");
    let count = wait_for("a new connection", || Some(proxy.count()).filter(|it| !it.is_empty()));
    assert_eq!(count, second);
    site.ctl_until("compare", Output::is_success);
    site.healthy();
}

/// Two of three voters are a majority, but two of four members are not.
fn serves_without_a_voter_and_a_learner(check: &str) {
    let site = Site::new(3, false, "");
    let data = build(&site.path(""));
    serve(&site, &format!(r#"command: ["./server"], data: {data:?}, check: {check}"#));
    let early = Proxy::start(&site);
    assert_eq!(early.count(), "1 1");
    site.add_learner();
    let voters = ALL.map(|id| site.admin(id));
    for admin in voters {
        let sources = Sources::only(vec![admin]);
        let mut reader = Reader::new(&site.config(), &Options::default(), &sources).unwrap();
        let listed = wait_for("the learner", || {
            reader.voters().ok().filter(|_| reader.members().len() == 4)
        });
        assert_eq!(listed, voters);
    }
    let follower = site.leader() % 3 + 1;
    site.kill_each(&[4, follower]);
    assert_eq!([Proxy::start(&site).count(), early.count()], ["2 2", "3 3"]);
}

#[test]
fn a_proxy_that_checks_before_does_not_wait_for_a_learner() {
    serves_without_a_voter_and_a_learner("before");
}

#[test]
fn a_proxy_that_checks_later_does_not_wait_for_a_learner() {
    serves_without_a_voter_and_a_learner("later");
}

#[test]
fn a_server_is_inspected_and_restarted() {
    let site = serving(false);
    site.ctl("health").prints("note: the server has not started");
    let proxy = Proxy::start(&site);
    assert_eq!([proxy.count(), proxy.count()], ["1 1", "2 2"]);
    status_with(&site, "phase", "listening");
    let out = site.ctl("server status").stdout;
    assert!(out.contains("started  [2J") && !out.contains(['\x1b', '\x07']), "{out:?}");

    assert_eq!(ask(&connect(proxy.address), "Wx\n"), "x");
    status_with(&site, "outside_data", vec!["/tmp/saved"]);
    assert!(site.ctl("server status").stdout.contains("cannot keep:\n  /tmp/saved\n"));
    site.ctl("server restart --yes").exits(1).warns("\n  /tmp/saved\n");
    site.ctl("server restart --yes --grace 0 --discard /tmp --signal INT").succeeds();
    assert_eq!(proxy.count(), "1 3", "only the data directory survives");
    status_with(&site, "last_exit", "was killed by signal 2");

    assert_eq!(ask(&connect(proxy.address), "K"), "");
    status_with(&site, "last_exit", "was killed by signal 11");
    health_says(&site, "restarted after a crash");

    // The server ignores this signal, and spoils its data after the trial.
    let mut command = site.command(CTL, "server restart --yes --signal WINCH --grace 10m");
    let late = thread::spawn(move || run(&mut command));
    status_with(&site, "phase", "stopping");
    assert_eq!(ask(&connect(proxy.address), "P"), "");
    let late = late.join().unwrap().warns("the new server has exited");
    site.advises(0, "server", "hovercraft-ctl server restart");
    for output in [late, site.ctl("server restart --yes").warns("cannot run the server")] {
        let err = output.exits(1).stderr;
        assert!(err.contains("started  [2J") && !err.contains(['\x1b', '\x07']), "{err:?}");
    }
    site.edit(r#"["./server"]"#, r#"["sh", "-c", "rm -f poison; exec ./server"]"#);
    site.ctl("settings apply").succeeds();
    status_with(&site, "needs_restart", true);
    site.ctl("server restart --yes").succeeds();
    site.healthy();
    assert_eq!(proxy.count(), "1 4");

    site.kill(site.leader() % 3 + 1);
    site.ctl_until("server status", |it| it.code == Some(3));
    site.kill_all();
    assert_eq!(["server status", "server restart --yes"].map(|it| site.ctl(it).code), [Some(4); 2]);
}

#[test]
fn a_recovery_uses_the_copies_of_host_files_that_no_snapshot_covers() {
    let site = serving(true);
    let (proxy, file) = (Proxy::start(&site), site.path("host-file"));
    assert_eq!(proxy.count(), "1 1");
    let has = |id, directory, text| {
        let mut files = fs::read_dir(site.directory(id).join(directory)).unwrap().flatten();
        files.any(|it| it.file_name().to_string_lossy().contains(text))
    };
    wait_until("snapshots", || ALL.iter().all(|&id| has(id, ".", ".snapshot")));
    fs::write(&file, "").unwrap();
    assert_eq!(ask(&connect(proxy.address), "H"), "11");
    site.ctl("compare").succeeds();
    assert!(!has(1, "server", "start"), "a comparison removes the copies that a snapshot covers");
    drop(proxy);
    site.kill_all();
    fs::remove_file(file).unwrap();
    site.run(Step::RecoverSurvivors, 1, &[DIRS]);
    site.restore();
    assert_eq!(Proxy::start(&site).count(), "12 2");
}

#[test]
fn a_new_data_directory_keeps_its_files_or_else_gets_the_old_ones() {
    let site = Site::new(3, false, "");
    let directory = site.path("");
    let (program, [first, second]) =
        (build(&directory), ["first", "second"].map(|it| directory.join(it)));
    [&first, &second].into_iter().for_each(|it| fs::create_dir(it).unwrap());
    let script = format!("cd {}; exec {}/server", first.display(), program.display());
    serve(&site, &format!(r#"command: ["sh", "-c", {script:?}]"#));
    let proxy = Proxy::start(&site);
    assert_eq!(proxy.count(), "1 1");
    let restart = |site: &Site| {
        site.ctl("settings apply").succeeds();
        site.ctl("server restart --yes").succeeds();
        proxy.count()
    };
    site.edit("work_dir:", &format!("data: {first:?}, work_dir:"));
    assert_eq!(restart(&site), "1 2");
    site.edit("/first;", "/second;");
    site.edit("/first\"", "/second\"");
    assert_eq!(restart(&site), "1 3");
    assert_eq!(restart(&site), "1 4", "a second run moves nothing");
}

#[test]
fn an_old_data_directory_is_discarded_only_by_name() {
    let site = Site::new(3, false, "");
    let (old, new) = (build(&site.path("")), site.path("new"));
    fs::create_dir(&new).unwrap();
    let script = format!("echo >{}/log; exec ./server", new.display());
    fs::copy(old.join("server"), new.join("server")).unwrap();
    serve(&site, &format!(r#"command: ["sh", "-c", {script:?}], data: {old:?}"#));
    let proxy = Proxy::start(&site);
    assert_eq!(proxy.count(), "1 1");
    site.edit(&format!("data: {old:?}"), &format!("data: {new:?}"));
    site.ctl("settings apply").succeeds();
    let old = old.to_str().unwrap();
    site.ctl("server restart --yes --discard /").exits(1).warns(&format!("`--discard {old}`"));
    assert_eq!(proxy.count(), "2 2");
    site.ctl(&format!("server restart --yes --discard / --discard {old}")).succeeds();
    assert_eq!(proxy.count(), "1 1");
}

#[test]
fn a_restart_continues_after_its_command_is_killed() {
    let site = serving(false);
    let proxy = Proxy::start(&site);
    assert_eq!(proxy.count(), "1 1");
    // The server ignores this signal.
    let command = "hovercraft-ctl server restart --yes --signal WINCH --grace 10m";
    let command = site.spawn_by(command, 0);
    status_with(&site, "phase", "stopping");
    drop(command);
    assert_eq!(proxy.count(), "2 2");
    assert_eq!(ask(&connect(proxy.address), "K"), "");
    assert_eq!(proxy.count(), "1 3");
    assert_eq!(status_with(&site, "starts", 2)[0]["crashes"], 0);
}

/// Makes the server spin with `command`. Returns the index that `health` names, and the server's processes.
fn spin(site: &Site, proxy: Proxy, command: &str, advice: &str) -> (String, Vec<Value>) {
    let rows = status_with(site, "phase", "listening");
    let mut socket = connect(proxy.address);
    socket.write_all(command.as_bytes()).unwrap();
    (
        index_in(&site.advises(0, "entry", advice)),
        rows.iter().map(|row| row["pid"].clone()).collect(),
    )
}

fn await_end_of(process: &Value) {
    let is_alive = || fs::read(format!("/proc/{process}/cmdline")).is_ok_and(|it| !it.is_empty());
    wait_until("end of the spinning server", || !is_alive());
}

/// Returns the server's counters after the recovery.
fn skip(command: &str) -> String {
    let site = serving(true);
    let proxy = Proxy::start(&site);
    assert_eq!([proxy.count(), proxy.count()], ["1 1", "2 2"]);
    let (index, processes) = spin(&site, proxy, command, "hovercraft-node recover --skip");
    assert!(!site.ctl("health").stdout.contains("hovercraft-ctl upgrade"), "a note is outdated");
    ALL.into_iter().for_each(|id| site.signal(id, Signal::TERM));
    ALL.into_iter().for_each(|id| assert!(site.exit_code(id).is_some()));
    processes.iter().for_each(await_end_of);
    site.run(Step::Skip, 1, &[DIRS, ("INDEX", &index)]);
    site.restore();
    site.healthy();
    let counters = Proxy::start(&site).count();
    site.ctl("compare").succeeds();
    counters
}

/// These run with `deploy/test.sh --long`.
mod more_servers {
    use super::*;

    #[test]
    fn a_skipped_request_leaves_the_server_running() {
        assert_eq!(skip("S"), "3 3");
    }

    #[test]
    fn a_skipped_timer_restarts_the_server_on_its_files() {
        assert_eq!(skip("T"), "1 3");
    }

    #[test]
    fn in_memory_the_last_backup_is_restored() {
        let site = serving(false);
        let proxy = Proxy::start(&site);
        assert_eq!(proxy.count(), "1 1");
        site.run(Step::SaveForNewCluster, 1, &[]);
        assert_eq!(proxy.count(), "2 2");
        let (_, processes) = spin(&site, proxy, "S", "the last backup");
        site.restore();
        processes.iter().for_each(await_end_of);
        site.healthy();
        assert_eq!(Proxy::start(&site).count(), "2 2");
    }
}
