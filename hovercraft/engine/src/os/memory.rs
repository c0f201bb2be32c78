//! The memory that this process uses, and how much more it can get.

use std::fs::read_to_string;
use std::path::Path;

use super::cgroups;

/// Sizes in bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Memory {
    /// Resident anonymous memory.
    pub(crate) used: u64,
    /// The least that the machine or one of the process's control groups has left, including the page cache.
    pub(crate) available: u64,
}

/// The names in one version of control groups.
struct Hierarchy {
    controller: &'static str,
    limits: &'static [&'static str],
    usage: &'static str,
    cache: [&'static str; 2],
}

const HIERARCHIES: [Hierarchy; 2] = [
    Hierarchy {
        controller: cgroups::UNIFIED,
        limits: &["memory.max", "memory.high"],
        usage: "memory.current",
        cache: ["active_file", "inactive_file"],
    },
    Hierarchy {
        controller: "memory",
        limits: &["memory.limit_in_bytes"],
        usage: "memory.usage_in_bytes",
        cache: ["total_active_file", "total_inactive_file"],
    },
];

impl Memory {
    /// `None` without /proc.
    pub(crate) fn now() -> Option<Self> {
        Self::under(Path::new("/"))
    }

    fn under(root: &Path) -> Option<Self> {
        let used = field(&root.join("proc/self/status"), "RssAnon:")? << 10;
        let machine = field(&root.join("proc/meminfo"), "MemAvailable:")? << 10;
        let groups = HIERARCHIES.iter().filter_map(|it| it.available(root));
        Some(Self { used, available: groups.fold(machine, u64::min) })
    }
}

/// The anonymous and shared memory of this process's descendants, in bytes.
pub(crate) fn of_descendants() -> u64 {
    descendants_in(Path::new("/proc"), std::process::id().into())
}

fn descendants_in(proc: &Path, ancestor: u64) -> u64 {
    let with_parent = |entry: std::fs::DirEntry| {
        let id: u64 = entry.file_name().to_str()?.parse().ok()?;
        Some((id, field(&entry.path().join("status"), "PPid:")?))
    };
    let mut others: Vec<_> =
        proc.read_dir().into_iter().flatten().flatten().filter_map(with_parent).collect();
    let (mut ancestors, mut total) = (vec![ancestor], 0);
    while let Some(ancestor) = ancestors.pop() {
        for (id, _) in others.extract_if(.., |(_, parent)| *parent == ancestor) {
            let sum = |file: &str, names: [&str; 2]| -> Option<u64> {
                let text = read_to_string(proc.join(format!("{id}/{file}"))).ok()?;
                names.into_iter().map(|name| number(&text, name)).sum()
            };
            // Proportional sizes count the pages that a server shares with its forks once.
            let proportional = sum("smaps_rollup", ["Pss_Anon:", "Pss_Shmem:"]);
            total += proportional.or_else(|| sum("status", ["RssAnon:", "RssShmem:"])).unwrap_or(0);
            ancestors.push(id);
        }
    }
    total << 10
}

impl Hierarchy {
    fn available(&self, root: &Path) -> Option<u64> {
        let groups = cgroups::directories(root, self.controller);
        groups.iter().filter_map(|group| self.left_in(group)).min()
    }

    fn left_in(&self, group: &Path) -> Option<u64> {
        let limit = self.limits.iter().filter_map(|name| field(&group.join(name), "")).min()?;
        let cache = self.cache.iter().filter_map(|name| field(&group.join("memory.stat"), name));
        Some(limit.saturating_sub(field(&group.join(self.usage), "")?.saturating_sub(cache.sum())))
    }
}

fn field(file: &Path, name: &str) -> Option<u64> {
    number(&read_to_string(file).ok()?, name)
}

/// The number after this start of a line.
fn number(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_and_their_children_count() {
        let scratch = crate::testing::Scratch::new();
        let proc = scratch.path();
        for (id, parent) in [(7, 1), (8, 7), (3, 8), (9, 1)] {
            std::fs::create_dir(proc.join(id.to_string())).unwrap();
            let status = format!("PPid:\t{parent}\nRssAnon:\t100 kB\nRssShmem:\t20 kB\n");
            std::fs::write(proc.join(format!("{id}/status")), status).unwrap();
        }
        std::fs::write(proc.join("3/smaps_rollup"), "Pss_Anon: 4 kB\nPss_Shmem: 1 kB\n").unwrap();
        assert_eq!(descendants_in(proc, 7), 125 << 10);
    }

    #[test]
    fn the_tightest_limit_counts() {
        let scratch = crate::testing::Scratch::new();
        let root = scratch.path();
        let write = |name: &str, text: &str| {
            std::fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            std::fs::write(root.join(name), text).unwrap();
            Memory::under(root).map(|it| it.available)
        };
        assert_eq!(write("proc/self/status", "RssAnon:\t 2 kB\n"), None);
        assert_eq!(write("proc/meminfo", "MemFree: 1 kB\nMemAvailable: 8 kB\n"), Some(8_192));
        write("proc/self/cgroup", "4:memory:/docker/x\n0::/a/b\n");
        write("sys/fs/cgroup/a/b/memory.max", "max\n");
        write("sys/fs/cgroup/a/memory.max", "5000\n");
        assert_eq!(write("sys/fs/cgroup/a/memory.current", "4000\n"), Some(1_000));
        assert_eq!(
            write("sys/fs/cgroup/a/memory.stat", "inactive_file 30\nactive_file 4\n"),
            Some(1_034)
        );
        write("sys/fs/cgroup/memory/memory.limit_in_bytes", "900\n");
        assert_eq!(write("sys/fs/cgroup/memory/memory.usage_in_bytes", "200\n"), Some(700));
    }
}
