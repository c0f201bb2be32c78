//! The checks of a server's certificate that differ from the standard one.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::{files, provider};

type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

const DER_BIT_STRING: u8 = 3;

#[derive(Debug)]
pub(super) enum Verifier {
    /// Checks everything but the server's name.
    AnyName(Arc<WebPkiServerVerifier>),
    /// The server must present one of these certificates, and prove that it has the key. The issuer, the names and the
    /// dates do not matter.
    Pinned(Vec<CertificateDer<'static>>),
}

fn algorithms(scheme: SignatureScheme) -> Algorithms {
    let mut all = provider().signature_verification_algorithms.mapping.iter();
    all.find(|(known, _)| *known == scheme).map_or(&[], |(_, algorithms)| algorithms)
}

/// The key in the contents of a `SubjectPublicKeyInfo`, if it has this algorithm identifier.
fn key_of<'a>(info: &'a [u8], algorithm: &[u8]) -> Option<&'a [u8]> {
    let front =
        [&[files::DER_SEQUENCE, algorithm.len().try_into().ok()?], algorithm, &[DER_BIT_STRING]];
    let (&len, rest) = info.strip_prefix(&front.concat()[..])?.split_first()?;
    // A long length has further bytes. The number of unused bits follows.
    rest.get(usize::from(len.saturating_sub(0x80))..)?.strip_prefix(&[0])
}

/// Checks the proof of a pinned key. rustls cannot do that, because it refuses to parse X.509 version 1.
fn verify(
    algorithms: Algorithms,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &[u8],
) -> Result<HandshakeSignatureValid, Error> {
    let mut parsed = RootCertStore::empty();
    parsed.add(certificate.clone())?;
    let is_valid = algorithms.iter().any(|algorithm| {
        key_of(&parsed.roots[0].subject_public_key_info, &algorithm.public_key_alg_id())
            .is_some_and(|key| algorithm.verify_signature(key, message, signature).is_ok())
    });
    is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(refusal)
}

/// [`super::explain`] has the remedy.
fn refusal() -> Error {
    CertificateError::ApplicationVerificationFailure.into()
}

impl ServerCertVerifier for Verifier {
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }

    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let standard = match self {
            Self::AnyName(standard) => standard,
            Self::Pinned(all) if all.contains(certificate) => {
                return Ok(ServerCertVerified::assertion());
            }
            Self::Pinned(_) => return Err(refusal()),
        };
        // The name is checked last, so this error implies a valid chain.
        match standard.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if let Self::AnyName(standard) = self {
            return standard.verify_tls12_signature(message, certificate, signed);
        }
        verify(algorithms(signed.scheme), message, certificate, signed.signature())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        use SignatureScheme::{RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512};
        if let Self::AnyName(standard) = self {
            return standard.verify_tls13_signature(message, certificate, signed);
        }
        // TLS 1.3 forbids PKCS #1 here, and binds each scheme to one curve, which rustls lists first.
        let allowed = match signed.scheme {
            RSA_PKCS1_SHA256 | RSA_PKCS1_SHA384 | RSA_PKCS1_SHA512 => &[],
            scheme => algorithms(scheme).get(..1).unwrap_or_default(),
        };
        verify(allowed, message, certificate, signed.signature())
    }
}
