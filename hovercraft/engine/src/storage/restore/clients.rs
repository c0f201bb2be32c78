//! The access list of a restored cluster (design HC16g). Any key may have been revoked after the backup, so the list
//! has only those that the operator names. They come from the node's files, or from the additions that the backup
//! records.

use core::time::Duration;
use std::io::ErrorKind;

use hovercraft::access::{AccessList, AddressGrant, ClientKey, KeyGrant, ListChange, Right};
use hovercraft::snapshot::Beginning;
use hovercraft::wire::KeyCheck;
use hovercraft_config::{KeyError, KeyFile};
use tracing::{info, warn};

use crate::admin_client::ask_each;
use crate::admin_client::auth::get_under;
use crate::keyring::retired_path;
use crate::plan::Plan;

/// How long another member may take to say that it is ready.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

const OVERRIDE: &str = "--restore-changed-clients";
const ADMIT: &str = "--restore-clients";

/// A key of the backup.
struct SavedKey {
    name: String,
    may: Right,
    /// `None` if this node lacks the backup's cluster key.
    key: Option<ClientKey>,
}

#[derive(Default)]
struct Differences {
    texts: Vec<String>,
    /// Whether the files may allow something that the backup did not.
    admit_more: bool,
}

impl From<&KeyGrant> for SavedKey {
    fn from(grant: &KeyGrant) -> Self {
        Self { name: grant.name.clone(), may: grant.may, key: Some(grant.key.clone()) }
    }
}

impl SavedKey {
    fn has_secret_of(&self, grant: &KeyGrant) -> bool {
        self.key.as_ref().is_some_and(|key| key.secret() == grant.key.secret())
    }
}

impl Differences {
    fn add(&mut self, admits_more: bool, text: String) {
        self.admit_more |= admits_more;
        self.texts.push(text);
    }

    fn compare_rights(&mut self, who: &str, old: Option<Right>, new: Right) {
        match old {
            None => self.add(true, format!("{who} is not in the backup")),
            Some(old) if old == new => {}
            Some(old) => {
                self.add(new > old, format!("{who} may {new}, but may {old} in the backup"))
            }
        }
    }

    /// A key is matched by its secret first, because its name grants nothing.
    fn compare_keys(&mut self, saved: &[SavedKey], files: &[KeyGrant]) {
        for new in files {
            let who = format!("key {:?} (ID {})", new.name, new.key.id());
            let same = saved.iter().find(|old| old.has_secret_of(new));
            let old = same.or_else(|| saved.iter().find(|old| old.name == new.name));
            match old.filter(|_| same.is_none()).map(|old| &old.key) {
                Some(Some(key)) => self
                    .add(true, format!("{who} has another secret in the backup (ID {})", key.id())),
                Some(None) => self.add(true, format!("{who} cannot be compared")),
                None => {}
            }
            self.compare_rights(&who, old.map(|old| old.may), new.may);
        }
        for old in saved {
            if !files.iter().any(|new| old.has_secret_of(new) || old.name == new.name) {
                self.add(false, format!("key {:?} is only in the backup", old.name));
            }
        }
    }

    fn compare_addresses(&mut self, saved: &[AddressGrant], files: &[AddressGrant]) {
        let who = |it: &AddressGrant| format!("network {}/{}", it.network, it.prefix);
        for new in files {
            let old = saved.iter().find(|old| who(old) == who(new));
            self.compare_rights(&who(new), old.map(|old| old.may), new.may);
        }
        for old in saved.iter().filter(|old| !files.iter().any(|new| who(old) == who(new))) {
            // It may have been an exception within a larger network.
            let is_raised = files.iter().any(|new| new.prefix < old.prefix && new.may > old.may);
            self.add(is_raised, format!("{} is only in the backup", who(old)));
        }
    }
}

fn cluster_key(origin: &Beginning) -> KeyCheck {
    origin.head().point.configuration.data.wrapped_hash_key.under
}

/// Decrypts the backup's list with the node's keys, or with a retired one. The new cluster never accepts the latter.
fn saved_list(origin: &Beginning, plan: &Plan) -> Result<Option<AccessList>, String> {
    let list = plan.credentials.keys().and_then(|keys| origin.access(&keys));
    let Some(key_file) = plan.cluster.key_path().filter(|_| list.is_none()) else {
        return Ok(list);
    };
    let path = retired_path(&key_file, cluster_key(origin));
    match KeyFile::load(&path) {
        Ok(file) => Ok(origin.access(&file.keys())),
        Err(KeyError::Unreadable(error)) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

fn key_names(list: &AccessList) -> Vec<&str> {
    list.keys().iter().map(|grant| grant.name.as_str()).collect()
}

/// Applies the backup's revocations and the operator's choice to the plan's list. The error is the reason to refuse a
/// bootstrap.
pub(crate) fn inherit(origin: &Beginning, plan: &mut Plan) -> Result<(), String> {
    let sealed = origin.sealed_access().unwrap_or_default();
    let chosen = &plan.restore_clients;
    if plan.access.is_open() {
        if !chosen.is_empty() {
            return Err(format!("{ADMIT} names keys, but cluster.ron has no `clients`. Add them"));
        }
        if !AccessList::sealed_revocations(sealed).revocations().is_empty() {
            tracing::warn!(
                "the new cluster admits every client, and forgets which keys were revoked. Create new keys before you \
                 turn client authentication on again"
            );
        }
        return Ok(());
    }
    let saved = saved_list(origin, plan)?;
    let saved = saved.unwrap_or_else(|| AccessList::sealed_revocations(sealed));
    let offered = saved.replayed_on(&plan.access, chosen).map_err(|why| {
        format!("the keys of cluster.ron and those that were added do not fit into one list: {why}")
    })?;
    if let Some(name) = chosen.iter().find(|name| !key_names(&offered).contains(&name.as_str())) {
        let why = if saved.revocations().iter().any(|revoked| revoked.name == *name) {
            "that key was revoked before the backup"
        } else if added_names(origin).contains(name) {
            "this node lacks the backup's cluster key, or cluster.ron has that key under another name"
        } else {
            "no key has that name"
        };
        return Err(format!("{ADMIT} names {name:?}, but {why}. Omit the name"));
    }
    if offered.is_open() {
        return Err("all client keys in cluster.ron were revoked. List a new one".to_owned());
    }
    // The record keeps `hovercraft-ctl clients apply` from admitting them again.
    let is_omitted = |grant: &&KeyGrant| !chosen.is_empty() && !chosen.contains(&grant.name);
    let revoke = |list: AccessList, grant: &KeyGrant| {
        list.changed(&ListChange::Revoke(grant.key.id().to_string()))
    };
    let list = offered.keys().iter().filter(is_omitted).try_fold(offered.clone(), revoke);
    plan.access = list.map_err(|why| why.to_string())?;
    Ok(())
}

/// The keys that `hovercraft-ctl clients add` gave the backup's cluster.
fn added_names(origin: &Beginning) -> Vec<String> {
    let (keys, _) = origin.sealed_access().and_then(AccessList::outline).unwrap_or_default();
    keys.into_iter().filter(|key| key.is_added).map(|key| key.name).collect()
}

/// Refuses a restore that would admit a key which the operator has not named. An imported file has no earlier cluster.
pub(super) fn check_choice(origin: &Beginning, plan: &Plan) -> Result<(), String> {
    let is_imported = origin.head().cluster_id == 0;
    if is_imported || plan.access.keys().is_empty() || !plan.restore_clients.is_empty() {
        return Ok(());
    }
    let added = added_names(origin);
    let mut names = key_names(&plan.access);
    names.extend(added.iter().map(String::as_str));
    names.sort_unstable();
    names.dedup();
    let why = format!(
        "a backup cannot show which client keys were revoked after it. On all nodes, add {ADMIT} NAME,… with those \
         of [{}] that are still valid",
        names.join(", ")
    );
    refuse(&why, plan)
}

/// Checks the restore of a backup that restricts clients, and logs what it changes. The error is the reason to refuse.
pub(super) fn check(origin: &Beginning, plan: &Plan) -> Result<(), String> {
    if plan.access.is_open() && !plan.restore_open {
        let why = "the backup's cluster had a client access list, but cluster.ron has no `clients`. Add them, or add \
                   --restore-open to admit every client";
        return Err(why.to_owned());
    }
    let outline = origin.sealed_access().and_then(AccessList::outline);
    let (sealed, addresses) =
        outline.ok_or("the backup's client access list is malformed. Use another file")?;
    let list = saved_list(origin, plan)?;
    let added = added_names(origin);
    let saved: Vec<_> = match &list {
        Some(list) => list.keys().iter().map(SavedKey::from).collect(),
        None => sealed
            .into_iter()
            .map(|it| SavedKey { name: it.name, may: it.may, key: None })
            .collect(),
    };
    let mut differences = Differences::default();
    differences.compare_keys(&saved, plan.access.keys());
    differences.compare_addresses(&addresses, plan.access.addresses());
    let texts = differences.texts.join("; ");
    if differences.admit_more && !plan.restore_changed_clients {
        let remedy = if list.is_some() || saved.is_empty() {
            "Correct `clients` in cluster.ron, and the key files".to_owned()
        } else {
            let (key, file) = (cluster_key(origin), plan.cluster.key_path().unwrap_or_default());
            format!(
                "The secrets are encrypted with cluster key {key}, which {} lacks. Replace that file if a rotation has \
                 outdated it. If the backup is older than a rotation, put its key into {}",
                file.display(),
                retired_path(&file, key).display()
            )
        };
        let why = format!(
            "this node's files may admit a revoked client: {texts}. {remedy}. If the files are right, add {OVERRIDE}"
        );
        return refuse(&why, plan);
    }
    let is_kept = |old: &SavedKey| {
        let is_it =
            |new: &KeyGrant| old.has_secret_of(new) || (old.key.is_none() && old.name == new.name);
        plan.access.keys().iter().any(is_it)
    };
    let left_out = saved.iter().filter(|old| added.contains(&old.name) && !is_kept(old));
    let left_out = Vec::from_iter(left_out.map(|old| old.name.as_str()));
    if plan.restore_clients.is_empty() && !plan.access.keys().is_empty() {
        return Ok(()); // `check_choice` refuses it.
    }
    if !texts.is_empty() {
        warn!("the restore changes the client access list: {texts}");
    }
    if !left_out.is_empty() && !plan.access.is_open() {
        warn!(
            "the restore leaves out the added client keys [{}]. To admit one again, repeat its `hovercraft-ctl clients \
             add` with its key file",
            left_out.join(", ")
        );
    }
    info!("the restore admits the client keys [{}]", key_names(&plan.access).join(", "));
    Ok(())
}

/// Fails with this reason, unless the node only joins a running cluster.
pub(super) fn refuse(why: &str, plan: &Plan) -> Result<(), String> {
    if !is_cluster_running(plan) {
        return Err(why.to_owned());
    }
    warn!("this node joins a running cluster, but a restore would be refused, because {why}");
    Ok(())
}

/// Whether another member serves. `--restore` then has no effect, and must not prevent a restart. A bootstrap would
/// need that member to restart too, and to pass this check.
fn is_cluster_running(plan: &Plan) -> bool {
    let others = Vec::from_iter(plan.group.members.iter().filter(|it| it.id != plan.member.id));
    let keys = plan.credentials.keys();
    let answers =
        ask_each(&others, |it| get_under(keys.as_slice(), it.admin, "/readyz", PROBE_TIMEOUT));
    answers.iter().any(Result::is_ok)
}
