//! One machine: both halves of a node, its clock, and how it stands.

use core::time::Duration;
use std::collections::VecDeque;

use dataplane::sim::EndpointId;
use hovercraft::access::Signer;
use hovercraft::application::{Application, ApplicationSettings};
use hovercraft::audit::AuditEntry;
use hovercraft::command::Command;
use hovercraft::replica::Settings;
use hovercraft::store::StoreSettings;
use hovercraft::wire::{ClusterKeys, GroupConfig, MacKey, MemberAddress, WrappedHashKey};
use r2p2::service::Service;
use raft_core::ids::{Incarnation, Member, NodeId};

pub use crate::applications::SlowReads;
use crate::beside::Beside;
use crate::clock::Clock;
use crate::cluster::address;
use crate::courier::Courier;
use crate::disk::Disk;
use crate::kernel::Kernel;
use crate::knobs::Knobs;
use crate::switch;
use crate::workload::{Depth, Workload};

/// Key with which every cluster that has one is born.
pub const CLUSTER_KEY: [u8; 32] = [7; 32];
/// Shortest and longest election timeout.
pub const ELECTION_TIMEOUT: (Duration, Duration) =
    (Duration::from_millis(150), Duration::from_millis(300));

/// A driver's loop waits no longer for packets.
pub(crate) const LOOKS_EVERY: Duration = Duration::from_millis(10);

/// One node.
pub struct Node<W: Workload> {
    /// Its number.
    pub id: NodeId,
    /// Where it is on the network.
    pub endpoint: EndpointId,
    /// The network half.
    pub replica: Beside,
    /// The application half.
    pub application: Application<W::Service>,
    pub(crate) signer: Signer,
    pub(crate) commands: VecDeque<Command>,
    /// Its snapshots.
    pub(crate) courier: Courier<W>,
    /// What the workload keeps in its memory.
    pub(crate) local: W::Local,
    /// What survives it; none in memory mode.
    pub disk: Option<Disk>,
    /// What it takes for the time.
    pub clock: Clock,
    /// Key of the messages that it sends to other nodes.
    pub mac: Option<MacKey>,
    /// It stands still as a whole until then.
    pub paused_until: Duration,
    /// Its application half does.
    pub application_paused_until: Duration,
    /// When its application half last had a turn.
    pub(crate) application_ran_at: Duration,
    /// Its application half stands still until then, from the next write on that it is given. A hang in a read
    /// costs that read (HC5a), and is the subject of `slow_reads`.
    pub hangs_until: Option<Duration>,
    /// The reads that keep its service busy.
    pub slow_reads: Option<SlowReads>,
    pub(crate) application_due: Option<Duration>,
    /// What the application half has last reported to the output scheduler.
    pub(crate) link_bytes: u64,
    pub(crate) application_delay: Duration,
    /// How long its service is busy with each request. Usually that takes no time.
    pub service_time: Duration,
    /// It has to end its burst.
    pub touched: bool,
    /// When it last looked for packets.
    pub(crate) looked: Duration,
    /// Not crashed.
    pub alive: bool,
    /// Lives before this one.
    pub lives: u64,
    /// What lives before this one decided.
    pub past_audits: Vec<Vec<AuditEntry>>,
}

impl<W: Workload> Node<W> {
    /// A fresh life, number `lives` from 0, at cluster time `now`.
    #[must_use]
    pub fn new(
        id: NodeId,
        endpoint: EndpointId,
        knobs: &Knobs,
        lives: u64,
        epoch: Duration,
        now: Duration,
    ) -> Self
    where
        W: Default,
    {
        Self::with_disk(
            (id, endpoint),
            (None, switch::keys(knobs)),
            (knobs, &W::default()),
            lives,
            epoch,
            now,
        )
    }

    /// The same, or the life that `disk` remembers.
    pub(crate) fn with_disk(
        (id, endpoint): (NodeId, EndpointId),
        (disk, keys): (Option<Disk>, Option<ClusterKeys>),
        (knobs, workload): (&Knobs, &W),
        lives: u64,
        epoch: Duration,
        now: Duration,
    ) -> Self {
        let clock = Clock::new(now, epoch, knobs.clock_rates[usize::from(id.number() - 1)]);
        let mut settings = Settings { keys, ..settings(id, knobs, lives) };
        let mut disk = disk.or_else(|| Some(Disk::new(knobs.disk?, settings.seed)));
        let fresh = Member { id, incarnation: settings.incarnation };
        let opened = disk.as_mut().map(|disk| disk.open(fresh, workload.depth()));
        if let Some(opened) = &opened {
            settings.incarnation = opened.survey.identity.incarnation;
        }
        let halves =
            Self::around(workload.service(id), settings, (knobs, workload), endpoint, (clock, now));
        let mut node = Self { disk, lives, ..halves };
        workload
            .prepare(&mut node, opened.as_ref().is_none_or(|it| it.survey.membership.is_none()));
        if let Some(opened) = opened {
            node.go_on_from(opened, node.clock.own(now), knobs.seed, workload);
        }
        node
    }

    /// Both halves around a service, before any input and without a disk.
    pub(crate) fn around(
        service: W::Service,
        settings: Settings,
        (knobs, workload): (&Knobs, &W),
        endpoint: EndpointId,
        (clock, now): (Clock, Duration),
    ) -> Self {
        let (id, own) = (settings.me, clock.own(now));
        let mac = settings.keys.as_ref().and_then(ClusterKeys::sending_key);
        let settings = (settings, application_settings(knobs));
        let (replica, application) = halves(service, settings, knobs, workload.depth(), own);
        Self {
            id,
            endpoint,
            replica,
            application,
            signer: Signer::default(),
            commands: VecDeque::new(),
            courier: Courier::default(),
            local: W::Local::default(),
            disk: None,
            clock,
            mac,
            paused_until: Duration::ZERO,
            application_paused_until: Duration::ZERO,
            application_ran_at: now,
            hangs_until: None,
            slow_reads: None,
            application_due: None,
            link_bytes: 0,
            service_time: Duration::ZERO,
            application_delay: knobs.application_delays[usize::from(id.number() - 1)],
            touched: true,
            looked: now,
            alive: true,
            lives: 0,
            past_audits: Vec::new(),
        }
    }

    /// Reports the application half's progress to the network half.
    pub(crate) fn complete(&mut self, own: Duration) {
        if let Some(status) = self.application.poll_machine_status() {
            self.replica.set_machine_status(status);
        }
        self.replica.completed(own, self.application.take_completion());
    }

    /// Which life it is.
    #[must_use]
    pub fn life(&self) -> Member {
        let incarnation = Incarnation::from_wire(self.replica.status().incarnation);
        Member { id: self.id, incarnation }
    }

    /// When it last looked for packets: now and then also when nothing happens, unless it stands still.
    pub(crate) fn looked_last(&self, now: Duration) -> Duration {
        let stood_still = self.paused_until > self.looked;
        if stood_still { self.looked } else { self.looked.max(now.saturating_sub(LOOKS_EVERY)) }
    }

    /// Cluster time at which it next has something to do.
    pub(crate) fn next_event(&self) -> Duration {
        if !self.alive {
            return Duration::MAX;
        }
        let mut next = self.clock.when(self.replica.deadline()).min(self.courier.next_event());
        let long = self.application.deadline().map(|at| self.clock.when(at));
        next = next.min(self.disk.as_ref().map_or(Duration::MAX, Disk::next_event));
        let command = match self.application.waits_for_link() {
            true => (self.replica.link_limit() > self.link_bytes).then_some(Duration::ZERO),
            false => self.application_due,
        };
        for due in command.into_iter().chain(long) {
            next = next.min(due.max(self.application_paused_until));
        }
        next.max(self.paused_until)
    }

    /// Its memory is gone.
    pub(crate) fn die(&mut self, loses_power: Option<bool>) {
        self.alive = false;
        self.past_audits.push(self.replica.audit().iter().copied().collect());
        self.commands.clear();
        self.courier = Courier::default();
        if let Some(disk) = &mut self.disk {
            disk.end(loses_power);
        }
    }
}

/// Both halves of a node around any service, before any input. `now` is the node's own time.
///
/// [`Node`] adds what the fault simulator needs to them, and the timed cluster of `hovercraft-sim` adds their costs.
#[doc(hidden)]
#[must_use]
pub fn halves<S: Service + 'static>(
    service: S,
    (settings, application): (Settings, ApplicationSettings),
    knobs: &Knobs,
    depth: Depth,
    now: Duration,
) -> (Beside, Application<S>) {
    let id = settings.me;
    let mut replica = Beside::new(settings, now);
    replica.kernel = knobs.kernel.then(|| Kernel::new(knobs.seed ^ u64::from(id.number()) << 48));
    let mut application = Application::new(service, application);
    if crate::without_multicast::applies(knobs, depth) {
        replica.inline_short_bodies();
    }
    if knobs.closed {
        replica.set_first_access(crate::access::first_list());
    }
    if knobs.middlebox.is_some() {
        replica.set_middleboxes(&[switch::address()], switch::RESYNC);
        application.set_middleboxes(vec![switch::address()]);
    }
    (replica, application)
}

/// The settings of an application half.
#[must_use]
pub fn application_settings(knobs: &Knobs) -> ApplicationSettings {
    ApplicationSettings {
        answer_ttl: knobs.limits.answer_ttl,
        long_answer_bytes: 4 << 20,
        reply_max: knobs.limits.reply_max,
        seed: knobs.seed,
    }
}

/// The settings of a network half, after `lives` earlier starts.
#[must_use]
pub fn settings(me: NodeId, knobs: &Knobs, lives: u64) -> Settings {
    let room = &knobs.room;
    let timing = raft_core::config::Settings {
        heartbeat_interval: Duration::from_millis(40),
        election_timeout_min: ELECTION_TIMEOUT.0,
        election_timeout_max: ELECTION_TIMEOUT.1,
        log_capacity: room.log_entries,
        log_reserve: 64,
        append_bytes: 1_300,
        append_entries_max: room.append_entries_max,
        inflight_max: room.inflight_max,
    };
    // A spare's file lists it, too, and the spares before it: a leader may be among them.
    let members = (1..=knobs.nodes.max(me.number())).map(|id| MemberAddress {
        id: NodeId::new(id).expect("from 1 on"),
        data: address(id),
        admin: core::net::SocketAddr::from(([10, 0, 1, id], 9_000)),
    });
    let id = u64::from(me.number());
    Settings {
        me,
        incarnation: Incarnation::from_wire(1 + (lives << 20) + (knobs.seed << 32) + id),
        mode: knobs.mode,
        group: GroupConfig {
            limits: knobs.limits,
            addresses: members.collect(),
            name: "sim".into(),
            wrapped_hash_key: WrappedHashKey::default(),
        },
        keys: switch::keys(knobs),
        aggregators: knobs.switch.then(switch::address).into_iter().collect(),
        replier: knobs.replier,
        bound: knobs.bound,
        raft: timing.try_into().expect("timing that holds together"),
        election_timeout_max: ELECTION_TIMEOUT.1,
        log_entries: room.log_entries,
        store: StoreSettings {
            bodies_max: room.log_entries + room.unordered_max,
            unordered_max: room.unordered_max,
            unordered_bytes: 16 << 20,
        },
        body_bytes: 64 << 20,
        in_system_max: room.in_system_max,
        parked_max: room.parked_max,
        wants_max: room.wants_max,
        reassembly_max: room.reassembly_max,
        reassembly_bytes: 16 << 20,
        reassembly_ttl: Duration::from_millis(5),
        commands_max: room.commands_max,
        audit_max: 1 << 20,
        seed: knobs.seed ^ id << 48 ^ lives << 40,
    }
}
