//! The longest gap between acknowledged writes when the leader is lost. Each round has a new cluster.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use hovercraft_config::{Mode, Span, TimingSettings};

use super::table::Aim::AtMost;
use super::table::{Cell, Figure, Row};
use super::{
    NO_ANSWERS, Setup, WARM_UP, interrupted, last_phase, namespaces, wait, with_lab, with_lab_on,
};
use crate::bench::System;
use crate::bench::beside::Members;
use crate::bench::etcd_client::write_gap;
use crate::cluster::Lab;
use crate::network::Nics;
use crate::run::ELECTION;
use crate::slowdown::stretched;

/// Evenly spaced writes, so that the gap without a fault is 0.5 ms. Random arrivals would leave gaps of 3 ms.
const LOAD: &str = "--rate 2000 --arrivals fixed --reads 0";

/// How long writes may take to resume.
const LIMIT: Duration = Duration::from_secs(15);

/// The interval at which nodes are asked whether writes have resumed. It is long, so as not to disturb the fail-over.
const POLL: Duration = Duration::from_millis(200);

/// Entries committed within [`POLL`] that show that the client is served. A new leader commits a few of its own.
const PROGRESS: u64 = 50;

const KILL_HOVERCRAFT: Figure =
    ("hovercraft", "leader killed, hovercraft: longest write gap", "ms", Some(AtMost(5.0)));
const KILL_RAFT: Figure =
    ("raft", "leader killed, raft: longest write gap", "ms", Some(AtMost(5.0)));
const KILL_ENCRYPTED: Figure =
    ("encrypted", "leader killed, hovercraft with encryption", "ms", Some(AtMost(5.0)));
const SILENT_DEFAULT: Figure =
    ("default", "leader host silent: longest write gap", "ms", Some(AtMost(160.0)));
const SILENT_PRESET: Figure =
    ("preset", "the same with a 1 ms heartbeat", "ms", Some(AtMost(10.0)));

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Silence,
}

pub(super) fn kill_rows(setup: &Setup<'_>) -> Vec<Row> {
    let etcd = etcd(setup, libc::SIGKILL);
    let row = |(figure, mode)| Row::new(figure, gap(setup, mode, None, Fault::Kill)).beside(&etcd);
    let [hovercraft, raft] =
        [(KILL_HOVERCRAFT, Mode::Hovercraft), (KILL_RAFT, Mode::Raft)].map(row);
    let encrypted = setup.median(|| {
        let (plan, nics) = (
            setup.in_namespaces(Mode::Hovercraft, "kv")?,
            Nics { encryption: true, ..Nics::default() },
        );
        with_lab_on(&plan, &nics, None, |lab| round(setup, lab, Fault::Kill))
    });
    vec![hovercraft, raft, Row::new(KILL_ENCRYPTED, encrypted)]
}

pub(super) fn silent_rows(setup: &Setup<'_>) -> Vec<Row> {
    let [heartbeat, election_min, election_max] =
        [1, 4, 8].map(|ms| Span(Duration::from_millis(ms)));
    let preset = TimingSettings { heartbeat, election_min, election_max };
    let gap = |timing| gap(setup, Mode::Hovercraft, timing, Fault::Silence);
    vec![
        // etcd runs on the host's loopback, where the lab installs no filter. A stopped process keeps its connections open too.
        Row::new(SILENT_DEFAULT, gap(None)).beside(&etcd(setup, libc::SIGSTOP)),
        Row::new(SILENT_PRESET, gap(Some(&preset))),
    ]
}

fn etcd(setup: &Setup<'_>, signal: i32) -> Vec<(System, Cell)> {
    let round =
        || Ok(write_gap(&Members::start(System::Etcd, false)?, signal, LIMIT)?.as_secs_f64() * 1e3);
    let wanted = setup.beside.contains(&System::Etcd);
    wanted.then(|| (System::Etcd, setup.median(round))).into_iter().collect()
}

fn gap(setup: &Setup<'_>, mode: Mode, timing: Option<&TimingSettings>, fault: Fault) -> Cell {
    setup.median(|| {
        with_lab(&setup.in_namespaces(mode, "kv")?, timing.cloned(), |lab| round(setup, lab, fault))
    })
}

/// The gap in milliseconds.
fn round(setup: &Setup<'_>, lab: &mut Lab, fault: Fault) -> anyhow::Result<f64> {
    // The load is stopped as soon as writes have resumed.
    let mut load = setup.start_load(lab, LOAD, stretched(ELECTION + 2 * LIMIT))?;
    wait(&mut load, Some(WARM_UP))?;
    let leader =
        lab.wait_for_leader(ELECTION, &interrupted)?.context("the cluster has no leader")?;
    match fault {
        // `View::kill` would poll for the end of the process during the fail-over.
        Fault::Kill => ensure!(
            lab.view.process(leader)?.signal(libc::SIGKILL)?,
            "the leader had already ended"
        ),
        Fault::Silence => namespaces(lab)?.isolate(leader)?,
    }
    let survivor = lab.view.nodes().find(|&node| node != leader).context("no other node")?;
    let deadline = load.now().unwrap_or_default() + stretched(LIMIT);
    let mut previous = None;
    loop {
        let now = load.now().unwrap_or_default();
        ensure!(now < deadline, "writes did not resume within {LIMIT:?}");
        wait(&mut load, Some(now + POLL))?;
        let status = lab.view.status(survivor)?;
        let has_new_leader = status.leader.is_some_and(|new| new != leader);
        if has_new_leader && previous.is_some_and(|commit| status.commit >= commit + PROGRESS) {
            break;
        }
        previous = Some(status.commit);
    }
    load.stop(&interrupted)?;
    last_phase(&load)?.longest_write_gap_ms.context(NO_ANSWERS)
}
