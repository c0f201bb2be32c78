//! Limits the CPU time of a member's processes with a cgroup, so that many members fit on a few cores.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The time in which a quota is used up and renewed, in microseconds. It is far shorter than an election timeout.
const PERIOD_US: u32 = 10_000;

/// Where the CPU controller is mounted with cgroups of version 1, and of version 2.
const VERSION_1: &str = "/sys/fs/cgroup/cpu";
const VERSION_2: &str = "/sys/fs/cgroup";

/// A cgroup with a CPU quota. Dropping it returns its processes to their previous cgroup.
pub(super) struct Quota {
    directory: PathBuf,
    previous: PathBuf,
}

impl Quota {
    /// Gives these processes of the lab `percent` of one core together. The first one names the cgroup.
    pub(super) fn new(percent: u32, pids: &[u32]) -> anyhow::Result<Self> {
        let is_version_1 = Path::new(VERSION_1).join("cpu.cfs_quota_us").exists();
        let root = Path::new(if is_version_1 { VERSION_1 } else { VERSION_2 });
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let previous =
            root.join(own_cgroup(&own, is_version_1).context("no cgroup limits CPU time")?);
        // In version 2, only the root may have both processes and children with limits.
        let parent = if is_version_1 { &previous } else { root };
        let directory =
            parent.join(format!("hovercraft-lab-{}", pids.first().context("no process")?));
        fs::create_dir(&directory).with_context(|| {
            format!("--cpu-quota needs root: cannot create {}", directory.display())
        })?;
        let (quota, time_us) = (Self { directory, previous }, PERIOD_US * percent / 100);
        if is_version_1 {
            quota.set("cpu.cfs_period_us", PERIOD_US)?;
            quota.set("cpu.cfs_quota_us", time_us)?;
        } else {
            quota.set("cpu.max", format_args!("{time_us} {PERIOD_US}"))?;
        }
        for pid in pids {
            // A server's child for a checkpoint may have exited meanwhile.
            let moved = quota.set("cgroup.procs", pid);
            moved.or_else(|error| if is_running(*pid) { Err(error) } else { Ok(()) })?;
        }
        Ok(quota)
    }

    fn set(&self, name: &str, value: impl ToString) -> anyhow::Result<()> {
        let file = self.directory.join(name);
        fs::write(&file, value.to_string()).with_context(|| {
            format!(
                "--cpu-quota needs the cgroup controller `cpu`: cannot write {}",
                file.display()
            )
        })
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        let pids = fs::read_to_string(self.directory.join("cgroup.procs")).unwrap_or_default();
        for pid in pids.lines() {
            // The process may have exited.
            let _ = fs::write(self.previous.join("cgroup.procs"), pid);
        }
        if let Err(error) = fs::remove_dir(&self.directory) {
            stdio::eprintln!("cannot remove {}: {error}", self.directory.display());
        }
    }
}

fn is_running(pid: u32) -> bool {
    Path::new("/proc").join(pid.to_string()).exists()
}

/// The path of the CPU cgroup in the text of /proc/PID/cgroup, without the leading slash.
fn own_cgroup(text: &str, is_version_1: bool) -> Option<&str> {
    let wanted = if is_version_1 { "cpu" } else { "" };
    text.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        controllers.split(',').any(|controller| controller == wanted).then_some(path)
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::{Duration, Instant};

    use super::*;
    use crate::ffi;
    use crate::process::Owned;

    #[test]
    fn a_busy_process_gets_its_quota_and_the_cgroup_is_removed() {
        let busy = Owned(Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap());
        let pid = busy.0.id();
        let Ok(quota) = Quota::new(10, &[pid]) else {
            return testing::skip("CPU quotas need root and the cgroup controller cpu");
        };
        let (began, before) = (Instant::now(), ffi::cpu_time(pid).unwrap());
        std::thread::sleep(Duration::from_secs(1));
        let used = ffi::cpu_time(pid).unwrap().saturating_sub(before);
        assert!(used < began.elapsed() / 8, "{used:?}");
        let directory = quota.directory.clone();
        drop(quota);
        assert!(!directory.exists() && is_running(pid));
    }

    #[test]
    fn the_cgroup_is_found_in_both_versions() {
        let text = "3:cpuset:/a\n2:cpu,cpuacct:/user.slice\n0::/user.slice/session-1.scope\n";
        assert_eq!(own_cgroup(text, true), Some("user.slice"));
        assert_eq!(own_cgroup(text, false), Some("user.slice/session-1.scope"));
        assert_eq!(own_cgroup("0::/\n", true), None);
    }
}
