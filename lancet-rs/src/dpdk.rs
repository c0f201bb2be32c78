//! Sends the load through DPDK instead of kernel sockets (feature `dpdk`).

use core::net::IpAddr;

use clap::Args;
#[cfg(feature = "dpdk")]
use hovercraft_config::Subnets;

use crate::cli::DpdkPlan;
use crate::connections::{Connections, ConnectionsError};
use crate::run::Opening;

// A doc comment here would replace the program's description in the help.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Subnet {
    /// DPDK: the prefix length of --from. Default: as a member in that subnet, or the group's `dpdk` settings.
    #[arg(long, value_name = "LENGTH", help_heading = crate::help::CLIENT, value_parser = clap::value_parser!(u8).range(1..=128))]
    prefix: Option<u8>,
    /// DPDK: the router to members in other subnets. Default: as for --prefix.
    #[arg(long, value_name = "ADDRESS", help_heading = crate::help::CLIENT)]
    gateway: Option<IpAddr>,
}

impl Subnet {
    /// Why these options do not fit the back end or the source address.
    pub(crate) fn conflict(self, is_on_dpdk: bool, from: Option<IpAddr>) -> Option<&'static str> {
        if !is_on_dpdk && (self.prefix.is_some() || self.gateway.is_some()) {
            return Some(
                "--prefix and --gateway need --dpdk: other back ends use the kernel's routes",
            );
        }
        let is_ipv4 = from?.is_ipv4();
        if self.gateway.is_some_and(|gateway| gateway.is_ipv4() != is_ipv4) {
            return Some("--gateway and --from must both be IPv4 or both be IPv6");
        }
        (is_ipv4 && self.prefix? > 32).then_some("--prefix must be at most 32 for an IPv4 address")
    }

    /// Overrides the settings from cluster.ron.
    #[cfg(feature = "dpdk")]
    fn over(self, mut subnets: Subnets, own: IpAddr) -> Subnets {
        let prefix = if own.is_ipv4() { &mut subnets.prefix } else { &mut subnets.ipv6_prefix };
        *prefix = self.prefix.or(*prefix);
        match self.gateway {
            Some(IpAddr::V4(gateway)) => subnets.gateway = Some(gateway),
            Some(IpAddr::V6(gateway)) => subnets.ipv6_gateway = Some(gateway),
            None => {}
        }
        subnets
    }
}

/// Opens the sessions of a single-threaded run.
///
/// # Errors
///
/// [`ConnectionsError`] if DPDK fails, with a remedy, or if no node responds.
#[cfg(feature = "dpdk")]
pub(crate) fn connect(
    wanted: &DpdkPlan,
    subnet: Subnet,
    opening: Opening<'_>,
) -> Result<Connections, ConnectionsError> {
    use dataplane::dpdk::Eal;
    use dataplane::nic::Routing;
    use hovercraft_client::queues::{dpdk_config, open_dpdk};

    const GIVE_SUBNET: &str = "Describe the subnet of --from with --prefix and --gateway";

    let plan = opening.plan;
    let told = |error: &dyn core::fmt::Display| ConnectionsError::Dpdk(error.to_string());
    let eal = Eal::start(&wanted.eal).map_err(|error| told(&error))?;
    let group = &plan.cluster.groups[plan.group];
    let config = dpdk_config(&eal, &wanted.port, group, wanted.from, opening.clock())
        .map_err(|error| told(&error))?;
    let (own, shared) = (wanted.from.ip(), config.port.device.shared_nic(&eal, config.vlan));
    let routing = Routing::new(own, subnet.over(group.subnets_at(own), own), shared.as_ref());
    routing.check().map_err(|cause| told(&format_args!("{cause}. {GIVE_SUBNET}")))?;
    if shared.is_some() {
        stdio::eprintln!("lancet: routes: {routing}");
    }
    for peer in group.peers(own).filter(|peer| !routing.reaches(peer.address)) {
        stdio::eprintln!("warning: no route to {peer}: lancet has {routing}. {GIVE_SUBNET}");
    }
    let queue = open_dpdk(&eal, config, group, routing).map_err(|error| told(&error))?;
    // Pin after opening the port, so that the port's background thread does not inherit this core.
    if let [core] = eal.lcores()[0].cpus[..] {
        let mut cores = rustix::thread::CpuSet::new();
        cores.set(core as usize);
        // An unpinned thread is only less accurate.
        let _ = rustix::thread::sched_setaffinity(None, &cores);
    }
    Connections::sharing(Box::new(queue), wanted.from, opening)
}

/// The stub for a build without DPDK.
///
/// # Errors
///
/// Always fails, and explains how to build with DPDK.
#[cfg(not(feature = "dpdk"))]
pub(crate) fn connect(
    _wanted: &DpdkPlan,
    _subnet: Subnet,
    _opening: Opening<'_>,
) -> Result<Connections, ConnectionsError> {
    let how = "this program was built without DPDK: install the package hovercraft-dpdk, or build it with \
               `--features dpdk` (on Debian first `apt-get install dpdk libdpdk-dev libclang-dev clang`), or leave \
               --dpdk out";
    Err(ConnectionsError::Dpdk(how.to_owned()))
}
