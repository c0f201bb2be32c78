//! The hosts on which experiments run, with the programs installed.

use core::net::{IpAddr, Ipv4Addr};
use std::fs::File;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use figures::{Experiment, Mode, Workload};
use hovercraft_config::{Span, TimingSettings, VOTERS_MAX};
use stdio::eprintln;

use super::child::Process;
use super::deployment::{self, AGENT_KEY, CONFIG, CTL, LANCET, SWITCH};
use super::host::{Access, Host};
use super::hosts_file::{Backend, Entry, HostsFile, Role};
use super::results::Selected;
use super::{Options, PAPER_LINK_MBIT, PAPER_SLO_US};
use crate::network::{self, Namespaces, Network};
use crate::process::Owned;
use crate::redis::DOOR;
use crate::state::{MARK, NODE_PROGRAM};

/// Hosts that are ready for experiments. Dropping it removes everything from them.
#[derive(Debug)]
pub(super) struct Testbed {
    /// The settings for all hosts.
    pub(super) file: HostsFile,
    /// The factor on the paper's p99 limit.
    pub(super) slo_scale: f64,
    hosts: Vec<Host>,
    /// The emulated link rate, in namespaces.
    link_mbit: Option<u32>,
    /// Each keeps the directory of one host.
    _keepers: Vec<Process>,
    /// The process that keeps the namespaces open.
    _holder: Option<Owned>,
}

impl Testbed {
    pub(super) fn over_ssh(
        file: &HostsFile,
        options: &Options,
        selection: &[Selected],
    ) -> anyhow::Result<Self> {
        let access = || Access::Ssh { options: file.ssh_options.clone(), sudo: file.sudo };
        let accesses = file.hosts.iter().map(|_| access()).collect();
        eprintln!("copying the programs to {} hosts", file.hosts.len());
        let testbed = Self::prepare(file.clone(), accesses, options, selection)?;
        testbed.run_doctor(&options.output)?;
        Ok(testbed)
    }

    /// One namespace for each node, and one each for the switch and the client. Only the nodes' links are slow.
    pub(super) fn in_namespaces(options: &Options, selection: &[Selected]) -> anyhow::Result<Self> {
        network::namespaces_possible().context("--namespaces")?;
        let experiments = selection.iter().flat_map(Selected::experiments);
        let nodes = experiments.map(|it| it.system.nodes).max().unwrap_or(1);
        let (lab, network) = (std::env::current_exe()?, Network::Namespaces);
        let log = File::from(std::io::stderr().as_fd().try_clone_to_owned()?);
        let mark = (MARK, options.output.as_os_str());
        let (namespaces, holder) = Namespaces::create(&lab, nodes + 1, network, mark, log, true)?;
        let holder = Owned(holder);
        let mut hosts = vec![(Role::Client, network.client(), namespaces.clients()?)];
        hosts.push((Role::Switch, network.data(nodes + 1).ip(), namespaces.node(nodes + 1)?));
        for node in 1..=nodes {
            namespaces.emulate_link(node, options.link_mbit)?;
            hosts.push((Role::Node, network.data(node).ip(), namespaces.node(node)?));
        }
        // A full queue delays a heartbeat by up to 640 ms on the slowest link.
        let [heartbeat, election_min, election_max] =
            [200, 1_500, 2_000].map(|ms| Span(Duration::from_millis(ms)));
        let mut file = HostsFile {
            directory: std::env::temp_dir().to_string_lossy().into_owned(),
            slo: Span(Duration::from_micros(
                (PAPER_SLO_US * PAPER_LINK_MBIT / options.link_mbit).into(),
            )),
            timing: TimingSettings { heartbeat, election_min, election_max },
            ..HostsFile::default()
        };
        // A stall of the machine would cause retries whose replies fill the slow links for seconds.
        let retry_after = format!("--retry-after={}us", file.slo.0.as_micros());
        file.lancet_options = vec!["--idle=sleep".to_owned(), retry_after];
        let mut accesses = Vec::new();
        for (role, address, namespace) in hosts {
            let IpAddr::V4(data) = address else { bail!("{address} is not an IPv4 address") };
            file.hosts.push(Entry::on_udp(role, data));
            accesses.push(Access::Namespace(namespace));
        }
        let mut testbed = Self::prepare(file, accesses, options, selection)?;
        testbed.link_mbit = Some(options.link_mbit);
        testbed._holder = Some(holder);
        Ok(testbed)
    }

    /// Connects to all hosts at once, and installs what their roles need.
    fn prepare(
        file: HostsFile,
        accesses: Vec<Access>,
        options: &Options,
        selection: &[Selected],
    ) -> anyhow::Result<Self> {
        let programs = programs(options, selection)?;
        let key: String = (0..2).map(|_| format!("{:032x}", rand::random::<u128>())).collect();
        let set_up = |entry: &Entry, access| {
            let (host, keeper) = Host::connect(entry.clone(), access, &file.directory)?;
            for (_, name, path) in programs.iter().filter(|(role, ..)| *role == entry.role) {
                host.install(name, path)?;
            }
            if entry.role == Role::Client {
                host.write(AGENT_KEY, &key)?;
            }
            Ok((host, keeper))
        };
        let pairs = file.hosts.iter().zip(accesses);
        let (hosts, _keepers) =
            in_parallel(pairs, |(entry, access)| set_up(entry, access))?.into_iter().unzip();
        let slo_scale = file.slo.0.as_secs_f64() * 1e6 / f64::from(PAPER_SLO_US);
        Ok(Self { file, slo_scale, hosts, link_mbit: None, _keepers, _holder: None })
    }

    /// Checks each node's host, and saves the findings in `output`.
    fn run_doctor(&self, output: &Path) -> anyhow::Result<()> {
        let (hosts_file, nodes) = (&self.file, self.with_role(Role::Node));
        let nodes = &nodes[..nodes.len().min(VOTERS_MAX.into())];
        let check = |(id, host): (u8, &&Host)| {
            let group = deployment::base_group(hosts_file, nodes.len());
            host.write(CONFIG, &deployment::config_text(group, &host.entry)?)?;
            let id_text = id.to_string();
            let eal;
            let mut arguments = vec!["doctor", "--config", CONFIG, "--id", &id_text, "--for"];
            match &host.entry.backend {
                Backend::Dpdk(words) => {
                    eal = format!("--eal={words}");
                    arguments.extend(["dpdk", &eal]);
                }
                Backend::Xdp(_) => arguments.push("xdp"),
                Backend::Udp | Backend::InKernel => arguments.push("udp"),
            }
            let mut doctor = host.start(NODE_PROGRAM, &arguments)?;
            let (status, findings) = doctor.finish()?;
            let file = output.join(format!("doctor-{id}.txt"));
            std::fs::write(&file, &findings)
                .with_context(|| format!("cannot write {}", file.display()))?;
            ensure!(status.success(), "doctor: {}\n{findings}", doctor.failure(status));
            let verdict = findings.lines().last().unwrap_or_default();
            eprintln!("{}: {verdict} See {}", host.entry.ssh, file.display());
            Ok(())
        };
        in_parallel((1..).zip(nodes), check).map(drop)
    }

    pub(super) fn with_role(&self, role: Role) -> Vec<&Host> {
        self.hosts.iter().filter(|host| host.entry.role == role).collect()
    }

    /// The link rate as a fraction of the paper's. It is 1 on real hosts.
    pub(super) fn link_scale(&self) -> f64 {
        f64::from(self.link_mbit.unwrap_or(PAPER_LINK_MBIT)) / f64::from(PAPER_LINK_MBIT)
    }

    /// Why an experiment cannot run on these hosts.
    pub(super) fn obstacle(&self, experiment: &Experiment) -> Option<String> {
        obstacle(&self.file, experiment)
    }

    /// How a figure is obtained here.
    pub(super) fn describe(&self, selected: &Selected) -> String {
        let slo = self.file.slo;
        if let Some(rate) = self.link_mbit {
            let factor = self.slo_scale;
            return format!(
                "Real processes in network namespaces on one machine, with kernel UDP, {rate} Mbit/s links and a \
                 software aggregator. The p99 limit and the retry timeout are {slo}. The paper's rates are \
                 divided by {factor:.0}. Service times are not scaled."
            );
        }
        let any = |test: fn(&Experiment) -> bool| selected.experiments().any(test);
        let describe = |role| {
            let is_kernel = selected.experiments().all(|it| deployment::needs_kernel(it, role));
            let name =
                |host: &&Host| if is_kernel { &Backend::Udp } else { &host.entry.backend }.name();
            let mut names: Vec<&str> = self.with_role(role).iter().map(name).collect();
            names.sort_unstable();
            names.dedup();
            names.join(" and ")
        };
        let mut text = format!(
            "Real processes on hosts reached by ssh. Nodes: {}. Clients: {} with {}.",
            describe(Role::Node),
            self.with_role(Role::Client).len(),
            describe(Role::Client)
        );
        if any(needs_switch) && !self.with_role(Role::Switch).is_empty() {
            text += &format!(" Aggregator: hovercraft-switch with {}.", describe(Role::Switch));
        }
        if any(|it| it.system.backend == figures::Backend::Kernel) {
            return text + " Nodes batch their appends in both settings.";
        }
        if any(|it| it.workload == Workload::YcsbE) {
            text += " Each client uses a Redis proxy, which batches in both settings.";
        }
        if self.file.multicast.is_none() {
            text += " No multicast.";
        }
        text + &format!(" The p99 limit is {slo}.")
    }
}

impl Entry {
    fn on_udp(role: Role, data: Ipv4Addr) -> Self {
        Self { ssh: data.to_string(), role, data, admin: None, backend: Backend::Udp, cores: None }
    }
}

/// The name and local path of each program, with the role that needs it.
fn programs(
    options: &Options,
    selection: &[Selected],
) -> anyhow::Result<Vec<(Role, &'static str, PathBuf)>> {
    let mut needed = vec![
        (Role::Node, NODE_PROGRAM, "hovercraft-node"),
        (Role::Switch, SWITCH, "hovercraft-node"),
        (Role::Client, CTL, "hovercraft-node"),
        (Role::Client, LANCET, "lancet-rs"),
    ];
    if selection.iter().flat_map(Selected::experiments).any(|it| it.workload == Workload::YcsbE) {
        needed.push((Role::Client, DOOR, "hovercraft-redis"));
    }
    let find = |(role, name, package)| Ok((role, name, options.program(name, package)?));
    needed.into_iter().map(find).collect()
}

pub(super) fn needs_switch(experiment: &Experiment) -> bool {
    experiment.system.mode == Mode::HovercraftPlusPlus || experiment.system.middlebox.is_some()
}

fn obstacle(file: &HostsFile, experiment: &Experiment) -> Option<String> {
    let with_role = |role| file.hosts.iter().filter(move |entry| entry.role == role);
    let (needed, listed) = (usize::from(experiment.system.nodes), with_role(Role::Node).count());
    if needed > listed {
        return Some(format!("it needs {needed} nodes, and the hosts file has {listed}"));
    }
    if needs_switch(experiment) && with_role(Role::Switch).count() == 0 {
        return Some("it needs a host with `role: switch`".to_owned());
    }
    if experiment.system.middlebox.is_some() && file.multicast.is_none() {
        return Some("the middlebox needs multicast".to_owned());
    }
    let mut used = with_role(Role::Node).take(needed).chain(with_role(Role::Client));
    let on_dpdk = used.find(|entry| {
        matches!(entry.backend, Backend::Dpdk(_))
            && deployment::needs_kernel(experiment, entry.role)
    });
    on_dpdk.map(|entry| format!("it needs kernel UDP on {}, whose NIC is on DPDK", entry.ssh))
}

/// Calls `work` for each item in a thread of its own. Returns the results in order, or the first error.
pub(super) fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    let work = &work;
    let results: Vec<anyhow::Result<T>> = thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|it| scope.spawn(move || work(it))).collect();
        let join = |thread: thread::ScopedJoinHandle<'_, _>| {
            thread.join().unwrap_or_else(|_| Err(anyhow!("a thread panicked")))
        };
        threads.into_iter().map(join).collect()
    });
    results.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use figures::Setting;

    use super::*;

    #[test]
    fn an_experiment_that_does_not_fit_the_hosts_has_a_reason() {
        let reasons = |file: &HostsFile, name: &str| {
            let figure = figures::all(Setting::Paper).into_iter().find(|it| it.name == name);
            let all = figure.unwrap().series.into_iter().flat_map(|series| series.experiments);
            all.map(|it| obstacle(file, &it).unwrap_or_default()).collect::<Vec<_>>()
        };
        let mut file = HostsFile::default();
        let roles = [Role::Client, Role::Node, Role::Node, Role::Node];
        file.hosts.extend(roles.map(|role| Entry::on_udp(role, Ipv4Addr::new(10, 0, 0, 1))));
        let no_switch = "it needs a host with `role: switch`";
        let too_few = "it needs 5 nodes, and the hosts file has 3";
        assert_eq!(reasons(&file, "hovercraft-10"), ["", no_switch, too_few]);
        assert_eq!(reasons(&file, "electrode-5")[0], "");
        file.hosts[1].backend = Backend::Dpdk(String::new());
        assert!(reasons(&file, "electrode-5")[0].contains("needs kernel UDP"));
        assert_eq!(reasons(&file, "hovercraft-13")[0], "");
        file.hosts[0].backend = Backend::Dpdk(String::new());
        assert!(reasons(&file, "hovercraft-13")[0].contains("needs kernel UDP"));
    }
}
