//! The processes of one experiment: nodes, switch, Redis proxies and `lancet` agents.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use figures::{Experiment, KernelPart, Mode, Workload};
use hovercraft_config::{
    Cluster, GroupSettings, MemberSettings, MiddleboxSettings, Name, Settings, Size,
};
use serde_json::Value;

use super::child::Process;
use super::host::{Host, START_TIMEOUT};
use super::hosts_file::{Backend, Entry, HostsFile, Role};
use super::testbed::{Testbed, in_parallel, needs_switch};
use super::word;
use crate::admin::Status;
use crate::redis::{self, DOOR};
use crate::state::NODE_PROGRAM;
use crate::wait;

pub(super) const SWITCH: &str = "hovercraft-switch";
pub(super) const CTL: &str = "hovercraft-ctl";
pub(super) const LANCET: &str = "lancet";
pub(super) const CONFIG: &str = "cluster.ron";
pub(super) const AGENT_KEY: &str = "agent.key";

/// The address of the Redis proxy on each client's host.
pub(super) const PROXY: &str = "127.0.0.1:16379";

const DATA_PORT: u16 = 8_000;
const ADMIN_PORT: u16 = 9_000;
const AGENT_PORT: u16 = 9_001;

/// The upper bound of `limits.plain_ids_max`. It keeps that limit from capping the unreplicated baseline.
const PLAIN_IDS_MAX: u64 = 1 << 24;

/// The memory for the cached replies of those requests.
const PLAIN_REPLIES: Size = Size(4 << 30);

const STATUS_INTERVAL: Duration = Duration::from_millis(100);

/// A running cluster with its agents. Dropping it stops all processes.
#[derive(Debug)]
pub(super) struct Deployment<'a> {
    pub(super) experiment: &'a Experiment,
    /// The hosts of the nodes, in the order of their IDs.
    pub(super) node_hosts: Vec<&'a Host>,
    /// The first one also runs `lancet`'s coordinator and `hovercraft-ctl`.
    pub(super) clients: Vec<&'a Host>,
    /// The agents, proxies and switch.
    others: Vec<Process>,
    /// `None` for a node that was killed.
    nodes: Vec<Option<Process>>,
    first_term: u64,
}

/// Whether hosts with this role must use kernel UDP, whatever their back end is.
pub(super) fn needs_kernel(experiment: &Experiment, role: Role) -> bool {
    let uses_proxy = role == Role::Client && experiment.workload == Workload::YcsbE;
    uses_proxy || experiment.system.backend == figures::Backend::Kernel
}

/// Starts a program on the back end that the experiment uses on this host.
pub(super) fn launch(
    experiment: &Experiment,
    host: &Host,
    program: &str,
    options: &[&str],
) -> anyhow::Result<Process> {
    let is_kernel = needs_kernel(experiment, host.entry.role);
    let backend = if is_kernel { Vec::new() } else { host.entry.backend.arguments() };
    host.start(program, &[&backend, options].concat())
}

pub(super) fn agent_address(client: &Host) -> String {
    format!("{}:{AGENT_PORT}", client.entry.admin())
}

/// The settings that do not depend on the experiment.
pub(super) fn base_group(file: &HostsFile, nodes: usize) -> GroupSettings {
    let member = |(id, entry): (u64, &Entry)| MemberSettings {
        id,
        data: format!("{}:{DATA_PORT}", entry.data),
        admin: format!("{}:{ADMIN_PORT}", entry.admin()),
    };
    let entries = file.hosts.iter().filter(|entry| entry.role == Role::Node);
    GroupSettings {
        service: "synthetic".into(),
        durability: "memory".into(),
        multicast: file.multicast.map(|address| address.to_string()),
        members: (1..).zip(entries.take(nodes)).map(member).collect(),
        timing: file.timing.clone(),
        dpdk: file.dpdk.clone(),
        ..GroupSettings::default()
    }
}

fn group(file: &HostsFile, experiment: &Experiment) -> GroupSettings {
    let system = &experiment.system;
    let mut group = base_group(file, system.nodes.into());
    group.mode = Name(word(system.mode));
    let is_multicast = matches!(system.mode, Mode::Hovercraft | Mode::HovercraftPlusPlus)
        && system.backend != figures::Backend::Kernel;
    group.multicast = group.multicast.filter(|_| is_multicast);
    let has_part = |part| system.in_kernel.contains(&part);
    // With `auto`, clients would fall back to unicast where multicast is broken, and send short requests only to the
    // leader where there is none.
    group.fan_out = match &group.multicast {
        _ if has_part(KernelPart::Tc) => "tc".into(),
        Some(_) => "multicast".into(),
        None => "unicast".into(),
    };
    group.fast_ack = has_part(KernelPart::FastAck);
    group.kernel_quorum = has_part(KernelPart::Quorum);
    group.replier = system.replier.map_or(group.replier, |replier| Name(word(replier)));
    group.bound = system.bound.map_or(group.bound, u64::from);
    let switch = file.hosts.iter().find(|it| it.role == Role::Switch && needs_switch(experiment));
    group.switches.extend(switch.map(|entry| format!("{}:{DATA_PORT}", entry.data)));
    group.middlebox = system
        .middlebox
        .map(|limit| MiddleboxSettings { limit: limit.into(), ..MiddleboxSettings::default() });
    if system.mode == Mode::Unreplicated {
        group.limits.plain_ids_max = PLAIN_IDS_MAX;
        group.limits.replies_bytes_max = PLAIN_REPLIES;
    }
    if experiment.workload == Workload::YcsbE {
        group.service = redis::SERVICE.into();
    } else if matches!(experiment.workload, Workload::RetwisAddUser | Workload::YcsbEOnKv) {
        group.service = "kv".into();
    }
    group
}

/// The validated cluster.ron for one host.
pub(super) fn config_text(mut group: GroupSettings, entry: &Entry) -> anyhow::Result<String> {
    group.cores.clone_from(&entry.cores);
    let settings = Settings {
        name: "figures".to_owned(),
        authentication: Some("off".into()),
        groups: vec![group],
        ..Settings::default()
    };
    let text = settings.to_ron();
    Cluster::from_str_at(Path::new(CONFIG), &text)
        .with_context(|| format!("the configuration for {} is invalid", entry.ssh))?;
    Ok(text)
}

impl<'a> Deployment<'a> {
    /// Starts all processes, and waits until they are ready for load.
    pub(super) fn start(testbed: &'a Testbed, experiment: &'a Experiment) -> anyhow::Result<Self> {
        let mut node_hosts = testbed.with_role(Role::Node);
        node_hosts.truncate(experiment.system.nodes.into());
        let mut switches = testbed.with_role(Role::Switch);
        switches.retain(|_| needs_switch(experiment));
        let clients = testbed.with_role(Role::Client);
        let group = group(&testbed.file, experiment);
        in_parallel(node_hosts.iter().chain(&switches).chain(&clients), |host| {
            host.write(CONFIG, &config_text(group.clone(), &host.entry)?)
        })?;
        let (mut nodes, mut others) = (Vec::new(), Vec::new());
        for host in switches {
            let mut options = vec!["--config", CONFIG];
            options.extend((host.entry.backend == Backend::InKernel).then_some("--in-kernel"));
            others.push(launch(experiment, host, SWITCH, &options)?);
        }
        for (id, host) in (1_u8..).zip(&node_hosts) {
            let options = ["--config", CONFIG, "--id", &id.to_string()];
            nodes.push(Some(launch(experiment, host, NODE_PROGRAM, &options)?));
        }
        // A single client runs `lancet` without an agent.
        let agents = clients.iter().filter(|_| clients.len() > 1);
        others.extend(in_parallel(agents, |host| {
            let (listen, from) = (agent_address(host), host.entry.data.to_string());
            let options = ["agent", "--listen", &listen, "--key-file", AGENT_KEY, "--from", &from];
            let mut agent = launch(experiment, host, LANCET, &options)?;
            agent.wait_for("listening on", START_TIMEOUT)?;
            Ok(agent)
        })?);
        let mut deployment = Self { experiment, node_hosts, clients, others, nodes, first_term: 0 };
        deployment.first_term = deployment.leader()?.term;
        if experiment.workload == Workload::YcsbE {
            deployment.others.extend(in_parallel(&deployment.clients, |host| {
                let mut proxy = host.start(DOOR, &["--config", CONFIG, "--listen", PROXY])?;
                proxy.wait_for("listening at", START_TIMEOUT)?;
                Ok(proxy)
            })?);
        }
        Ok(deployment)
    }

    /// Waits until all running nodes agree on a leader, and returns its status. An unreplicated server counts as one.
    pub(super) fn leader(&mut self) -> anyhow::Result<Status> {
        self.statuses().map(|(leader, _)| leader)
    }

    /// The status of the leader, and of all running nodes.
    fn statuses(&mut self) -> anyhow::Result<(Status, Vec<Status>)> {
        let statuses = wait::retry(START_TIMEOUT, STATUS_INTERVAL, || {
            self.check_alive()?;
            let mut ctl = self.clients[0].start(CTL, &["--config", CONFIG, "status", "--json"])?;
            let (exit, output) = ctl.finish()?;
            // A login script may print lines before the program's.
            let line = output.lines().last().unwrap_or_default();
            let all: Vec<Option<Status>> = serde_json::from_str(line).unwrap_or_default();
            let all: Vec<Status> = all.into_iter().flatten().collect();
            let is_ready = |leader: &&Status| {
                let follows =
                    |it: &Status| it.leader == Some(leader.id) && it.more["standing"] == "voter";
                leader.role == "alone" || leader.role == "leader" && all.iter().all(follows)
            };
            let is_complete = all.len() == self.nodes.iter().flatten().count();
            let leader = all.iter().find(is_ready).filter(|_| is_complete).cloned();
            Ok(leader.map(|leader| (leader, all)).ok_or_else(|| ctl.failure(exit)))
        });
        statuses?.map_err(|failure| {
            anyhow::anyhow!(
                "the nodes did not agree on a leader. Check that the hosts reach each other on UDP port \
                 {DATA_PORT} and TCP port {ADMIN_PORT}. {failure}"
            )
        })
    }

    /// Fails if a process has exited by itself.
    pub(super) fn check_alive(&mut self) -> anyhow::Result<()> {
        self.nodes.iter_mut().flatten().chain(&mut self.others).try_for_each(Process::check_alive)
    }

    /// Kills a node with `SIGKILL`.
    pub(super) fn kill(&mut self, id: u8) {
        let node = self.nodes.get_mut(usize::from(id).wrapping_sub(1)).and_then(Option::take);
        node.inspect(|node| node.send("kill"));
    }

    /// Checks after the load that the cluster worked as configured. Returns warnings.
    pub(super) fn verify(&mut self) -> anyhow::Result<Vec<String>> {
        let (leader, all) = self.statuses()?;
        let counter = |status: &Status, group: &str, name: &str| {
            let counters = status.more.get("counters").unwrap_or(&Value::Null);
            counters[group][name].as_u64().unwrap_or(0)
        };
        let total = |name| all.iter().map(|it| counter(it, "replica", name)).sum::<u64>();
        for part in self.experiment.system.in_kernel.iter().map(word) {
            let name = format!("in_kernel_{part}");
            ensure!(
                all.iter().all(|status| counter(status, "backend", &name) == 1),
                "the offload {part} is not active on all nodes. It needs root (`sudo: true`) and Linux 6.1"
            );
        }
        let mut warnings = Vec::new();
        if self.experiment.system.mode == Mode::HovercraftPlusPlus {
            ensure!(
                total("appends_aggregated") > 0,
                "the leader did not use the aggregator. Check that the nodes reach it on UDP port {DATA_PORT}"
            );
            if total("aggregator_lost") > 0 {
                warnings
                    .push("the leader replicated without the aggregator for a while".to_owned());
            }
        }
        if leader.term > self.first_term && self.nodes.iter().all(Option::is_some) {
            warnings.push("there was an election during the experiment".to_owned());
        }
        Ok(warnings)
    }
}

#[cfg(test)]
mod tests {
    use figures::Setting;

    use super::*;

    #[test]
    fn each_experiment_has_a_valid_configuration() {
        let host = |(n, role)| format!("(ssh: \"h{n}\", role: {role}, data: \"10.0.0.{n}\"),");
        let roles = ["client", "switch"].into_iter().chain(["node"; 9]);
        let hosts: String = (1..).zip(roles).map(host).collect();
        let file = HostsFile::parse(&format!("(hosts: [{hosts}])")).unwrap();
        let figures = [Setting::Shipped, Setting::Paper].into_iter().flat_map(figures::all);
        for experiment in figures.flat_map(|it| it.series).flat_map(|it| it.experiments) {
            let text = config_text(group(&file, &experiment), &file.hosts[2]).unwrap();
            let cluster = Cluster::from_str_at(Path::new(CONFIG), &text).unwrap();
            let (group, system) = (&cluster.groups[0], &experiment.system);
            assert_eq!(group.members.len(), usize::from(system.nodes));
            assert_eq!(group.mode_name().0, word(system.mode));
            assert_eq!(group.middleboxes().len(), usize::from(system.middlebox.is_some()));
            let plain_rps =
                f64::from(group.limits.plain_ids_max) / group.limits.plain_window.as_secs_f64();
            assert!(system.mode != Mode::Unreplicated || plain_rps > 1e7, "{text}");
        }
    }
}
