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
use zeroize::Zeroizing;

/// The end of the server names that stand for keys. No host has such a name (RFC 6761).
pub(crate) const DOMAIN: &str = ".hovercraft.invalid";

/// What precedes the 32 bytes of an Ed25519 private key in PKCS #8 (RFC 8410, section 7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The ALPN name by which a client says that it accepts [`identity_of`] (T5). A node does not select it.
pub(crate) const HKDF_OFFER: &[u8] = b"hovercraft-hkdf";

#[allow(deprecated, reason = "ring lacks post-quantum key exchange, but it builds much faster")]
static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| ring::default_provider().into());

/// The server name that asks for this key's identity. It reveals nothing about the key.
pub(crate) fn name_of(key: &MacKey) -> String {
    format!("k{:032x}{DOMAIN}", u128::from_be_bytes(key.mac(b"hovercraft tls name")))
}

/// The key pair of a key (T2).
pub(crate) fn identity_of(key: &MacKey) -> Result<CertifiedKey, Error> {
    key_pair(&key.subkey("tls identity"))
}

/// The key pair that release 0.3.0 derives. No other MAC covers these labels, so none on the network reveals it.
pub(crate) fn earlier_identity_of(key: &MacKey) -> Result<CertifiedKey, Error> {
    let halves = [b"hovercraft tls identity 0", b"hovercraft tls identity 1"].map(|it| key.mac(it));
    key_pair(&core::array::from_fn(|at| halves[at / 16][at % 16]))
}

fn key_pair(seed: &[u8; 32]) -> Result<CertifiedKey, Error> {
    let private = any_eddsa_type(&Zeroizing::new([PKCS8_HEAD, seed].concat()).as_slice().into())?;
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

/// Starts a handshake that only a holder of `key` can answer (T1). `offers` are ALPN names.
pub(crate) fn client(key: &MacKey, offers: &[&[u8]]) -> Result<ClientConnection, Error> {
    let mut config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Expected(key.clone())))
        .with_no_client_auth();
    config.resumption = Resumption::disabled(); // T3
    config.alpn_protocols = offers.iter().map(|name| name.to_vec()).collect();
    let name = ServerName::try_from(name_of(key));
    ClientConnection::new(config.into(), name.map_err(|error| Error::General(error.to_string()))?)
}

/// Accepts only the raw public keys of this key (T5).
#[derive(Debug)]
struct Expected(MacKey);

impl ServerCertVerifier for Expected {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        for derive in [identity_of, earlier_identity_of] {
            if derive(&self.0)?.cert.contains(presented) {
                return Ok(ServerCertVerified::assertion());
            }
        }
        Err(CertificateError::UnknownIssuer.into())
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
