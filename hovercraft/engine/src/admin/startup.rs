//! The admin endpoint of a node that is starting. Reading the log can take long, and its replay may never end.

use core::time::Duration;
use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Instant;

use super::routes::Routes;
use crate::control_plane::handle::Handle;
use crate::credentials::Credentials;
use crate::http::probes::{Check, health};
use crate::http::{Answer, Request, Respond, Status, Upgrade, write};
use crate::plan::Plan;
use crate::service::execution::Execution;

/// A request other than a probe waits this long for the start to finish.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Holds the node's routes once it has started.
#[derive(Debug)]
pub(crate) struct Stage {
    execution: Arc<Execution>,
    credentials: Arc<Credentials>,
    began: Instant,
    routes: OnceLock<Routes>,
}

impl Stage {
    pub(super) fn new(plan: &Plan) -> Self {
        let (execution, credentials) = (Arc::clone(&plan.execution), Arc::clone(&plan.credentials));
        Self { execution, credentials, began: Instant::now(), routes: OnceLock::new() }
    }

    /// Enables all routes after the node has started.
    pub(crate) fn open(&self, handle: Handle) -> io::Result<()> {
        let _ = self.routes.set(Routes::new(handle)?);
        Ok(())
    }

    fn progress(&self) -> String {
        let time = format!("starting for {:.1} s", self.began.elapsed().as_secs_f64());
        match (self.execution.replay_end(), self.execution.entry()) {
            (Some(last), Some(index)) => {
                format!("{time}, replaying its log up to {last}: executing entry {index}")
            }
            (Some(last), None) => format!("{time}, replaying its log up to {last}"),
            (None, _) => time,
        }
    }
}

impl Respond for Stage {
    fn credentials(&self) -> Option<&Credentials> {
        Some(&self.credentials)
    }

    fn gateway(&self) -> Option<&dyn Upgrade> {
        self.routes.get()?.gateway()
    }

    fn answer(&self, request: &Request<'_>, out: &mut impl Write) -> io::Result<()> {
        let end = Instant::now() + TIMEOUT;
        let answer = loop {
            // The gateway would have taken this request if the node had started before it came.
            if request.path == "/streams" && request.header("upgrade").is_some() {
                break Answer::text(Status::ServiceUnavailable, &self.progress());
            }
            if let Some(routes) = self.routes.get() {
                return routes.answer(request, out);
            }
            match request.path {
                "/livez" => break health("livez", &[], request),
                "/readyz" => {
                    break health(
                        "readyz",
                        &[Check::new("replay", false, || self.progress())],
                        request,
                    );
                }
                _ if Instant::now() >= end => {
                    break Answer::text(Status::ServiceUnavailable, &self.progress());
                }
                _ => thread::sleep(Duration::from_millis(5)),
            }
        };
        write(out, &answer)
    }
}
