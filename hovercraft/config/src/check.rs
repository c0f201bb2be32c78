//! Validates a [`File`] and converts it to a [`Cluster`]. Fields are checked in the order of the file.
//!
//! The first error is returned. An error in an omitted field is reported at the position of its parent.

use core::net::SocketAddr;
use core::ops::RangeInclusive;
use core::time::Duration;
use std::path::Path;

use hovercraft_types::limits::Limits;
use hovercraft_types::{SETTINGS_MAX, VOTERS_MAX};

use crate::bounds::{Check, PLAIN, Remedies, limit_problem};
use crate::cluster::{Cluster, Group, Middlebox, Mode, NodeConfig, Resources, Threads, Timing};
use crate::error::{Bound, ConfigError, Problem, Warning};
use crate::file::{File, GroupFile};
use crate::keywords::{FAMILIES, HOVERCRAFT_PLUS_PLUS, IDLES, MODES, REPLIERS, ROUTINGS, THREADS};
use crate::position::Positions;
use crate::quantity::{Quantity, Size, Span};
use crate::settings::{LimitSettings, MiddleboxSettings, ResourceSettings, TimingSettings};
use crate::storage::Storage;

/// The upper bound of memory sizes.
const TIB: u64 = 1 << 40;

/// The size of a socket buffer: 64 KiB to 1 GiB.
const BUFFER: RangeInclusive<u64> = 1 << 16..=1 << 30;

/// Zero disables the wait.
const STOP_WAIT: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(3_600);

const PATH_MTU: RangeInclusive<u64> = 576..=65_535;
const PATH_MTU_REMEDIES: Remedies =
    ["every IPv4 network supports that size", "that is the largest IPv4 packet"];

/// The highest core number.
const CORE_MAX: u64 = 1_023;

/// Checks a whole file.
pub(crate) fn cluster(
    file: &Path,
    positions: &Positions,
    settings: File,
) -> Result<Cluster, ConfigError> {
    let check = Check { file, positions };
    let omissions = check.omissions(&settings)?;
    let File { name, key_file, groups, fabric, .. } = settings;
    check.label("name", &name)?;
    let mut warnings = Vec::new();
    if key_file.as_deref() == Some("") {
        let remedy = "specify a file, or replace the field with `authentication: off`";
        return Err(check.error("key_file", Problem::Missing { remedy }));
    }
    if groups.is_empty() {
        let remedy = "add at least one group with its members";
        return Err(check.error("groups", Problem::Missing { remedy }));
    }
    let mut taken = Taken::default();
    let mut checked = Vec::with_capacity(groups.len());
    for (place, group) in groups.into_iter().enumerate() {
        let (base, written) = (format!("groups[{place}]"), group.members.clone());
        let group = check.group(&base, group, &mut taken)?;
        check.families(&base, &group, &written)?;
        check.kernel(place, &group, key_file.is_some())?;
        let members = group.members.len();
        if group.mode != Mode::Unreplicated && members.is_multiple_of(2) {
            warnings.push(Warning::EvenMembers { group: group.name.clone(), members });
        }
        if group.mode != Mode::Unreplicated && members > usize::from(VOTERS_MAX) {
            warnings.push(Warning::ManyMembers { group: group.name.clone(), members });
        }
        checked.push(group);
    }
    let fabric = check.fabric(fabric.as_ref(), key_file.as_deref(), &checked)?;
    let (file, groups, names, clients) = (file.to_owned(), checked, Vec::new(), None);
    let mut cluster = Cluster {
        file,
        name,
        key_file,
        clients,
        encryption: crate::Encryption::Off,
        admin_tls: None,
        own_key: None,
        groups,
        fabric,
        names,
        warnings,
        omissions,
    };
    let key_path = cluster.key_path();
    for server in cluster.groups.iter_mut().filter_map(|group| group.server.as_mut()) {
        server.cluster_key_file.clone_from(&key_path);
    }
    Ok(cluster)
}

/// Values that must be unique in the file, each with the field of its first occurrence.
#[derive(Default)]
pub(crate) struct Taken {
    names: Vec<(String, String)>,
    pub(crate) data: Vec<(SocketAddr, String)>,
    pub(crate) admin: Vec<(SocketAddr, String)>,
    pub(crate) directories: Vec<(String, String)>,
}

impl Check<'_> {
    fn group(
        &self,
        base: &str,
        settings: GroupFile,
        taken: &mut Taken,
    ) -> Result<Group, ConfigError> {
        let name = settings.name.clone();
        self.label(&format!("{base}.name"), &name)?;
        let remedy = "give each group a unique name";
        self.differs(&format!("{base}.name"), name.clone(), &mut taken.names, remedy)?;
        let aggregated = settings.mode.0.eq_ignore_ascii_case(HOVERCRAFT_PLUS_PLUS);
        let mode = match aggregated {
            true => Mode::Hovercraft,
            false => self.choice(&format!("{base}.mode"), &settings.mode, &MODES)?,
        };
        let (multicast, fan_out) = self.fan_out(base, mode, &settings, taken)?;
        let second = settings.secondary_multicast.as_deref();
        let secondary_multicast =
            self.multicast(&format!("{base}.secondary_multicast"), second, taken)?;
        let family = settings
            .address_family
            .as_ref()
            .map(|it| self.choice(&format!("{base}.address_family"), it, &FAMILIES));
        let mtu = self.count(&format!("{base}.mtu"), settings.mtu, PATH_MTU, PATH_MTU_REMEDIES)?;
        let middlebox = self.middlebox(base, mode, settings.middlebox.as_ref())?;
        let used = aggregated || middlebox.is_some();
        let switches = self.switches(base, used, &settings.switches, taken)?;
        self.label(&format!("{base}.service"), &settings.service.0)?;
        let text = self.service_settings(base, settings.settings.as_deref())?;
        self.nothing_hidden(base, &settings)?;
        let server = self.server(base, &settings)?;
        let redis_program = self.redis_program(base, &settings)?;
        let replier = self.choice(&format!("{base}.replier"), &settings.replier, &REPLIERS)?;
        let limits = self.limits(&format!("{base}.limits"), &settings.limits)?;
        let resources =
            self.resources(&format!("{base}.resources"), &settings.resources, &limits)?;
        // HC4 and HC12: a replier's backlog must fit into the log without using the reserve.
        let capacity = (resources.log_entries - resources.log_reserve) as u64;
        let remedies = ["raise it", "lower it, or raise resources.log_entries"];
        let bounds = 1..=capacity.min(65_536);
        // The default shrinks to fit a small log.
        let is_default = settings.bound == GroupFile::default().bound;
        let wanted = if is_default { settings.bound.min(capacity) } else { settings.bound };
        let bound = self.count(&format!("{base}.bound"), wanted, bounds, remedies)?;
        let alone = mode == Mode::Unreplicated && middlebox.is_none();
        let (threads, threads_chosen) = self.threads(base, &settings)?;
        let (durability, storage) = self.storage(base, mode, &settings, taken)?;
        let (members, secondaries) = self.members(base, alone, &settings.members, taken)?;
        let timing = self.timing(&format!("{base}.timing"), &settings.timing)?;
        let node = self.node(base, &settings, (resources, storage), (threads, threads_chosen))?;
        Ok(Group {
            name,
            mode,
            multicast,
            fan_out,
            mtu,
            switches,
            aggregated,
            middlebox,
            service: settings.service.0,
            settings: server.as_ref().map(crate::Server::to_settings).or(text),
            server,
            redis_program,
            redis_password_file: settings.redis.and_then(|redis| redis.password_file),
            replier,
            bound,
            members,
            secondaries,
            secondary_multicast,
            address_family: family.transpose()?.flatten(),
            limits,
            timing,
            durability,
            node,
        })
    }

    fn node(
        &self,
        base: &str,
        settings: &GroupFile,
        (resources, storage): (Resources, Storage),
        (threads, threads_chosen): (Threads, bool),
    ) -> Result<NodeConfig, ConfigError> {
        let idle = self.choice(&format!("{base}.idle"), &settings.idle, &IDLES)?;
        let cores = self.cores(&format!("{base}.cores"), threads, settings.cores.clone())?;
        let subnets = self.written_subnets(base, settings)?;
        let dpdk = self.dpdk(&format!("{base}.dpdk"), &settings.dpdk, subnets.group)?;
        let nic = self.nic(base, &settings.dpdk, settings.xdp.as_ref(), subnets.group)?;
        let events = format!("{base}.trace.events");
        let trace_events = self.count(&events, settings.trace.events, 0..=1 << 20, PLAIN)?;
        let stop_wait = format!("{base}.stop_wait");
        let stop_wait = self.time(&stop_wait, settings.stop_wait, STOP_WAIT, PLAIN)?;
        Ok(NodeConfig {
            resources,
            threads,
            threads_chosen,
            idle,
            cores,
            dpdk,
            subnets,
            nic,
            audit: settings.audit,
            kernel_quorum: settings.kernel_quorum,
            fast_ack: settings.fast_ack,
            trace_events,
            stop_wait,
            storage,
        })
    }

    /// Line ends are normalized, so that a file means the same on every machine.
    fn service_settings(
        &self,
        base: &str,
        text: Option<&str>,
    ) -> Result<Option<String>, ConfigError> {
        let Some(text) = text.map(|text| text.replace("\r\n", "\n")) else { return Ok(None) };
        let (len, bounds) = (Size(text.len() as u64), 0..=SETTINGS_MAX as u64);
        let remedies = ["", "shorten the text, or send large data to the service in requests"];
        self.bytes::<usize>(&format!("{base}.settings"), len, bounds, remedies).map(|_| Some(text))
    }

    fn switches(
        &self,
        base: &str,
        used: bool,
        settings: &[String],
        taken: &mut Taken,
    ) -> Result<Vec<SocketAddr>, ConfigError> {
        let field = &format!("{base}.switches");
        if used && settings.is_empty() {
            let remedy = "mode \"hovercraft++\" and a middlebox need at least one switch, like [\"10.71.0.9:8000\"]";
            return Err(self.error(field, Problem::Missing { remedy }));
        }
        let mut switches = Vec::with_capacity(settings.len());
        for (place, text) in settings.iter().enumerate() {
            let field = &format!("{field}[{place}]");
            let found = self.host(field, text, &mut taken.data)?;
            if !used {
                let remedy = "only mode \"hovercraft++\" and a middlebox use switches; enable one of them, or remove `switches`";
                return Err(self.error(field, Problem::Address { found, remedy }));
            }
            switches.push(found);
        }
        Ok(switches)
    }

    fn middlebox(
        &self,
        base: &str,
        mode: Mode,
        settings: Option<&MiddleboxSettings>,
    ) -> Result<Option<Middlebox>, ConfigError> {
        let Some(settings) = settings else { return Ok(None) };
        let field = |name| format!("{base}.middlebox.{name}");
        if mode == Mode::Raft {
            let found = "a middlebox in mode raft".to_owned();
            let remedy =
                "the leader limits admission with resources.in_system_max; remove the middlebox";
            return Err(
                self.error(&format!("{base}.middlebox"), Problem::NotServed { found, remedy })
            );
        }
        let ms = Duration::from_millis;
        Ok(Some(Middlebox {
            limit: self.count(&field("limit"), settings.limit, 1..=1 << 20, PLAIN)?,
            resync: self.time(&field("resync"), settings.resync, ms(1)..=ms(1_000), PLAIN)?,
            routing: self.choice(&field("routing"), &settings.routing, &ROUTINGS)?,
            slots: self.count(&field("slots"), settings.slots, 1..=1_024, PLAIN)?,
        }))
    }

    fn limits(&self, base: &str, settings: &LimitSettings) -> Result<Limits, ConfigError> {
        let all = 0..=u64::from(u32::MAX);
        let count = |name, value| self.count(&format!("{base}.{name}"), value, all.clone(), PLAIN);
        let bytes = |name, size| self.bytes(&format!("{base}.{name}"), size, all.clone(), PLAIN);
        let limits = Limits {
            unordered_expiry: settings.unordered_expiry.0,
            packet_life: settings.packet_life.0,
            answer_ttl: settings.answer_ttl.0,
            plain_window: settings.plain_window.0,
            copies_within: self.copies_within(base, settings),
            session_expiry: settings.session_expiry.0,
            plain_ids_max: count("plain_ids_max", settings.plain_ids_max)?,
            sessions_max: count("sessions_max", settings.sessions_max)?,
            session_window: count("session_window", settings.session_window)?,
            reply_keep_max: bytes("reply_keep_max", settings.reply_keep_max)?,
            request_max: bytes("request_max", settings.request_max)?,
            reply_max: bytes("reply_max", settings.reply_max)?,
            replies_bytes_max: settings.replies_bytes_max.0,
        };
        limits.check().map_err(|error| {
            // Some bounds involve two fields. The error points at the first.
            let first = error.field.split(' ').next().unwrap_or_default();
            let position = self.positions.find(&format!("{base}.{first}"));
            let field = format!("{base}.{}", error.field);
            let wrong = self.error(&field, limit_problem(&error, &limits));
            ConfigError { position: Some(position), ..wrong }
        })?;
        Ok(limits)
    }

    /// A file that sets `plain_window` is assumed to have sessionless clients that retry (HC7c).
    fn copies_within(&self, base: &str, settings: &LimitSettings) -> Duration {
        let written = |name| self.positions.has(&format!("{base}.{name}"));
        match (written("copies_within"), written("plain_window")) {
            (true, _) => settings.copies_within.0,
            (false, true) => Duration::ZERO,
            (false, false) => settings.copies_within.0.min(settings.packet_life.0),
        }
    }

    fn timing(&self, base: &str, settings: &TimingSettings) -> Result<Timing, ConfigError> {
        let ms = Duration::from_millis;
        let (field, longest) = (|name| format!("{base}.{name}"), ms(60_000));
        let heartbeat =
            self.time(&field("heartbeat"), settings.heartbeat, ms(1)..=ms(10_000), PLAIN)?;
        let remedies = ["raise it to three heartbeats, or lower heartbeat", "lower it"];
        let bounds = heartbeat * 3..=longest;
        let election_min =
            self.time(&field("election_min"), settings.election_min, bounds, remedies)?;
        let remedies =
            ["raise it to 1.25 times election_min, so that timeouts can be randomized", "lower it"];
        let bounds = election_min + election_min / 4..=2 * longest;
        let election_max =
            self.time(&field("election_max"), settings.election_max, bounds, remedies)?;
        Ok(Timing { heartbeat, election_min, election_max })
    }

    fn resources(
        &self,
        base: &str,
        settings: &ResourceSettings,
        limits: &Limits,
    ) -> Result<Resources, ConfigError> {
        let count = |name: &str, value: u64, bounds: RangeInclusive<u64>, remedies: Remedies| {
            self.count::<usize>(&format!("{base}.{name}"), value, bounds, remedies)
        };
        let bytes = |name: &str, size: Size, bounds: RangeInclusive<u64>, remedies: Remedies| {
            self.bytes::<usize>(&format!("{base}.{name}"), size, bounds, remedies)
        };
        let (body, reply) = (u64::from(limits.request_max), u64::from(limits.reply_max));
        let log_entries = count("log_entries", settings.log_entries, 1_024..=1 << 24, PLAIN)?;
        let remedies = ["raise it", "lower it, or raise log_entries to twice this value"];
        let half = log_entries as u64 / 2;
        let log_reserve = count("log_reserve", settings.log_reserve, 16..=half, remedies)?;
        let capacity = (log_entries - log_reserve) as u64;
        let capacity_remedies = ["raise it", "lower it, or raise log_entries"];
        let longest = limits.unordered_expiry;
        let ttl = format!("{base}.reassembly_ttl");
        let reassembly_ttl = self.time(
            &ttl,
            if self.positions.has(&ttl) { settings.reassembly_ttl } else { Span(longest) },
            Duration::from_millis(1)..=longest,
            ["raise it", "lower it to limits.unordered_expiry"],
        )?;
        let body_remedies = ["raise it, or lower limits.request_max", "lower it"];
        let in_system = settings.in_system_max;
        let (kept, reply_remedies) =
            (settings.kept_replies_bytes, ["raise it, or lower limits.reply_max", "lower it"]);
        Ok(Resources {
            log_entries,
            log_reserve,
            body_bytes: bytes("body_bytes", settings.body_bytes, 2 * body..=TIB, body_remedies)?,
            unordered_max: count("unordered_max", settings.unordered_max, 1..=1 << 20, PLAIN)?,
            unordered_bytes: bytes(
                "unordered_bytes",
                settings.unordered_bytes,
                body..=TIB,
                body_remedies,
            )?,
            in_system_max: count("in_system_max", in_system, 1..=capacity, capacity_remedies)?,
            parked_max: count("parked_max", settings.parked_max, 1..=65_536, PLAIN)?,
            reassembly_ttl,
            reassembly_max: count("reassembly_max", settings.reassembly_max, 1..=1 << 20, PLAIN)?,
            reassembly_bytes: bytes(
                "reassembly_bytes",
                settings.reassembly_bytes,
                body..=TIB,
                body_remedies,
            )?,
            kept_replies_bytes: bytes("kept_replies_bytes", kept, reply..=TIB, reply_remedies)?,
            receive_buffer: bytes("receive_buffer", settings.receive_buffer, BUFFER, PLAIN)?,
            send_buffer: bytes("send_buffer", settings.send_buffer, BUFFER, PLAIN)?,
        })
    }

    /// Returns the thread layout, and whether the file sets it explicitly.
    fn threads(&self, base: &str, settings: &GroupFile) -> Result<(Threads, bool), ConfigError> {
        let chosen = self.choice(&format!("{base}.threads"), &settings.threads, &THREADS)?;
        let two = settings.cores.as_ref().is_some_and(|cores| cores.len() == 2);
        let automatic = if two { Threads::Split } else { Threads::Inline };
        Ok((chosen.unwrap_or(automatic), chosen.is_some()))
    }

    fn cores(
        &self,
        field: &str,
        threads: Threads,
        cores: Option<Vec<u64>>,
    ) -> Result<Vec<usize>, ConfigError> {
        let Some(cores) = cores else { return Ok(Vec::new()) };
        let (wanted, remedy) = match threads {
            Threads::Split => (2, "`threads: split` runs two threads, so list two cores"),
            Threads::Inline => (1, "`threads: inline` runs one thread, so list one core"),
        };
        if cores.len() != wanted {
            let found = Quantity::Count(cores.len() as u64);
            let bound = Bound::Exactly(Quantity::Count(wanted as u64));
            return Err(self.error(field, Problem::Bound { found, bound, remedy }));
        }
        let mut checked = Vec::new();
        for (place, &core) in cores.iter().enumerate() {
            checked.push(self.count(&format!("{field}[{place}]"), core, 0..=CORE_MAX, PLAIN)?);
        }
        Ok(checked)
    }
}
