//! `GET /limits`, `POST /limits/apply` and `POST /compared`.

use hovercraft::limits::Limits;
use hovercraft::replica::ReconfigureError;
use hovercraft_config::hide_secrets;
use serde::de::DeserializeOwned;

use super::routes::Routes;
use crate::admin_client::hex;
use crate::admin_client::limits::{Values, difference};
use crate::control_plane::handle::unavailable;
use crate::data_path::questions::NetworkQuestion;
use crate::http::{Answer, Request, Status, json};

/// A field of the query that holds JSON in hexadecimal digits.
pub(super) fn decode<T: DeserializeOwned>(request: &Request<'_>, name: &str) -> Result<T, Answer> {
    let value = request
        .field(name)
        .and_then(hex::parse)
        .and_then(|bytes| serde_json::from_slice(&bytes).ok());
    value.ok_or_else(|| {
        Answer::text(Status::BadRequest, &format!("{name} must be JSON in hexadecimal digits"))
    })
}

impl Routes {
    pub(super) fn limits(&self) -> Answer {
        self.handle.view().map_or_else(unavailable, |view| json(&Values::from(view.limits)))
    }

    /// The node's file, and a comment where the limits in force differ from it. Only an operator's request can have the
    /// field `secrets`.
    pub(super) fn config(&self, request: &Request<'_>) -> Answer {
        let plan = self.handle.plan();
        let note =
            self.handle.view().ok().and_then(|view| difference(&view.limits, &plan.group.limits));
        let note = note
            .map_or_else(String::new, |note| format!("\n// Group {}: {note}.", plan.group.name));
        let text = format!("{}{note}", plan.cluster.to_ron().trim_end());
        match if request.has("secrets") { Ok(text) } else { hide_secrets(&text) } {
            Ok(text) => Answer::text(Status::Ok, text.trim_end()),
            Err(why) => Answer::text(Status::Conflict, why),
        }
    }

    pub(super) fn apply_limits(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let wanted = Box::new(Limits::from(decode::<Values>(request, "limits")?));
        self.check_buffers(&wanted)?;
        let asked = self.handle.ask_network(|answer| NetworkQuestion::Limits(wanted, answer));
        let later = |text: &str| Answer::text(Status::ServiceUnavailable, text);
        match asked.map_err(unavailable)? {
            Ok(true) => Ok(self.limits()),
            Ok(false) => Err(later("the limits are in the log and not in force yet")),
            Err(why @ (ReconfigureError::NotLeader | ReconfigureError::Busy)) => {
                Err(later(&why.to_string()))
            }
            Err(why) => Err(Answer::text(Status::Conflict, &why.to_string())),
        }
    }

    /// A running node keeps the buffers that it started with.
    fn check_buffers(&self, wanted: &Limits) -> Result<(), Answer> {
        let resources = &self.handle.plan().group.node.resources;
        let (request, reply) = (wanted.request_max as usize, wanted.reply_max as usize);
        let buffers = [
            ("body_bytes", resources.body_bytes, 2 * request),
            ("unordered_bytes", resources.unordered_bytes, request),
            ("kept_replies_bytes", resources.kept_replies_bytes, reply),
        ];
        match buffers.into_iter().find(|(_, size, needed)| size < needed) {
            None => Ok(()),
            Some((name, _, needed)) => {
                let why = format!(
                    "these limits need resources.{name} of {needed} bytes: raise it and restart the nodes one by one first"
                );
                Err(Answer::text(Status::Conflict, &why))
            }
        }
    }

    pub(super) fn compared(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let field = ["outputs", "undecided"].into_iter().find(|field| request.has(field));
        let comparison = decode(request, field.unwrap_or("result"))?;
        let own = format!("{:016x}", self.handle.view().map_err(unavailable)?.status.cluster_id);
        if request.field("cluster") != Some(&own) {
            return Err(Answer::text(Status::Conflict, "this node is in another cluster"));
        }
        self.handle.record_comparison(&comparison).map_err(unavailable)?;
        crate::control_plane::checksums::record_compared(&self.handle, &comparison);
        Ok(Answer::text(Status::Ok, "recorded"))
    }
}
