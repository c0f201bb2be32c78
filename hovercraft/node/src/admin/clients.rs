//! `GET /clients` and `POST /clients/apply`: the access list (design HC16).

use hovercraft::access::{AccessList, Right};
use hovercraft::replica::{AccessError, NotNewer};
use serde::{Deserialize, Serialize};

use super::http::{Answer, Request, Status};
use super::routes::{Routes, json, unavailable};
use crate::hex;
use crate::questions::NetworkQuestion;

/// A key or a network that has access. It contains no secret.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct Grant {
    /// The key's name, or the network.
    pub(crate) who: String,
    /// The key's ID.
    pub(crate) key: Option<String>,
    pub(crate) may: String,
}

/// All entries of a list, sorted by name.
pub(crate) fn grants(list: &AccessList) -> Vec<Grant> {
    let keys =
        list.keys().iter().map(|one| (one.name.clone(), Some(one.key.id().to_string()), one.may));
    let addresses = list
        .addresses()
        .iter()
        .map(|one| (format!("{}/{}", one.network, one.prefix), None, one.may));
    let mut all: Vec<Grant> = keys
        .chain(addresses)
        .map(|(who, key, may)| Grant { who, key, may: may.to_string() })
        .collect();
    all.sort();
    all
}

impl Routes {
    pub(super) fn clients(&self) -> Answer {
        json(&grants(&self.handle.boards().access.get().list))
    }

    /// Waits up to a second for the list to take effect. The caller may be unable to retry, because the list can revoke
    /// its key.
    pub(super) fn apply(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        if self.handle.keys_in_force().is_none() {
            return Err(Answer::text(Status::Conflict, &AccessError::NoClusterKey.to_string()));
        }
        let key = self.guard().key_of(request, Right::Operate)?;
        let list = request
            .field("list")
            .and_then(hex::bytes)
            .and_then(|sealed| AccessList::unseal(&sealed, &key));
        let list = list.ok_or_else(|| {
            Answer::text(Status::BadRequest, "list must be sealed with the key of the MAC")
        })?;
        for _ in 0..100 {
            match self
                .handle
                .ask_network(|to| NetworkQuestion::Access(list.clone(), to))
                .map_err(unavailable)?
            {
                Ok(true) => {
                    let said: Vec<_> = grants(&list)
                        .iter()
                        .map(|one| format!("{} may {}", one.who, one.may))
                        .collect();
                    tracing::info!(clients = ?said, "the operator's access list is in force");
                    return Ok(json(&grants(&list)));
                }
                Ok(false) | Err(AccessError::Cluster(NotNewer::Busy)) => {
                    std::thread::sleep(core::time::Duration::from_millis(10))
                }
                Err(AccessError::Cluster(NotNewer::NotLeader)) => break,
                Err(why) => return Err(Answer::text(Status::Conflict, &why.to_string())),
            }
        }
        Err(Answer::text(
            Status::ServiceUnavailable,
            "the access list is not in force yet. Retry at the leader",
        ))
    }
}
