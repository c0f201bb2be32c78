//! `GET /clients` and `POST /clients/apply`: the access list (design HC16).

use hovercraft::access::{AccessList, Right};
use hovercraft::replica::{AccessError, NotNewer};

use super::routes::Routes;
use crate::admin_client::hex;
use crate::admin_client::responses::grants;
use crate::control_plane::handle::unavailable;
use crate::data_path::questions::NetworkQuestion;
use crate::http::{Answer, Request, Status, json};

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
            .and_then(hex::parse)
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
