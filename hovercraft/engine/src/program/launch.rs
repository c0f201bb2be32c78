//! The checks and the start of a member, for a node program and for a node inside an application.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;

use dataplane::udp::BufferSizes;
use hovercraft_config::{Cluster, Resources};
use tracing::{info, warn};

use super::cli::BackEnd;
use super::services::{Known, Services};
use super::{admission, starting};
use crate::node::{Node, Wire, control, logs};
use crate::os::ffi::Signals;
use crate::os::threads::Started;
use crate::os::{allocator, cgroups};
use crate::plan::{DpdkOptions, KeysIn, Plan, WithoutClientKeys, features, words};

/// The member to run, and how. Each field has the meaning of the command-line option with its name.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "`NodeArgs` describes the fields")]
pub struct Options {
    pub group: Option<String>,
    pub id: Option<u8>,
    pub restore: Option<PathBuf>,
    pub restore_users: bool,
    pub restore_open: bool,
    pub restore_changed_clients: bool,
    pub restore_clients: Vec<String>,
    pub back_end: BackEnd,
    pub port: String,
    /// The capture file, and its maximum size in bytes.
    pub pcap: Option<(PathBuf, u64)>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            group: None,
            id: None,
            restore: None,
            restore_users: false,
            restore_open: false,
            restore_changed_clients: false,
            restore_clients: Vec::new(),
            back_end: BackEnd::Udp,
            port: dataplane::nic::AUTO.to_owned(),
            pcap: None,
        }
    }
}

/// Builds the node's plan, and finds its service.
pub(super) fn plan(
    services: &Services,
    cluster: Cluster,
    options: Options,
) -> Result<(&Known, Plan), Box<dyn Error>> {
    cluster.check_explicit()?;
    let without_keys = if options.restore.is_some() {
        WithoutClientKeys::Fail
    } else {
        WithoutClientKeys::CheckData
    };
    let plan =
        Plan::create(cluster, options.group.as_deref(), options.id, without_keys, KeysIn::Member)?;
    plan.cluster.require_resolved(plan.member.data)?;
    plan.cluster.require_resolved(plan.member.admin)?;
    plan.credentials.load_certificate()?;
    let plan = Plan {
        restore_users: options.restore_users,
        restore_changed_clients: options.restore_changed_clients,
        restore_clients: options
            .restore_clients
            .into_iter()
            .filter(|name| !name.is_empty())
            .collect(),
        ..plan.restoring(options.restore).restoring_open(options.restore_open)
    };
    let known = services.find(&plan.cluster, &plan.group)?;
    let plan = match options.back_end {
        BackEnd::Udp => plan,
        BackEnd::Xdp(card) => plan.on_xdp(card),
        BackEnd::Rdma(device) => plan.on_rdma(device),
        BackEnd::Dpdk(eal) => {
            plan.on_dpdk(DpdkOptions { eal, port: options.port, pcap: options.pcap })
        }
    };
    features::check_xdp(&plan.group, plan.card.is_some())?;
    Ok((known, plan.with_profile(known.profile)))
}

/// Checks that the running members accept the node, and starts it. With `signals`, SIGTERM during the start ends the
/// process.
pub(super) fn start(
    known: &Known,
    plan: Plan,
    signals: Option<&Signals>,
) -> Result<Node, Box<dyn Error>> {
    for warning in &plan.warnings {
        warn!("{warning}");
    }
    plan.outdated_key_file().inspect(|warning| warn!("{warning}"));
    if plan.dpdk.is_some() && !plan.group.node.cores.is_empty() {
        warn!(
            "`cores` in cluster.ron is ignored with --dpdk. Choose the cores with the EAL option -l or --lcores"
        );
    }
    logs::log_start(&plan);
    admission::check(&plan)?.iter().for_each(|warning| warn!("{warning}"));
    allocator::warn_if_unsuitable();
    let wanted = plan.group.node.resources;
    let execution = Arc::clone(&plan.execution);
    let service = known.factory(&plan);
    let (node, reload) =
        starting::watched(&execution, signals, || Node::start_watched(plan, service));
    let node = node?;
    if reload {
        control::reload(&node.handle(), None);
    }
    match node.wire() {
        Wire::Udp(buffers) => {
            log_buffers(*buffers, &wanted);
            node.card().into_iter().for_each(|card| info!("{card}"));
        }
        Wire::Dpdk(description) => info!("{description}"),
    }
    if let Some(percent_of_core) = cgroups::cpu_quota() {
        info!(percent_of_core, "the node has a CPU quota");
    }
    for Started { thread, core, idle } in node.started() {
        info!(thread, core, idle = words::idle(*idle), "thread runs");
    }
    Ok(node)
}

fn log_buffers(BufferSizes { receive, send }: BufferSizes, wanted: &Resources) {
    info!(receive, send, "socket buffers granted, in bytes");
    if receive < wanted.receive_buffer || send < wanted.send_buffer {
        warn!(
            wanted_receive = wanted.receive_buffer,
            wanted_send = wanted.send_buffer,
            "the kernel granted smaller socket buffers than configured, so bursts may be dropped. To avoid that, \
             raise net.core.rmem_max and net.core.wmem_max, or run with CAP_NET_ADMIN"
        );
    }
}
