//! Watches a slow startup: logs its progress, and lets a signal abort it.

use core::time::Duration;
use std::thread;
use std::time::Instant;

use crossbeam_channel::{self as channel, RecvTimeoutError};
use tracing::{info, warn};

use crate::os::ffi::{Signal, Signals};
use crate::service::execution::Execution;

/// Interval between checks. A shorter startup is not watched at all.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Runs `work`, and logs the entry that takes long meanwhile. The pause between two lines doubles.
///
/// With `signals`, SIGTERM and SIGINT end the process, which is safe at any point of a start. Also returns whether
/// SIGHUP came.
pub(crate) fn watched<T>(
    execution: &Execution,
    signals: Option<&Signals>,
    work: impl FnOnce() -> T,
) -> (T, bool) {
    let (working, done) = channel::bounded::<()>(0);
    thread::scope(|scope| {
        let watcher = scope.spawn(move || {
            let (mut seen, mut since, mut looks, mut reload) = (None, Instant::now(), 0_u32, false);
            while done.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                let entry = execution.entry();
                if entry != seen {
                    (seen, since, looks) = (entry, Instant::now(), 0);
                } else if let Some(index) = entry {
                    looks += 1;
                    if looks.is_power_of_two() {
                        warn!("{}", slow_entry(index, since.elapsed()));
                    }
                }
                match signals.and_then(|signals| signals.wait(Duration::ZERO)) {
                    Some(Signal::End) => {
                        info!(entry, "shutdown requested during startup");
                        std::process::exit(0);
                    }
                    Some(Signal::Reload) => reload = true,
                    None => {}
                }
            }
            reload
        });
        let result = work();
        drop(working);
        (result, watcher.join().unwrap_or(false))
    })
}

fn slow_entry(index: u64, time: Duration) -> String {
    format!(
        "the service has been executing entry {index} for more than {} s. If it never finishes: {}",
        time.as_secs(),
        crate::admin_client::remedies::skip_advice(index)
    )
}
