//! The switch process on DPDK: opens the ports, runs the forwarding thread, and shuts down.

use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use crossbeam_channel as channel;
use dataplane::clock::Clock;
use dataplane::dpdk::forward::Switch;
use dataplane::dpdk::packet::{Pool, PoolError, room_for};
use dataplane::dpdk::port::{PortConfig, PortError};
use dataplane::dpdk::{DpdkError, Eal, EalError, choose_port};
use hovercraft_config::Idle;
use hovercraft_engine::http::Admin;
use hovercraft_engine::node::dpdk::core;
use hovercraft_engine::os::ffi::{Signal, Signals};
use hovercraft_engine::os::predecessor::listen;
use hovercraft_engine::os::threads::{self, Started};
use hovercraft_engine::plan::words;
use thiserror::Error;
use tracing::{info, warn};

use super::cli::SwitchArgs;
use super::faults::{Control, HELD_MAX, Updates};
use super::groups::{Groups, GroupsError};
use super::report::{Publishers, Reports, boards};
use super::virtual_host::{self, VirtualHost, VirtualHostError};

/// Interval between checks of the links and the thread.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// How long a device may take to be added.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long the thread may take to start.
const START_MAX: Duration = Duration::from_secs(5);

/// The sleep after an idle turn, with `--idle sleep`.
const SLEEP: Duration = Duration::from_micros(20);

/// Why the switch cannot run.
#[derive(Debug, Error)]
pub(super) enum SwitchError {
    /// The configuration is invalid, or has no group for this switch.
    #[error(transparent)]
    Groups(#[from] GroupsError),
    /// A group's address cannot be set up.
    #[error("--config: {0}")]
    VirtualHost(#[from] VirtualHostError),
    /// The EAL arguments are invalid, or this machine lacks the resources for them.
    #[error("--dpdk: {0}")]
    Eal(#[from] EalError),
    /// A port does not exist.
    #[error("--port: {0}")]
    Choice(#[from] DpdkError),
    /// A port that cannot be opened.
    #[error("--port: {0}")]
    Port(#[from] PortError),
    /// Too little memory.
    #[error("--dpdk: {0}")]
    Pool(#[from] PoolError),
    /// A running process listens on the socket (W2).
    #[error(
        "--port: another process, such as another switch, already listens on {0}. Stop it first"
    )]
    Taken(String),
    /// The admin port cannot be opened.
    #[error("--admin {0}: cannot open the admin port: {1}; {todo}", todo = hovercraft_engine::plan::start_error::remedy(.1))]
    Admin(SocketAddr, io::Error),
    /// A thread cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] io::Error),
    /// The thread cannot be pinned to the EAL's core.
    #[error("--dpdk: cannot use core {0}: {1}")]
    Core(usize, io::Error),
    /// The thread has panicked.
    #[error("the switch thread violated an invariant and exited")]
    Broken,
}

/// Runs until a signal arrives.
pub(super) fn run(eal: &[String], args: &SwitchArgs) -> Result<(), SwitchError> {
    // Before any thread is started, so that all of them have the signals blocked.
    let signals = Signals::block()?;
    if let Some(path) = args.ports.iter().find_map(|port| socket_in_use(port)) {
        return Err(SwitchError::Taken(path.to_owned()));
    }
    let listener = args
        .admin
        .map(|address| listen(address).map_err(|cause| SwitchError::Admin(address, cause)));
    let listener = listener.transpose()?;
    let clock = Clock::start();
    let groups = args.config.as_ref().map(|file| Groups::load(file, args.number, clock));
    let mut groups = groups.transpose()?;
    let eal = Eal::start(eal)?;
    let hosts = groups.as_ref().map_or(0, |groups| groups.iter().count());
    let (mut switch, pool) = open(&eal, args, hosts)?;
    let virtual_hosts = match &mut groups {
        Some(groups) => virtual_host::open(&eal, &mut switch, &pool, groups, clock)?,
        None => Vec::new(),
    };
    // Only the ports from the command line. The groups' own ports follow them.
    let asked = switch.ports().take(args.ports.len());
    let names = asked.map(|port| (port.name().to_owned(), port.watch())).collect();
    let injected = args.faults.map(|seed| Control::inject(&mut switch, seed));
    let (control, updates) = injected.unzip();
    let (publishers, reports) = boards(clock, names, control);
    let reports = reports.with_groups(groups.as_ref().map(Groups::reports));
    let admin = listener.map(|listener| Admin::serve(listener, reports.clone())).transpose()?;
    let core = eal.lcores().first().and_then(core);
    let idle = threads::idle(args.idle(), core, &[], Idle::Yield);
    let stop = Arc::new(AtomicBool::new(false));
    let forwarding = Forwarding { switch, virtual_hosts, publishers, clock, idle, updates };
    let thread = start(forwarding, core, &stop)?;
    info!(eal = eal.version(), ports = ?args.ports, core, idle = words::idle(idle), "switch started");
    let whole = supervise(&thread, &reports, &signals, &mut groups);
    stop.store(true, Ordering::Release);
    let joined = thread.join();
    if let Some(admin) = admin {
        drop(admin);
    }
    if !whole || joined.is_err() {
        return Err(SwitchError::Broken);
    }
    info!("ended");
    Ok(())
}

/// The socket path of a `net_vhost` device, if a process listens on it.
fn socket_in_use(port: &str) -> Option<&str> {
    let mut arguments = port.strip_prefix("net_vhost")?.split(',');
    let path = arguments.find_map(|argument| argument.strip_prefix("iface="))?;
    UnixStream::connect(path).is_ok().then_some(path)
}

/// Opens the ports and their buffer pool, with capacity for `hosts` more ports.
fn open(eal: &Eal, args: &SwitchArgs, hosts: usize) -> Result<(Switch, Pool), SwitchError> {
    let mut configs = Vec::new();
    for port in &args.ports {
        let device = choose_port(eal, port)?;
        let mtu = args.mtu;
        let config = PortConfig::new(device);
        let wanted =
            PortConfig { mtu, promiscuous: true, tx_queues: 1, patience: TIMEOUT, ..config };
        configs.push(wanted);
    }
    let descriptors = |config: &PortConfig| (config.rx_descriptors, config.tx_descriptors);
    let (receive, transmit) = configs.first().map_or((0, 0), descriptors);
    let count = u32::try_from(configs.len() + hosts).unwrap_or(u32::MAX);
    let room = room_for(args.mtu);
    let held = if args.faults.is_some() { HELD_MAX } else { 0 };
    let buffers = Switch::buffers(count, receive, transmit).saturating_add(held);
    let pool = Pool::new(eal, buffers, room, None)?;
    let mut switch = Switch::new(pool.clone());
    for config in configs {
        switch.add(config)?;
    }
    Ok((switch, pool))
}

/// The state of the forwarding thread.
struct Forwarding {
    switch: Switch,
    virtual_hosts: Vec<VirtualHost>,
    publishers: Publishers,
    clock: Clock,
    idle: Idle,
    updates: Option<Updates>,
}

impl Forwarding {
    fn run(mut self, stop: &AtomicBool) {
        while !stop.load(Ordering::Acquire) {
            if let (Some(updates), Some(faults)) = (&self.updates, self.switch.faults()) {
                updates.follow(faults);
            }
            let now = self.clock.now();
            let mut busy = self.switch.step(now) > 0;
            for virtual_host in &mut self.virtual_hosts {
                busy |= virtual_host.turns(now, &mut self.switch);
            }
            self.publishers.turn(now, busy, self.switch.learned(), self.switch.counters());
            if !busy {
                match self.idle {
                    Idle::Spin => core::hint::spin_loop(),
                    Idle::Yield | Idle::Auto => thread::yield_now(),
                    Idle::Sleep => thread::sleep(SLEEP),
                }
            }
        }
    }
}

fn start(
    forwarding: Forwarding,
    core: Option<usize>,
    stop: &Arc<AtomicBool>,
) -> Result<JoinHandle<()>, SwitchError> {
    let (started, ready) = channel::bounded(1);
    let wanted = Started { thread: "hc-switch", core, idle: forwarding.idle };
    let stop = Arc::clone(stop);
    let thread = threads::spawn(wanted, started, move || forwarding.run(&stop))?;
    match ready.recv_timeout(START_MAX) {
        Ok(Ok(_)) => Ok(thread),
        Ok(Err((core, cause))) => Err(SwitchError::Core(core, cause)),
        Err(_) => Err(SwitchError::Thread(io::ErrorKind::TimedOut.into())),
    }
}

/// Waits for a signal and logs link changes. Returns false if the thread exits first.
fn supervise(
    thread: &JoinHandle<()>,
    reports: &Reports,
    signals: &Signals,
    groups: &mut Option<Groups>,
) -> bool {
    let mut last: Vec<bool> = reports.links().map(|_| false).collect();
    loop {
        match (signals.wait(CHECK_EVERY), &mut *groups) {
            (Some(Signal::End), _) => break,
            (Some(Signal::Reload), Some(groups)) => groups.reload_keys(),
            (_, Some(groups)) => groups.look(),
            _ => {}
        }
        if thread.is_finished() {
            return false;
        }
        for (was, (port, is)) in last.iter_mut().zip(reports.links()) {
            match (*was, is) {
                (false, true) => info!(port, "link up"),
                (true, false) => warn!(port, "link down"),
                _ => {}
            }
            *was = is;
        }
    }
    info!("shutdown requested");
    true
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn w2_only_a_socket_where_somebody_listens_is_taken() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let port = format!("net_vhost1,iface={},queues=1", path.display());
        assert_eq!(socket_in_use(&port), None, "no socket");
        let listener = UnixListener::bind(&path).unwrap();
        assert_eq!(socket_in_use(&port), path.to_str());
        assert_eq!(socket_in_use("0"), None);
        assert_eq!(socket_in_use(&port.replace("vhost", "af_packet")), None);
        drop(listener);
        assert_eq!(socket_in_use(&port), None, "left behind by one that ended");
    }
}
