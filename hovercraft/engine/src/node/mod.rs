//! A running node and its threads.

mod companion;
pub(crate) mod control;
#[cfg(feature = "dpdk")]
pub mod dpdk;
pub(crate) mod halves;
mod log_typos;
pub mod logs;
pub(crate) mod measured;
pub mod stepped;

use core::time::Duration;
use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use crossbeam_channel as channel;
use dataplane::backend::Queue;
#[cfg(feature = "dpdk")]
use dataplane::capture::{Capture, CaptureTotals};
use dataplane::rdma::Rdma;
use dataplane::udp::{BufferSizes, Memberships, Udp, UdpOptions, Waker};
#[cfg(feature = "xdp")]
use dataplane::xdp::{Xdp, XdpConfig, XdpOptions};
use hovercraft_config::{Group, Idle, Mode, NodeConfig};
use r2p2::service::Service;
use tracing::info;

use self::halves::{Halves, halves};
use crate::control_plane::handle::Handle;
use crate::control_plane::leader_watch::LeaderWatch;
use crate::control_plane::nic::Watcher;
use crate::control_plane::rdma::{self, Dialer};
use crate::data_path::ends::Ends;
use crate::data_path::idling::Idling;
use crate::data_path::kernel::Kernel;
use crate::data_path::turn::{self, Relief};
use crate::http::Admin;
use crate::os::cgroups;
use crate::os::predecessor::{listen, take};
use crate::os::threads::{self, Started};
use crate::plan::Plan;
use crate::plan::start_error::{StartError, StartFailure, with_dpdk_hint};
use crate::service::Make;
use crate::service::execution::Watched;

/// How long a thread may take to start.
const PATIENCE: Duration = Duration::from_secs(5);

/// A node that runs in this process. Dropping it stops the node immediately, without a graceful shutdown.
#[derive(Debug)]
pub struct Node {
    handle: Handle,
    threads: Vec<JoinHandle<()>>,
    started: Vec<Started>,
    admin: Option<Admin>,
    leader_watch: Option<LeaderWatch>,
    wire: Wire,
    #[cfg(feature = "dpdk")]
    capture: Option<Capture>,
    memberships: Option<Memberships>,
    nic: Watcher,
    card: Option<String>,
    dialer: Option<Dialer>,
}

/// The back end that carries a node's packets.
#[derive(Debug)]
pub enum Wire {
    /// Kernel sockets, with the buffer sizes that the kernel granted.
    Udp(BufferSizes),
    /// A DPDK port, with a description of the DPDK version, the device and its queues.
    Dpdk(String),
}

/// Refuses an address that another host has. The variable is for networks whose switches answer for absent hosts.
#[cfg(feature = "dpdk")]
fn claim_addresses(
    queue: &mut dataplane::dpdk::Dpdk,
) -> Result<(), crate::plan::start_error::DpdkStartError> {
    if std::env::var_os("HOVERCRAFT_TAKE_ADDRESS").is_some_and(|value| value == "1") {
        tracing::warn!(
            "HOVERCRAFT_TAKE_ADDRESS is set, so the node uses its addresses even if another host has them"
        );
        return Ok(());
    }
    queue.claim_addresses().map_err(|error| {
        let mut taken = queue.duplicates().into_iter().filter(|(_, other)| other.get().is_some());
        let by_kernel = taken.find_map(|(address, _)| {
            let interface = dataplane::udp::interface_of(address)?;
            Some(crate::plan::start_error::DpdkStartError::KernelAddress { address, interface })
        });
        by_kernel.unwrap_or(error.into())
    })
}

impl Node {
    /// Opens the back end and the admin port, allocates memory, and starts the threads.
    pub(crate) fn start_watched(plan: Plan, service: Make<Watched>) -> Result<Self, StartFailure> {
        crate::plan::features::check_xdp(&plan.group, plan.card.is_some())?;
        let address = plan.member.admin;
        let loaded = plan.credentials.load_certificate().map_err(io::Error::other);
        let listener = loaded.and_then(|()| listen(address));
        let listener = listener.map_err(|cause| StartError::Admin { address, cause })?;
        let is_replicated = plan.group.mode != Mode::Unreplicated;
        if is_replicated && plan.owns_process {
            companion::start(&plan);
        }
        // A replay can take long, or never end.
        let (admin, stage) = Admin::before_start(listener, &plan)?;
        let mut node = Self::start_back_end(plan, service)?;
        stage.open(node.handle())?;
        node.admin = Some(admin);
        if is_replicated {
            node.leader_watch = Some(LeaderWatch::start(node.handle())?);
        }
        Ok(node)
    }

    fn start_back_end(plan: Plan, service: Make<Watched>) -> Result<Self, StartFailure> {
        Ok(match plan.dpdk.clone() {
            None => match plan.card.clone() {
                None => Self::start_on_udp(plan, service)?,
                #[cfg(feature = "xdp")]
                Some(card) => Self::start_on_xdp(plan, service, &card)?,
                #[cfg(not(feature = "xdp"))]
                Some(_) => return Err(StartError::NoXdp("--xdp").into()),
            },
            #[cfg(feature = "dpdk")]
            Some(options) => {
                let mut opened = dpdk::open(&plan, &options)?;
                claim_addresses(&mut opened.ends.network)?;
                let mut plan = plan;
                plan.routes = Some(Arc::new(opened.routes));
                plan.duplicates = opened.ends.network.duplicates();
                if !plan.group.node.threads_chosen && opened.cores.len() > 1 {
                    plan.group.node.threads = hovercraft_config::Threads::Split;
                }
                let nic = Watcher::of_port(opened.ends.network.watch());
                let wire = Wire::Dpdk(opened.description);
                let kernel = Kernel::start(&plan.group, None);
                let mut node =
                    Self::start_on(plan, service, opened.ends, &opened.cores, wire, kernel)?;
                (node.capture, node.nic) = (opened.capture, nic);
                node
            }
            #[cfg(not(feature = "dpdk"))]
            Some(_) => return Err(StartError::NoDpdk.into()),
        })
    }

    fn start_on_udp(plan: Plan, service: Make<Watched>) -> Result<Self, StartFailure> {
        let device = rdma::open(&plan)?;
        let mut network =
            take(|| Udp::open_with(plan.udp.clone(), UdpOptions::new(plan.secondary())))
                .map_err(with_dpdk_hint)?;
        // The BPF offloads would not see the packets in the rings.
        let kernel = Kernel::start(&plan.group, device.is_none().then_some(&mut network));
        let memberships = network.memberships()?;
        let application = network.transmit_queue()?;
        let wire = Wire::Udp(network.buffers());
        let wakers = [network.waker(), application.waker()];
        let mut node = if let Some(device) = device {
            let (mut network, connector) =
                Rdma::new(network, device, plan.group.limits.packet_life);
            let Some(application) = network.transmit_queue(application) else {
                unreachable!("this is its first")
            };
            let mut node =
                Self::start_on_kernel(plan, service, (network, application), wakers, wire, kernel)?;
            node.dialer = Some(Dialer::start(node.handle(), connector)?);
            node
        } else {
            Self::start_on_kernel(plan, service, (network, application), wakers, wire, kernel)?
        };
        node.memberships = Some(memberships);
        Ok(node)
    }

    /// Starts on kernel UDP plus AF_XDP.
    #[cfg(feature = "xdp")]
    fn start_on_xdp(plan: Plan, service: Make<Watched>, card: &str) -> Result<Self, StartFailure> {
        let group = &plan.group;
        let direct =
            group.members.iter().map(|member| member.data).chain(group.switches.iter().copied());
        let learns_from = group.middlebox.map(|_| direct.collect());
        let config = XdpConfig { learns_from, ..XdpConfig::new(card, plan.udp.clone()) };
        let mut options = XdpOptions::new(group.node.nic.zero_copy);
        options.secondary = plan.secondary();
        let mut network = take(|| Xdp::open_with(config.clone(), options))?;
        let mut kernel = Kernel::start(group, None);
        kernel.add_rings(card, network.own().ip());
        let memberships = network.memberships()?;
        let application = network.transmit_queue()?;
        let (wire, card) =
            (Wire::Udp(network.kernel().buffers()), network.description().to_owned());
        let wakers = [network.waker(), application.waker()];
        let mut node =
            Self::start_on_kernel(plan, service, (network, application), wakers, wire, kernel)?;
        (node.memberships, node.card) = (Some(memberships), Some(card));
        Ok(node)
    }

    /// Starts on queues that can block in the kernel.
    fn start_on_kernel<Q: Queue + 'static>(
        plan: Plan,
        service: Make<Watched>,
        (network, application): (Q, Q),
        wakers: [Waker; 2],
        wire: Wire,
        kernel: Kernel,
    ) -> Result<Self, StartFailure> {
        let sleeps = matches!(plan.group.node.idle, Idle::Sleep | Idle::Auto);
        let [wake_network, wake_application] = wakers.map(|waker| sleeps.then_some(waker));
        let ends = Ends { network, application, wake_network, wake_application };
        let cores: Vec<_> = plan.group.node.cores.iter().copied().map(Some).collect();
        Self::start_on(plan, service, ends, &cores, wire, kernel)
    }

    /// Starts on any back end, without an admin port.
    fn start_on<S: Service + Send + 'static, Q: Queue + 'static>(
        plan: Plan,
        service: Make<S>,
        ends: Ends<Q>,
        cores: &[Option<usize>],
        wire: Wire,
        mut kernel: Kernel,
    ) -> Result<Self, StartFailure> {
        let Halves { mut network, application, handle } = halves(plan, service, ends.coalescing())?;
        network.set_offload(kernel.deputy.take());
        handle.boards().kernel.get_or_init(|| kernel);
        let Group { node: NodeConfig { idle, .. }, limits, durability, .. } = &handle.plan().group;
        let (policy, window, durability) = (*idle, limits.plain_window, *durability);
        let wanted_count = if handle.is_inline() { 1 } else { 2 };
        let shared = match wire {
            Wire::Udp(_) => threads::idle_under_quota(cgroups::cpu_quota(), wanted_count),
            _ => Idle::Yield,
        };
        let wanted = |thread, place: usize| {
            let core = cores.get(place).copied().flatten();
            let others = cores.iter().enumerate().filter(|&(other, _)| other != place);
            let others: Vec<usize> = others.filter_map(|(_, &core)| core).collect();
            Started { thread, core, idle: threads::idle(policy, core, &others, shared) }
        };
        let (started, ready) = channel::bounded(2);
        let mut node = Self {
            handle: handle.clone(),
            threads: Vec::new(),
            started: Vec::new(),
            admin: None,
            leader_watch: None,
            wire,
            #[cfg(feature = "dpdk")]
            capture: None,
            memberships: None,
            nic: Watcher::default(),
            card: None,
            dialer: None,
        };
        if handle.is_inline() {
            let wanted = wanted("hc-inline", 0);
            let idling = Idling::new(wanted.idle, window).of_network(durability);
            let (thread, relief) = stand_by(&handle, idling)?;
            node.threads.push(thread);
            let body = move || turn::run_inline(network, application, idling, &relief);
            node.threads.push(threads::spawn(wanted, started, body)?);
        } else {
            let wanted = [wanted("hc-network", 0), wanted("hc-application", 1)];
            let idling = wanted.map(|wanted| Idling::new(wanted.idle, window));
            let body = move || turn::run_network(&mut network, idling[0].of_network(durability));
            node.threads.push(threads::spawn(wanted[0], started.clone(), body)?);
            let body = move || turn::run_application(application, idling[1]);
            node.threads.push(threads::spawn(wanted[1], started, body)?);
        }
        for _ in 0..wanted_count {
            match ready.recv_timeout(PATIENCE) {
                Ok(Ok(started)) => node.started.push(started),
                Ok(Err((core, cause))) => return Err(StartError::Core { core, cause }.into()),
                Err(_) => return Err(StartError::Thread(io::ErrorKind::TimedOut.into()).into()),
            }
        }
        Ok(node)
    }

    /// Takes the node's kernel multicast memberships, for the control thread. `None` on DPDK, which manages its own.
    pub(crate) fn take_memberships(&mut self) -> Option<Memberships> {
        self.memberships.take()
    }

    /// The watcher of its NIC, for the control thread.
    pub(crate) fn take_nic(&mut self) -> Watcher {
        core::mem::take(&mut self.nic)
    }

    /// Returns a handle for querying the node.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// The threads on the request path, in no particular order.
    #[must_use]
    pub fn started(&self) -> &[Started] {
        &self.started
    }

    /// The back end in use.
    #[must_use]
    pub fn wire(&self) -> &Wire {
        &self.wire
    }

    /// A description of the NIC that the node uses through AF_XDP. `None` without AF_XDP.
    #[must_use]
    pub fn card(&self) -> Option<&str> {
        self.card.as_deref()
    }

    /// Whether all threads are running. A thread that exits unexpectedly has printed the violated invariant to stderr.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.threads.iter().all(|thread| !thread.is_finished())
    }

    /// Asks the threads to stop. Returns the name of one that is still running.
    pub(crate) fn ends(&self) -> Option<&str> {
        let running = self.threads.iter().find(|thread| !thread.is_finished())?;
        // A full mailbox empties within a turn, and a repeated stop request is harmless.
        self.handle.stop();
        Some(running.thread().name().unwrap_or_default())
    }

    fn stop_threads(&mut self) {
        while self.ends().is_some() {
            thread::sleep(Duration::from_millis(1));
        }
        for thread in self.threads.drain(..) {
            // A thread that panicked has already printed its message to stderr.
            let _ = thread.join();
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        (self.leader_watch, self.dialer) = (None, None);
        self.stop_threads();
        self.admin = None;
        #[cfg(feature = "dpdk")]
        if let Some(stopped) = self.capture.take().map(Capture::stop) {
            match stopped {
                Ok(CaptureTotals { written, dropped, past_limit }) => {
                    info!(written, dropped, past_limit, "frames captured");
                }
                Err(error) => tracing::warn!("--pcap: {error}"),
            }
        }
    }
}

/// Starts the standby thread, which takes over the network half if a single-threaded node's service is slow. It is not
/// pinned, because it would share the busy core.
fn stand_by<Q: Queue + 'static>(
    handle: &Handle,
    idling: Idling,
) -> io::Result<(JoinHandle<()>, Arc<Relief<Q>>)> {
    let handle = handle.clone();
    // Short enough that no peer misses heartbeats.
    let pause = (handle.plan().group.timing.election_min / 6).max(Duration::from_millis(5));
    let on_change = move |is_apart| {
        handle.set_apart(is_apart);
        if is_apart {
            info!(
                ?pause,
                "a service call exceeded this time. The network half now runs on its own thread"
            );
        } else {
            info!("service calls are short again. One thread runs both halves");
        }
    };
    let relief = Relief::new(pause);
    let own = Arc::clone(&relief);
    let body = move || own.stand_by(idling, on_change);
    Ok((thread::Builder::new().name("hc-relief".to_owned()).spawn(body)?, relief))
}

#[cfg(test)]
mod tests;
