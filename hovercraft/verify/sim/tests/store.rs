//! Each check of the store's simulation finds a store that breaks its rule. `sim run --service store` runs the real one.

use core::ops::RangeInclusive;

use hovercraft_machine::{Env, Machine, Runtime};
use hovercraft_sim::store::{CAPACITY, simulation, simulation_of};
use kv::{Command, CommandResponse, Request, Store, WATCH_STREAM};
use r2p2::service::{ChangesState, Outcome, Reply, RestoreError, Snapshot};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Defect {
    /// A waiter is told that it holds the lock.
    EveryWaiterHolds,
    /// The next holder gets a lower token.
    TokensFall,
    /// A keep-alive does not move the deadline.
    KeepAliveIgnored,
    /// A transaction that fails leaves a key behind.
    HalfTransaction,
    /// A transaction's watch events are followed by one too many.
    ExtraEvent,
    /// A read does not see the last write.
    StaleRead,
    /// A restore loses a store that has one key.
    RestoreLosesKey,
}

struct Defective {
    store: Store,
    /// The store before the last write.
    before: Store,
    defect: Defect,
}

impl Machine for Defective {
    type Settings = ();
    const VERSIONS: RangeInclusive<u16> = 2..=2;
    const TRACKS_CLIENTS_FROM: Option<u16> = None;

    fn execute(&mut self, env: &mut Env, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let (command, mut bytes) = (Command::parse(request), Vec::new());
        let deadline = match command {
            Ok(Command::LeaseKeepAlive { lease }) => env.timer(lease).map(|due_us| (lease, due_us)),
            _ => None,
        };
        self.before = self.store.clone();
        let outcome = self.store.execute(env, request, &mut Reply::new(&mut bytes, reply.room()));
        match (self.defect, command, CommandResponse::parse(&bytes)) {
            (Defect::EveryWaiterHolds, _, Ok(CommandResponse::Lock { .. })) => bytes[9] = 1,
            (Defect::TokensFall, _, Ok(CommandResponse::Lock { token, .. }))
                if token == env.index() && token > 60 =>
            {
                bytes[1..9].copy_from_slice(&1_u64.to_be_bytes());
            }
            (Defect::KeepAliveIgnored, ..) => {
                deadline.into_iter().for_each(|(id, due_us)| env.set_timer(id, due_us).unwrap())
            }
            (Defect::HalfTransaction, Ok(Command::Txn(_)), Ok(CommandResponse::Failed(_))) => {
                let mut put = Vec::new();
                Request::Put { key: b"a", value: b"half" }.encode(&mut put).unwrap();
                self.store.execute(&mut env.clone(), &put, &mut Reply::new(&mut Vec::new(), 64));
            }
            (Defect::ExtraEvent, Ok(Command::Txn(_)), _) => _ = env.emit(WATCH_STREAM, b"a", &[2]),
            _ => {}
        }
        reply.write(&bytes);
        outcome
    }

    fn query(
        &self,
        env: &Env,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        if self.defect == Defect::StaleRead { &self.before } else { &self.store }
            .query(env, request, reply)
    }

    fn on_timer(&mut self, env: &mut Env, id: u64) {
        self.store.on_timer(env, id);
    }

    fn on_configure(&mut self, env: &mut Env, previous_version: u16) {
        self.store.on_configure(env, previous_version);
    }

    fn snapshot(&self, version: u16) -> Box<dyn Snapshot> {
        self.store.snapshot(version)
    }

    fn restore(&mut self, version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.store.restore(version, snapshot)?;
        self.before = self.store.clone();
        if self.defect == Defect::RestoreLosesKey && self.store.len() == 1 {
            self.store = Store::new(CAPACITY);
        }
        Ok(())
    }
}

#[test]
fn each_rule_finds_a_store_that_breaks_it() {
    for (defect, rule) in [
        (Defect::EveryWaiterHolds, "mutual exclusion"),
        (Defect::TokensFall, "fencing tokens"),
        (Defect::KeepAliveIgnored, "lease duration"),
        (Defect::HalfTransaction, "replies"),
        (Defect::ExtraEvent, "events"),
        (Defect::StaleRead, "replies"),
        (Defect::RestoreLosesKey, "state machine safety"),
        (Defect::RestoreLosesKey, "observer"),
    ] {
        let store = || Store::new(CAPACITY);
        let simulation = simulation_of(move || {
            Runtime::new(Defective { store: store(), before: store(), defect })
        });
        let mut found = (0..60).filter_map(|seed| simulation.run(seed).found.err());
        assert!(
            found.any(|violation| violation.rule == rule),
            "{defect:?} does not break {rule:?}"
        );
    }
}

/// A run that is not thorough leaves out the protocol's own checks, which would find these bugs first.
#[cfg(feature = "planted")]
#[test]
fn the_checks_of_clients_and_leases_find_bugs_of_the_protocol() {
    use planted::Plant;

    let mut simulation = simulation();
    simulation.is_thorough = false;
    for (bug, text) in [
        (Plant::Hc7eStamp, "of the fastest clock"),
        (Plant::R32, "was executed more often than it was submitted"),
        (Plant::H13, "has executed the read"),
    ] {
        let mut found =
            (0..1_000).filter_map(|seed| bug.during(|| simulation.run(seed).found.err()));
        assert!(found.any(|violation| violation.text.contains(text)), "{bug:?} is not found");
    }
}

#[test]
fn a_seed_decides_everything() {
    for seed in 0..8 {
        let [first, again] = [(); 2].map(|()| simulation().run(seed));
        assert_eq!(
            (first.found, first.trace, first.story),
            (Ok(()), again.trace, again.story),
            "seed {seed}"
        );
    }
}

/// In these runs a follower needs a snapshot that no reachable node can give, a stuck leader's followers
/// receive only short bodies or yield to an unreachable one, a client retries too rarely for a detour, a follower has
/// lost its leader after a hint, leadership could go to a full disk, a follower waits for a snapshot from unreachable
/// nodes, a client's retries go to unreachable ones, a detour's only replier has a service that hangs, or a
/// dead incarnation could replace a learner.
#[test]
fn hc27_seeds_with_rare_stalls_pass() {
    for seed in [
        429,
        5_000_022,
        5_003_092,
        5_005_740,
        5_008_349,
        7_001_659,
        7_003_661,
        7_004_029,
        7_004_822,
        8_003_243,
        8_008_748,
        8_008_794,
        91_001_686,
        91_005_117,
        91_008_211,
        98_100_934,
        250_271_397,
        250_271_989,
        // A leader with a full disk does not reach a follower that a majority with space needs.
        951_003_536,
        // The follower that forwards a client's retries lags, while other followers could reply.
        951_017_112,
        // The leader sees only the forwarded attempts to open a session, each with a new ID.
        954_100_558,
        // A leader whose disk hangs is cut off from a follower that last reported a full disk.
        955_014_044,
        // Followers answer each late retry of a released client, so the leader sees none.
        957_011_447,
        // A hint would elect a node behind blocked paths.
        957_013_894,
        // A leader whose disk hangs keeps its only follower fetching new bodies.
        958_000_044,
        // A leader whose disk hangs counts a replaced member's new incarnation among the outgoing voters.
        964_004_977,
        964_014_837,
        // One client keeps the leader's unordered set full.
        964_005_816,
        // After a restore, a progress report names a skipped index.
        965_000_312,
        // A change of the hash key drops second copies of requests.
        966_006_034,
    ] {
        assert_eq!(simulation().run(seed).found, Ok(()), "seed {seed}");
    }
}

/// A node's first call after a snapshot is a read of the state at the snapshot's own index.
#[test]
fn a_read_index_read_after_a_restore_is_no_divergence() {
    assert_eq!(simulation().run(91_007_383).found, Ok(()));
}

/// An overload during the liveness check makes more journals than a slow gateway applies in time.
#[test]
fn listeners_catch_up_after_an_overload() {
    assert_eq!(simulation().run(963_007_687).found, Ok(()));
}
