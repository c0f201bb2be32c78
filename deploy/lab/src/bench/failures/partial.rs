//! The time to recover from faults that leave every node running, or to report them. Each round has a new cluster.

use std::os::fd::AsFd as _;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use hovercraft_client::{Client, Kind, Listen, Listener, Notification, Sources, Start};
use hovercraft_config::Mode;
use kv::{Request, WATCH_STREAM};
use serde_json::Value;

use super::table::Aim::AtMost;
use super::table::{Aim, Cell, Figure, Row};
use super::{Setup, WARM_UP, interrupted, namespaces, wait, with_lab};
use crate::cluster::{Lab, Plan};
use crate::disks::Disks;
use crate::ffi;
use crate::run::ELECTION;
use crate::slowdown::stretched;
use crate::wait::{POLL, check_interrupt, until};

/// Three times the default maximum election timeout, in milliseconds.
const AIM: Option<Aim> = Some(AtMost(900.0));

/// How long a recovery or a report may take.
const LIMIT: Duration = Duration::from_secs(10);

/// Service counts as restored after this many consecutive writes. One write may succeed by chance.
const WRITES: usize = 10;

const KEY: &[u8] = b"key";

const UNREACHABLE: [(Figure, Mode); 2] = [
    (("hovercraft", "leader cannot reply, hovercraft: recovery", "ms", AIM), Mode::Hovercraft),
    (("raft", "leader cannot reply, raft: recovery", "ms", AIM), Mode::Raft),
];
const MTU: [(Figure, Mode); 2] = [
    (("hovercraft", "small MTU, 5 kB writes, hovercraft: recovery", "ms", AIM), Mode::Hovercraft),
    (("raft", "small MTU, 5 kB writes, raft: recovery", "ms", AIM), Mode::Raft),
];
const MUTE: [Figure; 3] = [
    ("mute_ready", "follower mute: its /readyz fails", "ms", AIM),
    ("mute", "follower mute: reported by health", "ms", AIM),
    ("mute_drain", "follower mute: stops that drain wrongly approves", "", Some(AtMost(0.0))),
];
const DISK: [Figure; 3] = [
    ("disk_ready", "follower's disk hangs: its /readyz fails", "ms", AIM),
    ("disk", "follower's disk hangs: reported by health", "ms", AIM),
    (
        "disk_drain",
        "follower's disk hangs: stops that drain wrongly approves",
        "",
        Some(AtMost(0.0)),
    ),
];
const WATCH: Figure = ("delay", "watch on a mute follower: longest delay of an event", "ms", AIM);

/// The leader and the followers of a lab.
#[derive(Clone, Copy, Debug)]
struct Roles {
    leader: u8,
    followers: [u8; 2],
}

impl Roles {
    fn of(lab: &mut Lab) -> anyhow::Result<Self> {
        let leader =
            lab.wait_for_leader(ELECTION, &interrupted)?.context("the cluster has no leader")?;
        let followers = Vec::from_iter(lab.view.nodes().filter(|&node| node != leader));
        let followers = followers.try_into().map_err(|_| anyhow!("the lab needs three nodes"))?;
        Ok(Self { leader, followers })
    }
}

/// The nftables expression for the packets from a node.
fn from_node(lab: &Lab, node: u8) -> String {
    format!("ip saddr {}", lab.view.state.network.data(node).ip())
}

/// Drops the first follower's packets to the other nodes.
fn mute(lab: &Lab, Roles { leader, followers: [mute, other] }: Roles) -> anyhow::Result<()> {
    let (network, packets) = (namespaces(lab)?, from_node(lab, mute));
    [other, leader].into_iter().try_for_each(|node| network.drop_datagrams(node, &packets))
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Starts a cluster, and runs `measure` on a thread in the clients' network.
fn with_client(
    plan: &Plan,
    measure: impl FnOnce(&Lab, Roles, &mut Client) -> anyhow::Result<Duration> + Send,
) -> anyhow::Result<f64> {
    with_lab(plan, None, |lab| {
        let (roles, lab) = (Roles::of(lab)?, &*lab);
        let inside = || {
            ffi::enter_network(namespaces(lab)?.clients()?.as_fd())?;
            let builder = Client::builder(&lab.view.cluster).request_timeout(stretched(LIMIT));
            measure(lab, roles, &mut builder.connect()?)
        };
        let time = thread::scope(|scope| scope.spawn(inside).join());
        time.map_err(|_| anyhow!("the client panicked"))?.map(millis)
    })
}

/// Writes a value of this length, and returns the write's log index.
fn put(client: &mut Client, len: usize) -> anyhow::Result<u64> {
    check_interrupt()?;
    let mut request = Vec::new();
    Request::Put { key: KEY, value: &vec![7; len] }.encode(&mut request)?;
    let answer = client.call(Kind::Write, &request).context("a write was not acknowledged")?;
    ensure!(!answer.is_failed(), "the service refused a write");
    Ok(answer.index)
}

/// The time from a fault until [`WRITES`] values of this length are acknowledged.
fn recovery(
    setup: &Setup<'_>,
    (figure, mode): (Figure, Mode),
    len: usize,
    fault: impl Fn(&Lab, Roles) -> anyhow::Result<()> + Sync,
) -> Row {
    let round = |lab: &Lab, roles, client: &mut Client| {
        let mut write = || (0..WRITES).try_for_each(|_| put(client, len).map(drop));
        write()?;
        fault(lab, roles)?;
        let began = Instant::now();
        write()?;
        Ok(began.elapsed())
    };
    Row::new(figure, setup.median(|| with_client(&setup.in_namespaces(mode, "kv")?, round)))
}

pub(super) fn unreachable_rows(setup: &Setup<'_>) -> Vec<Row> {
    let fault =
        |lab: &Lab, roles: Roles| namespaces(lab)?.drop_datagrams(0, &from_node(lab, roles.leader));
    UNREACHABLE.map(|row| recovery(setup, row, 24, fault)).into()
}

pub(super) fn mtu_rows(setup: &Setup<'_>) -> Vec<Row> {
    let fault = |lab: &Lab, Roles { leader, followers }| {
        let network = lab.view.state.network;
        let (leader, client) = (network.data(leader).ip(), network.client());
        let long = format!("ip saddr {{ {leader}, {client} }} ip length > 1400");
        followers.into_iter().try_for_each(|node| namespaces(lab)?.drop_datagrams(node, &long))
    };
    MTU.map(|row| recovery(setup, row, 5_000, fault)).into()
}

pub(super) fn watch_rows(setup: &Setup<'_>) -> Vec<Row> {
    let round = || with_client(&setup.in_namespaces(Mode::Hovercraft, "kv")?, longest_delay);
    vec![Row::new(WATCH, setup.median(round))]
}

/// Writes a key and waits for its event, until the watch has left the mute follower.
fn longest_delay(lab: &Lab, roles: Roles, client: &mut Client) -> anyhow::Result<Duration> {
    let Roles { leader, followers: [first, second] } = roles;
    let admins = [first, second, leader].map(|node| lab.view.state.network.admin(node));
    let listen = Listen::stream(WATCH_STREAM).key(KEY).start(Start::AfterIndex(put(client, 1)?));
    let sources = Sources::only(admins.into());
    let mut listener = Client::builder(&lab.view.cluster).listen(listen, &sources)?;
    let mut delay = |listener: &mut Listener| {
        put(client, 1)?;
        let began = Instant::now();
        let event = until(stretched(LIMIT), Duration::ZERO, || match listener.next(POLL)? {
            Some(Notification::Event(_)) => Ok(Some(began.elapsed())),
            Some(Notification::Gap { .. }) => bail!("the watch has missed events"),
            _ => check_interrupt().map(|()| None),
        });
        event?.with_context(|| format!("the watch delivered no event within {LIMIT:?}"))
    };
    delay(&mut listener)?;
    // A follower that is still starting passes the watch on to the next node.
    let stuck = listener.node().filter(|node| *node != admins[2]);
    let stuck = stuck.context("no follower accepted the watch")?;
    let followers = if stuck == admins[0] { [first, second] } else { [second, first] };
    mute(lab, Roles { leader, followers })?;
    let mut longest = Duration::ZERO;
    let moved = until(stretched(LIMIT), POLL, || {
        longest = longest.max(delay(&mut listener)?);
        Ok((listener.node() != Some(stuck)).then_some(longest))
    });
    Ok(moved?.unwrap_or(longest))
}

pub(super) fn health_rows(setup: &Setup<'_>) -> Vec<Row> {
    let hang = |lab: &Lab, roles: Roles| {
        ensure!(lab.view.has_simulated_disks(), "a disk that hangs needs FUSE");
        lab.view.tell_disks("hold", &roles.followers[..1])
    };
    let mute = Row::all(MUTE, verdicts(setup, Disks::None, mute));
    [mute, Row::all(DISK, verdicts(setup, Disks::Simulated, hang))].concat()
}

/// What the tools say after a fault of the first follower. A time is `None` if it exceeds [`LIMIT`].
#[derive(Clone, Copy, Debug)]
struct Verdicts {
    not_ready: Option<Duration>,
    reported: Option<Duration>,
    /// Whether `drain` approves stopping the second follower.
    is_approved: bool,
}

fn verdicts(
    setup: &Setup<'_>,
    disks: Disks,
    fault: impl Fn(&Lab, Roles) -> anyhow::Result<()>,
) -> anyhow::Result<[Cell; 3]> {
    let plan = Plan { disks, ..setup.in_namespaces(Mode::Hovercraft, "kv")? };
    let round = |lab: &mut Lab| {
        let mut load = setup.start_load(lab, "--rate 100 --reads 0", stretched(10 * LIMIT))?;
        wait(&mut load, Some(WARM_UP))?;
        let is_well = || Ok((ctl(lab, &plan, "health")?["healthy"] == true).then_some(()));
        until(stretched(LIMIT), POLL, is_well)?.context("health complains before the fault")?;
        let roles = Roles::of(lab)?;
        fault(lab, roles)?;
        let verdicts = judge(lab, &plan, roles);
        // A process cannot exit while it waits for a sync.
        lab.view.tell_disks("off", &roles.followers[..1])?;
        load.kill()?;
        verdicts
    };
    let rounds = (0..setup.rounds()).map(|_| with_lab(&plan, None, round));
    let rounds = rounds.collect::<anyhow::Result<Vec<Verdicts>>>()?;
    let median = |what: &str, time: fn(&Verdicts) -> Option<Duration>| {
        let times = rounds.iter().map(|it| time(it).map(millis)).collect::<Option<Vec<f64>>>();
        let times = times.with_context(|| format!("{what} showed no fault within {LIMIT:?}"));
        Cell::of(times.map(|times| Cell::median(&times)))
    };
    let approved = rounds.iter().map(|it| f64::from(it.is_approved)).sum();
    Ok([
        median("/readyz", |it| it.not_ready),
        median("health", |it| it.reported),
        Cell::new(approved, format!("of {}", rounds.len())),
    ])
}

/// One round, from the moment of the fault.
fn judge(lab: &Lab, plan: &Plan, roles: Roles) -> anyhow::Result<Verdicts> {
    let (began, [faulty, sound]) = (Instant::now(), roles.followers);
    let time = |holds: &dyn Fn() -> anyhow::Result<bool>| {
        until(stretched(LIMIT), POLL, || Ok(holds()?.then(|| began.elapsed())))
    };
    let is_reported = || {
        let members = ctl(lab, plan, "health")?["members"].take();
        let mut members = members.as_array().into_iter().flatten();
        Ok(members.any(|member| member["id"] == faulty && member["well"] == false))
    };
    let (not_ready, reported) = thread::scope(|scope| {
        let ready = scope.spawn(|| time(&|| Ok(lab.view.ask(faulty, "GET", "/readyz").is_err())));
        let reported = time(&is_reported);
        anyhow::Ok((ready.join().map_err(|_| anyhow!("the admin client panicked"))??, reported?))
    })?;
    let drained = ctl(lab, plan, &format!("drain --node {sound}"))?["drained"].as_bool();
    Ok(Verdicts { not_ready, reported, is_approved: drained.context("drain printed no verdict")? })
}

/// The JSON output of the `hovercraft-ctl` that belongs to the nodes' release.
fn ctl(lab: &Lab, plan: &Plan, line: &str) -> anyhow::Result<Value> {
    check_interrupt()?;
    let program = plan.node_program.with_file_name("hovercraft-ctl");
    let mut command = lab.view.client_command(program.as_os_str(), true)?;
    command.arg("--config").arg(lab.view.path.join("cluster.ron"));
    let output = command.args(line.split(' ')).arg("--json").output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    serde_json::from_slice(&output.stdout).with_context(|| {
        format!("`hovercraft-ctl {line}` failed: {}", String::from_utf8_lossy(&output.stderr))
    })
}
