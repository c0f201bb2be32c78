//! Writes the initial records of a YCSB workload.

use anyhow::{bail, ensure};

use crate::job::Job;
use crate::run::TICK;
use crate::sender::Thread;
use crate::transport::Transport;
use crate::workload::kv::Expected;
use crate::workload::mix::{Judgement, Source};
use crate::workload::{Check, Kind};

/// The most writes that a thread has in flight.
const WINDOW_MAX: usize = 256;

/// The preload fails after this many timeouts without any reply.
const TIMEOUTS: u32 = 3;

/// Writes the thread's share of the records.
///
/// A write is idempotent, so one without a reply is sent again. The window grows with each reply and is halved by each
/// failure, so that a slow link or server makes progress.
pub(crate) fn preload<T: Transport>(thread: &mut Thread<'_, T>, job: &Job) -> anyhow::Result<()> {
    let Source::Ycsb(mut records, _) = Source::new(job, thread.index, 0) else { return Ok(()) };
    let (mut fresh, mut again, mut body) = (records.initial(), Vec::new(), Vec::new());
    let (transport, mut window, mut open) = (&mut thread.transport, 1, 0);
    let (mut replied_at, mut is_rejected) = (transport.now(), false);
    loop {
        let (now, is_stopped) = (transport.now(), thread.stop.asked().is_some());
        while !is_stopped
            && open < window
            && let Some(record) = again.pop().or_else(|| fresh.next())
        {
            records.write(record, &mut body);
            if !transport.submit(now, Kind::Write, &body, record) {
                again.push(record);
                break;
            }
            open += 1;
        }
        if open == 0 && (again.is_empty() || is_stopped) {
            return Ok(());
        }
        transport.flush();
        transport.turn(TICK, |ended| {
            open -= 1;
            let Ok(reply) = ended.result else {
                window = (window / 2).max(1);
                return again.push(ended.tag);
            };
            (window, replied_at) = ((window + 1).min(WINDOW_MAX), ended.at);
            let judgement = records.judge(Check::Kv(Expected::Put), reply.body, reply.is_failed);
            is_rejected |= reply.is_failed || judgement != Judgement::Good;
        });
        if is_rejected {
            let reason = transport.take_details().first_error;
            let advice = "the group must run the service kv, and have room for all --keys";
            bail!("--preload: a write failed: {}", reason.as_deref().unwrap_or(advice));
        }
        let limit = TIMEOUTS * job.timeout;
        ensure!(now < replied_at + limit, "--preload: no write was answered for {limit:?}");
    }
}
