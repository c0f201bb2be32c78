//! A node refuses to start on a copy of a directory whose cluster still runs (design HC18c).

use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::replica::Replica;
use hovercraft::wire::ClusterKeys;
use hovercraft_config::{Encryption, Member};

use crate::admin_client::auth::get_under;
use crate::admin_client::{AdminError, ask_each};
use crate::plan::Plan;
use crate::report::NodeStatus;

/// Timeout for a reply from an old address.
const PATIENCE: Duration = Duration::from_secs(1);

/// Returns an explanation if this directory is a copy. Only a node whose address has changed contacts other nodes.
pub(super) fn original(plan: &Plan, replica: &Replica) -> Option<String> {
    let (members, _) = replica.members();
    let logged =
        members.iter().map(|one| Member { id: one.member.id, data: one.data, admin: one.admin });
    let mut logged: Vec<Member> = logged.collect();
    if logged.iter().any(|one| one.id == plan.member.id && one.data == plan.member.data) {
        return None;
    }
    logged.retain(|one| one.admin != plan.member.admin);
    let cluster = format!("{:016x}", replica.status().cluster_id);
    let incarnation = format!("{:016x}", plan.incarnation());
    let encryption = replica.encryption();
    let answers =
        ask_each(&logged, |member| ask(member.admin, plan.credentials.loaded_keys(), encryption));
    let mut living =
        logged.iter().zip(answers).filter_map(|(member, said)| Some((member.admin, said.ok()?)));
    let (address, status) = living.find(|(address, status)| {
        let is_listed = plan.group.members.iter().any(|one| one.admin == *address);
        let is_original =
            status.incarnation == incarnation || (replica.have_all_moved() && !is_listed);
        status.cluster_id == cluster && is_original
    })?;
    Some(format!(
        "this directory looks like a copy: node {} of its cluster still runs at {address}. To make a separate cluster from a copy, \
         run `hovercraft-node recover --output FILE DIRECTORY...`, and start the nodes on empty directories with `--restore FILE`. \
         To move a node, stop it first, and list the other members where they run now (docs/operations/recovery.md)",
        status.id
    ))
}

/// Fetches a node's status. A starting node has not registered its keys yet, and its state may overrule its file.
fn ask(
    address: SocketAddr,
    keys: Option<ClusterKeys>,
    in_force: Encryption,
) -> Result<NodeStatus, AdminError> {
    let is_required = in_force == Encryption::Required;
    let keys = keys.map(|keys| if is_required { keys.requiring_encryption() } else { keys });
    serde_json::from_slice(&get_under(keys.as_slice(), address, "/status", PATIENCE)?)
        .map_err(|_| AdminError::Strange("the status has an unknown format"))
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_directory_that_requires_encryption_asks_with_tls() {
        const HANDSHAKE: u8 = 22;
        for (in_force, first) in [(Encryption::Off, b'G'), (Encryption::Required, HANDSHAKE)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            let server = std::thread::spawn(move || {
                loop {
                    let mut byte = [0];
                    if listener.accept().unwrap().0.read_exact(&mut byte).is_ok() {
                        break byte[0];
                    }
                }
            });
            // After a stall, a request can time out before it is sent.
            while !server.is_finished() {
                ask(address, Some(ClusterKeys::new([1; 32], None)), in_force).unwrap_err();
            }
            assert_eq!(server.join().unwrap(), first);
        }
    }
}
