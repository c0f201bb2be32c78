//! The internal steps with which proxies report to the cluster and talk to each other. All of them write.

use std::time::Duration;

/// `report RECORDS` adds [`crate::statistics::Record`]s to the cluster's counters. It has no reply.
pub const REPORT: &[u8] = b"report";

/// `heartbeat RECORDS ANNOUNCEMENT LAST_ID` is a [`REPORT`] that also marks the proxy as alive. From then on, its
/// replies carry measurements. Unless `LAST_ID` is empty, it requests a block of client IDs above that one.
///
/// The reply has the block's first ID or 0, and the milliseconds by which the cluster's date is ahead of the proxy's
/// clock. Unless `ANNOUNCEMENT` is empty, the announcements of the other live proxies follow.
pub const HEARTBEAT: &[u8] = b"heartbeat";

/// The announcement of a proxy that refuses all clients. Other proxies ignore it, because it has no address.
pub const REFUSING: &str = "refusing";

/// `ask-proxies TOPIC WORD...` sends all other proxies the message `TOPIC SENDER WORD...`.
///
/// The reply has two arrays. The first names the live recipients. The second has the text
/// `PROXY CLIENT sub=N psub=N ssub=N` for each subscriber.
pub const ASK_PROXIES: &[u8] = b"ask-proxies";

/// `tell-proxy PROXY TOPIC WORD...` sends one proxy the message `TOPIC SENDER WORD...`.
pub const TELL_PROXY: &[u8] = b"tell-proxy";

/// A proxy sends a heartbeat every second. It counts as down after this long without one.
pub const DOWN_AFTER: Duration = Duration::from_secs(3);

/// Client IDs are assigned in blocks of this size. IDs in the first block are not unique in the cluster.
pub const ID_BLOCK: u64 = 1 << 24;

/// `CONFIG SET hovercraft-clock reset` sets the cluster's date back to the clock of the proxy that gets the command.
pub const CLOCK_SETTING: &str = "hovercraft-clock";
