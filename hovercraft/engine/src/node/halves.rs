//! Builds the network half and the application half of a node, before they are assigned to threads.

use core::time::Duration;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use dataplane::backend::Queue;
use dataplane::udp::Waker;
use hovercraft::application::Application;
use hovercraft::replica::Replica;
use hovercraft::spans::{Spans, SpansReader};
use hovercraft::trace::{Trace, TraceReader};
use r2p2::service::Service;
use rtrb::RingBuffer;
use tracing::info;

use crate::access::Signing;
use crate::control_plane::divergence::Divergences;
use crate::control_plane::handle::{Boards, Handle};
use crate::control_plane::health::LastClaim;
use crate::control_plane::nic::Problems;
use crate::control_plane::provenance::StoredProvenance;
use crate::control_plane::stored_alarms::StoredAlarms;
use crate::data_path::application::ApplicationHalf;
use crate::data_path::ends::Ends;
use crate::data_path::link::{Shared, mailbox};
use crate::data_path::network::Network;
use crate::data_path::snapshot_io;
use crate::plan::Plan;
use crate::plan::start_error::{StartError, StartFailure};
use crate::service::Make;
use crate::service::machine::{self, LastView, ServiceView};
use crate::storage::disk::{Disk, DiskPort};
use crate::storage::recovery::running::Extender;
use crate::storage::replay::new_halves;
use crate::storage::restore;

/// Both halves, ready to run, and the handle for querying them.
pub(crate) struct Halves<S, Q> {
    pub(crate) network: Network<Q>,
    pub(crate) application: ApplicationHalf<S, Signing<Q>>,
    pub(crate) handle: Handle,
}

/// Builds the halves of a node.
pub(crate) fn halves<S: Service + Send + 'static, Q: Queue>(
    mut plan: Plan,
    make: Make<S>,
    ends: Ends<Q>,
) -> Result<Halves<S, Q>, StartFailure> {
    let begun = beginning(&mut plan, &make, &|| ends.network.now(), ends.wake_network.clone());
    let (mut replica, mut application, disk) = begun.map_err(|error| explained(error, &plan))?;
    let service = ServiceView::of(application.service(), 0);
    let (wake, extender) = (ends.wake_network.clone(), Extender::new(Arc::clone(&make)));
    let divergence = divergences(&plan, application.service(), &mut replica);
    let faults = Arc::clone(&plan.execution.snapshots);
    let node = Arc::<OnceLock<Handle>>::default();
    let running = Arc::clone(&node);
    let before_install = Arc::new(move |index| running.wait().prepare_for_copy(index));
    let (mut snapshots, snapshot_io) =
        snapshot_io::start(make, plan.replica.seed, wake, faults, before_install)
            .map_err(StartError::Thread)?;
    let shared = Arc::new(Shared::default());
    // The service may have panicked while it replayed the stored log.
    shared.report(application.take_completion());
    let commands_max = plan.replica.commands_max as usize;
    let (producer, consumer) = RingBuffer::new(commands_max);
    let inline = plan.is_inline();
    // One thread that runs both halves sleeps on the network's queue alone.
    let also = ends.wake_network.clone().filter(|_| inline);
    let (ask_network, network_mailbox) = mailbox([ends.wake_network.clone(), None]);
    plan.execution.steps.network.get_or_init(|| Box::new(ask_network.clone()));
    let (ask_application, application_mailbox) = mailbox([ends.wake_application.clone(), also]);
    let (traces, spans) = instrument(&plan, &mut replica, &mut application);
    set_middleboxes(&plan, &mut replica, &mut application);
    let own_ipv6 = replica.own_ipv6();
    let mut network = Network::new(
        ends.network,
        replica,
        plan.group.members.iter().map(|member| (member.id, member.data)),
        producer,
        Arc::clone(&shared),
        network_mailbox,
        ends.wake_application,
        snapshot_io,
    );
    plan.execution.steps.access.get_or_init(|| network.access());
    let disk = disk.map(|port| {
        let meter = Arc::clone(&port.meter);
        snapshots.set_disk(port.checkpoints.clone());
        network.set_disk(port);
        meter
    });
    let mut application = ApplicationHalf::new(
        Signing::new(ends.application, network.access(), divergence.muted(), own_ipv6),
        application,
        consumer,
        Arc::clone(&shared),
        application_mailbox,
        ends.wake_network,
        plan.application.reply_max as usize,
        snapshots,
    );
    network.set_machine_status(application.machine_status());
    network.set_apart(!inline);
    application.set_apart(!inline);
    if !inline {
        shared.set_apart(true);
    }
    let boards = Boards {
        claim: LastClaim::default(),
        network: network.board(),
        application: application.board(),
        traces,
        spans,
        disk,
        access: network.access(),
        kernel: OnceLock::new(),
        rdma: OnceLock::new(),
        nic: Problems::default(),
        is_leader_watched: false.into(),
        divergence,
        extender,
        migration_trial: ().into(),
        gateway: Arc::default(),
        service_versions: service.machine.as_ref().map(|machine| machine.supports),
        interfaces: service.interfaces,
        service_view: (!service.is_empty()).then(|| LastView::new(service)),
    };
    let handle = Handle::new(ask_network, ask_application, shared, boards, plan);
    node.get_or_init(|| handle.clone());
    Ok(Halves { network, application, handle })
}

/// A program that contradicts a stored description fails to read the log or the snapshot that has it.
fn explained(failure: StartFailure, plan: &Plan) -> StartFailure {
    let contradiction = plan.execution.contradiction.get().cloned();
    contradiction.map_or(failure, |text| StartError::Contradiction(text).into())
}

fn set_middleboxes<S: Service + 'static>(
    plan: &Plan,
    replica: &mut Replica,
    application: &mut Application<S>,
) {
    let middleboxes = plan.group.middleboxes();
    if let Some(middlebox) = &plan.group.middlebox {
        replica.set_middleboxes(middleboxes.to_vec(), middlebox.resync);
    }
    application.set_middleboxes(middleboxes.to_vec());
}

fn divergences(plan: &Plan, service: &dyn Service, replica: &mut Replica) -> Divergences {
    let directory = plan.cluster.data_dir(&plan.group, plan.member.id);
    let alarms = StoredAlarms::load(directory.as_deref());
    let provenance = StoredProvenance::new(directory);
    let divergences =
        Divergences::new(plan.member.id, service.output_hash().is_some(), provenance, alarms);
    replica.set_diverged(divergences.outvoted());
    divergences
}

/// Enables the traces and latency histograms of both halves, and returns their readers.
fn instrument<S: Service + 'static>(
    plan: &Plan,
    replica: &mut Replica,
    application: &mut Application<S>,
) -> (Vec<TraceReader>, Vec<SpansReader>) {
    let (events, me) = (plan.group.node.trace_events, plan.member.id);
    let [network_trace, application_trace] = [0, 1].map(|half| Trace::new(events, me, half));
    let (network_spans, application_spans) = (Spans::new(), Spans::new());
    let traces = [network_trace.reader(), application_trace.reader()];
    let spans = [network_spans.reader(), application_spans.reader()];
    replica.set_trace(network_trace);
    replica.set_spans(network_spans);
    application.set_trace(application_trace);
    application.set_spans(application_spans);
    (traces.into_iter().flatten().collect(), spans.into_iter().flatten().collect())
}

/// Loads the node's initial state: empty, a bootstrap snapshot, or the contents of its data directory.
fn beginning<S: Service + Send + 'static>(
    plan: &mut Plan,
    make: &Make<S>,
    now: &dyn Fn() -> Duration,
    wake: Option<Waker>,
) -> Result<(Replica, Application<S>, Option<DiskPort>), StartFailure> {
    plan.execution.ends_at_contradiction.store(true, Relaxed);
    let service = make();
    let invalid = |why| StartFailure::Service { file: plan.cluster.file.clone(), why };
    plan.group.settings = plan.group.load_settings().map_err(invalid)?;
    machine::check(&service, &plan.group).map_err(invalid)?;
    let disk = Disk::open(plan)?;
    let origin =
        plan.restore.as_ref().map(|file| restore::origin(file, plan, make())).transpose()?;
    let (mut replica, mut application) = new_halves(plan, service, now());
    application.set_limits(&plan.group.limits);
    replica.set_secondary_addresses(plan.group.secondaries.clone());
    replica.bootstrap_with_newest_rules();
    if plan.group.multicast.is_none() {
        replica.expect_no_multicast();
    }
    if plan.group.inlines_short_requests() {
        replica.inline_short_bodies();
    }
    let mut beginning = None;
    if let Some((origin, file)) = origin.zip(plan.restore.clone()) {
        let inherited = restore::inherit_clients(&origin, plan);
        if disk.as_ref().map_or(Ok(true), |disk| disk.awaits_bootstrap(&origin))? {
            restore::compare(&file, &origin, plan, inherited)?;
            beginning = Some(origin);
        }
    } else if disk.as_ref().is_none_or(|disk| !disk.has_cluster()) {
        beginning = restore::empty_origin(plan, &**make);
        if disk.is_some() {
            // HC11c: an empty directory may be the mount point of a volume that has the data.
            replica.forbid_bootstrap();
            info!(
                "this node has no state, so it waits to join a cluster. If it had data, check that its volume is \
                 mounted. To begin a new cluster, start all members and run `hovercraft-ctl bootstrap`"
            );
        }
    }
    if !plan.access.is_open() {
        replica.set_first_access(plan.access.clone());
    }
    if let Some(origin) = beginning {
        replica.begin_with(origin);
    }
    let both = (&mut replica, &mut application);
    let port = disk.map(|disk| disk.start(plan, both, &**make, now, wake)).transpose()?;
    crate::plan::missing_key::check(plan, &replica)?;
    Ok((replica, application, port))
}
