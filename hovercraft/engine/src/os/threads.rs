//! Core pinning and idle policy for the threads on the request path.
//!
//! `idle: auto` is resolved here for each thread. Busy polling pays off on a dedicated core. On a shared core it costs
//! the other thread, or another node, a whole scheduler time slice. There, a thread polls briefly after its last work
//! and then sleeps. DPDK devices cannot wake a thread, so on DPDK it keeps polling and yields the core.
//! Under a small CPU quota, polling would use up the time that requests need, so a thread sleeps at once.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;
use std::thread::{self, JoinHandle};

use crossbeam_channel::Sender;
use hovercraft_config::Idle;

use super::aborts::SignalStack;
use super::ffi;

/// The kernel's list of cores that are isolated from the scheduler (`isolcpus`).
const ISOLATED: &str = "/sys/devices/system/cpu/isolated";

/// A started thread, with its core and its idle policy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Started {
    /// Its name, as `top -H` shows it.
    pub thread: &'static str,
    /// The core that it is pinned to.
    pub core: Option<usize>,
    /// The action after an idle turn. [`Idle::Auto`] polls for a while and then sleeps.
    pub idle: Idle,
}

/// A core that a thread could not be pinned to.
pub(crate) type Refused = (usize, io::Error);

/// Starts a thread, pins it to `core` if given, and reports the result on `started`.
///
/// # Errors
///
/// The thread could not be created.
pub fn spawn(
    wanted: Started,
    started: Sender<Result<Started, Refused>>,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(wanted.thread.to_owned()).spawn(move || {
        let pinned = wanted.core.map(|core| ffi::pin_to(core).map_err(|cause| (core, cause)));
        let refused = pinned.and_then(Result::err);
        let goes_on = refused.is_none();
        // The receiver is waiting, and the channel has capacity.
        let _ = started.send(refused.map_or(Ok(wanted), Err));
        if goes_on {
            let _stack = SignalStack::install();
            body();
        }
    })
}

/// Resolves the idle policy of the thread on `core`. `others` are the cores of the node's other threads. `shared` is
/// the meaning of `auto` on a shared core.
pub fn idle(policy: Idle, core: Option<usize>, others: &[usize], shared: Idle) -> Idle {
    match policy {
        Idle::Auto if is_own(core, others, &isolated(Path::new(ISOLATED))) => Idle::Spin,
        Idle::Auto => shared,
        told => told,
    }
}

/// The meaning of `auto` on a shared core, if a packet can wake the thread. `quota` is the process's CPU quota in percent
/// of a core. Each of the node's `pollers` can use a whole core. The disk and the service's processes need one more.
pub(crate) fn idle_under_quota(quota: Option<u64>, pollers: u64) -> Idle {
    let is_small = quota.is_some_and(|percent| percent < 100 * (pollers + 1));
    if is_small { Idle::Sleep } else { Idle::Auto }
}

/// Whether the thread is pinned to an isolated core that no other thread of this node uses.
fn is_own(core: Option<usize>, others: &[usize], isolated: &BTreeSet<usize>) -> bool {
    core.is_some_and(|core| isolated.contains(&core) && !others.contains(&core))
}

/// Reads a core list from a kernel file. Empty if the file is missing or invalid.
fn isolated(file: &Path) -> BTreeSet<usize> {
    fs::read_to_string(file).ok().and_then(|text| parse_cores(&text)).unwrap_or_default()
}

/// Parses a core list in the kernel's format, such as `0-3,8`. Returns `None` if it is invalid.
pub fn parse_cores(list: &str) -> Option<BTreeSet<usize>> {
    let list = list.trim();
    if list.is_empty() {
        return Some(BTreeSet::new());
    }
    let mut cores = BTreeSet::new();
    for range in list.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (usize, usize) = (first.parse().ok()?, last.parse().ok()?);
        if first > last || last >= ffi::CORES_MAX {
            return None;
        }
        cores.extend(first..=last);
    }
    Some(cores)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Scratch;

    #[test]
    fn lists_of_cores_are_read() {
        let cores = |list| parse_cores(list).map(|cores| cores.into_iter().collect::<Vec<_>>());
        assert_eq!(cores("\n"), Some(vec![]));
        assert_eq!(cores("2\n"), Some(vec![2]));
        assert_eq!(cores("0-2,5,1"), Some(vec![0, 1, 2, 5]));
        for wrong in ["3-1", "a", "1,", "1-", "-1", "0-18446744073709551615"] {
            assert_eq!(cores(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn auto_spins_on_a_core_of_ones_own_only() {
        let isolated = BTreeSet::from([2, 3]);
        assert!(is_own(Some(2), &[3], &isolated));
        assert!(!is_own(Some(2), &[2], &isolated), "shared with our own");
        assert!(!is_own(Some(1), &[3], &isolated), "not isolated");
        assert!(!is_own(None, &[], &isolated), "on any core");
        assert_eq!(idle(Idle::Sleep, Some(2), &[], Idle::Yield), Idle::Sleep, "told so");
        assert_eq!(idle(Idle::Auto, None, &[], Idle::Auto), Idle::Auto);
    }

    #[test]
    fn auto_does_not_poll_under_a_small_cpu_quota() {
        let inline = [None, Some(200), Some(199)].map(|quota| idle_under_quota(quota, 1));
        assert_eq!(inline, [Idle::Auto, Idle::Auto, Idle::Sleep]);
        assert_eq!(idle_under_quota(Some(200), 2), Idle::Sleep);
    }

    #[test]
    fn a_kernel_that_says_nothing_isolates_nothing() {
        let scratch = Scratch::new();
        assert_eq!(isolated(&scratch.file("isolated", "1,3\n")), BTreeSet::from([1, 3]));
        assert_eq!(isolated(&scratch.file("isolated", "what\n")), BTreeSet::new());
        assert_eq!(isolated(&scratch.path().join("none")), BTreeSet::new());
    }
}
