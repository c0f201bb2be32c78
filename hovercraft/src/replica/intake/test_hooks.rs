//! Access to this module's private state for the tests of other modules.

use core::time::Duration;

use crate::replica::fixtures::{Change, request};

/// Changes to this module's state that the protocol state must reflect.
pub(in crate::replica) const CHANGES: &[(&str, Change)] = &[
    ("partial", |it| it.intake.reassembly.expire(Duration::from_secs(90), &mut it.pool)),
    ("one packet more", |it| request(it, Duration::ZERO, 9, &[7; 3_000], 1)),
];
