//! The released names of the simulator, which all stand for the workload [`Keys`](crate::Keys).

/// Many seeds, over the cores of this machine.
pub mod batch {
    pub use hovercraft_sim_core::batch::{Extent, Totals, run_seeds};

    /// Runs the seeds of `extent`; `progress` is told the totals about every five seconds.
    pub fn run_all(extent: &Extent, progress: impl FnMut(&Totals)) -> Totals {
        run_those(extent, |_| true, progress)
    }

    /// As [`run_all`], of the seeds that are `wanted`.
    pub fn run_those(
        extent: &Extent,
        wanted: impl Fn(u64) -> bool + Sync,
        mut progress: impl FnMut(&Totals),
    ) -> Totals {
        run_seeds(extent, &|seed| wanted(seed).then(|| super::run::run(seed)), &mut progress)
    }
}

/// Clients under a random workload.
pub mod client {
    pub use hovercraft_sim_core::client::Habits;

    /// One client process after the other at one address.
    pub type SimClient = hovercraft_sim_core::client::SimClient<crate::Keys>;
}

/// Nodes and clients on a simulated network.
pub mod cluster {
    pub(crate) use hovercraft_sim_core::cluster::group;
    pub use hovercraft_sim_core::cluster::{GROUP, Recorded, address};

    /// A run.
    pub type Cluster = hovercraft_sim_core::cluster::Cluster<crate::Keys>;
}

/// What a driver does for snapshots.
pub mod courier {
    /// One node's.
    pub type Courier = hovercraft_sim_core::courier::Courier<crate::Keys>;
}

/// Both halves of a node.
pub mod node {
    pub use hovercraft_sim_core::node::{CLUSTER_KEY, ELECTION_TIMEOUT};

    /// One node.
    pub type Node = hovercraft_sim_core::node::Node<crate::Keys>;
}

/// One seed, one run.
pub mod run {
    pub use hovercraft_sim_core::run::Outcome;

    use crate::faults::Plan;
    use crate::knobs::Knobs;

    /// Runs what a seed says.
    #[must_use]
    pub fn run(seed: u64) -> Outcome {
        let (knobs, plan) = Knobs::draw(seed);
        run_plan(&knobs, &plan)
    }

    /// Runs a plan of faults, which may be a shorter one than the seed's.
    #[must_use]
    pub fn run_plan(knobs: &Knobs, plan: &Plan) -> Outcome {
        hovercraft_sim_core::run::run_plan(knobs, plan, crate::Keys).0
    }
}

/// A failing run with fewer faults.
pub mod shrink {
    pub use hovercraft_sim_core::shrink::Shrunk;

    use super::run::{Outcome, run_plan};
    use crate::faults::Plan;
    use crate::knobs::Knobs;

    /// Leaves out what it can, as long as the same rule is broken; at most `runs_max` runs.
    #[must_use]
    pub fn shrink(knobs: &Knobs, plan: &Plan, outcome: Outcome, runs_max: u32) -> Shrunk {
        hovercraft_sim_core::shrink::shrink(knobs, plan, outcome, &run_plan, runs_max)
    }
}

/// The API check does not see the traits of an alias.
const _: () = {
    use std::panic::{RefUnwindSafe, UnwindSafe};

    const fn is_shareable<T: RefUnwindSafe + Send + Sync + Unpin + UnwindSafe>() {}
    const fn is_unpin<T: Unpin>() {}
    const fn is_plain<T: core::fmt::Debug + Default>() {}
    is_shareable::<(client::SimClient, courier::Courier, node::Node)>();
    is_unpin::<cluster::Cluster>();
    is_plain::<courier::Courier>();
};
