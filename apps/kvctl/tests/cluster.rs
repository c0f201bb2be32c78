//! Watches and locks against real nodes, which run in copies of this test binary.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use core::assert_matches;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use hovercraft_node::Services;
use hovercraft_testkit::os::{Process, Signal, run, wait_for, wait_until};
use hovercraft_testkit::processes::{patient, run_as_node};
use hovercraft_testkit::{Builder, PATIENCE, Program, TestCluster};
use kv::{Op, Txn, WatchEvent};
use kvctl::client::{Connection, Error, Lease, Lock, Watch};
use rustix::process::{Pid, kill_process};

#[path = "cluster/forms.rs"]
mod forms;
#[path = "cluster/histories.rs"]
mod histories;
#[path = "cluster/ranges.rs"]
mod ranges;
#[path = "cluster/reads.rs"]
mod reads;
#[path = "cluster/waiters.rs"]
mod waiters;
#[path = "cluster/watchdog.rs"]
mod watchdog;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl");

#[test]
#[ignore = "runs as a node of the other tests"]
fn node() {
    run_as_node(|words| hovercraft_node::follow("test", &Services::new().with_ours(), words));
}

fn nodes(count: u8) -> Builder {
    TestCluster::processes(Program::test("node")).nodes(count).mode("raft").without_key()
}

fn connect(site: &TestCluster) -> Connection {
    Connection::open(&patient(&site.config())).unwrap()
}

/// `kvctl` with this command line.
fn kvctl(site: &TestCluster, line: &str) -> Command {
    let mut command = site.command(KVCTL, &format!("--timeout 20 {line}"));
    command.stdin(Stdio::piped());
    command
}

/// Starts `kvctl lock` with a shell script. Its output and errors go to the log `name`.
fn locked(site: &TestCluster, name: &str, options: &str, script: &str) -> Process {
    site.spawn(name, kvctl(site, &format!("lock lock {options} -- sh -c")).arg(script))
}

/// Waits until the log `name` has this many lines, and returns them.
fn lines(site: &TestCluster, name: &str, count: usize) -> Vec<String> {
    let log =
        wait_for(name, || Some(site.log(name)).filter(|it| it.matches('\n').count() >= count));
    log.lines().map(str::to_owned).collect()
}

fn put(connection: &mut Connection, key: &str, value: &[u8], lease: u64) -> u64 {
    let ops = [Op::Put { key: key.as_bytes(), value, lease }];
    connection.txn(Txn::new(&[], &ops, &[])).unwrap().revision
}

#[test]
fn watches_and_locks_survive_the_leader() {
    let site = nodes(3).start();
    let mut connection = connect(&site);
    let leases = [(); 2].map(|()| Lease::grant(&mut connection, PATIENCE).unwrap());
    let [mut first, mut second] =
        leases.each_ref().map(|lease| Lock::new(&connection, lease, b"lock").unwrap());
    let first_token = first.acquire(&mut connection, PATIENCE).unwrap().unwrap();
    assert_eq!(second.acquire(&mut connection, Duration::ZERO).unwrap(), None);
    let mut third = locked(&site, "third", "--ttl 60", "echo $KVCTL_LOCK_TOKEN; exit 7");
    let mut watches = [(); 6].map(|()| Watch::prefix(&mut connection, b"k/", None).unwrap());
    let mut revisions = vec![put(&mut connection, "k/1", b"before", leases[0].id())];
    let _watch = site
        .spawn("watch", &mut kvctl(&site, &format!("watch k/ --prefix --rev {}", revisions[0])));
    lines(&site, "watch", 3);

    site.kill(site.leader());
    put(&mut connection, "other", b"", 0);
    revisions.push(put(&mut connection, "k/2", b"after", 0));
    assert_eq!(second.acquire(&mut connection, Duration::ZERO).unwrap(), None);
    let [first_lease, _second_lease] = leases;
    first_lease.revoke(&mut connection).unwrap();
    let second_token = second.acquire(&mut connection, PATIENCE).unwrap().unwrap();
    assert_matches!(first.poll(PATIENCE), Err(Error::LeaseLost { .. }));
    assert!(!third.has_exited());
    second.release(&mut connection).unwrap();
    assert_eq!(third.exit_code(), Some(7));
    assert!(
        first_token < second_token && second_token < lines(&site, "third", 1)[0].parse().unwrap()
    );

    assert_eq!(lines(&site, "watch", 9).join(" "), "PUT k/1 before PUT k/2 after DELETE k/1 ");
    for watch in &mut watches {
        for &revision in &revisions {
            assert!(
                matches!(watch.next(PATIENCE), Ok(Some(WatchEvent::Put(it))) if it.mod_revision == revision)
            );
        }
        assert_matches!(watch.next(PATIENCE), Ok(Some(WatchEvent::Delete { key: b"k/1", .. })));
    }
}

#[test]
fn a_locked_command_ends_with_its_lease() {
    let site = nodes(1).start();
    let mut connection = connect(&site);
    let hold = |name, ttl| {
        let holder = locked(&site, name, ttl, "trap '' TERM; echo $KVCTL_LEASE; exec sleep 100");
        (holder, lines(&site, name, 1)[0].parse::<u64>().unwrap())
    };
    // Each holder gets the lock long before the previous lease would expire.
    let (mut signalled, _) = hold("signalled", "--ttl 1h");
    signalled.signal(Signal::HUP);
    assert_eq!(signalled.exit_code(), Some(129));

    let (mut revoked, lease) = hold("revoked", "--ttl 1h");
    connection.call(kv::Command::LeaseRevoke { lease }).unwrap();
    assert_eq!(revoked.exit_code(), Some(1));

    let (mut cut_off, lease) = hold("cut off", "--ttl 3s");
    site.pause(1);
    assert!(lines(&site, "cut off", 2)[1].contains(&format!("lease {lease} is lost")));
    site.resume(1);
    assert_eq!(cut_off.exit_code(), Some(1));
}

#[test]
fn a_watch_from_a_compacted_revision_fails() {
    let site = nodes(1).start();
    let mut connection = connect(&site);
    let revision = put(&mut connection, "k", b"", 0);
    let mut append = Vec::new();
    kv::Request::Append { key: b"large", suffix: &[0; 1_000] }.encode(&mut append).unwrap();
    for _ in 0..200 {
        connection.client().call(hovercraft_client::Kind::Write, &append).unwrap();
    }
    run(&mut kvctl(&site, &format!("watch k --rev {revision}"))).exits(1).warns("are compacted");
}

#[test]
fn the_children_of_a_locked_command_end_with_its_lease() {
    let site = nodes(1).start();
    let mut connection = connect(&site);
    let script = "(trap '' TERM; setsid sleep 100 & echo $KVCTL_LEASE $!); sleep 100";
    let mut holder = locked(&site, "holder", "--ttl 1h", script);
    let line = lines(&site, "holder", 1).remove(0);
    let (lease, orphan) = line.split_once(' ').unwrap();
    let is_running = || {
        fs::read_to_string(format!("/proc/{orphan}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
    };
    assert!(is_running());
    connection.call(kv::Command::LeaseRevoke { lease: lease.parse().unwrap() }).unwrap();
    assert_eq!((holder.exit_code(), is_running()), (Some(1), false));
}

#[test]
fn leases_are_renewed_while_the_session_table_is_full() {
    let site = nodes(1).config("limits: (sessions_max: 2)").start();
    let (mut connection, ttl) = (connect(&site), Duration::from_secs(6));
    let dropped = Lease::grant(&mut connection, ttl).unwrap();
    let leases: Vec<_> = (0..300).map(|_| Lease::grant(&mut connection, ttl).unwrap()).collect();
    let unrenewed = connection.lease(kv::Command::LeaseGrant { ttl_ms: 6_000 }).unwrap().id;
    let ended = [dropped.id(), unrenewed];
    drop(dropped);
    let mut exists =
        |lease| connection.lease(kv::Command::LeaseTtl { lease, keys_from: None }).is_ok();
    wait_until("expiry", || !ended.into_iter().any(&mut exists));
    assert!(leases.iter().all(|lease| lease.remaining().is_ok() && exists(lease.id())));

    // The last lease frees its session, and that one is enough for `kvctl lock`.
    drop(leases);
    let mut holder = locked(&site, "holder", "", "echo held; cat");
    lines(&site, "holder", 1);
    run(&mut site.command(KVCTL, "--timeout 1 lock other -- echo ran")).exits(3).warns("session");
    drop(holder.stdin.take());
    assert_eq!(
        (holder.exit_code(), lines(&site, "holder", 1).concat().as_str()),
        (Some(0), "held")
    );
}

#[test]
fn the_last_lease_frees_its_session_after_a_stall() {
    let site = nodes(1).config(r#"limits: (session_expiry: "1h", plain_window: "1min")"#).start();
    let mut connection = connect(&site);
    let lease = Lease::grant(&mut connection, Duration::from_secs(3)).unwrap();
    site.pause(1);
    // The lease is lost only after a renewal has gone unanswered.
    wait_for("the loss of the lease", || lease.remaining().err());
    drop(lease);
    site.resume(1);
    site.wait_for_report(1, |it| it.sessions == 1);
}

#[test]
fn two_handles_of_one_lease_exclude_each_other() {
    let site = nodes(1).start();
    let mut connection = connect(&site);
    let leases = [(); 2].map(|()| Lease::grant(&mut connection, PATIENCE).unwrap());
    let [mut first, mut second, mut other] =
        [0, 0, 1].map(|at| Lock::new(&connection, &leases[at], b"lock").unwrap());
    let token = first.acquire(&mut connection, PATIENCE).unwrap().unwrap();
    assert_eq!(second.acquire(&mut connection, Duration::from_millis(20)).unwrap(), None);
    second.release(&mut connection).unwrap();
    assert_eq!(other.acquire(&mut connection, Duration::ZERO).unwrap(), None);
    other.release(&mut connection).unwrap();
    first.release(&mut connection).unwrap();
    let next = second.acquire(&mut connection, PATIENCE).unwrap();
    assert!(next > Some(token));
    drop(second);
    assert_eq!(first.acquire(&mut connection, PATIENCE).unwrap(), next);
}

#[test]
fn a_stale_read_needs_no_majority() {
    let site = nodes(3).start();
    let revision = put(&mut connect(&site), "k", b"v", 0);
    site.wait_for_report(1, |it| it.applied >= revision);
    site.kill(2);
    site.kill(3);
    assert_eq!(run(&mut kvctl(&site, "get k --consistency=s")).succeeds().text(), "v\n");
}

#[test]
fn a_locked_command_survives_a_hangup_under_nohup_and_leaves_no_zombies() {
    let site = nodes(1).start();
    let script = "(sleep 0.1 & echo $!); read line; kill -HUP $$; exit 7";
    let arguments = [KVCTL, "--timeout", "20", "lock", "lock", "--ttl", "1h", "--", "sh", "-c"];
    let mut holder = site.spawn(
        "holder",
        site.command("nohup", "").args(arguments).arg(script).stdin(Stdio::piped()),
    );
    let orphan = PathBuf::from("/proc").join(&lines(&site, "holder", 1)[0]);
    holder.signal(Signal::HUP);
    wait_until("end of the orphan", || !orphan.exists());
    drop(holder.stdin.take());
    assert_eq!(holder.exit_code(), Some(7));
}

#[test]
fn ctrl_c_reaches_a_locked_command_once() {
    testing::needs!("script");
    let site = nodes(1).start();
    // It prints the parent of the watchdog.
    let job = "trap 'echo interrupted' INT; trap 'exit 7' TERM; cut -d' ' -f4 /proc/$PPID/stat
        while :; do sleep 0.1; done";
    fs::write(site.path("job"), job).unwrap();
    // The shell stays, because `script` would stop along with its child.
    let line = r#"trap : INT; "$KVCTL" --timeout 20 lock lock --ttl 1h -- sh job; exit $?"#;
    let mut terminal = site.command("script", "");
    terminal.stdin(Stdio::piped());
    terminal.envs([("SHELL", "/bin/sh"), ("KVCTL", KVCTL)]).args(["-qec", line, "/dev/null"]);
    let mut terminal = site.spawn("terminal", &mut terminal);
    let kvctl = Pid::from_raw(lines(&site, "terminal", 1)[0].parse().unwrap()).unwrap();
    // The pause keeps a second SIGINT from merging with the first.
    kill_process(kvctl, Signal::STOP).unwrap();
    terminal.stdin.as_ref().unwrap().write_all(b"\x03").unwrap();
    lines(&site, "terminal", 2);
    kill_process(kvctl, Signal::CONT).unwrap();
    thread::sleep(Duration::from_millis(200));
    kill_process(kvctl, Signal::TERM).unwrap();
    assert_eq!(terminal.exit_code(), Some(7));
    assert_eq!(lines(&site, "terminal", 2).concat().matches("interrupted").count(), 1);
}
