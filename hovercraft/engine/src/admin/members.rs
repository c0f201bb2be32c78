//! `POST /members/…`: membership changes.

use std::net::SocketAddr;

use hovercraft::members::MemberChange;
use hovercraft::wire::MemberAddress;
use hovercraft_health::of_replica::change_report;
use raft_core::ids::NodeId;

use super::routes::Routes;
use crate::control_plane::handle::unavailable;
use crate::control_plane::members::{may_pass, remedy};
use crate::http::{Answer, Request, Status, json};
use crate::report::Members;

/// The operations, as they appear in the path.
pub(super) const WHAT: [&str; 4] = ["add", "promote", "replace", "remove"];

impl Routes {
    pub(super) fn change(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let wish = wish(request)?;
        let members = self.handle.members().map_err(unavailable)?;
        if let MemberChange::Add(address) | MemberChange::Replace(address) = wish {
            is_free(&members, address)?;
        }
        match self.handle.wish(wish).map_err(unavailable)? {
            Ok(()) => {
                tracing::info!(?wish, "the operator requested a membership change");
                Ok(json(&change_report(&wish)))
            }
            Err(why) => {
                let status =
                    if may_pass(why) { Status::ServiceUnavailable } else { Status::Conflict };
                Err(Answer::text(status, &format!("{why}: {}", remedy(why))))
            }
        }
    }
}

/// Parses the change from the path and query.
fn wish(request: &Request<'_>) -> Result<MemberChange, Answer> {
    let bad = |text: &str| Answer::text(Status::BadRequest, text);
    let id = request.field("id").and_then(|text| text.parse().ok()).filter(|&id: &u8| id > 0);
    let id = id.and_then(NodeId::new);
    let id = id.ok_or_else(|| bad("id must be a number from 1 to 15"))?;
    let place = |name: &str| -> Result<SocketAddr, Answer> {
        let text = request.field(name).unwrap_or_default();
        let address: Option<SocketAddr> = text.parse().ok();
        let usable = |at: &SocketAddr| {
            at.port() != 0 && !at.ip().is_unspecified() && !at.ip().is_multicast()
        };
        let text = || bad(&format!("{name} must be one host's IP address and port"));
        address.filter(usable).ok_or_else(text)
    };
    let address = || Ok(MemberAddress { id, data: place("data")?, admin: place("admin")? });
    match request.path.strip_prefix("/members/") {
        Some("add") => Ok(MemberChange::Add(address()?)),
        Some("replace") => Ok(MemberChange::Replace(address()?)),
        Some("promote") => Ok(MemberChange::Promote(id)),
        Some("remove") => Ok(MemberChange::Remove(id)),
        _ => Err(bad("no such change")),
    }
}

/// Checks that no other member has one of these addresses.
fn is_free(members: &Members, wanted: MemberAddress) -> Result<(), Answer> {
    let others = members.members.iter().filter(|one| one.id != wanted.id.number());
    let mut there = others.filter(|one| one.data == wanted.data || one.admin == wanted.admin);
    let Some(one) = there.next() else { return Ok(()) };
    let text =
        format!("node {} is at {} and {}. Choose unused addresses", one.id, one.data, one.admin);
    Err(Answer::text(Status::Conflict, &text))
}
