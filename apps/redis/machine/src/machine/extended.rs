//! The replicated state that rules 3 add. Snapshots and digests contain it only under those rules.

use std::collections::BTreeMap;

use super::import::Import;
use super::peers::Peers;
use super::scripts::Evictable;
use super::slowlog::SlowLog;
use super::statistics::Statistics;
use super::timers::Timers;
use super::tracking::Tracking;
use super::users::Users;
use crate::codec::coded;
use crate::memory::SavedLedger;

#[derive(Debug, Default)]
pub(super) struct Extended {
    pub(super) timers: Timers,
    pub(super) import: Import,
    ledger: SavedLedger,
    /// By proxy: the congested proxy for which its writes wait.
    pub(super) throttled: BTreeMap<u64, u64>,
    pub(super) users: Users,
    pub(super) peers: Peers,
    pub(super) statistics: Statistics,
    pub(super) slowlog: SlowLog,
    pub(super) tracking: Tracking,
    pub(super) evictable_scripts: Evictable,
}
coded!(Extended: users, timers, throttled, tracking, evictable_scripts, import, peers, statistics, slowlog, ledger);
