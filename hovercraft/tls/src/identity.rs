//! The identity that both ends derive from a key, and the settings of a connection that uses it.

use std::sync::{Arc, LazyLock};

use hovercraft_types::keys::MacKey;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{
    AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage, ResolvesServerCert,
};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, ServerConfig,
    SignatureScheme,
};

/// The end of the server names that stand for keys. No host has such a name (RFC 6761).
pub(crate) const DOMAIN: &str = ".hovercraft.invalid";

/// What precedes the 32 bytes of an Ed25519 private key in PKCS #8 (RFC 8410, section 7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

#[allow(deprecated, reason = "ring lacks post-quantum key exchange, but it builds much faster")]
static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| ring::default_provider().into());

/// The server name that asks for this key's identity. It reveals nothing about the key.
pub(crate) fn name_of(key: &MacKey) -> String {
    format!("k{:032x}{DOMAIN}", u128::from_be_bytes(key.mac(b"hovercraft tls name")))
}

/// The key pair of a key (T2). No other MAC covers these labels, so none on the network reveals the private key.
pub(crate) fn identity_of(key: &MacKey) -> Result<CertifiedKey, Error> {
    let [low, high] = [b"hovercraft tls identity 0", b"hovercraft tls identity 1"];
    let private = any_eddsa_type(&[PKCS8_HEAD, &key.mac(low), &key.mac(high)].concat().into())?;
    let public = private.public_key().ok_or(Error::General("no public key".to_owned()))?.to_vec();
    Ok(CertifiedKey::new(vec![public.into()], private))
}

/// The settings of a node that presents this raw public key.
pub(crate) fn presenting(identity: CertifiedKey) -> Result<Arc<ServerConfig>, Error> {
    server_config(AlwaysResolvesServerRawPublicKeys::new(identity.into()))
}

pub(crate) fn server_config(
    identity: impl ResolvesServerCert + 'static,
) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(identity));
    (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0); // T3
    Ok(config.into())
}

/// Starts a handshake that only a holder of `key` can answer (T1).
pub(crate) fn client(key: &MacKey) -> Result<ClientConnection, Error> {
    let mut config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Expected(identity_of(key)?.cert)))
        .with_no_client_auth();
    config.resumption = Resumption::disabled(); // T3
    let name = ServerName::try_from(name_of(key));
    ClientConnection::new(config.into(), name.map_err(|error| Error::General(error.to_string()))?)
}

/// Accepts only this raw public key.
#[derive(Debug)]
struct Expected(Vec<CertificateDer<'static>>);

impl ServerCertVerifier for Expected {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.contains(presented) {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &(**presented).into(), signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
