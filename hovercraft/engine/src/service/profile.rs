//! What a program tells the engine about a service, apart from how to create it.

use std::io;
use std::path::Path;

use hovercraft_health::diagnosis::{ServiceCheck, ServiceHealth};

use crate::admin_client::responses::Noticed;

/// Looks up one of the service's metrics by its name.
pub type Counts<'a> = &'a dyn Fn(&str) -> Option<u64>;

/// Which checkpoints a spare instance of the service restores on trial.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum TrialRestores {
    /// Every checkpoint.
    Always,
    /// Some of them, because tests cover the service's snapshots.
    Sampled,
    /// None, and no backup either, because a second instance has side effects. A service with isolated instances is
    /// sampled in those.
    Never,
}

/// The properties of a service. The default suits one that needs no special treatment.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Profile {
    /// Whether the service runs another program. It checks that program when it is created, and each step of its
    /// replays.
    pub runs_a_server: bool,
    /// The subdirectory that the service keeps in a data directory.
    pub directory: Option<&'static str>,
    /// Whether equal states can give snapshots with the same bytes in another order.
    pub has_unordered_snapshot: bool,
    /// Whether tests show that a snapshot holds the whole state. Restored members can then outvote any other (HC18f).
    pub has_complete_snapshot: bool,
    /// The service's gauge that is 1 while it knows that this node's state is wrong.
    pub wrong_state_metric: Option<&'static str>,
    /// Adds reports from the service's metrics to `/noticed`.
    pub report: fn(Counts<'_>, &mut Noticed),
    /// Adds findings and notes to `/cluster/health`.
    pub health: ServiceCheck,
    /// Which checkpoints are restored on trial.
    pub trial_restores: TrialRestores,
    /// The names of the service's own users in a backup file. A bootstrap from it then needs `--restore-users`.
    pub backup_users: fn(&Path) -> io::Result<Vec<String>>,
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            runs_a_server: false,
            directory: None,
            trial_restores: TrialRestores::Always,
            has_unordered_snapshot: false,
            has_complete_snapshot: false,
            wrong_state_metric: None,
            backup_users: |_| Ok(Vec::new()),
            report: |_, _| {},
            health: |_, _| ServiceHealth::default(),
        }
    }
}
