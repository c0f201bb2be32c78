//! Authentication and authorization of admin requests (invariant A3).

use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hovercraft::access::{ClientKey, Right};
use hovercraft::wire::{ClusterKeys, MacKey};

use super::challenges::Challenges;
use super::routes::Routes;
use crate::access::Access;
use crate::admin_client::auth::PASSWORD_TEXT;
use crate::admin_client::hex;
use crate::http::{Answer, Request, Status};

/// Routes without authentication. Probes and scrapers have no key, and a client with a key first needs a challenge.
const OPEN: [&str; 4] = ["/livez", "/readyz", "/metrics", "/challenge"];

/// Routes that reveal the service's state. They need a MAC, because a password can be replayed.
const OF_STATE: [&str; 4] = ["/state", "/audit", "/hash", "/output-hash"];

/// What a member or an observer checks a request against.
pub(crate) struct Guard<'a> {
    pub(crate) challenges: &'a Challenges,
    pub(crate) cluster: Option<ClusterKeys>,
    pub(crate) access: Access,
}

impl Routes {
    pub(super) fn guard(&self) -> Guard<'_> {
        let (cluster, access) = (self.handle.keys_in_force(), self.handle.boards().access.get());
        Guard { challenges: &self.challenges, cluster, access }
    }

    /// Authorizes a command.
    pub(super) fn authorize(&self, request: &Request<'_>) -> Result<(), Answer> {
        self.guard().authorize(request)
    }
}

impl Guard<'_> {
    /// Authorizes a query, and returns the right that it has proved. Without an access list, every client has all.
    pub(crate) fn authorize_query(&self, request: &Request<'_>) -> Result<Right, Answer> {
        if request.path == "/config" && request.has("secrets") {
            return self.authorize(request).map(|()| Right::Operate);
        }
        if !self.access.asks_for_keys {
            return Ok(Right::Operate);
        }
        if OPEN.contains(&request.path) {
            return Ok(Right::Read);
        }
        if request.header("hovercraft-mac").is_some() || OF_STATE.contains(&request.path) {
            let key = self.key_of(request, Right::Read)?;
            let grant = self.keys().into_iter().find(|(other, _)| *other == key);
            return Ok(grant.map_or(Right::Read, |(_, may)| may));
        }
        let key_with =
            |given| self.keys().into_iter().find(|(key, _)| key.is_mac_of(PASSWORD_TEXT, &given));
        if let Some((key, _)) = password_of(request).and_then(key_with) {
            self.note_use(&key);
            // A password can be replayed, so it never proves more.
            return Ok(Right::Read);
        }
        let text = "authentication is required. From a browser or curl, use any user name and the output of \
            `hovercraft-ctl clients password`. A tool needs the cluster's current cluster.ron, and a key file";
        Err(Answer::text(Status::Unauthorized, text))
    }

    /// Authorizes a command.
    pub(crate) fn authorize(&self, request: &Request<'_>) -> Result<(), Answer> {
        if self.is_unauthenticated() {
            return Ok(());
        }
        self.key_of(request, Right::Operate).map(drop)
    }

    /// Authorizes a request that no client key may make. Returns the cluster key of its MAC, or the zero key if the
    /// cluster has none.
    pub(super) fn cluster_key_of(self, request: &Request<'_>) -> Result<MacKey, Answer> {
        let has_no_mac = request.header("hovercraft-mac").is_none();
        if self.cluster.is_none() || (self.is_unauthenticated() && has_no_mac) {
            return Ok(ClusterKeys::NONE.first_mac());
        }
        Self { access: Access::default(), ..self }.key_of(request, Right::Operate)
    }

    /// Whether the cluster has no key, or is still getting its first one.
    fn is_unauthenticated(&self) -> bool {
        self.cluster.as_ref().is_none_or(ClusterKeys::accepts_none)
    }

    /// Verifies the request's MAC, and returns the key that made it.
    pub(super) fn key_of(&self, request: &Request<'_>, needed: Right) -> Result<MacKey, Answer> {
        let refused = |text: &str| Err(Answer::text(Status::Unauthorized, text));
        let challenge = request.header("hovercraft-challenge").and_then(sixteen);
        let mac = request.header("hovercraft-mac").and_then(hex::parse);
        let (Some(challenge), Some(mac)) = (challenge, mac) else {
            return refused(
                "this needs the cluster key. Use hovercraft-ctl, which reads the key file named in \
                cluster.ron",
            );
        };
        let is_good =
            |(key, _): &(MacKey, Right)| key.is_command_mac(&challenge, request.target, &mac);
        let Some((key, may)) = self.keys().into_iter().find(is_good) else {
            let or = match self.access.asks_for_keys {
                true if self.access.lacks_keys() => {
                    return refused(
                        "this node accepts only its cluster key, because it has not learned the client keys from a \
                         leader yet. Try again later, or use that key",
                    );
                }
                true => ", or a client key that this node does not know",
                false => "",
            };
            return refused(&format!("the MAC is wrong: it was made with another cluster key{or}"));
        };
        if !self.challenges.take(Instant::now(), &challenge) {
            return refused("the challenge was used or has expired. Request a new one");
        }
        self.note_use(&key);
        if may < needed {
            return refused(&format!(
                "this key may {may}, but the request needs a key that may {needed}"
            ));
        }
        Ok(key)
    }

    /// The client key that this is, unless it is a cluster key.
    pub(super) fn client_key(&self, key: &MacKey) -> Option<&ClientKey> {
        self.access.list.keys().iter().map(|one| &one.key).find(|&one| MacKey::from(one) == *key)
    }

    fn note_use(&self, key: &MacKey) {
        self.client_key(key).inspect(|key| self.access.uses.note(key.id()));
    }

    /// Both cluster keys are accepted, because tools may have the next key before the node sends with it.
    fn keys(&self) -> Vec<(MacKey, Right)> {
        let cluster = self.cluster.iter();
        let cluster =
            cluster.flat_map(|keys| [Some(keys.first_mac()), keys.second_mac()]).flatten();
        let list = &self.access.list;
        let clients = list.keys().iter().map(|one| (MacKey::from(&one.key), one.may));
        cluster.map(|key| (key, Right::Operate)).chain(clients).collect()
    }
}

/// The password from HTTP Basic authentication.
fn password_of(request: &Request<'_>) -> Option<[u8; 16]> {
    let (scheme, both) = request.header("authorization")?.split_once(' ')?;
    let both = String::from_utf8(STANDARD.decode(both.trim()).ok()?).ok()?;
    sixteen(both.split_once(':')?.1.trim()).filter(|_| scheme.eq_ignore_ascii_case("basic"))
}

fn sixteen(digits: &str) -> Option<[u8; 16]> {
    hex::parse(digits)?.try_into().ok()
}
