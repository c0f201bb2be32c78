//! Measures the CPU time of a server's processes.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

/// The unit of times in /proc. It is fixed on x86-64.
const TICK: Duration = Duration::from_millis(10);

/// Adds up the CPU time of a process group. The result is a lower bound, because it misses what a process uses before
/// its first reading and after its last one. The times of reaped children would have more of that, but they include the
/// frozen copies of checkpoints.
#[derive(Debug)]
pub struct CpuMeter {
    process_group: u32,
    /// The time of each process at the last reading.
    last: BTreeMap<u32, Duration>,
    total: Duration,
}

impl CpuMeter {
    /// A meter for [`Instance::process_group`](crate::Instance::process_group).
    #[must_use]
    pub fn new(process_group: u32) -> Self {
        Self { process_group, last: BTreeMap::new(), total: Duration::ZERO }
    }

    /// The IDs of the supervisor's children, or of all processes if the kernel does not list children.
    fn candidates(&self) -> Vec<u32> {
        if let Ok(list) =
            fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.process_group))
        {
            return list.split(' ').filter_map(|id| id.parse().ok()).collect();
        }
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|it| it.file_name().to_str()?.parse().ok()).collect()
    }

    /// The CPU time since the first call.
    pub fn read(&mut self) -> Duration {
        let times = self.candidates().into_iter().filter_map(|id| {
            let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
            // The name can contain any character. The fields after it begin with the third one.
            let mut fields = stat.rsplit_once(") ")?.1.split(' ').map(|it| it.parse::<u32>().ok());
            fields.nth(2)?.filter(|&group| group == self.process_group)?;
            Some((id, TICK * fields.nth(8)?? + TICK * fields.next()??))
        });
        for (id, time) in times.collect::<Vec<_>>() {
            self.total += time.saturating_sub(self.last.insert(id, time).unwrap_or(time));
        }
        self.total
    }
}
