//! Checks EAL arguments against the machine's CPUs and memory.
//!
//! The EAL's own messages, such as "lcore 2 unavailable" or "Cannot get hugepage information", give no remedy. So the
//! machine-dependent arguments are checked first. The EAL checks all others.

use super::error::EalError;
use super::machine::Machine;

/// The arguments that depend on the machine.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Arguments {
    /// The option that listed the lcores, and the lcores with their CPUs.
    cores: Option<(String, Vec<Core>)>,
    no_huge: bool,
    in_memory: bool,
    /// Megabytes of `-m`.
    memory: Option<u64>,
}

/// One logical core.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Core {
    id: u32,
    cpus: Vec<u32>,
}

impl Arguments {
    /// Parses the known options. Malformed ones are ignored here, and the EAL rejects them.
    pub(super) fn read(arguments: &[String]) -> Self {
        let mut read = Self::default();
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            match argument.as_str() {
                "--no-huge" => read.no_huge = true,
                "--in-memory" => read.in_memory = true,
                _ => {}
            }
            let mut value_of = |short: &str, long: &str| -> Option<String> {
                if argument == short || argument == long {
                    return rest.next().cloned();
                }
                if let Some(value) = argument.strip_prefix(&format!("{long}=")) {
                    return Some(value.to_owned());
                }
                let attached = argument.strip_prefix(short).filter(|_| short != "--");
                attached.filter(|value| !value.is_empty()).map(str::to_owned)
            };
            if let Some(list) = value_of("-l", "--") {
                let cores = list_of(&list).into_iter().map(|id| Core { id, cpus: vec![id] });
                read.cores = Some((format!("-l {list}"), cores.collect()));
            } else if let Some(mask) = value_of("-c", "--") {
                read.cores = Some((format!("-c {mask}"), cores_of_mask(&mask)));
            } else if let Some(map) = value_of("--", "--lcores") {
                read.cores = Some((format!("--lcores '{map}'"), cores_of_map(&map)));
            } else if let Some(megabytes) = value_of("-m", "--") {
                read.memory = megabytes.parse().ok();
            }
        }
        read
    }

    /// Rejects arguments that need more than the machine has. The error suggests arguments that work.
    pub(super) fn check(&self, machine: &Machine) -> Result<(), EalError> {
        self.check_cores(machine)?;
        self.check_memory(machine)
    }

    fn check_cores(&self, machine: &Machine) -> Result<(), EalError> {
        let Some((asked, cores)) = &self.cores else { return Ok(()) };
        let is_missing = |cpu: &&u32| !machine.cpus.contains(*cpu);
        let missing: Vec<u32> =
            cores.iter().flat_map(|core| core.cpus.iter().filter(is_missing)).copied().collect();
        if missing.is_empty() || machine.cpus.is_empty() {
            return Ok(());
        }
        let place = |(core, cpu): (&Core, &u32)| format!("{}@{cpu}", core.id);
        let works: Vec<String> = cores.iter().zip(machine.cpus.iter().cycle()).map(place).collect();
        Err(EalError::Cores {
            asked: asked.clone(),
            missing: ranges(&missing),
            present: ranges(&machine.cpus),
            works: format!("--lcores '{}'", works.join(",")),
        })
    }

    fn check_memory(&self, machine: &Machine) -> Result<(), EalError> {
        if self.no_huge && self.in_memory {
            return Err(EalError::BothMemories);
        }
        let megabytes = self.memory.unwrap_or(0);
        if self.no_huge {
            if megabytes > machine.memory_megabytes {
                return Err(EalError::Memory {
                    asked: megabytes,
                    present: machine.memory_megabytes,
                });
            }
            return Ok(());
        }
        // Count all pages, not only free ones. The EAL first removes the files of a killed process, which hold pages.
        if machine.huge_megabytes < megabytes.max(1) {
            return Err(self.too_few_pages(machine));
        }
        if !self.in_memory && !machine.huge_is_mounted {
            return Err(EalError::NotMounted);
        }
        Ok(())
    }

    /// Explains a failed start, if too few huge pages are free.
    pub(super) fn explain(&self, machine: &Machine) -> Option<EalError> {
        let is_short =
            !self.no_huge && machine.huge_megabytes_free < self.memory.unwrap_or(0).max(1);
        is_short.then(|| self.too_few_pages(machine))
    }

    fn too_few_pages(&self, machine: &Machine) -> EalError {
        let (asked, free) = (self.memory.unwrap_or(0), machine.huge_megabytes_free);
        let needed = asked.max(DEFAULT_MEGABYTES);
        let in_use = machine.huge_megabytes.saturating_sub(free);
        EalError::HugePages {
            asked,
            free,
            needed,
            pages: in_use.saturating_add(needed).div_ceil(2),
        }
    }
}

/// The memory to suggest if `-m` was not given. It is ample for one node.
const DEFAULT_MEGABYTES: u64 = 512;

/// Parses a list such as `0-3,8`.
pub(super) fn list_of(list: &str) -> Vec<u32> {
    let mut numbers = Vec::new();
    for part in list.split(',').map(str::trim) {
        let (from, to) = part.split_once('-').unwrap_or((part, part));
        if let (Ok(from), Ok(to)) = (from.trim().parse::<u32>(), to.trim().parse::<u32>()) {
            numbers.extend((from.min(to)..=from.max(to)).take(CORES_MAX));
        }
    }
    numbers
}

/// Limits a range, so that a typing error cannot exhaust the memory. No machine has more CPUs.
const CORES_MAX: usize = 4_096;

fn cores_of_mask(mask: &str) -> Vec<Core> {
    let digits = mask.trim_start_matches("0x").chars().rev().filter_map(|digit| digit.to_digit(16));
    let mut cores = Vec::new();
    for (digit, base) in digits.zip((0_u32..).step_by(4)) {
        let set = (0..4).filter(|bit| digit >> bit & 1 == 1);
        cores.extend(set.map(|bit| Core { id: base + bit, cpus: vec![base + bit] }));
    }
    cores
}

/// Parses a map such as `2@0,(3,4)@(0-1),5`: sets of lcores, each with the CPUs that it may run on.
fn cores_of_map(map: &str) -> Vec<Core> {
    let mut cores = Vec::new();
    let mut depth = 0_u32;
    let is_end = |character: char| {
        match character {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        character == ',' && depth == 0
    };
    for part in map.split(is_end) {
        let set = |text: &str| list_of(text.trim().trim_matches(['(', ')']));
        let (ids, cpus) = part.split_once('@').unwrap_or((part, ""));
        for id in set(ids) {
            let cpus = if cpus.is_empty() { vec![id] } else { set(cpus) };
            cores.push(Core { id, cpus });
        }
    }
    cores
}

/// Formats numbers as DPDK does: `0-3,8`.
pub(super) fn ranges(numbers: &[u32]) -> String {
    let mut sorted = numbers.to_vec();
    sorted.sort_unstable();
    sorted.dedup();
    let mut parts = Vec::new();
    let mut rest = &sorted[..];
    while let Some((&first, after)) = rest.split_first() {
        let run = after.iter().zip(first + 1..).take_while(|&(&have, want)| have == want).count();
        let part = if run == 0 { first.to_string() } else { format!("{first}-{}", after[run - 1]) };
        parts.push(part);
        rest = &after[run..];
    }
    parts.join(",")
}

#[cfg(test)]
mod tests;
