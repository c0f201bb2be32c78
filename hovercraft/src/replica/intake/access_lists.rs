//! Access lists in the log: appending, sealing and putting them in force (design HC16d, HC30).
//!
//! Invariants, which continue those of [`super::access`]:
//! - G3. The list from the configuration file applies until the log has a list, and only its address grants apply. No
//!   entry names a client key before all members support client keys.
//! - G4. An access list that cannot be decrypted admits no client.
//! - G5. A leader appends the list in force again if it would seal it differently. If the leader encrypts, it first
//!   appends the upgrade entry that encrypting clients need. It does the same for a first list that has a record.
//! - G6. Where encryption is required, the addresses of a list admit no client.
//! - G7. A leader derives a changed list from the last list in its log, once that is in force. No change is lost.
//! - G8. A client key changes the list only while it may operate, and never revokes itself. So a revocation leaves a key
//!   that can administer the cluster.
//! - G9. A list that follows the upgrade entry of level 8 has that level's form. No other list has a record.

use std::sync::Arc;

use hovercraft_types::keys::Encryption;
use r2p2::Instant;
use r2p2::header::DATAGRAM_MAX;
use raft_core::entry::Payload;
use raft_core::ids::LogIndex;
use thiserror::Error;

use crate::access::{AccessList, ClientKey, KeyGrant, ListChange, ListChangeError, ListKey, Right};
use crate::replica::{Mode, NotNewer, Replica};
use crate::wire::{FAST_HASHES, HKDF_KEYS, KeyCheck};

/// The [`PROTOCOL`](crate::wire::PROTOCOL) level that introduced access lists.
pub(in crate::replica) const LISTS: u16 = 3;

/// Why the access list was not changed.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum AccessError {
    /// This node is not the leader, another change is in progress, or a member may not support access lists.
    #[error(transparent)]
    Cluster(#[from] NotNewer),
    /// Without a cluster key, any host could forward requests as if it were a node.
    #[error("the cluster runs without a key_file, or that file still has the line `none`")]
    NoClusterKey,
    /// A read-only key cannot get write access, because a replay of a write that was refused could then be executed.
    #[error("key {0} is read-only and cannot be given write access: create a new key for writing")]
    Raised(String),
    /// Clients without keys cannot encrypt.
    #[error(
        "the cluster requires encryption, so it admits only clients with keys. Restart the nodes with `encryption: \
         preferred` first"
    )]
    NeedsKeys,
    /// Sessions and streams know a key only by its ID, so another key with that ID would inherit them.
    #[error("key {0} has the ID of another key that is in force: generate it again")]
    IdInUse(String),
    /// Earlier releases need lists that are sealed under the hash key.
    #[error(
        "the cluster was bootstrapped without a key, so earlier releases' rules would reveal the client keys. Run \
         `hovercraft-ctl upgrade` first"
    )]
    NeedsUpgrade,
    /// Only a list of protocol level 8 records added and revoked keys.
    #[error(
        "this cluster cannot record added and revoked keys yet. Upgrade all nodes, and run `hovercraft-ctl upgrade`"
    )]
    NeedsLevel8,
    /// The list in force does not allow the change.
    #[error(transparent)]
    Change(#[from] ListChangeError),
    /// The key that asks for the change may not operate, or would revoke itself.
    #[error(
        "the key of this command could no longer operate the cluster. Run it with the cluster key, or name another \
         key with `may: operate` in HOVERCRAFT_KEY"
    )]
    LocksOut,
}

impl Replica {
    /// Sets the access list from this node's configuration file. As leader, the node appends it to a log that has no
    /// list.
    ///
    /// # Panics
    ///
    /// If this node has no cluster key, or runs in mode `unreplicated`.
    pub fn set_first_access(&mut self, list: AccessList) {
        assert!(self.settings.keys.is_some() && self.settings.mode != Mode::Unreplicated, "HC16");
        if self.dispatch.table().access.is_none() && !list.is_open() {
            self.intake.access.closed = true;
            self.intake.access.list = Arc::new(list.without_keys());
            self.intake.access.first = Some(Arc::new(list));
        }
    }

    /// Requests a new access list. Returns whether it is in force. Call this again until it is.
    ///
    /// # Errors
    ///
    /// [`AccessError`].
    pub fn change_access(&mut self, now: Instant, list: &AccessList) -> Result<bool, AccessError> {
        self.request_access(now, &ListChange::Replace(list.clone()), None)
    }

    /// Like [`Self::change_access`], for any change. `by` is the client key that asks for it, unless the cluster key
    /// does.
    ///
    /// # Errors
    ///
    /// [`AccessError`].
    #[doc(hidden)]
    pub fn request_access(
        &mut self,
        now: Instant,
        change: &ListChange,
        by: Option<&ClientKey>,
    ) -> Result<bool, AccessError> {
        if !self.leads() {
            return Err(NotNewer::NotLeader.into());
        }
        if !self.is_authenticated() {
            return Err(AccessError::NoClusterKey);
        }
        if let ListChange::Replace(list) = change {
            let needs_no_key = list.keys().is_empty() || !list.addresses().is_empty();
            if needs_no_key && self.encryption() == Encryption::Required {
                return Err(AccessError::NeedsKeys);
            }
        } else if let Some(member) = self.member_below(HKDF_KEYS) {
            return Err(NotNewer::Earlier(member).into());
        } else if self.level_in_log() < HKDF_KEYS {
            return Err(AccessError::NeedsLevel8);
        }
        if self.intake.access.newest > self.dispatch.dispatched()
            || self.core.first_of_term() > Some(self.dispatch.dispatched())
        {
            return Ok(false); // G7
        }
        let list = &self.changed_access(change, by)?;
        let is_in_force = match &self.intake.access.logged {
            Some(logged) => *list == **logged,
            None => list.is_open() && !self.intake.access.closed,
        };
        if is_in_force {
            return Ok(true);
        }
        // G8. It comes second, because a list that has removed its sender's key must still be reported as in force.
        if by.is_some_and(|key| !self.current_access().is_some_and(|it| operates(it, key))) {
            return Err(AccessError::LocksOut);
        }
        for new in list.keys() {
            let Some(old) = self.intake.access.list.key(new.key.id()) else { continue };
            if old.key != new.key {
                return Err(AccessError::IdInUse(new.name.clone()));
            }
            if old.may == Right::Read && new.may > Right::Read {
                return Err(AccessError::Raised(new.name.clone()));
            }
        }
        self.append_access(now, list)?;
        self.core.end_burst(now);
        self.drain_core(now, now);
        Ok(false)
    }

    /// The list that a change applies to.
    fn current_access(&self) -> Option<&AccessList> {
        self.intake.access.logged.as_deref().or(self.intake.access.first.as_deref())
    }

    /// The list that a change would produce (G8).
    fn changed_access(
        &self,
        change: &ListChange,
        by: Option<&ClientKey>,
    ) -> Result<AccessList, AccessError> {
        let sealed = self.dispatch.table().access.as_deref().unwrap_or_default();
        let list = match self.current_access() {
            Some(current) => current.changed(change)?,
            None => AccessList::sealed_revocations(sealed).changed(change)?,
        };
        let is_allowed =
            matches!(change, ListChange::Replace(_)) || by.is_none_or(|key| operates(&list, key));
        is_allowed.then_some(list).ok_or(AccessError::LocksOut)
    }

    /// Whether the last access list in this leader's log is in force, so that the leader may order requests (G2, G3).
    #[inline]
    pub(in crate::replica) fn is_access_in_force(&mut self, now: Instant) -> bool {
        let access = &self.intake.access;
        if (access.first.is_some() || access.is_outdated)
            && access.newest <= self.dispatch.dispatched()
        {
            self.update_access(now);
        }
        self.intake.access.newest <= self.dispatch.dispatched()
    }

    /// G3 and G5. What fails is retried in each turn, and `hovercraft-ctl clients apply` reports why.
    #[cold]
    fn update_access(&mut self, now: Instant) {
        let needed = match &self.intake.access.first {
            Some(list) if list.has_record() => HKDF_KEYS,
            _ if self.encryption() != Encryption::Off => FAST_HASHES,
            _ => 0,
        };
        if self.level_in_log() < needed
            && self.all_understand(needed).is_ok()
            && self.append_own(now, &[], needed).is_err()
        {
            return;
        }
        let access = &self.intake.access;
        let again = access.logged.as_ref().filter(|_| !self.is_sealed_as_wanted());
        if let Some(list) = access.first.as_ref().or(again).cloned() {
            let _ = self.append_access(now, &list);
        }
    }

    /// How this node would seal a list now: under which cluster key, and whether it records that encryption is required.
    /// Earlier releases know neither. A node needs the key that wraps the hash key anyway, so it cannot drop that one.
    fn wanted_seal(&self) -> (Option<KeyCheck>, bool) {
        let is_upgraded = self.level_in_log() >= FAST_HASHES;
        let wraps = self.core.configuration().data.wrapped_hash_key.under;
        let is_required = self.encryption() == Encryption::Required && !self.all_only_prefer();
        (is_upgraded.then_some(wraps), is_upgraded && is_required)
    }

    fn is_sealed_as_wanted(&self) -> bool {
        self.dispatch.table().access.as_ref().is_none_or(|sealed| {
            let is_required = AccessList::requires_encryption(sealed);
            (self.intake.access.sealed_under, is_required) == self.wanted_seal()
                && AccessList::has_level_8_form(sealed) == (self.level_in_log() >= HKDF_KEYS)
        })
    }

    /// Whether a node must support access lists to follow this leader's log.
    pub(in crate::replica) fn has_lists(&self) -> bool {
        self.dispatch.table().access.is_some() || self.intake.access.newest > LogIndex::ZERO
    }

    /// Searches a new leader's log for an access list that is not yet in force.
    pub(in crate::replica) fn find_newest_access(&mut self) {
        let is_list = |&index: &LogIndex| {
            let payload = self.core.entry(index).map(|entry| &entry.payload);
            matches!(payload, Some(Payload::Command(request))
                if request.is_access_list())
        };
        let undispatched =
            self.dispatch.dispatched().next().to_wire()..=self.core.last_index().to_wire();
        self.intake.access.newest =
            undispatched.map(LogIndex::from_wire).rfind(is_list).unwrap_or(LogIndex::ZERO);
    }

    /// Decrypts the access list of the tables and puts it in force. Called when the list, the keys or the rules have
    /// changed.
    #[cold]
    pub(in crate::replica) fn follow_access(&mut self) {
        let before = self.encryption();
        self.follow_encryption();
        let Some(sealed) = &self.dispatch.table().access else { return };
        let opened =
            AccessList::decrypt_logged(sealed, self.cluster_keys(), self.membership.cluster_id());
        let opened =
            opened.map(|(list, under)| (list, Some(under))).or_else(|| self.unseal(sealed));
        let (logged, sealed_under) = opened.unzip();
        let is_required = self.encryption() == Encryption::Required;
        let closed = is_required || logged.as_ref().is_none_or(|list| !list.is_open()); // G4
        let list = logged.clone().unwrap_or_default();
        let list = if is_required { list.without_addresses() } else { list }; // G6
        self.intake.access.sealed_under = sealed_under.flatten();
        let needs_upgrade =
            self.encryption() != Encryption::Off && self.dispatch.table().level() < FAST_HASHES;
        let awaits_members = self.keys.advertised() != 0;
        let is_outdated =
            logged.is_some() && (needs_upgrade || awaits_members || !self.is_sealed_as_wanted());
        // A new `Arc` also tells the driver of another setting.
        let is_new = before != self.encryption();
        let access = &mut self.intake.access;
        (access.logged, access.is_outdated) = (logged.map(Arc::new), is_outdated);
        let is_new = access.first.take().is_some() || is_new;
        if is_new || (closed, &list) != (access.closed, &access.list) {
            let used_at =
                |one: &KeyGrant| *access.used_at.get(access.list.find(one.key.id())?.0)?;
            access.used_at = list.keys().iter().map(used_at).collect();
            (access.closed, access.list) = (closed, Arc::new(list));
            access.packet.get_or_insert_with(|| Box::new([0; DATAGRAM_MAX]));
            if !access.list.keys().is_empty() {
                access.mac_caches.reserve();
            }
            self.outbox.signer.follow(&access.list);
            self.outbox.signer.set_own_ipv6(self.own_ipv6());
        }
    }

    /// Appends an access list.
    #[cold]
    fn append_access(&mut self, now: Instant, list: &AccessList) -> Result<(), AccessError> {
        // Every member that joined after the first list supports lists, even if this node has not heard from it.
        if !self.has_lists() {
            self.all_understand(LISTS)?;
        }
        if !self.is_authenticated() {
            return Err(AccessError::NoClusterKey);
        }
        let sealed = self.seal(list)?;
        self.intake.access.newest = self.append_own(now, &sealed, 0)?;
        Ok(())
    }

    /// Seals a list for the next position in the log (G9).
    fn seal(&self, list: &AccessList) -> Result<Vec<u8>, AccessError> {
        let (under, is_required) = self.wanted_seal();
        let (term, index) = (self.core.term(), self.core.last_index().next());
        let position = u128::from(term.to_wire()) << 64 | u128::from(index.to_wire());
        if self.level_in_log() >= HKDF_KEYS {
            let mut keys = ListKey::of_cluster(self.cluster_keys(), self.membership.cluster_id());
            let (_, key) = keys.find(|&(check, _)| Some(check) == under).ok_or(NotNewer::Busy)?;
            let [_, _, _, _, nonce @ ..] = position.to_be_bytes();
            return Ok(list.encrypt(&key, nonce, is_required));
        }
        let key = match self.sealing_key(under) {
            _ if list.has_record() => return Err(AccessError::NeedsLevel8),
            None if under.is_none() => return Err(AccessError::NeedsUpgrade),
            key => key.ok_or(NotNewer::Busy)?,
        };
        // The nonce depends on the list, because two clones of a cluster may append different lists at one position.
        let nonce = key.mac(&[b"nonce", &list.seal(&key, position)[..]].concat());
        Ok(list.seal_recording(&key, u128::from_be_bytes(nonce), is_required))
    }
}

fn operates(list: &AccessList, key: &ClientKey) -> bool {
    list.key(key.id()).is_some_and(|one| one.key == *key && one.may == Right::Operate)
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::replica::Settings;
    use crate::replica::fixtures::settings;
    use crate::wire::ClusterKeys;

    fn grant(byte: u8) -> KeyGrant {
        KeyGrant { name: format!("k{byte}"), key: ClientKey::new([byte; 16]), may: Right::Operate }
    }

    fn list(bytes: &[u8]) -> AccessList {
        AccessList::new(bytes.iter().copied().map(grant).collect(), Vec::new()).unwrap()
    }

    /// Repeats a request as the admin port does, until it is in force or refused.
    fn request(
        replica: &mut Replica,
        now: &mut Instant,
        change: &ListChange,
        by: u8,
    ) -> Result<(), AccessError> {
        for _ in 0..1_000 {
            *now += Duration::from_millis(1);
            replica.tick(*now);
            replica.end_burst(*now);
            while replica.poll_output().is_some() {}
            match replica.request_access(*now, change, Some(&grant(by).key)) {
                Ok(false) | Err(AccessError::Cluster(_)) => {}
                done => return done.map(drop),
            }
        }
        panic!("{change:?} is not in force");
    }

    /// A single node that bootstraps with this list, and without an upgrade entry.
    fn not_upgraded(now: Instant, first: AccessList) -> Replica {
        let keys = Some(ClusterKeys::new([9; 32], None));
        let mut replica = Replica::new(Settings { keys, ..settings() }, now);
        replica.set_first_access(first);
        replica
    }

    fn has_new_form(replica: &Replica) -> bool {
        AccessList::has_level_8_form(replica.dispatch.table().access.as_ref().unwrap())
    }

    #[test]
    fn g9_single_keys_change_only_after_the_upgrade_which_reseals_the_list() {
        let now = &mut Duration::from_secs(1);
        let replica = &mut not_upgraded(*now, list(&[1]));
        let (same, add) = (ListChange::Replace(list(&[1, 2])), ListChange::Add(grant(3)));
        assert_eq!(request(replica, now, &same, 1), Ok(()));
        assert_eq!(request(replica, now, &add, 1), Err(AccessError::NeedsLevel8));
        assert!(!has_new_form(replica));
        assert_eq!(replica.take_newer_rules(*now), Ok(true));
        (0..3).for_each(|_| request(replica, now, &same, 1).unwrap());
        assert!(has_new_form(replica) && **replica.access() == list(&[1, 2]));
        assert_eq!(request(replica, now, &add, 1), Ok(()));
    }

    #[test]
    fn g9_a_first_list_keeps_its_record() {
        let now = &mut Duration::from_secs(1);
        let restored = list(&[1]).changed(&ListChange::Add(grant(2))).unwrap();
        let replica = &mut not_upgraded(*now, restored.clone());
        assert_eq!(request(replica, now, &ListChange::Replace(list(&[1, 2])), 1), Ok(()));
        assert!(has_new_form(replica) && **replica.access() == restored);
    }

    #[test]
    fn g8_a_change_that_waited_for_the_removal_of_its_key_is_refused() {
        let (now, keys) = (&mut Duration::from_secs(1), Some(ClusterKeys::new([9; 32], None)));
        let replica = &mut Replica::new(Settings { keys, ..settings() }, *now);
        replica.bootstrap_with_newest_rules();
        replica.set_first_access(list(&[1, 2, 3]));
        let revoke = ListChange::Revoke(grant(1).key.id().to_string());
        assert_eq!(request(replica, now, &revoke, 2), Ok(()));
        for bytes in [&[2, 3, 4][..], &[]] {
            let replace = ListChange::Replace(list(bytes));
            assert_eq!(request(replica, now, &replace, 1), Err(AccessError::LocksOut));
        }
        // A list may remove its sender's key, which then cannot add itself.
        assert_eq!(request(replica, now, &ListChange::Replace(list(&[3])), 2), Ok(()));
        assert_eq!(
            request(replica, now, &ListChange::Add(grant(2)), 2),
            Err(AccessError::LocksOut)
        );
        assert_eq!(replica.current_access().unwrap().keys(), [grant(3)]);
    }
}
