//! The control groups of this process, and the CPU time that they allow.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// The name under which version 2 of control groups has all its controllers.
pub(super) const UNIFIED: &str = "";

/// The directories of the process's group and of its ancestors, whose limits all apply. `root` is `/`, except in tests.
pub(super) fn directories(root: &Path, controller: &str) -> Vec<PathBuf> {
    let groups = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let own = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        controllers.split(',').any(|name| name == controller).then_some(Path::new(path))
    });
    let mount = root.join("sys/fs/cgroup").join(controller);
    own.into_iter().flat_map(Path::ancestors).map(|group| mount.join(group)).collect()
}

/// The tightest CPU quota, in percent of one core. `None` if there is no quota.
pub(crate) fn cpu_quota() -> Option<u64> {
    cpu_quota_under(Path::new("/"))
}

fn cpu_quota_under(root: &Path) -> Option<u64> {
    let version_2 = directories(root, UNIFIED).into_iter().filter_map(|group| {
        let text = read_to_string(group.join("cpu.max")).ok()?;
        let (time, period) = text.split_once(' ')?;
        percent(time, period)
    });
    let version_1 = directories(root, "cpu").into_iter().filter_map(|group| {
        let read = |name| read_to_string(group.join(name)).ok();
        percent(&read("cpu.cfs_quota_us")?, &read("cpu.cfs_period_us")?)
    });
    version_2.chain(version_1).min()
}

/// `None` for an unlimited `time`, which is `max` or -1.
fn percent(time: &str, period: &str) -> Option<u64> {
    let [time, period] = [time, period].map(|number| number.trim().parse::<u64>().ok());
    time?.saturating_mul(100).checked_div(period?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_cpu_quota_counts() {
        let scratch = crate::testing::Scratch::new();
        let root = scratch.path();
        let write = |name: &str, text: &str| {
            std::fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            std::fs::write(root.join(name), text).unwrap();
            cpu_quota_under(root)
        };
        assert_eq!(write("proc/self/cgroup", "3:cpuset:/\n2:cpu,cpuacct:/x\n0::/a/b\n"), None);
        assert_eq!(write("sys/fs/cgroup/a/b/cpu.max", "max 100000\n"), None);
        assert_eq!(write("sys/fs/cgroup/a/cpu.max", "150000 100000\n"), Some(150));
        write("sys/fs/cgroup/cpu/x/cpu.cfs_period_us", "10000\n");
        assert_eq!(write("sys/fs/cgroup/cpu/x/cpu.cfs_quota_us", "-1\n"), Some(150));
        assert_eq!(write("sys/fs/cgroup/cpu/x/cpu.cfs_quota_us", "1500\n"), Some(15));
    }
}
