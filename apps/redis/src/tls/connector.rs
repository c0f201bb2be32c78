//! Outgoing TLS connections, to a Redis server.

use std::io;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, ClientConnection, Error, StreamOwned};

use super::verifier::Verifier::{AnyName, Pinned};
use super::{explain, files, provider};

pub(crate) type ClientStream = StreamOwned<ClientConnection, TcpStream>;

#[derive(Clone, Debug)]
pub(crate) struct Connector(Arc<ClientConfig>);

impl Connector {
    /// `identity` has the files of a client certificate and its key. Without `checks_name`, any server with a
    /// certificate from the CA is accepted, as by a Redis replica.
    pub(crate) fn new(
        ca: &Path,
        identity: Option<(&Path, &Path)>,
        checks_name: bool,
    ) -> anyhow::Result<Self> {
        let roots = Arc::new(files::authorities(ca)?);
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider()).build()?;
        Self::with(if checks_name { verifier } else { Arc::new(AnyName(verifier)) }, identity)
    }

    /// Accepts only a server whose own certificate is in `file`.
    pub(crate) fn pinned(file: &Path, identity: Option<(&Path, &Path)>) -> anyhow::Result<Self> {
        let certificates = files::certificates(file)
            .with_context(|| format!("pinned certificate file {}", file.display()))?;
        Self::with(Arc::new(Pinned(certificates)), identity)
    }

    fn with(
        verifier: Arc<dyn ServerCertVerifier>,
        identity: Option<(&Path, &Path)>,
    ) -> anyhow::Result<Self> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        Ok(Self(Arc::new(match identity {
            Some((certificate, key)) => builder.with_client_cert_resolver(Arc::new(
                SingleCertAndKey::from(files::identity(certificate, key)?),
            )),
            None => builder.with_no_client_auth(),
        })))
    }

    /// Completes the handshake on a blocking socket, within the socket's timeouts.
    pub(crate) fn connect(&self, host: &str, mut socket: TcpStream) -> io::Result<ClientStream> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|_| io::Error::other(format!("{host} is not a host name or an IP address")))?;
        let mut tls = ClientConnection::new(Arc::clone(&self.0), name).map_err(io::Error::other)?;
        while tls.is_handshaking() {
            tls.complete_io(&mut socket).map_err(|error| {
                let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
                let advice = match cause {
                    Some(Error::InvalidCertificate(CertificateError::Other(_))) => {
                        ". To accept the certificate as it is, give a copy of it with --remote-pinned-cert-file \
                         instead of a CA file"
                    }
                    None if error.kind() == io::ErrorKind::WouldBlock => {
                        return io::Error::new(error.kind(), "the TLS handshake got no answer. Check that the port uses TLS");
                    }
                    _ => "",
                };
                let cause = cause.map_or_else(|| error.to_string(), explain);
                io::Error::new(error.kind(), format!("the TLS handshake failed: {cause}{advice}"))
            })?;
        }
        Ok(StreamOwned::new(tls, socket))
    }
}
