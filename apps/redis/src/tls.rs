//! The proxy's TLS settings and certificates. See docs/reference/redis-proxy.md.
//!
//! Invariants:
//! - T1. A reload replaces the certificate, the key and the CAs together, or changes nothing.
//! - T2. Sessions are not resumed, so each connection is checked against the current CAs.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, bail};
use hovercraft_tls::files;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{
    AlertDescription, CertificateError, Error, RootCertStore, ServerConfig,
    SupportedProtocolVersion, version,
};
use stdio::eprintln;

mod connector;
mod verifier;

pub(crate) use connector::Connector;

/// Whether clients need a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum ClientAuth {
    /// Every client needs a valid certificate.
    Yes,
    /// A client needs no certificate, but an invalid one is refused.
    Optional,
    /// The proxy asks for no certificate.
    No,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum TlsVersion {
    /// TLS 1.2.
    #[value(name = "1.2", alias = "TLSv1.2")]
    V1_2,
    /// TLS 1.3.
    #[value(name = "1.3", alias = "TLSv1.3")]
    V1_3,
}

/// The settings of `--tls-listen`.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "TLS")]
#[non_exhaustive]
pub struct TlsOptions {
    /// The proxy's certificate, with any intermediate certificates. SIGHUP reloads it, the key and the CAs.
    #[arg(long, value_name = "FILE", requires = "tls_listen")]
    pub tls_cert_file: Option<PathBuf>,
    /// The certificate's private key, without a passphrase. It may be the same file.
    #[arg(long, value_name = "FILE", requires = "tls_listen")]
    pub tls_key_file: Option<PathBuf>,
    /// The certificates of the CAs that sign client certificates.
    #[arg(long, value_name = "FILE", requires = "tls_listen")]
    pub tls_ca_cert_file: Option<PathBuf>,
    /// Whether TLS clients need a certificate. Default: yes.
    #[arg(long, value_name = "MODE", requires = "tls_listen")]
    pub tls_auth_clients: Option<ClientAuth>,
    /// The oldest version of TLS that clients may use. Default: 1.2.
    #[arg(long, value_name = "VERSION", requires = "tls_listen")]
    pub tls_min_version: Option<TlsVersion>,
}

/// The loaded certificates. Clones share them.
#[derive(Clone, Debug)]
pub struct Tls {
    options: TlsOptions,
    config: Arc<Mutex<Arc<ServerConfig>>>,
}

#[allow(deprecated, reason = "ring lacks post-quantum key exchange, but it builds much faster")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl Tls {
    /// Reads the files. An expired certificate only causes a warning, so that the other listeners still start.
    ///
    /// # Errors
    ///
    /// A file is missing or invalid, or the key does not belong to the certificate.
    pub fn load(options: &TlsOptions) -> anyhow::Result<Self> {
        let (config, validity) = configure(options)?;
        if let Err(error) = validity {
            eprintln!("hovercraft-redis: warning: {error:#}");
        }
        Ok(Self { options: options.clone(), config: Arc::new(Mutex::new(Arc::new(config))) })
    }

    /// Reads the files again, for new connections. Existing connections stay open.
    ///
    /// # Errors
    ///
    /// As for [`Self::load`], or the certificate is not valid now. The previous files stay in use.
    pub fn reload(&self) -> anyhow::Result<()> {
        let (config, validity) = configure(&self.options)?;
        validity?;
        *self.config.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
        Ok(())
    }

    pub(crate) fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Also returns whether the certificate is valid now.
fn configure(options: &TlsOptions) -> anyhow::Result<(ServerConfig, anyhow::Result<()>)> {
    let (Some(certificate), Some(key)) = (&options.tls_cert_file, &options.tls_key_file) else {
        bail!("TLS needs --tls-cert-file and --tls-key-file");
    };
    let identity = files::identity(certificate, key)?;
    let validity = check_dates(identity.end_entity_cert()?)
        .with_context(|| format!("certificate file {}", certificate.display()));
    let verifier = match (options.tls_auth_clients, &options.tls_ca_cert_file) {
        (Some(ClientAuth::No), _) => WebPkiClientVerifier::no_client_auth(),
        (_, None) => bail!(
            "client certificates cannot be checked without a CA. Add --tls-ca-cert-file FILE, or \
             --tls-auth-clients no"
        ),
        (mode, Some(file)) => {
            let roots = Arc::new(files::authorities(file)?);
            let builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
            match mode {
                Some(ClientAuth::Optional) => builder.allow_unauthenticated().build()?,
                _ => builder.build()?,
            }
        }
    };
    let versions: &[&SupportedProtocolVersion] = match options.tls_min_version {
        Some(TlsVersion::V1_3) => &[&version::TLS13],
        Some(TlsVersion::V1_2) | None => &[&version::TLS13, &version::TLS12],
    };
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    // T2.
    (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
    Ok((config, validity))
}

/// The verifier checks the dates before it looks for the issuer, so it needs no CA here.
fn check_dates(certificate: &CertificateDer<'_>) -> anyhow::Result<()> {
    let Ok(parsed) = ParsedCertificate::try_from(certificate) else { return Ok(()) };
    let (roots, algorithms) =
        (RootCertStore::empty(), provider().signature_verification_algorithms);
    let now = UnixTime::now();
    match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms.all) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { .. })) => {
            bail!("the certificate has expired. Renew it, or correct this machine's clock")
        }
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext { .. })) => {
            bail!("the certificate is not valid yet. Wait, or correct this machine's clock")
        }
        _ => Ok(()),
    }
}

/// The cause of a failed handshake, with the remedy for the common ones.
pub(crate) fn explain(error: &Error) -> String {
    let remedy = match error {
        Error::NoCertificatesPresented => {
            "Give the client a certificate, or see --tls-auth-clients"
        }
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "The CA file must contain the CA that signed the peer's certificate",
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "The server does not have the pinned certificate and its key. Check the address, and that \
             --remote-pinned-cert-file is a copy of the server's tls-cert-file"
        }
        Error::InvalidCertificate(CertificateError::Other(cause)) => {
            // rustls has no variants for these errors of its verifier.
            match format!("{cause:?}") {
                name if name.contains("UnsupportedCertVersion") => {
                    "The peer's certificate must be X.509 version 3. Issue it again with an \
                     extension, as in `openssl x509 -req -extfile <(echo basicConstraints=CA:FALSE)`"
                }
                name if name.contains("CaUsedAsEndEntity") => {
                    "The peer uses a CA certificate as its own. Issue one with \
                     basicConstraints=CA:FALSE"
                }
                _ => return error.to_string(),
            }
        }
        Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown,
        ) => "The peer rejects the proxy's certificate. Check the peer's CA and the host name",
        Error::PeerIncompatible(_) => {
            "The peer must support TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM or ChaCha20 if \
             --tls-min-version allows it"
        }
        _ => return error.to_string(),
    };
    format!("{error}. {remedy}")
}
