//! Reads the machine's CPUs and memory from `/sys` and `/proc`.

use std::fs;
use std::path::Path;

use super::arguments::list_of;
use crate::processors;

/// The resources that the EAL needs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Machine {
    /// The online CPUs that this process may use.
    pub(super) cpus: Vec<u32>,
    /// Available memory, in megabytes.
    pub(super) memory_megabytes: u64,
    /// Memory in huge pages of any size, in megabytes.
    pub(super) huge_megabytes: u64,
    /// Memory in free huge pages of any size, in megabytes.
    pub(super) huge_megabytes_free: u64,
    /// Whether a file system for huge pages is mounted.
    pub(super) huge_is_mounted: bool,
}

impl Machine {
    /// Reads the `sys` and `proc` directories below `root`.
    pub(super) fn read(root: &Path) -> Self {
        let text = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
        let mounts = text("proc/mounts");
        let kilobytes =
            |line: &str| -> Option<u64> { line.split_whitespace().nth(1)?.parse().ok() };
        let memory = text("proc/meminfo");
        let available = memory.lines().find(|line| line.starts_with("MemAvailable:"));
        let mut cpus = list_of(&text("sys/devices/system/cpu/online"));
        if root == Path::new("/") {
            let usable = processors::usable();
            cpus.retain(|cpu| usable.is_empty() || usable.contains(cpu));
        }
        Self {
            cpus,
            memory_megabytes: available.and_then(kilobytes).unwrap_or(u64::MAX) / 1_024,
            huge_megabytes: huge(&root.join("sys/kernel/mm/hugepages"), "nr_hugepages"),
            huge_megabytes_free: huge(&root.join("sys/kernel/mm/hugepages"), "free_hugepages"),
            huge_is_mounted: mounts
                .lines()
                .any(|line| line.split_whitespace().nth(2) == Some("hugetlbfs")),
        }
    }
}

/// Megabytes in the pages that the file `count` counts, in each directory named like `hugepages-2048kB`.
fn huge(directory: &Path, count: &str) -> u64 {
    let Ok(sizes) = fs::read_dir(directory) else { return 0 };
    let megabytes = sizes.filter_map(|size| {
        let size = size.ok()?;
        let name = size.file_name().into_string().ok()?;
        let kilobytes: u64 = name.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok()?;
        let pages: u64 = fs::read_to_string(size.path().join(count)).ok()?.trim().parse().ok()?;
        Some(pages.saturating_mul(kilobytes) / 1_024)
    });
    megabytes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_are_read_from_the_files_that_linux_has() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("sys/devices/system/cpu/online", "0-2,5\n");
        write("proc/meminfo", "MemTotal: 9000000 kB\nMemAvailable:    4194304 kB\n");
        write("sys/kernel/mm/hugepages/hugepages-2048kB/free_hugepages", "100\n");
        write("sys/kernel/mm/hugepages/hugepages-1048576kB/free_hugepages", "2\n");
        write("sys/kernel/mm/hugepages/hugepages-1048576kB/nr_hugepages", "3\n");
        write("proc/mounts", "sysfs /sys sysfs rw 0 0\n");
        let mut expected = Machine {
            cpus: vec![0, 1, 2, 5],
            memory_megabytes: 4_096,
            huge_megabytes: 3_072,
            huge_megabytes_free: 2_248,
            huge_is_mounted: false,
        };
        assert_eq!(Machine::read(root.path()), expected);
        write("proc/mounts", "nodev /mnt/huge hugetlbfs rw,pagesize=2M 0 0\n");
        expected.huge_is_mounted = true;
        assert_eq!(Machine::read(root.path()), expected);
    }
}
