//! Checks the node's cores: that they exist, that they are isolated, and that the idle policy suits them.

use std::collections::BTreeSet;

use dataplane::processors;
use hovercraft_config::{Idle, Threads};
use hovercraft_engine::plan::words;

use super::{Machine, Verdict, list};

const CPUS: &str = "sys/devices/system/cpu";

const UNKNOWN: &str =
    "the node's cores are not known: give --cores or -l in --eal, or set `cores` in cluster.ron";

/// The online cores that this process may use.
fn online(machine: &Machine) -> Option<BTreeSet<usize>> {
    let mut cores = machine.root.cores(&format!("{CPUS}/online"))?;
    if machine.root.is_live() {
        let usable = processors::usable();
        let may = |core: &usize| u32::try_from(*core).is_ok_and(|core| usable.contains(&core));
        cores.retain(|core| usable.is_empty() || may(core));
    }
    Some(cores).filter(|cores| !cores.is_empty())
}

/// Cores of the node's threads, each once.
fn own(machine: &Machine) -> BTreeSet<usize> {
    machine.subject.cores.iter().copied().collect()
}

/// The node's cores, if they are known and `hovercraft-host` accepts them. It keeps core 0 for the kernel.
pub(super) fn isolable(machine: &Machine) -> Option<BTreeSet<usize>> {
    let own = own(machine);
    (!own.is_empty() && !own.contains(&0) && own.is_subset(&online(machine)?)).then_some(own)
}

/// The number of the node's polling threads. Two if two cores are listed, unless the file sets `threads: inline`.
fn threads(machine: &Machine) -> usize {
    let group = machine.subject.group.as_ref();
    let two = machine.subject.cores.len() > 1;
    let inline = group.is_some_and(|group| {
        group.node.threads == Threads::Inline && (group.node.threads_chosen || !two)
    });
    if inline { 1 } else { 2 }
}

/// Checks that the node's cores exist and that each has only one thread.
pub(super) fn exist(machine: &Machine) -> Verdict {
    let Some(online) = online(machine) else {
        return Verdict::unreadable("sys/devices/system/cpu/online");
    };
    let (given, own) = (&machine.subject.cores, own(machine));
    let here = list(&online);
    if given.is_empty() {
        return Verdict::not_applicable(format!("this machine has {here}; {UNKNOWN}"));
    }
    let missing: BTreeSet<usize> = own.difference(&online).copied().collect();
    if !missing.is_empty() {
        // The last ones, because core 0 handles most of the host's own work.
        let cores: BTreeSet<usize> = online.iter().rev().take(threads(machine)).copied().collect();
        let advice = if machine.subject.eal.cores.is_some() {
            format!(
                "give the EAL `-l {}` (for the packaged unit, in /etc/default/hovercraft-dpdk)",
                list(&cores)
            )
        } else {
            format!("set cores: {:?} in cluster.ron, or -l before `--`", Vec::from_iter(cores))
        };
        return Verdict::fail(
            format!("the node needs core {}, but this machine has {here}", list(&missing)),
            format!("{advice}   (a container has only the cores of its cpuset)"),
        );
    }
    if own.len() < given.len() {
        return Verdict::fail(
            format!("{given:?} lists a core twice"),
            "give each thread its own core, or set threads: inline",
        );
    }
    Verdict::ok(format!("{} of {here}", list(&own)))
}

/// The core list of a kernel parameter. The last occurrence counts, and leading flags are skipped.
fn kernel_parameter(machine: &Machine, name: &str) -> BTreeSet<usize> {
    let line = machine.root.text("proc/cmdline").unwrap_or_default();
    let value =
        line.split_whitespace().rev().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    let digits = value.into_iter().flat_map(|value| value.split(','));
    let digits: Vec<&str> =
        digits.filter(|part| part.starts_with(|c: char| c.is_ascii_digit())).collect();
    hovercraft_engine::os::threads::parse_cores(&digits.join(",")).unwrap_or_default()
}

/// Checks that the node's cores are isolated from the scheduler, its tick, and RCU callbacks.
pub(super) fn isolation(machine: &Machine) -> Verdict {
    let own = own(machine);
    if own.is_empty() {
        return Verdict::not_applicable(UNKNOWN);
    }
    let isolated = machine.root.cores(&format!("{CPUS}/isolated"));
    let Some(isolated) = isolated else {
        return Verdict::unreadable("sys/devices/system/cpu/isolated");
    };
    let ticks = machine.root.cores(&format!("{CPUS}/nohz_full"));
    let ticks = ticks.unwrap_or_else(|| kernel_parameter(machine, "nohz_full"));
    let callbacks = kernel_parameter(machine, "rcu_nocbs");
    let lacks = [("isolcpus", &isolated), ("nohz_full", &ticks), ("rcu_nocbs", &callbacks)];
    let lacks = lacks.into_iter().filter(|(_, cores)| !own.is_subset(cores));
    let lacks: Vec<&str> = lacks.map(|(name, _)| name).collect();
    let cores = list(&own);
    if lacks.is_empty() {
        return Verdict::ok(format!("{cores} isolated by isolcpus, nohz_full and rcu_nocbs"));
    }
    Verdict::warn(
        format!("{cores}: not in {}: other tasks can run there", lacks.join(", ")),
        format!(
            "add isolcpus=managed_irq,domain,{cores} nohz_full={cores} rcu_nocbs={cores} to the kernel command line, then reboot"
        ),
    )
}

/// Checks whether an SMT sibling can slow down one of the node's cores.
pub(super) fn siblings(machine: &Machine) -> Verdict {
    let own = own(machine);
    if own.is_empty() {
        return Verdict::not_applicable(UNKNOWN);
    }
    let isolated = machine.root.cores(&format!("{CPUS}/isolated")).unwrap_or_default();
    let online = online(machine).unwrap_or_default();
    let mut known = false;
    for &core in &own {
        let file = format!("{CPUS}/cpu{core}/topology/thread_siblings_list");
        let Some(mut siblings) = machine.root.cores(&file) else { continue };
        known = true;
        siblings.remove(&core);
        let takes = |sibling: &&usize| own.contains(sibling) || !isolated.contains(sibling);
        if let Some(sibling) = siblings.intersection(&online).find(takes) {
            let who = if own.contains(sibling) { "the node also uses" } else { "is not isolated" };
            return Verdict::warn(
                format!("core {core} is an SMT sibling of core {sibling}, which {who}"),
                format!("echo 0 > /{CPUS}/cpu{sibling}/online   (or choose another core)"),
            );
        }
    }
    if known {
        Verdict::ok("no core has a busy SMT sibling")
    } else {
        Verdict::unreadable("sys/devices/system/cpu/cpu*/topology/thread_siblings_list")
    }
}

/// Checks that the cores run at full speed.
pub(super) fn governor(machine: &Machine) -> Verdict {
    let cores = Some(own(machine)).filter(|own| !own.is_empty()).or_else(|| online(machine));
    let governors = cores.into_iter().flatten().filter_map(|core| {
        let file = format!("{CPUS}/cpu{core}/cpufreq/scaling_governor");
        Some((core, machine.root.text(&file).filter(|name| !name.is_empty())?))
    });
    let governors: Vec<(usize, String)> = governors.collect();
    match governors.iter().find(|(_, name)| name != "performance") {
        _ if governors.is_empty() => {
            Verdict::not_applicable("the kernel does not control the CPU frequency")
        }
        Some((core, name)) => Verdict::warn(
            format!("{name} on core {core}: the core slows down between requests"),
            format!(
                "echo performance | tee /{CPUS}/cpu*/cpufreq/scaling_governor   (or tuned-adm profile network-latency)"
            ),
        ),
        None => Verdict::ok("performance"),
    }
}

/// Checks that the idle policy suits the available cores.
pub(super) fn idle(machine: &Machine) -> Verdict {
    let Some(group) = &machine.subject.group else {
        return Verdict::not_applicable("the node's idle policy is not known: give --config");
    };
    let Some(online) = online(machine) else {
        return Verdict::unreadable("sys/devices/system/cpu/online");
    };
    let (threads, own) = (threads(machine), own(machine));
    let isolated = machine.root.cores(&format!("{CPUS}/isolated")).unwrap_or_default();
    let alone = own.len() >= threads && own.is_subset(&isolated);
    let name = words::idle(group.node.idle);
    let yields = "idle: auto in cluster.ron   (spins on a dedicated core, and sleeps on a shared one when idle)";
    match group.node.idle {
        Idle::Spin if online.len() < threads || (!own.is_empty() && own.len() < threads) => {
            Verdict::warn(
                format!(
                    "spin with {threads} threads on fewer cores: each thread waits for the other's time slice"
                ),
                format!("threads: inline, or {yields}"),
            )
        }
        Idle::Spin if !alone => Verdict::warn(
            "spin on shared cores: a preempted thread waits milliseconds for its next time slice",
            yields,
        ),
        Idle::Sleep if alone => Verdict::warn(
            "sleep on dedicated cores: each wake-up costs tens of microseconds",
            "idle: spin, or idle: auto, in cluster.ron",
        ),
        _ => Verdict::ok(format!("{name}, {threads} threads, {} cores", online.len())),
    }
}
