//! Access to this module's private state for the tests of other modules.

use r2p2::Instant;

use super::{Membership, Stage};
use crate::replica::fixtures::{Change, settings};

/// Changes to this module's state that the protocol state must reflect.
pub(in crate::replica) const CHANGES: &[(&str, Change)] = &[
    ("life", |it| it.membership.stage = Stage::Joining),
    ("birth", |it| it.membership.bootstrap = Membership::new(&settings(), Instant::ZERO).bootstrap),
    ("cluster", |it| it.membership.cluster_id += 1),
];
