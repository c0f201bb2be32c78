//! The processes of `kvctl lock` end with the lock, whatever happens to kvctl.

use std::os::unix::process::CommandExt as _;

use rustix::process::{Resource, getrlimit, kill_process_group};

use super::*;

/// It prints the IDs of the watchdog, itself, and an orphan in another session. The last two ignore SIGTERM.
const STUBBORN: &str =
    "trap '' TERM; (setsid sleep 100 & echo $PPID $$ $!); exec sleep 100 >/dev/null";

fn pids(site: &TestCluster) -> Vec<Pid> {
    let line = lines(site, "holder", 1).remove(0);
    line.split(' ').map(|pid| Pid::from_raw(pid.parse().unwrap()).unwrap()).collect()
}

fn is_running(pid: &Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid()));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

/// Disturbs a holder, and checks that its processes have ended when the next one gets the lock.
fn disturbed(disturb: impl FnOnce(Pid, Pid)) -> (TestCluster, Process) {
    let site = nodes(1).start();
    let mut command = kvctl(&site, "lock lock --ttl 6s -- sh -c");
    let holder = site.spawn("holder", command.arg(STUBBORN).process_group(0));
    let pids = pids(&site);
    assert!(pids.iter().all(is_running));
    let mut connection = connect(&site);
    let lease = Lease::grant(&mut connection, PATIENCE).unwrap();
    let mut next = Lock::new(&connection, &lease, b"lock").unwrap();
    disturb(Pid::from_child(&holder), pids[0]);
    next.acquire(&mut connection, PATIENCE).unwrap().unwrap();
    assert!(!pids[1..].iter().any(is_running), "{pids:?}");
    (site, holder)
}

#[test]
fn the_command_ends_when_kvctl_is_killed() {
    disturbed(|kvctl, _| kill_process(kvctl, Signal::KILL).unwrap());
}

#[test]
fn the_command_ends_when_the_group_of_kvctl_is_stopped() {
    let (site, mut holder) = disturbed(|kvctl, _| kill_process_group(kvctl, Signal::STOP).unwrap());
    holder.signal(Signal::CONT);
    assert_eq!(holder.exit_code(), Some(1));
    assert!(site.log("holder").contains("is lost"));
}

#[test]
fn the_command_ends_when_the_watchdog_is_killed() {
    let (site, mut holder) = disturbed(|_, watchdog| kill_process(watchdog, Signal::KILL).unwrap());
    assert_eq!(holder.exit_code(), Some(1));
    assert!(site.log("holder").contains("watchdog has died"));
}

#[test]
fn renewals_keep_the_command_running_and_its_leftovers_end_with_it() {
    let site = nodes(1).start();
    let script = "trap '' TERM; setsid sleep 100 & echo $!; sleep 7; exit 7";
    let mut holder = locked(&site, "holder", "--ttl 6s", script);
    let leftover = pids(&site)[0];
    assert_eq!(holder.exit_code(), Some(7));
    assert!(!is_running(&leftover));
    assert!(site.log("holder").contains("had left running"));
    run(&mut kvctl(&site, "lock lock -- /nonexistent")).exits(127).warns("cannot run");
}

#[test]
fn kvctl_dumps_no_core_but_its_command_may() {
    if getrlimit(Resource::Core).maximum == Some(0) {
        return testing::skip("the hard limit of core files is 0");
    }
    let site = nodes(1).start();
    let _holder = locked(&site, "holder", "", "echo $$ $(cut -d' ' -f4 /proc/$PPID/stat); cat");
    let limit = |process: &str| {
        let limits = fs::read_to_string(format!("/proc/{process}/limits")).unwrap();
        let line = limits.lines().find_map(|line| line.strip_prefix("Max core file size"));
        line.unwrap().split_whitespace().next().unwrap().to_owned()
    };
    let limits: Vec<_> =
        pids(&site).iter().map(|pid| limit(&pid.as_raw_pid().to_string())).collect();
    assert_eq!(limits, [limit("self"), "1".to_owned()]);
}
