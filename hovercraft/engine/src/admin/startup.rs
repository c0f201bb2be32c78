//! The admin endpoint of a node that is starting. Reading the log can take long, and its replay may never end.

use core::time::Duration;
use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Instant;

use hovercraft_health::check::Check;
use hovercraft_health::readiness::Fault;

use super::routes::Routes;
use crate::control_plane::handle::Handle;
use crate::credentials::Credentials;
use crate::http::probes::member_health;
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

    fn progress(&self) -> Fault {
        let elapsed_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let replay_end = self.execution.replay_end();
        Fault::Starting { elapsed_ms, replay_end, entry: replay_end.and(self.execution.entry()) }
    }
}

impl Respond for Stage {
    fn credentials(&self) -> Option<&Credentials> {
        Some(&self.credentials)
    }

    fn admit_body(&self, request: &Request<'_>) -> Result<(), Answer> {
        let starting = || Answer::text(Status::ServiceUnavailable, &self.progress().to_string());
        self.routes.get().ok_or_else(starting)?.admit_body(request)
    }

    fn gateway(&self) -> Option<&dyn Upgrade> {
        self.routes.get()?.gateway()
    }

    fn answer(&self, request: &Request<'_>, out: &mut impl Write) -> io::Result<()> {
        let end = Instant::now() + TIMEOUT;
        let answer = loop {
            // The gateway would have taken this request if the node had started before it came.
            if request.path == "/streams" && request.header("upgrade").is_some() {
                break Answer::text(Status::ServiceUnavailable, &self.progress().to_string());
            }
            if let Some(routes) = self.routes.get() {
                return routes.answer(request, out);
            }
            match request.path {
                "/livez" => break member_health("livez", [], request),
                "/readyz" => {
                    break member_health(
                        "readyz",
                        [(Check::Replay, Some(self.progress()))],
                        request,
                    );
                }
                _ if Instant::now() >= end => {
                    break Answer::text(Status::ServiceUnavailable, &self.progress().to_string());
                }
                _ => thread::sleep(Duration::from_millis(5)),
            }
        };
        write(out, &answer)
    }
}
