//! The node's side of a handshake: it reads the client's hello, and chooses an identity.

use core::fmt;
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;
use std::sync::Arc;

use hovercraft_types::keys::MacKey;
use rustls::ServerConfig;
use rustls::server::{Acceptor, ClientHello};
use rustls::sign::SingleCertAndKey;

use crate::identity::{
    DOMAIN, HKDF_OFFER, earlier_identity_of, identity_of, name_of, presenting, server_config,
};
use crate::stream::Sender;
use crate::{Refusal, Stream, expiry, files};

/// Whether a connection with this first byte starts a TLS handshake. No HTTP request does.
#[must_use]
pub fn begins_handshake(first: u8) -> bool {
    first == 22
}

/// An operator's certificate chain and its key.
#[derive(Clone, Debug)]
pub struct Certificate {
    config: Arc<ServerConfig>,
    expiry: i64,
    due: i64,
}

impl Certificate {
    /// Reads both files. They may be the same.
    ///
    /// # Errors
    ///
    /// A text that names the file, the cause and the remedy.
    pub fn load(chain_file: &Path, key_file: &Path) -> Result<Self, String> {
        let identity = files::identity(chain_file, key_file).map_err(|why| format!("{why:#}"))?;
        let earliest = |date: fn(&[u8]) -> Option<i64>| {
            identity.cert.iter().map(|it| date(it).unwrap_or(0)).min().unwrap_or(0)
        };
        let (expiry, due) = (earliest(expiry::not_after), earliest(expiry::due));
        let config =
            server_config(SingleCertAndKey::from(identity)).map_err(|why| why.to_string())?;
        Ok(Self { config, expiry, due })
    }

    /// The earliest expiry in the chain, in seconds since 1970. A malformed date counts as 0.
    #[must_use]
    pub fn expiry(&self) -> i64 {
        self.expiry
    }

    /// The seconds from `now` to the expiry, if a renewal is overdue. They are negative after the expiry.
    #[must_use]
    pub fn seconds_left_if_due(&self, now: i64) -> Option<i64> {
        (now >= self.due).then(|| self.expiry - now)
    }
}

/// What a node can present.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Identities {
    /// The cluster keys and the client keys.
    pub keys: Vec<MacKey>,
    /// Whether the cluster may have client keys that the node has not learned yet.
    pub is_incomplete: bool,
    /// For clients that name no key.
    pub certificate: Option<Certificate>,
}

impl Identities {
    fn choose(self, hello: &ClientHello<'_>) -> io::Result<Arc<ServerConfig>> {
        let Some(name) = hello.server_name().filter(|name| name.ends_with(DOMAIN)) else {
            return Ok(self.certificate.ok_or(Refusal::NoIdentity)?.config);
        };
        let has_hkdf = hello.alpn().is_some_and(|mut offers| offers.any(|it| it == HKDF_OFFER));
        let derive = if has_hkdf { identity_of } else { earlier_identity_of };
        match self.keys.iter().find(|key| name_of(key) == name) {
            Some(key) => derive(key).and_then(presenting).map_err(io::Error::other),
            None if self.keys.is_empty() => Err(Refusal::NoIdentity.into()),
            None if self.is_incomplete => Err(Refusal::KeysNotLearned.into()),
            None => Err(Refusal::UnknownKey.into()),
        }
    }
}

/// The first message of a handshake, while it arrives.
#[derive(Default)]
pub struct Hello(Box<Acceptor>);

impl Hello {
    /// Reads from a stream in clear text. When the hello is complete, it turns the stream into one with TLS, whose
    /// reads finish the handshake.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WouldBlock`] asks for another call. After any other error, close the stream. The client has been
    /// told of a [`Refusal`].
    pub fn read(
        &mut self,
        stream: &mut Stream,
        identities: impl FnOnce() -> Identities,
    ) -> io::Result<()> {
        let mut out = Sender(stream.socket());
        // The socket's buffer is empty, so an alert does not block.
        let failed = |(error, mut alert): (_, rustls::server::AcceptedAlert)| {
            let _ = alert.write_all(&mut Sender(stream.socket()));
            io::Error::new(ErrorKind::InvalidData, error)
        };
        let accepted = loop {
            if self.0.read_tls(&mut stream.socket())? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            if let Some(accepted) = self.0.accept().map_err(failed)? {
                break accepted;
            }
        };
        let config = identities().choose(&accepted.client_hello());
        let config = config.inspect_err(|error| {
            let _ = Refusal::of(error).map(|refusal| out.write_all(&refusal.record()));
        })?;
        let connection = accepted.into_connection(config).map_err(failed)?;
        stream.start_tls(connection.into())
    }
}

impl fmt::Debug for Hello {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hello")
    }
}
