//! Access to this module's private state for the tests of other modules.

use r2p2::Instant;

use super::{Life, Membership};
use crate::replica::fixtures::{Change, settings};

/// Changes to this module's state that the protocol state must reflect.
pub(in crate::replica) const CHANGES: &[(&str, Change)] = &[
    ("life", |it| it.membership.life = Life::Joining),
    ("birth", |it| it.membership.birth = Membership::new(&settings(), Instant::ZERO).birth),
    ("cluster", |it| it.membership.cluster_id += 1),
];
