//! Refuses to start a node in memory mode whose key or `encryption` keeps it out of the running cluster (design HC30g).
//! A rolling restart with such a file would discard one copy of the state after the other.
//!
//! Invariants:
//! - A1. Only a node that has joined a cluster counts, so the first nodes after a full stop always start.
//! - A2. One member that accepts this node is enough. A refusal cannot be authenticated, so it never outweighs that.
//! - A3. The check runs once, before the node starts. No packet can therefore stop a node that serves.

use core::net::SocketAddr;
use core::time::Duration;
use std::io::ErrorKind;
use std::net::UdpSocket;

use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_config::{Durability, Encryption};
use hovercraft_health::check::Check;
use hovercraft_health::failed_checks;
use hovercraft_health::readiness::Fault;
use hovercraft_tls::Refusal;

use crate::admin_client::auth::get_under;
use crate::admin_client::keys::KeyedNode;
use crate::admin_client::responses::{Noticed, encryption_word};
use crate::admin_client::{AdminError, ask_all};
use crate::plan::Plan;
use crate::report::NodeStatus;

/// The default timeout of `hovercraft-ctl`. A host that is down delays the start by this time.
const TIMEOUT: Duration = Duration::from_secs(2);

const REMEDY: &str = "Restart no other node, because the cluster's data is only in memory. Start this node with the key \
    file and the `encryption` of the running members. Then change `encryption` by way of `preferred` \
    (docs/reference/encryption.md), or rotate the key (docs/operations/security.md). To discard the data instead, \
    stop all nodes before you start any";

/// What another node means for this one.
enum Peer {
    /// It does not run, or is in no cluster.
    Absent,
    Compatible,
    /// The text is the reason.
    Incompatible(String),
}

/// Asks the other members. Returns warnings if that gave no result.
///
/// # Errors
///
/// The cause and the remedy, if this node could not join them.
pub(super) fn check(plan: &Plan) -> Result<Vec<String>, String> {
    if plan.group.durability != Durability::Memory {
        return Ok(Vec::new());
    }
    // On another machine, the file's addresses may belong to another network.
    let mut own = plan.member.admin;
    own.set_port(0);
    if let Err(error) = UdpSocket::bind(own) {
        let ip = own.ip();
        return Ok(vec![format!(
            "the key was not checked against running members: cannot bind to {ip}: {error}"
        )]);
    }
    let keys = plan.credentials.loaded_keys();
    let answers = ask_all(&plan.group, |member| {
        if member.id == plan.member.id {
            Ok(Peer::Absent)
        } else {
            ask(member.admin, keys.as_ref())
        }
    });
    let (mut reasons, mut warnings) = (Vec::new(), Vec::new());
    for (member, answer) in plan.group.members.iter().zip(answers) {
        let id = member.id.number();
        match answer {
            Ok(Peer::Absent) => {}
            Ok(Peer::Compatible) => return Ok(Vec::new()), // A2
            Ok(Peer::Incompatible(why)) => reasons.push(format!("Node {id} {why}")),
            Err(error) => {
                warnings.push(format!("cannot check that node {id} accepts this node: {error}"))
            }
        }
    }
    let Some(reason) = reasons.first() else { return Ok(warnings) };
    let file = plan.cluster.file.display();
    Err(format!("this node cannot join the running cluster with {file}. {reason}. {REMEDY}"))
}

fn ask(admin: SocketAddr, keys: Option<&ClusterKeys>) -> Result<Peer, AdminError> {
    if !has_joined(admin)? {
        return Ok(Peer::Absent); // A1
    }
    match compare(admin, keys) {
        Err(error) if error.is_denial() => {
            Ok(Peer::Incompatible(format!("refuses this node: {error}")))
        }
        Err(AdminError::Silent(error)) if Refusal::of(&error) == Some(Refusal::NotTls) => {
            Ok(Peer::Incompatible(format!("cannot encrypt: {error}")))
        }
        answer => answer,
    }
}

/// Every release serves `/readyz` in clear text and without a key.
fn has_joined(admin: SocketAddr) -> Result<bool, AdminError> {
    match get_under(&[], admin, "/readyz?json", TIMEOUT) {
        Ok(_) => Ok(true),
        Err(AdminError::Refused { text, .. }) => {
            Ok(is_joined_despite(&failed_checks::parse(&text)))
        }
        Err(AdminError::Silent(error)) if error.kind() == ErrorKind::ConnectionRefused => Ok(false),
        Err(error) => Err(error),
    }
}

/// A refusal without a failed check does not come from a member's `/readyz`.
fn is_joined_despite(faults: &[Fault]) -> bool {
    let is_outside = |fault: &Fault| matches!(fault.check(), Check::Born | Check::Replay);
    !faults.is_empty() && !faults.iter().any(is_outside)
}

/// Each side must accept what the other one sends.
fn compare(admin: SocketAddr, keys: Option<&ClusterKeys>) -> Result<Peer, AdminError> {
    let get = |path| get_under(keys.cloned().as_slice(), admin, path, TIMEOUT);
    let unknown_format = |_| AdminError::Strange("the response has an unknown format");
    let status: NodeStatus = serde_json::from_slice(&get("/status")?).map_err(unknown_format)?;
    let peer = KeyedNode::new(status.id, status.keys);
    let own = keys.unwrap_or(&ClusterKeys::NONE);
    let name = |key| KeyCheck::of(key).to_string();
    let (first, theirs) = (name(own.first()), peer.sends());
    let why = if !peer.accepts(&first) {
        format!("does not accept this node's first key ({first})")
    } else if theirs != first && own.second().map(name).as_deref() != Some(theirs) {
        format!("sends with a key that this node lacks ({theirs})")
    } else if own.encryption() == Encryption::Required {
        let noticed: Noticed = serde_json::from_slice(&get("/noticed")?).map_err(unknown_format)?;
        if noticed.encryption.is_some_and(|word| word != encryption_word(Encryption::Off)) {
            return Ok(Peer::Compatible);
        }
        "has `encryption: off`, and `required` refuses its clear text".to_owned()
    } else {
        return Ok(Peer::Compatible);
    };
    Ok(Peer::Incompatible(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a1_only_a_member_counts_whichever_its_release() {
        for (body, has_joined) in [
            (r#"{"failed":[{"check":"leader","trouble":"","fault":"no-leader"}]}"#, true),
            (r#"{"failed":[{"check":"born","trouble":"","fault":"not-joined"}]}"#, false),
            ("[-]leader failed: no leader is known\nreadyz check failed", true),
            ("[-]born failed: not yet\n[-]leader failed: none\nreadyz check failed", false),
            ("[-]replay failed: starting for 3.0 s\nreadyz check failed", false),
            ("no such path", false),
        ] {
            assert_eq!(is_joined_despite(&failed_checks::parse(body)), has_joined, "{body}");
        }
    }
}
