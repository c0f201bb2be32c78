//! `POST /snapshot`: the state as a stream of bytes, which ends with its own hash.

use core::time::Duration;
use std::io::{self, Write};
use std::time::Instant;

use hovercraft::snapshot::{BLOCK_LEN, Taken};

use super::routes::Routes;
use crate::admin_client::remedies::RESTORE_ORDER;
use crate::control_plane::handle::Handle;
use crate::control_plane::snapshots::Saved;
use crate::data_path::questions::NetworkQuestion;
use crate::http::{Answer, Content, Request, Status, write, write_head};
use crate::os::ffi;
use crate::plan::Plan;
use crate::service::snapshot_faults::{caught, read};
use crate::service::trial::{NotPassed, Trial};
use crate::storage::backup::trailer;

/// A trial that holds up a block for this long is abandoned, before the client's read times out.
const TRIAL_DELAY_MAX: Duration = Duration::from_secs(5);
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// The response of a route that reads a snapshot.
pub(crate) fn from_snapshot(route: impl FnOnce() -> Result<Answer, Answer>) -> Answer {
    match caught(route) {
        Ok(Ok(answer) | Err(answer)) => answer,
        Err(why) => Answer::text(Status::ServiceUnavailable, why),
    }
}

impl Routes {
    fn take(&self, request: &Request<'_>) -> Result<Saved<'_>, String> {
        let handle = &self.handle;
        let tail = request.has("whole-log").then(|| handle.ask_network(NetworkQuestion::Tail));
        let tail = tail.transpose().map_err(|error| error.to_string())?;
        let take =
            if request.has("diverged") { Handle::untrusted_snapshot } else { Handle::snapshot };
        let mut saved = take(handle, request.has("after-panic")).map_err(|why| why.to_string())?;
        let head = saved.taken.head();
        if let Some(tail) =
            tail.filter(|tail| head.panicked.is_none() && tail.reaches_past(head.point.index))
        {
            *saved.taken =
                handle.boards().extender.extend(handle.plan(), &mut saved.taken, &tail)?;
        }
        Ok(saved)
    }

    /// Streams the snapshot from this connection's thread, at the client's pace.
    pub(super) fn snapshot(&self, request: &Request<'_>, out: &mut impl Write) -> io::Result<()> {
        if let Err(refused) = self.authorize(request) {
            return write(out, &refused);
        }
        match self.take(request) {
            Ok(mut saved) => stream(self.handle.plan(), request, &mut saved.taken, out),
            Err(why) => write(out, &Answer::text(Status::ServiceUnavailable, &why)),
        }
    }
}

/// Writes the response with this snapshot.
pub(crate) fn stream(
    plan: &Plan,
    request: &Request<'_>,
    taken: &mut Taken,
    out: &mut impl Write,
) -> io::Result<()> {
    tracing::info!("a snapshot is being saved for the operator");
    taken.make_backup();
    // Lowering the priority is safe, because the thread ends with this request.
    ffi::lower_priority();
    let mut block = vec![0; BLOCK_LEN];
    let mut len = match read(taken, &mut block) {
        Ok(len) => len,
        Err(error) => {
            return write(out, &Answer::text(Status::ServiceUnavailable, &error.to_string()));
        }
    };
    write_head(out, Status::Ok, Content::Bytes, &[])?;
    let trials = plan.trials();
    let mut trial = request.has("trial").then(|| trials.begin());
    while len > 0 {
        out.write_all(&block[..len])?;
        if let Some(trial) = &mut trial {
            let began = Instant::now();
            trial.feed(&block[..len], &mut || began.elapsed() < TRIAL_DELAY_MAX);
        }
        len = read(taken, &mut block)?;
    }
    trial.map_or(Ok(()), |trial| write_trailer(plan, trial, out))
}

fn write_trailer(plan: &Plan, trial: Trial<'_>, out: &mut impl Write) -> io::Result<()> {
    let mut due = Instant::now();
    let result = trial.finish(&mut || {
        if Instant::now() < due {
            return true;
        }
        due = Instant::now() + KEEP_ALIVE;
        out.write_all(b" ").and_then(|()| out.flush()).is_ok()
    });
    let result = match result {
        Ok(()) if plan.has_reordered_restore() => Err(NotPassed::Skipped(RESTORE_ORDER.to_owned())),
        result => result,
    };
    out.write_all(trailer::line(&result).as_bytes())
}
