//! Keeps keys out of core dumps (docs/operations/security.md, "Keys in memory").

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Set to 1, this environment variable leaves the core file limit as it is.
const VARIABLE: &str = "HOVERCRAFT_CORE_DUMPS";

/// Stops the kernel from dumping this process and its children, unless `HOVERCRAFT_CORE_DUMPS` is 1. Only a program's
/// `main` calls this.
///
/// It lowers only the soft limit, so `prlimit` can raise it again. `PR_SET_DUMPABLE` would also lock out debuggers and
/// `perf`, and give the files in /proc to root.
pub fn disable_core_dumps() {
    if std::env::var_os(VARIABLE).is_some_and(|value| value == "1") {
        return;
    }
    // The kernel ignores a limit of 0 if `core_pattern` names a program. A limit of 1 stops those dumps too.
    let limit = Rlimit { current: Some(1), ..getrlimit(Resource::Core) };
    // This fails only if the hard limit is 0.
    let _ = setrlimit(Resource::Core, limit);
}
