//! Errors from starting the EAL, each with a remedy.

use std::io;

use thiserror::Error;

use super::NoInterface;

/// The EAL could not be started.
#[derive(Debug, Error)]
pub enum EalError {
    /// The arguments name CPUs that this process cannot use.
    #[error(
        "EAL argument {asked}: CPU {missing} is not available to this process (available: {present}, limited by the \
         cpuset in a container); use {works} instead"
    )]
    Cores {
        /// The argument.
        asked: String,
        /// The requested CPUs that are not available.
        missing: String,
        /// The available CPUs.
        present: String,
        /// An argument with the same lcores that works on this machine.
        works: String,
    },
    /// Too few huge pages are free.
    #[error(
        "{free} MB of huge pages are free, but {}. If this host is not prepared for the packaged unit yet, run \
         `hovercraft-host apply --persist --address DATA_ADDRESS`. Otherwise reserve more pages: \
         `echo {pages} > /sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages`. A virtual device also runs with \
         `--no-huge -m {needed}` in place of `--in-memory`",
        match asked {
            0 => "DPDK needs more".to_owned(),
            _ => format!("the EAL arguments request {asked} MB"),
        }
    )]
    HugePages {
        /// The megabytes requested with `-m`, or 0 without that option.
        asked: u64,
        /// Megabytes in free pages.
        free: u64,
        /// The megabytes that the remedy suggests.
        needed: u64,
        /// The total number of 2 MB pages that the remedy reserves.
        pages: u64,
    },
    /// Huge pages are reserved, but no hugetlbfs is mounted.
    #[error(
        "no hugetlbfs is mounted; add `--in-memory` (a killed process then leaves no files behind), or run: \
         mkdir -p /mnt/huge && mount -t hugetlbfs none /mnt/huge"
    )]
    NotMounted,
    /// `--no-huge` with `--in-memory`.
    #[error(
        "EAL arguments --no-huge and --in-memory are mutually exclusive; remove one of them. The packaged unit always \
         passes --in-memory"
    )]
    BothMemories,
    /// A virtual device refers to an interface that does not exist.
    #[error("--vdev {0}")]
    Interface(#[from] NoInterface),
    /// `-m` with `--no-huge` requests more memory than is available.
    #[error("EAL argument -m: {asked} MB requested, but only {present} MB are available; lower it")]
    Memory {
        /// The megabytes requested with `-m`.
        asked: u64,
        /// The available megabytes.
        present: u64,
    },
    /// The EAL was already started in this process.
    #[error("the EAL can start only once per process; clone the existing `Eal` instead")]
    AlreadyStarted,
    /// An argument contains a zero byte.
    #[error("an EAL argument contains a zero byte")]
    ZeroByte,
    /// The EAL itself reported a failure.
    #[error("EAL did not start: {cause}; EAL log: {said}; {remedy}")]
    Refused {
        /// `rte_errno`.
        cause: io::Error,
        /// The last lines of its log.
        said: String,
        /// The suggested remedy.
        remedy: &'static str,
    },
}

/// Fragments of the EAL's log, each with its remedy.
const REMEDIES: &[(&str, &str)] = &[
    ("Permission denied", "run as root, or give the process access to hugetlbfs and /dev/vfio"),
    ("is it locked by another process", "give each process its own --file-prefix"),
    ("Is another primary process running", "give each process its own --file-prefix"),
    (
        "Cannot create runtime directory",
        "the EAL needs a writable runtime directory: set the environment variable RUNTIME_DIRECTORY=/some/directory \
         (systemd: `RuntimeDirectory=`)",
    ),
    (
        "To use high physical core ids",
        "-l takes only low CPU numbers, so use the form --lcores '0@130,1@131'",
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
    // This generic entry must follow all more specific ones.
    (
        "Invalid 'command line' arguments",
        "check the options before `--` against the EAL's usage text",
    ),
];

/// Builds the error for a failed start, with the remedy that matches the EAL's log.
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

/// The number of final log lines that an error includes.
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
