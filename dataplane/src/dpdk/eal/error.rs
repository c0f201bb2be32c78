//! Why EAL did not start, and the line that works.

use std::io;

use thiserror::Error;

use super::interface::NoInterface;

/// EAL was not started.
#[derive(Debug, Error)]
pub enum EalError {
    /// Processors that this process has not got.
    #[error(
        "EAL argument {asked}: CPU {missing} is not available to this process (available: {present}, limited by the cpuset in a \
         container); use {works} instead"
    )]
    Cores {
        /// The argument.
        asked: String,
        /// Processors it needs that are not there.
        missing: String,
        /// Those that are.
        present: String,
        /// The argument that works here, with the same logical cores.
        works: String,
    },
    /// Too few huge pages are free.
    #[error(
        "{free} MB of huge pages are free, but the EAL arguments request {asked} MB (0 means as much as needed); \
         add `--no-huge -m {needed}` to run without huge pages, or reserve them: \
         echo {pages} > /sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages"
    )]
    HugePages {
        /// Megabytes of `-m`, 0 without.
        asked: u64,
        /// Megabytes in free pages.
        free: u64,
        /// Megabytes for the remedy.
        needed: u64,
        /// The same in pages of 2 MB.
        pages: u64,
    },
    /// Huge pages are there, and no file system gives them out.
    #[error(
        "no hugetlbfs is mounted; add `--in-memory` (a killed process then leaves no files behind), or run: \
         mkdir -p /mnt/huge && mount -t hugetlbfs none /mnt/huge"
    )]
    NotMounted,
    /// `--no-huge` with `--in-memory`.
    #[error("EAL arguments --no-huge and --in-memory are mutually exclusive; remove one of them")]
    BothMemories,
    /// A device on an interface that is not there.
    #[error("--vdev {0}")]
    Interface(#[from] NoInterface),
    /// More ordinary memory than there is.
    #[error("EAL argument -m: {asked} MB requested, but only {present} MB are available; lower it")]
    Memory {
        /// Megabytes of `-m`.
        asked: u64,
        /// Megabytes that can be had.
        present: u64,
    },
    /// A second start in one process.
    #[error("the EAL can start only once per process; clone the existing `Eal` instead")]
    AlreadyStarted,
    /// An argument with a zero byte in it.
    #[error("an EAL argument contains a zero byte")]
    ZeroByte,
    /// EAL refused for a reason of its own.
    #[error("EAL did not start: {cause}; EAL log: {said}; {remedy}")]
    Refused {
        /// `rte_errno`.
        cause: io::Error,
        /// The last lines of its log.
        said: String,
        /// What to do.
        remedy: &'static str,
    },
}

/// What EAL's own words ask for: part of them, and what to do.
const REMEDIES: &[(&str, &str)] = &[
    ("Permission denied", "run as root, or give the process access to hugetlbfs and /dev/vfio"),
    ("is it locked by another process", "give each process its own --file-prefix"),
    ("Is another primary process running", "give each process its own --file-prefix"),
    (
        "Cannot create runtime directory",
        "the EAL needs a writable runtime directory: set the environment variable RUNTIME_DIRECTORY=/some/directory \
         (systemd: `RuntimeDirectory=`)",
    ),
    ("invalid core list", "use CPUs that are listed in /sys/devices/system/cpu/online"),
    ("invalid coremask", "use CPUs that are listed in /sys/devices/system/cpu/online"),
    (
        "invalid parameter for --lcores",
        "use the form '2@0,3@1', which puts lcore 2 on CPU 0 and lcore 3 on CPU 1",
    ),
    ("Cannot get hugepage information", "add --no-huge -m 512, or reserve huge pages"),
    ("Not enough memory available", "lower -m, or free memory"),
    (
        "failed to parse device",
        "give the name of an installed DPDK driver, such as net_af_packet0, and its arguments",
    ),
    (
        "failed to initialize device",
        "check the --vdev argument, or add the device after the EAL has started",
    ),
    ("Cannot init memory", "add --no-huge -m 512, or reserve huge pages"),
    // Behind all that is more exact.
    (
        "Invalid 'command line' arguments",
        "check the options before `--` against the EAL's usage text",
    ),
];

/// The remedy for an error that EAL has logged.
pub(super) fn refused(cause: io::Error, log: &str) -> EalError {
    let remedy = REMEDIES.iter().find(|(words, _)| log.contains(words));
    let lines: Vec<&str> = log.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let said = lines[lines.len().saturating_sub(LINES)..].join(" / ");
    let remedy = remedy.map_or("check the arguments before `--`", |&(_, remedy)| remedy);
    // The EAL does not always set `rte_errno`.
    let cause =
        if cause.raw_os_error() == Some(0) { io::Error::other("no error code") } else { cause };
    EalError::Refused { cause, said, remedy }
}

/// Lines of EAL's log in an error, the last ones.
const LINES: usize = 4;

/// Whether a failed start's log is about huge pages.
pub(super) fn is_about_memory(log: &str) -> bool {
    let signs =
        ["Cannot get hugepage information", "Not enough memory available", "Cannot init memory"];
    signs.iter().any(|sign| log.contains(sign)) && !log.contains("Permission denied")
}

/// The lines of a log that report a failure, each once.
pub(super) fn complaints(log: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for line in log.lines().map(str::trim) {
        let lower = line.to_lowercase();
        let signs = ["cannot", "could not", "denied", "error", "fail", "not viable"];
        if signs.iter().any(|sign| lower.contains(sign)) && !found.contains(&line) {
            found.push(line);
        }
    }
    found
}
