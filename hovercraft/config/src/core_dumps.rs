//! Keeps keys out of core dumps (docs/reference/threat-model.md, "Keys in memory").

use rustix::process::{
    DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit,
};

/// Set to 1, this environment variable leaves the core file limit as it is.
const VARIABLE: &str = "HOVERCRAFT_CORE_DUMPS";

/// Stops the kernel from dumping this process and its children, unless `HOVERCRAFT_CORE_DUMPS` is 1. Only a program's
/// `main` calls this.
///
/// It lowers only the soft limit, so `prlimit` can raise it again. `PR_SET_DUMPABLE` also locks out debuggers and
/// `perf`, and gives the files in /proc to root. It is therefore used only if nothing else stops a dump.
pub fn disable_core_dumps() {
    if std::env::var_os(VARIABLE).is_some_and(|value| value == "1") {
        return;
    }
    // The kernel ignores a limit of 0 if `core_pattern` names a program. A limit of 1 stops those dumps too.
    let limit = Rlimit { current: Some(1), ..getrlimit(Resource::Core) };
    // This fails only if the hard limit is 0.
    if setrlimit(Resource::Core, limit).is_err() && are_dumps_piped() {
        // Only a seccomp filter can refuse this.
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    }
}

fn are_dumps_piped() -> bool {
    std::fs::read("/proc/sys/kernel/core_pattern").is_ok_and(|pattern| pattern.starts_with(b"|"))
}
