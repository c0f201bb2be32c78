//! Checks the verdicts of `hovercraft-ctl health` and `drain` against what a client experiences.
//!
//! The trials follow the last history check. Each one impairs as many followers as the cluster tolerates, and leaves
//! the fault in place. The cluster is idle, which hides faults best. A trial fails in these cases:
//!
//! 1. `health` keeps complaining before the fault.
//! 2. `drain` approves a stop, and no client is served after it.
//! 3. One more follower is impaired, `health` says "well", and no client is served.
//!
//! A slow machine can make the tool refuse or complain once, which fails no trial.

use std::os::fd::AsFd as _;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context as _, anyhow};
use hovercraft_client::Client;
use serde_json::Value;

use super::{Chaos, POLL_INTERVAL};
use crate::action::{Action, Target};
use crate::faults::{Link, Side};
use crate::network::Namespaces;
use crate::slowdown::stretched;
use crate::{ffi, wait};

/// How long a working cluster may need to serve a client, or to pass `health`.
const PATIENCE: Duration = Duration::from_secs(30);

/// A shorter test tries only one fault.
const ALL_FAULTS_FROM: Duration = Duration::from_secs(60);

/// Findings that outlast their cause in an idle cluster, or that the load causes on purpose.
const LINGERING: [&str; 6] =
    ["disk-speed", "multicast", "aggregator", "middlebox", "memory", "resident"];

/// A lasting fault of a follower.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Fault {
    /// Its packets to the other nodes are lost.
    Mute,
    /// The packets of the other nodes to it are lost.
    Deaf,
    /// Its syncs hang.
    HungDisk,
    /// Its process is stopped.
    Paused,
}

impl Chaos<'_> {
    /// Runs the trials. Returns a progress line.
    pub(super) fn check_verdicts(&mut self) -> anyhow::Result<String> {
        let view = &self.lab.view;
        if self.plan.cluster.other_program.is_some() || view.nodes().count() < 3 {
            return Ok("health and drain are not checked: that needs three nodes of one release"
                .to_owned());
        }
        let has_links = view.ways().is_ok();
        let possible = [
            (Fault::HungDisk, view.has_simulated_disks()),
            (Fault::Mute, has_links),
            (Fault::Deaf, has_links),
            (Fault::Paused, true),
        ];
        let mut faults = Vec::from_iter(possible.into_iter().filter(|it| it.1).map(|it| it.0));
        faults.truncate(if self.plan.length < ALL_FAULTS_FROM { 1 } else { faults.len() });
        for &fault in &faults {
            let Some(report) = self.await_health()? else { break };
            let leader = report["leader"].as_u64().and_then(|id| u8::try_from(id).ok());
            let Some(leader) = leader.filter(|_| !report["tolerated_failures"].is_null()) else {
                return Ok("health and drain are not checked: the nodes do not measure progress"
                    .to_owned());
            };
            self.try_fault(fault, leader)?;
            self.wait_for_recovery()?;
        }
        Ok(format!("health and drain were checked with these faults of followers: {faults:?}"))
    }

    /// Case 1. Returns the report on a sound cluster.
    fn await_health(&mut self) -> anyhow::Result<Option<Value>> {
        let report = wait::retry(stretched(PATIENCE), POLL_INTERVAL, || {
            let _exit = self.operate(&["health", "--json"])?;
            let text = fs::read_to_string(self.ctl_log())?;
            let report: Option<Value> = serde_json::from_str(&text).ok();
            Ok(report.filter(has_no_complaint).ok_or(text))
        })?;
        let complain =
            |text| self.summary.find(format!("`health` complains about a sound cluster: {text}"));
        Ok(report.map_err(complain).ok())
    }

    /// Cases 2 and 3.
    fn try_fault(&mut self, fault: Fault, leader: u8) -> anyhow::Result<()> {
        let followers = Vec::from_iter(self.lab.view.nodes().filter(|&node| node != leader));
        let (impaired, needed) =
            (&followers[..followers.len() / 2], followers[followers.len() / 2]);
        impaired.iter().try_for_each(|&node| self.impair(fault, node))?;
        for node in
            [needed, impaired[0]].into_iter().filter(|&it| fault != Fault::Paused || it == needed)
        {
            if self.operate(&["--timeout", "500ms", "drain", "--node", &node.to_string()])?.is_ok()
            {
                self.impair(Fault::Paused, node)?;
                if let Err(error) = self.open_session()? {
                    self.summary.find(format!(
                        "`drain` approved a stop of node {node} that ended the service, with the fault {fault:?} on \
                         nodes {impaired:?}: {error}"
                    ));
                }
                self.lab.act(&Action::Resume { node: Target::Node(node) })?;
            }
        }
        self.impair(fault, needed)?;
        let impaired = [impaired, &[needed]].concat();
        if self.operate(&["--timeout", "500ms", "health"])?.is_ok()
            && let Err(error) = self.open_session()?
        {
            self.summary.find(format!(
                "`health` says \"well\" during a stall, with the fault {fault:?} on nodes {impaired:?}: {error}"
            ));
        }
        let undo = match fault {
            Fault::Mute | Fault::Deaf => Action::Heal { links: Vec::new() },
            Fault::Paused => Action::Resume { node: Target::Paused },
            Fault::HungDisk => {
                self.lab.view.cut_power(&impaired, || ())?;
                Action::Restart { node: Target::Dead }
            }
        };
        self.lab.act(&undo).map(drop)
    }

    fn impair(&mut self, fault: Fault, node: u8) -> anyhow::Result<()> {
        let cut = |from, to| Action::Partition {
            links: vec![Link::new(from, to, true)],
            multicast: false,
        };
        let action = match fault {
            Fault::Mute => cut(Side::Node(node), Side::Nodes),
            Fault::Deaf => cut(Side::Nodes, Side::Node(node)),
            Fault::Paused => Action::Pause { node: Target::Node(node) },
            Fault::HungDisk => return self.lab.view.tell_disks("hold", &[node]),
        };
        self.lab.act(&action).map(drop)
    }

    /// Opens and closes a session. That takes a committed entry with every service, and changes none of its data.
    fn open_session(&self) -> anyhow::Result<Result<(), String>> {
        let view = &self.lab.view;
        let network = view.state.namespaces.as_ref().map(Namespaces::clients).transpose()?;
        let open = || {
            network
                .iter()
                .try_for_each(|it| ffi::enter_network(it.as_fd()))
                .context("cannot enter the clients' network")?;
            let builder = Client::builder(&view.cluster).connect_timeout(stretched(PATIENCE));
            Ok(builder.connect().map(drop).map_err(|error| error.to_string()))
        };
        thread::scope(|scope| scope.spawn(open).join())
            .map_err(|_| anyhow!("the client panicked"))?
    }
}

fn has_no_complaint(report: &Value) -> bool {
    let members = report["members"].as_array().into_iter().flatten().map(|it| &it["findings"]);
    members.chain([&report["cluster"]]).all(|findings| {
        findings.as_array().is_some_and(|all| {
            all.iter().all(|it| LINGERING.iter().any(|name| it["check"] == *name))
        })
    })
}
