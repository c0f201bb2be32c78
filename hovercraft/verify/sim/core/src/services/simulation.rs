//! Runs a service through the faults of a seed.
//!
//! A seed draws its cluster and its faults like any other run. All clients have sessions, because only their replies
//! name a log index. The load is lighter and the limits are shorter, so that a run is cheap and still has expiries and
//! snapshots. In some runs a second cluster then bootstraps from a backup of the first, and gets faults too.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use dataplane::sim::Weather;
use hovercraft::limits::Limits;
use hovercraft::replica::Mode;
use r2p2::client::Mode as ClientMode;
use r2p2::service::Service;

use super::recorder::AnyService;
use super::{Ledger, Listeners, Model, Recorder, Services};
use crate::client::Habits;
use crate::cluster::Cluster;
use crate::disk::DiskKnobs;
use crate::faults::{Fault, Plan};
use crate::knobs::{Knobs, short_limits};
use crate::random::Random;
use crate::run::{Outcome, run_plan};
use crate::steps::ms;
use crate::workload::Depth;

/// A service and its model.
#[derive(Clone)]
pub struct Simulation {
    make: Arc<dyn Fn() -> Box<dyn AnyService> + Send + Sync>,
    pub(super) model: Arc<dyn Fn() -> Box<dyn Model> + Send + Sync>,
    /// The text of a machine's settings.
    pub settings: String,
    /// The texts that replace it, by their first version.
    pub later_settings: BTreeMap<u16, String>,
    /// Runs use the machine's versions in this range, and each must accept its settings. With `None`, they use the
    /// newest versions that do.
    pub required_versions: Option<RangeInclusive<u16>>,
    /// Whether a restore skips log indexes, as it does for the service `kv`.
    pub is_renumbered: bool,
    /// Whether runs check the protocol too. Otherwise they are small enough for a build without optimization.
    pub is_thorough: bool,
}

impl Simulation {
    /// Takes the constructors of the service and of its model.
    pub fn new<S: Service + Send + 'static, M: Model + 'static>(
        make: impl Fn() -> S + Send + Sync + 'static,
        model: impl Fn() -> M + Send + Sync + 'static,
    ) -> Self {
        Self {
            make: Arc::new(move || Box::new(make())),
            model: Arc::new(move || Box::new(model())),
            settings: String::new(),
            later_settings: BTreeMap::new(),
            required_versions: None,
            is_renumbered: false,
            is_thorough: false,
        }
    }

    /// The versions of a machine that accept the settings, in ascending order. An ordinary service has version 0.
    ///
    /// # Errors
    ///
    /// The service's reason if no version accepts them, or if a required one does not.
    pub fn versions(&self) -> Result<Vec<u16>, String> {
        let service = (self.make)();
        let Some(machine) = service.machine_info() else {
            return if self.settings.is_empty() && self.later_settings.is_empty() {
                Ok(vec![0])
            } else {
                Err("it has no settings".to_owned())
            };
        };
        let (all, check) =
            (machine.support().versions, |it| machine.check_settings(it, self.settings_of(it)));
        if let Some(version) = self.later_settings.keys().find(|it| !all.contains(it)) {
            return Err(format!("it has the versions {all:?}, but not {version}"));
        }
        if let Some(required) = &self.required_versions {
            let checked = all.filter(|it| required.contains(it)).map(|it| match check(it) {
                // Version 0 has no settings.
                Err(why) if it > 0 => Err(format!("{why} (version {it})")),
                _ => Ok(it),
            });
            return checked.collect();
        }
        // A version counts only if all later ones accept them too, so that every upgrade succeeds.
        let newest = all.clone().rfind(|&it| check(it).is_ok()).unwrap_or(*all.end());
        let mut versions: Vec<_> =
            (*all.start()..=newest).rev().take_while(|&it| check(it).is_ok()).collect();
        versions.reverse();
        check(newest).map(|()| versions)
    }

    pub(super) fn settings_of(&self, version: u16) -> &str {
        self.later_settings.range(..=version).next_back().map_or(&self.settings, |(_, text)| text)
    }

    /// Runs one seed.
    #[must_use]
    pub fn run(&self, seed: u64) -> Outcome {
        let (knobs, plan) = self.draw(seed);
        self.run_plan(&knobs, &plan)
    }

    /// The cluster and the faults of a seed.
    #[must_use]
    pub fn draw(&self, seed: u64) -> (Knobs, Plan) {
        let (mut knobs, mut random) = (Knobs::draw(seed).0, Random::new(seed ^ 0x5E71_1CE5));
        let (sizes, pauses, burst_share): (&[u8], _, _) = match self.is_thorough {
            true => (&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5], [4, 10, 30], 4),
            false => (&[3], [60, 100, 150], 40),
        };
        knobs.nodes = random.one_of(sizes);
        knobs = knobs.with_spares(0);
        knobs.mode = if knobs.mode == Mode::Unreplicated { Mode::Raft } else { knobs.mode };
        knobs.limits = Limits {
            plain_ids_max: knobs.limits.plain_ids_max.min(256),
            sessions_max: knobs.limits.sessions_max.min(64),
            ..short_limits(knobs.limits)
        };
        knobs.room.log_entries = random.one_of(&[128, 128, 1_024]);
        knobs.room.commands_max = random.one_of(&[4, 5, 64, 64]);
        knobs.room.unordered_max = knobs.room.unordered_max.min(128);
        let latency = Duration::from_micros(random.one_of(&[1, 100, 1_000, 8_000]));
        let disk = DiskKnobs { latency, snapshot_after: random.one_of(&[64 << 10, 256 << 10]) };
        knobs.disk = random.chance(50).then_some(disk);
        knobs.clients.truncate(if self.is_thorough { 3 } else { 2 });
        for habits in &mut knobs.clients {
            let (pause, open_max) = (ms(random.one_of(&pauses)), habits.open_max.min(8));
            *habits =
                Habits { mode: ClientMode::Session, same_ids: false, pause, open_max, ..*habits };
        }
        if !self.is_thorough {
            (knobs.key, knobs.closed, knobs.kernel, knobs.switch, knobs.middlebox) =
                (false, false, false, false, None);
            knobs.storm = ms(300) + knobs.storm / 4;
        }
        let mut plan = Plan::draw(&mut random, &knobs, false).with_stops(&knobs).with_disks(&knobs);
        for planned in &mut plan.faults {
            if let Fault::Burst(_, count) = &mut planned.fault {
                *count = count.div_ceil(burst_share);
            }
        }
        (knobs, plan)
    }

    /// Runs a plan of faults, which may be a shorter one than the seed's.
    #[must_use]
    pub fn run_plan(&self, knobs: &Knobs, plan: &Plan) -> Outcome {
        let (mut outcome, first) = run_plan(knobs, plan, self.workload(knobs, plan));

        let restores = outcome.found.is_ok() && Random::new(knobs.seed ^ 0x4E57).chance(25);
        let Some((point, bytes)) = first.backup.filter(|_| restores) else { return outcome };
        // The seed differs, because the cluster's ID follows from it.
        let knobs = Knobs { seed: knobs.seed ^ 1 << 31, storm: knobs.storm / 2, ..knobs.clone() };
        let mut plan = plan.clone();
        plan.faults.retain(|planned| planned.at < knobs.storm);
        let mut restored = self.workload(&knobs, &plan);
        // The protocol's checks keep each log from index 1.
        restored.depth = Depth::Service;
        restored.ledger.inherit(&first.ledger.calls, point.index.to_wire());
        restored.origin = Some((bytes, first.listeners.cursors()));
        restored.old = restored.new;
        restored.releases.fill(restored.new);
        let (second, _) = run_plan(&knobs, &plan, restored);
        outcome.coverage.note("restores");
        outcome.coverage.merge(&second.coverage);
        outcome
            .story
            .push(format!("a new cluster bootstraps from a backup at index {}", point.index));
        outcome.story.extend(second.story);
        Outcome {
            found: second.found,
            trace: outcome.trace ^ second.trace,
            operations: outcome.operations + second.operations,
            virtual_us: outcome.virtual_us + second.virtual_us,
            ..outcome
        }
    }

    /// A cluster in which nothing happens unless its caller does it. Its nodes run the newest version.
    #[must_use]
    pub fn cluster(&self, knobs: Knobs) -> Cluster<Services> {
        let mut workload = self.workload(&knobs, &Plan::default());
        workload.releases.fill(workload.new);
        Cluster::with_workload(
            knobs,
            Weather::CALM,
            Services { next_at: Duration::MAX, ..workload },
        )
    }

    /// # Panics
    ///
    /// If [`Self::versions`] fails.
    pub(super) fn workload(&self, knobs: &Knobs, plan: &Plan) -> Services {
        let mut random = Random::new(knobs.seed ^ 0x71C4);
        let versions =
            self.versions().unwrap_or_else(|why| panic!("the service rejects its settings: {why}"));
        let (old, new) = (random.one_of(&versions), versions[versions.len() - 1]);
        let changed = plan.faults.iter().filter_map(|it| match it.fault {
            Fault::Clock(_, rate) => Some(rate),
            _ => None,
        });
        let fastest_clock = changed
            .chain(knobs.clock_rates.iter().copied())
            .fold(crate::clock::TRUE_RATE, u64::max);
        Services {
            simulation: self.clone(),
            depth: match self.is_thorough {
                true if random.chance(10) => Depth::Damage,
                true => Depth::Protocol,
                false => Depth::Service,
            },
            ledger: Ledger::new(self, knobs, fastest_clock),
            releases: (0..knobs.nodes).map(|_| random.one_of(&[old, old, new])).collect(),
            old,
            new,
            proposed: 0,
            finishes: false,
            listeners: Listeners::new(knobs.seed, if self.is_thorough { 5 } else { 2 }),
            observer: None,
            next_at: Duration::ZERO,
            random,
            backup: None,
            origin: None,
            faulty: None,
        }
    }

    pub(super) fn instance(&self, release: u16) -> Recorder {
        Recorder::new((self.make)(), release)
    }

    /// The longest time between two turns of the operator, the observer and the listeners.
    pub(super) fn turn_max(&self) -> Duration {
        ms(if self.is_thorough { 30 } else { 60 })
    }
}
