//! The keys and the certificate with which a member or an observer serves its admin port, and queries those of others.
//!
//! No lock here is held while a file is read or another thread is asked, so probes can rely on them.

use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use hovercraft::access::AccessList;
use hovercraft::wire::{ClusterKeys, MacKey};
use hovercraft_config::Encryption;
use hovercraft_tls::{Certificate, Identities};

use crate::access::{Access, InForce};
use crate::admin_client::auth::{self, KeySource};
use crate::admin_client::remedies::{self, OVERRULED};

/// What a node can prove, and what it demands.
#[derive(Debug)]
pub struct Credentials {
    /// The client keys in cluster.ron.
    listed: AccessList,
    certificate_files: Option<[PathBuf; 2]>,
    current: Mutex<Current>,
    pub(crate) counters: Counters,
}

#[derive(Debug, Default)]
struct Current {
    keys: Option<ClusterKeys>,
    /// `None` while the node starts.
    access: Option<Arc<InForce>>,
    certificate: Option<Certificate>,
    /// Why the node has started without its certificate.
    certificate_problem: Option<String>,
    is_problem_logged: bool,
    was_overruled: bool,
    /// The whole days that the certificate had left at the last warning.
    warned_days: Option<i64>,
}

/// Counters of the admin port.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Requests that `preferred` has served, and that `required` would refuse.
    pub(crate) in_clear_text: AtomicU64,
    pub(crate) not_encrypted: AtomicU64,
    pub(crate) unknown_key: AtomicU64,
    pub(crate) no_identity: AtomicU64,
}

impl Credentials {
    pub(crate) fn new(
        keys: Option<ClusterKeys>,
        listed: AccessList,
        certificate_files: Option<[PathBuf; 2]>,
    ) -> Arc<Self> {
        let current = Mutex::new(Current { keys, ..Current::default() });
        Arc::new(Self { listed, certificate_files, current, counters: Counters::default() })
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on it follows the cluster's state, and this process queries other nodes with its keys.
    pub(crate) fn follow(self: &Arc<Self>, access: &Arc<InForce>) {
        self.current().access = Some(Arc::clone(access));
        auth::look_under_node(Arc::<Self>::downgrade(self));
    }

    fn access(&self) -> Option<Access> {
        self.current().access.as_ref().map(|access| access.get())
    }

    pub(crate) fn set_keys(&self, keys: ClusterKeys) {
        self.current().keys = Some(keys);
    }

    /// The cluster keys as the key file had them.
    pub(crate) fn loaded_keys(&self) -> Option<ClusterKeys> {
        self.current().keys.clone()
    }

    /// The cluster keys, with the setting `encryption` that is in force. An outdated line `none` does not open a cluster
    /// that has an access list.
    pub(crate) fn keys(&self) -> Option<ClusterKeys> {
        let keys = self.loaded_keys()?;
        let is_closed =
            self.access().is_some_and(|access| access.asks_for_keys || !access.list.is_open());
        let keys = if is_closed { keys.without_none() } else { keys };
        Some(if self.is_overruled() { keys.requiring_encryption() } else { keys })
    }

    fn configured(&self) -> Encryption {
        self.current().keys.as_ref().map_or(Encryption::Off, ClusterKeys::encryption)
    }

    /// The setting in force.
    pub(crate) fn encryption(&self) -> Encryption {
        if self.is_overruled() { Encryption::Required } else { self.configured() }
    }

    /// Whether the cluster's state requires encryption, although cluster.ron does not.
    pub(crate) fn is_overruled(&self) -> bool {
        self.configured() != Encryption::Required
            && self.access().is_some_and(|access| access.encryption == Encryption::Required)
    }

    /// Logs a warning if the node has become [overruled](Self::is_overruled) since the last call.
    pub(crate) fn warn_if_overruled(&self) {
        let is_overruled = self.is_overruled();
        if !core::mem::replace(&mut self.current().was_overruled, is_overruled) && is_overruled {
            tracing::warn!("{OVERRULED}");
        }
    }

    /// Reads the files of `admin_tls`. Returns whether that is set. An error changes nothing. An expired certificate is
    /// accepted, because a node serves its cluster without one.
    pub(crate) fn check_certificate(&self) -> Result<bool, String> {
        self.install_certificate(true)
    }

    /// The same for a start, which only fails if a file cannot be opened. An interrupted renewal can leave invalid files.
    pub(crate) fn load_certificate(&self) -> Result<(), String> {
        let Err(why) = self.check_certificate() else { return Ok(()) };
        if self.certificate_files.iter().flatten().any(|file| File::open(file).is_err()) {
            return Err(why);
        }
        self.current().certificate_problem = Some(why);
        Ok(())
    }

    pub(crate) fn certificate_problem(&self) -> Option<String> {
        self.current().certificate_problem.clone()
    }

    fn install_certificate(&self, may_be_expired: bool) -> Result<bool, String> {
        let Some([chain, key]) = &self.certificate_files else { return Ok(false) };
        let certificate =
            Certificate::load(chain, key).map_err(|why| format!("admin_tls: {why}"))?;
        let left = certificate.expiry() - unix_time();
        // An expired certificate that is already in use must not fail the reloads of a key rotation.
        let is_in_use = self.certificate_expiry() == Some(certificate.expiry());
        if left < 0 && !may_be_expired && !is_in_use {
            let (file, expired) = (chain.display(), remedies::expiry(left));
            return Err(format!(
                "admin_tls: a certificate in {file} {expired}. Renew it, or remove it if the chain does not need it"
            ));
        }
        let mut current = self.current();
        (current.certificate, current.certificate_problem) = (Some(certificate), None);
        Ok(true)
    }

    /// Like [`Self::check_certificate`], on a running node. It refuses an expired certificate, and logs the result.
    pub(crate) fn reload_certificate(&self) -> Result<bool, String> {
        let loaded = self.install_certificate(false).map_err(|why| {
            tracing::warn!("cannot reload the certificate: {why}");
            format!("{why}; the node keeps its current certificate")
        });
        if loaded == Ok(true) {
            tracing::info!("certificate reloaded");
        }
        loaded
    }

    /// See [`Certificate::expiry`]. `None` without `admin_tls`.
    pub(crate) fn certificate_expiry(&self) -> Option<i64> {
        self.current().certificate.as_ref().map(Certificate::expiry)
    }

    /// See [`Certificate::seconds_left_if_due`].
    pub(crate) fn certificate_seconds_left(&self) -> Option<i64> {
        self.current().certificate.as_ref()?.seconds_left_if_due(unix_time())
    }

    /// Logs a warning once a day while the certificate is due for renewal, and when it expires. An unusable one gets one
    /// warning.
    pub(crate) fn warn_if_expiring(&self) {
        if let Some(why) = self.certificate_problem()
            && !core::mem::replace(&mut self.current().is_problem_logged, true)
        {
            tracing::warn!("serving without a certificate: {why}. {}", remedies::CERTIFICATE);
        }
        let left = self.certificate_seconds_left();
        let days = left.map(|left| left.div_euclid(86_400));
        let warned = core::mem::replace(&mut self.current().warned_days, days);
        if let Some(left) = left.filter(|_| warned != days) {
            tracing::warn!(
                "the certificate of `admin_tls` {}. {}",
                remedies::expiry(left),
                remedies::CERTIFICATE
            );
        }
    }

    /// What the node can present in a handshake.
    ///
    /// Until it has learned the client keys, it presents those of cluster.ron. They get a tunnel for probes and for the
    /// reason of a refusal, but no rights.
    pub(crate) fn identities(&self) -> Identities {
        let learned = self.access().filter(|access| !access.lacks_keys());
        let clients = learned.as_ref().map_or(&self.listed, |access| &access.list);
        let cluster = self.loaded_keys().into_iter().flat_map(|keys| keys.accepted().flatten());
        let clients = clients.keys().iter().map(|grant| MacKey::from(&grant.key));
        let mut identities = Identities::default();
        identities.keys = cluster.chain(clients).collect();
        identities.is_incomplete = learned.is_none();
        identities.certificate = self.current().certificate.clone();
        identities
    }
}

fn unix_time() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs().cast_signed())
}

impl KeySource for Credentials {
    fn current_keys(&self) -> Option<ClusterKeys> {
        self.keys()
    }
}

#[cfg(test)]
mod tests {
    use hovercraft::access::{KeyGrant, Right};

    use super::*;

    #[test]
    fn a_node_neither_presents_nor_trusts_a_key_that_it_no_longer_has() {
        let [old, new, listed] = [201, 202, 203].map(|byte| ClusterKeys::new([byte; 32], None));
        let grant = KeyGrant { name: "a".into(), key: listed.first_mac().into(), may: Right::Read };
        let list = AccessList::new(vec![grant], Vec::new()).unwrap();
        let credentials = Credentials::new(Some(old.clone()), list, None);
        assert_eq!(credentials.identities().keys, [old.first_mac(), listed.first_mac()]);

        // The list in force replaces that of cluster.ron.
        credentials.follow(&Arc::default());
        assert!(auth::registered().contains(&old));
        credentials.set_keys(new.clone());
        assert_eq!(credentials.identities().keys, [new.first_mac()]);
        assert!(auth::registered().contains(&new) && !auth::registered().contains(&old));
    }
}
