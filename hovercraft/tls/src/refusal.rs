//! Why a handshake has failed. A node that lacks the key has no tunnel to explain that in, so it chooses the alert.
//!
//! Until a node has learned the access list, it presents the client keys of its cluster.ron. Those get a tunnel and no
//! rights.

use std::io;

use rustls::{AlertDescription, Error, InvalidMessage};

/// Why a handshake has failed. Nothing authenticates this reason.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The node has other keys.
    #[error(
        "the node does not know this key. The key is wrong, or it was removed. Compare the key file with the \
         cluster's. A new cluster key takes effect only through the steps of a rotation (docs/operations/security.md)"
    )]
    UnknownKey,
    /// The node does not know the access list yet.
    #[error(
        "the node does not know this key. The key is wrong, or the node has not learned the client keys from a leader \
         yet. Try again later, or use the cluster key"
    )]
    KeysNotLearned,
    /// The node has no key. To other programs than ours: it has no certificate.
    #[error(
        "the node has no cluster key, so it cannot encrypt. While a cluster gets its first key, the first line of the \
         key file must be `none` (docs/reference/encryption.md)"
    )]
    NoIdentity,
    /// The response is not TLS.
    #[error(
        "it does not speak TLS. Check the address, and upgrade all nodes before you set `encryption`"
    )]
    NotTls,
    /// The other end has accepted the key's name, and has not proved that it has the key.
    #[error("it cannot prove that it has this key, so it is not a node of this cluster")]
    Impostor,
}

/// The refusals that a node sends.
const ALERTS: [(Refusal, AlertDescription); 3] = [
    (Refusal::UnknownKey, AlertDescription::AccessDenied),
    (Refusal::KeysNotLearned, AlertDescription::UnrecognisedName),
    (Refusal::NoIdentity, AlertDescription::HandshakeFailure),
];

impl Refusal {
    /// The refusal behind an error of a [`Stream`](crate::Stream) or a [`Hello`](crate::Hello).
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }

    /// Whether the node might accept another key.
    #[must_use]
    pub fn is_about_key(self) -> bool {
        matches!(self, Self::UnknownKey | Self::KeysNotLearned | Self::NoIdentity)
    }

    /// The record of a fatal alert, before any encryption (RFC 8446, sections 5.1 and 6).
    pub(crate) fn record(self) -> [u8; 7] {
        let alert = ALERTS.iter().find(|(refusal, _)| *refusal == self);
        let alert = alert.map_or(AlertDescription::InternalError, |(_, alert)| *alert);
        [21, 3, 3, 0, 2, 2, alert.into()]
    }

    /// Interprets an error of a client's handshake.
    pub(crate) fn behind(error: &Error) -> Option<Self> {
        match error {
            Error::AlertReceived(received) => {
                ALERTS.iter().find(|(_, alert)| alert == received).map(|(refusal, _)| *refusal)
            }
            Error::InvalidMessage(InvalidMessage::InvalidContentType) => Some(Self::NotTls),
            Error::InvalidCertificate(_) => Some(Self::Impostor),
            _ => None,
        }
    }
}

impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> Self {
        Self::new(io::ErrorKind::PermissionDenied, refusal)
    }
}
