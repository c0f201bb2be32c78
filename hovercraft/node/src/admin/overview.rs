//! All members at a glance, for people who look at any of them with a browser.
//!
//! Whatever the page shows, this node asks the others for: a browser reads one address. Many who watch cost as much as one.

use core::time::Duration;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use serde::Serialize;

use super::http::{Answer, Content, Status};
use super::routes::json;
use crate::admin_client::sample::{Row, Sample, rows};
use crate::admin_client::trace;
use crate::handle::Handle;

/// How long one look is good for.
const FRESH: Duration = Duration::from_millis(500);

/// What happened since a look longer ago is no rate of now.
const OLD: Duration = Duration::from_secs(10);

/// How long a member may take to answer.
const PATIENCE: Duration = Duration::from_millis(500);

/// Requests whose ways are shown.
const REQUESTS: u64 = 16;

/// The last looks, shared by all who watch.
#[derive(Debug, Default)]
pub(super) struct Overview {
    members: Mutex<Option<Look>>,
    requests: Mutex<Option<(Instant, Vec<u8>)>>,
}

#[derive(Debug)]
struct Look {
    sample: Sample,
    body: Vec<u8>,
}

/// The answer to `GET /cluster`.
#[derive(Serialize)]
struct Members<'a> {
    group: &'a str,
    mode: String,
    /// Who answers.
    node: u8,
    members: Vec<Row>,
    /// Who differs from whom, while the members' states differ.
    states_differ: Option<String>,
}

/// The page itself: one file, which asks nobody but this node.
pub(super) fn page() -> Answer {
    let body = include_bytes!("page.html").to_vec();
    Answer { status: Status::Ok, content: Content::Html, body }
}

impl Overview {
    pub(super) fn members(&self, handle: &Handle) -> Answer {
        let mut last = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(look) = last.as_ref().filter(|look| look.sample.at.elapsed() < FRESH) {
            return answer(&look.body);
        }
        let group = &handle.plan().group;
        let before = last.take().map(|look| look.sample);
        let before = before.filter(|sample| sample.at.elapsed() < OLD);
        let sample = Sample::take(group, PATIENCE);
        let said = json(&Members {
            group: &group.name,
            mode: group.mode_name().0,
            node: handle.plan().member.id.number(),
            members: rows(before.as_ref(), &sample),
            states_differ: handle
                .boards()
                .divergence
                .open()
                .map(|(_, open)| open.comparison.sides()),
        });
        *last = Some(Look { sample, body: said.body.clone() });
        said
    }

    pub(super) fn requests(&self, handle: &Handle) -> Answer {
        let mut last = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, body)) = last.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return answer(body);
        }
        let said = json(&trace::latest(&handle.plan().group, PATIENCE, REQUESTS));
        *last = Some((Instant::now(), said.body.clone()));
        said
    }
}

fn answer(body: &[u8]) -> Answer {
    Answer { status: Status::Ok, content: Content::Json, body: body.to_vec() }
}
