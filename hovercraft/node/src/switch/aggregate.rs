//! The switch on kernel UDP: `hovercraft-switch --udp -- --config cluster.ron`. It runs one thread for each group that
//! has a switch.
//!
//! ```text
//!   receive a burst -> Switch -> outbox: from its own address ---+-> flush -> wait for the next packet
//!                             -> raw socket: from the client's --+
//! ```
//!
//! Invariants:
//! - U1. All state is soft. After a restart, leaders bypass the switch until they have configured it again (HC9).
//! - U2. A thread waits only for packets, never for a reader of its statistics.

use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use clap::Parser;
use dataplane::backend::Queue;
use dataplane::clock::Clock;
use dataplane::error::BackendError;
use dataplane::pieces::HEADERS;
use dataplane::udp::{Passing, Udp, UdpConfig, interface_of, path_mtu};
use dataplane::xdp::{Xdp, XdpConfig, XdpError, XdpOptions};
use hovercraft::middlebox::Sent;
use hovercraft::outbox::{Outbox, Output};
use hovercraft_config::{Group, cluster_file};
use hovercraft_engine::data_path::board::queue_totals;
use hovercraft_engine::http::Admin;
use hovercraft_engine::os::ffi::{Signal, Signals};
use hovercraft_engine::os::notify;
use hovercraft_engine::os::predecessor::{listen, take};
use thiserror::Error;
use tracing::info;

use super::groups::{GroupSwitch, Groups, GroupsError};

/// The arguments of a switch on kernel UDP.
#[derive(Clone, Debug, Parser, PartialEq)]
#[command(version, about = "Run a cluster's aggregators and middleboxes", max_term_width = stdio::help::WIDTH)]
pub(crate) struct AggregateArgs {
    /// Path of cluster.ron. Defaults to $HOVERCRAFT_CONFIG, then /etc/hovercraft/cluster.ron
    #[arg(long, value_name = "FILE", help_heading = "Aggregation")]
    pub(crate) config: Option<PathBuf>,
    /// Position of this switch in each group's `switches`, from 1
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    #[arg(help_heading = "Aggregation")]
    pub(crate) number: u8,
    /// Serve GET /metrics and /livez on this address
    #[arg(long, value_name = "ADDRESS", help_heading = "Monitoring")]
    pub(crate) admin: Option<SocketAddr>,
    /// Run aggregation and admission control in XDP, on the NIC that has the switch's address. Not available with a
    /// cluster key
    #[arg(long, help_heading = "Aggregation")]
    pub(crate) in_kernel: bool,
    /// Log filter: a level, or a list of TARGET=LEVEL pairs
    #[arg(long, value_name = "FILTER", default_value = "info", help_heading = "Monitoring")]
    pub(crate) log: String,
    /// Log one JSON object per line
    #[arg(long, help_heading = "Monitoring")]
    pub(crate) log_json: bool,
    /// The NIC given to `--xdp` before `--`. Empty means the NIC that has the switch's address
    #[arg(skip)]
    pub(crate) nic: Option<String>,
}

/// Why the switch cannot run.
#[derive(Debug, Error)]
pub(super) enum AggregateError {
    /// The configuration is invalid, or has no group for this switch.
    #[error(transparent)]
    Groups(#[from] GroupsError),
    /// The switch's address cannot be opened.
    #[error(transparent)]
    Open(#[from] BackendError),
    /// AF_XDP cannot be set up.
    #[error("--xdp: {0}")]
    Card(#[from] XdpError),
    /// The admin port cannot be opened.
    #[error("--admin {0}: cannot open the admin port: {1}; {todo}", todo = hovercraft_engine::plan::start_error::remedy(.1))]
    Admin(SocketAddr, io::Error),
    /// A thread or the signal handling cannot be set up.
    #[error("cannot start: {0}")]
    Thread(#[from] io::Error),
    /// A thread has panicked.
    #[error("a switch thread violated an invariant and exited")]
    Broken,
}

/// Maximum wait for a packet. A thread checks for shutdown at this interval.
const WAIT: Duration = Duration::from_millis(50);

/// Packet bytes between two flushes. This exceeds a burst of the largest packets plus their metadata.
const OUTBOX_BYTES: usize = 1 << 18;

/// Runs until a signal arrives.
pub(super) fn run(args: &AggregateArgs) -> Result<(), AggregateError> {
    let signals = Signals::block()?;
    let clock = Clock::start();
    let file = cluster_file(args.config.as_deref()).map_err(GroupsError::from)?;
    let mut groups = Groups::load(&file, args.number, clock)?;
    if args.in_kernel {
        groups.put_in_kernel(args.nic.is_some())?;
    }
    let listener = args
        .admin
        .map(|address| listen(address).map_err(|cause| AggregateError::Admin(address, cause)));
    let listener = listener.transpose()?;
    let stop = Arc::new(AtomicBool::new(false));
    let mut threads = Vec::new();
    let wanted = groups.iter().map(|(group, own)| {
        let config = UdpConfig { clock, datagram_max: group.datagram_max(), ..UdpConfig::new(own) };
        let options = XdpOptions::new(group.node.nic.zero_copy);
        (config, options, group.middlebox.map(|_| forwarded_max(group, own)))
    });
    for (config, options, passes) in wanted.collect::<Vec<_>>() {
        let (own, ttl) = (config.own, config.multicast_ttl);
        let passing = passes.map(|most| Passing::open_narrow(own, ttl, most)).transpose()?;
        let stop = Arc::clone(&stop);
        let thread = thread::Builder::new().name("hc-switch".to_owned());
        if let Some(nic) = &args.nic {
            let named = Some(nic.clone()).filter(|nic| !nic.is_empty());
            let nic = named.or_else(|| interface_of(own.ip())).unwrap_or_default();
            let queue = take(|| Xdp::open_with(XdpConfig::new(&nic, config.clone()), options))?;
            info!("{}", queue.description());
            let Some(group_switch) = groups.group_switch(own, Some(&queue)) else { continue };
            threads.push(thread.spawn(move || turn_round(queue, passing, group_switch, &stop))?);
        } else {
            let queue = take(|| Udp::open(config.clone()))?;
            if args.in_kernel {
                queue.take_no_runs();
            }
            let Some(group_switch) = groups.group_switch(own, Some(&queue)) else { continue };
            threads.push(thread.spawn(move || turn_round(queue, passing, group_switch, &stop))?);
        }
    }
    let admin = listener.map(|listener| Admin::serve(listener, groups.reports())).transpose()?;
    notify::ready();
    while !threads.iter().any(JoinHandle::is_finished) {
        match signals.wait(WAIT) {
            Some(Signal::End) => break,
            Some(Signal::Reload) => groups.reload_keys(),
            _ => groups.look(),
        }
    }
    stop.store(true, Ordering::Release);
    let whole = threads.into_iter().map(JoinHandle::join).all(|end| end.is_ok());
    if let Some(admin) = admin {
        drop(admin);
    }
    info!("ended");
    if whole { Ok(()) } else { Err(AggregateError::Broken) }
}

/// The largest datagram that reaches every member intact. Forwarded packets already have their headers, so the kernel
/// does not fragment them.
pub(super) fn forwarded_max(group: &Group, own: SocketAddr) -> usize {
    let targets = group.members.iter().map(|member| member.data).chain(group.multicast);
    let smallest_mtu = targets.filter_map(|to| path_mtu(own.ip(), to).ok()).min();
    smallest_mtu.map_or(usize::MAX, |mtu| mtu.saturating_sub(HEADERS)).min(group.datagram_max())
}

fn turn_round(
    mut queue: impl Queue,
    mut passing: Option<Passing>,
    mut group_switch: GroupSwitch,
    stop: &AtomicBool,
) {
    let mut outbox = Outbox::new(OUTBOX_BYTES, 1 << 10);
    while !stop.load(Ordering::Acquire) {
        let now = queue.now();
        let mut send = |Sent { from, to, bytes }: Sent<'_>| match (from, &mut passing) {
            (Some(from), Some(passing)) => {
                to.iter().for_each(|&to| _ = passing.send(from, to, bytes));
            }
            _ => outbox.to_addresses(to, bytes),
        };
        let count = queue.receive(&mut |arrival| {
            group_switch.receive(now, arrival.from, arrival.bytes, &mut send);
        });
        group_switch.end_turn(now, &mut send);
        if let Some(passing) = &mut passing {
            passing.flush();
        }
        while let Some(output) = outbox.poll() {
            if let Output::ToClient { to, packet } = output {
                queue.send(to, packet, &[]);
            }
        }
        queue.flush();
        group_switch.publish(now, count > 0, |tell| {
            let (sent, dropped) = passing.as_ref().map_or((0, 0), Passing::totals);
            queue_totals(&queue, &mut |name, total| match name {
                "sent" => tell(name, total + sent),
                "dropped_send" => tell(name, total + dropped),
                _ => tell(name, total),
            });
        });
        if count == 0 {
            let due = group_switch.before_sleep(now);
            queue.wait(due.min(WAIT));
        }
    }
}
