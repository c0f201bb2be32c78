//! `POST /snapshot`: the state as a stream of bytes, which ends with its own hash.

use std::io::{self, Write};

use hovercraft::snapshot::{BLOCK_LEN, Taken};

use super::routes::Routes;
use crate::control_plane::snapshots::Saved;
use crate::data_path::questions::NetworkQuestion;
use crate::http::{Answer, Content, Request, Status, write, write_head};
use crate::os::ffi;
use crate::service::snapshot_faults::{caught, read};

/// The response of a route that reads a snapshot.
pub(super) fn from_snapshot(route: impl FnOnce() -> Result<Answer, Answer>) -> Answer {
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
        let mut saved =
            handle.snapshot(request.has("after-panic")).map_err(|why| why.to_string())?;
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
            Ok(mut saved) => stream(&mut saved.taken, out),
            Err(why) => write(out, &Answer::text(Status::ServiceUnavailable, &why)),
        }
    }
}

/// Writes the response with this snapshot.
pub(crate) fn stream(taken: &mut Taken, out: &mut impl Write) -> io::Result<()> {
    tracing::info!("a snapshot is being saved for the operator");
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
    while len > 0 {
        out.write_all(&block[..len])?;
        len = read(taken, &mut block)?;
    }
    Ok(())
}
