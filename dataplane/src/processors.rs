//! The CPUs that this process may use.

use std::thread;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// The online CPUs that the process's cpuset allows, in ascending order. The list is empty if the kernel does not
/// report them.
///
/// This can be more than the current affinity mask. `taskset` and `isolcpus` only set the initial mask, whereas a
/// cpuset, such as a container's, is a hard limit. So a temporary thread requests all CPUs, and reads back those that
/// the kernel granted.
#[must_use]
pub fn usable() -> Vec<u32> {
    let ask = || {
        let mut all = CpuSet::new();
        (0..CpuSet::MAX_CPU).for_each(|cpu| all.set(cpu));
        sched_setaffinity(None, &all).ok()?;
        sched_getaffinity(None).ok()
    };
    let Some(usable) = thread::spawn(ask).join().ok().flatten() else { return Vec::new() };
    (0_u32..)
        .zip(0..CpuSet::MAX_CPU)
        .filter(|&(_, cpu)| usable.is_set(cpu))
        .map(|(cpu, _)| cpu)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_was_started_on_one_processor_may_use_the_others_too() {
        let all = usable();
        assert!(!all.is_empty());
        let on_one = thread::spawn(move || {
            let mut one = CpuSet::new();
            one.set(all[0] as usize);
            sched_setaffinity(None, &one).unwrap();
            (usable(), all)
        });
        let (usable, all) = on_one.join().unwrap();
        assert_eq!(usable, all);
    }
}
