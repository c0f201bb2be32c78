//! The fail-over of etcd, as a client of a surviving member sees it.
//!
//! The client sends on a fixed schedule. A closed loop would measure etcd's request timeout, because a put that was forwarded
//! to the old leader waits for that.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::Members;
use super::client::{Link, read};
use crate::ffi;
use crate::process::Identity;

/// The time between two puts. It is short compared to etcd's election timeout of 1 s.
const INTERVAL: Duration = Duration::from_millis(2);

/// Puts that are acknowledged before the fault, and again after it.
const WRITES: u32 = 100;

impl Members {
    /// Sends `signal` to the leader under load, and returns the longest gap between acknowledged writes from then on.
    pub(in crate::bench) fn write_gap(
        &self,
        signal: i32,
        limit: Duration,
    ) -> anyhow::Result<Duration> {
        let leader = self.endpoints.iter().position(|&endpoint| endpoint == self.leader);
        let leader = leader.context("this system has no automatic fail-over")?;
        let mut link =
            Link::open(self.system, self.endpoints[(leader + 1) % self.endpoints.len()])?;
        let start = Instant::now();
        write(&mut link, start, limit).context("before the fault")?;
        Identity::of(self.children[leader].id())?.signal(signal)?;
        write(&mut link, start, limit)
    }
}

/// Writes until [`WRITES`] new puts are acknowledged, and returns the longest gap. Times count from `start`.
fn write(link: &mut Link, start: Instant, limit: Duration) -> anyhow::Result<Duration> {
    let began = start.elapsed();
    let (mut due, mut last, mut gap) = (began, began, Duration::ZERO);
    let (mut acknowledged, mut ended) = (0, Vec::new());
    while acknowledged < WRITES {
        let now = start.elapsed();
        ensure!(ffi::caught().is_none(), "interrupted");
        ensure!(now < began + limit, "writes did not resume within {limit:?}");
        if now >= due {
            link.speaks.write(now, b"key", b"value", &mut link.out);
            due = now + INTERVAL;
        }
        link.flush()?;
        let timeout = Timespec::try_from(due.saturating_sub(now))?;
        match poll(&mut [PollFd::new(&link.stream, PollFlags::IN)], Some(&timeout)) {
            Ok(0) | Err(rustix::io::Errno::INTR) => continue,
            Ok(_) => read(link, &mut ended)?,
            Err(error) => return Err(error.into()),
        }
        let now = start.elapsed();
        for (sent, _) in ended.drain(..).filter(|&(_, is_good)| is_good) {
            (gap, last) = (gap.max(now.saturating_sub(last)), now);
            acknowledged += u32::from(sent >= began);
        }
    }
    Ok(gap)
}
