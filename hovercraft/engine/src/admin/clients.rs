//! The routes below `/clients`: the access list (design HC16).

use hovercraft::access::{AccessList, KeyGrant, ListChange, ListKey, Right};
use hovercraft::replica::{AccessError, NotNewer};
use hovercraft::wire::MacKey;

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

    pub(super) fn client_keys(&self) -> Result<Answer, Answer> {
        let packets = self.handle.ask_network(NetworkQuestion::KeyUses).map_err(unavailable)?;
        Ok(json(&self.handle.boards().access.get().key_record(&packets)))
    }

    /// Waits up to a second for the change to take effect. The caller may be unable to retry, because a new list can
    /// lack its key.
    pub(super) fn change_clients(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        if self.handle.keys_in_force().is_none() {
            return Err(Answer::text(Status::Conflict, &AccessError::NoClusterKey.to_string()));
        }
        let guard = self.guard();
        let key = guard.key_of(request, Right::Operate)?;
        let change =
            change_of(request, &key).map_err(|why| Answer::text(Status::BadRequest, why))?;
        let by = guard.client_key(&key);
        for _ in 0..100 {
            match self
                .handle
                .ask_network(|to| NetworkQuestion::Access(change.clone(), by.cloned(), to))
                .map_err(unavailable)?
            {
                Ok(true) => return Ok(self.report_change(&change)),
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

    /// Logs a change that is in force, and returns the response.
    fn report_change(&self, change: &ListChange) -> Answer {
        match change {
            ListChange::Replace(list) => {
                let all = grants(list);
                let said =
                    Vec::from_iter(all.iter().map(|it| format!("{} may {}", it.who, it.may)));
                tracing::info!(clients = ?said, "the operator's access list is in force");
                return json(&all);
            }
            ListChange::Add(KeyGrant { name, key, may }) => {
                tracing::info!(name, key = %key.id(), %may, "the operator has added a client key");
            }
            ListChange::Revoke(key) => tracing::info!(key, "the operator has revoked a client key"),
            _ => {}
        }
        self.clients()
    }
}

fn change_of(request: &Request<'_>, key: &MacKey) -> Result<ListChange, &'static str> {
    if request.path == "/clients/revoke" {
        let id = request.field("key").ok_or("key must be the ID of a client key")?;
        return Ok(ListChange::Revoke(id.to_owned()));
    }
    let sealed = request.field("list").and_then(hex::parse);
    let list = sealed.and_then(|sealed| {
        AccessList::decrypt(&sealed, &ListKey::of_command(key))
            .or_else(|| AccessList::unseal(&sealed, key))
    });
    let list = list.ok_or("list must be sealed with the key of the MAC")?;
    match list.keys() {
        _ if request.path == "/clients/apply" => Ok(ListChange::Replace(list)),
        [one] => Ok(ListChange::Add(one.clone())),
        _ => Err("list must have exactly one key"),
    }
}
