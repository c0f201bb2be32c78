//! The limit on locked memory, which AF_XDP rings and VFIO mappings count against.

use rustix::process::{Resource, getrlimit};
use rustix::thread::{CapabilitySet, capabilities};

/// Bytes that this process may lock, if there is a limit.
pub(crate) fn limit() -> Option<u64> {
    let is_lifted =
        capabilities(None).is_ok_and(|has| has.effective.contains(CapabilitySet::IPC_LOCK));
    getrlimit(Resource::Memlock).current.filter(|_| !is_lifted)
}
