//! The replicated state that rules 3 add. Snapshots and digests contain it only under those rules.

use std::collections::BTreeMap;

use super::timers::Timers;
use super::users::Users;
use crate::codec::coded;

#[derive(Debug, Default)]
pub(super) struct Extended {
    pub(super) timers: Timers,
    /// By proxy: the congested proxy for which its writes wait.
    pub(super) throttled: BTreeMap<u64, u64>,
    pub(super) users: Users,
}
coded!(Extended: users, timers, throttled);
