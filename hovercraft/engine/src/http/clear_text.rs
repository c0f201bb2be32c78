//! What the admin port serves without TLS (HC30), and its metrics about that.

use core::fmt;
use core::sync::atomic::Ordering::Relaxed;
use std::io::{self, Write};

use hovercraft_config::Encryption;
use hovercraft_tls::{Refusal, Stream};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::metrics::{count, describe};
use super::{Answer, Request, Status};
use crate::admin_client::responses::encryption_word;
use crate::credentials::Credentials;

/// The routes that need no key and carry no data. `GET /watch` is served before any check.
const OPEN: [&str; 3] = ["/livez", "/readyz", "/metrics"];

/// The reason and the remedy for a refused request.
pub(crate) const REFUSAL: &str = "the cluster requires encryption, and this request came in clear text. Set \
    `encryption: required` in this program's cluster.ron. From a browser or curl, use https://, for which the node \
    needs `admin_tls`";

/// Counts a request in clear text, and refuses it where encryption is required.
pub(super) fn admit(credentials: &Credentials, head: &[u8]) -> Result<(), Answer> {
    let request = str::from_utf8(head).ok().and_then(|head| Request::parse(head).ok());
    match credentials.encryption() {
        _ if request.is_none_or(|request| OPEN.contains(&request.path)) => {}
        Encryption::Off => {}
        Encryption::Preferred => _ = credentials.counters.in_clear_text.fetch_add(1, Relaxed),
        _ => {
            credentials.counters.not_encrypted.fetch_add(1, Relaxed);
            return Err(Answer::text(Status::Forbidden, REFUSAL));
        }
    }
    Ok(())
}

/// Counts a failed handshake, if this node has refused it.
pub(super) fn count_refusal(credentials: &Credentials, error: &io::Error) {
    let counter = match Refusal::of(error) {
        Some(Refusal::NoIdentity) => &credentials.counters.no_identity,
        Some(_) => &credentials.counters.unknown_key,
        None => return,
    };
    counter.fetch_add(1, Relaxed);
}

/// The writer of a response. In clear text it fails once encryption is required, which can begin during a long stream.
pub(super) struct Guarded<'a> {
    stream: &'a mut Stream,
    /// `None` if the response is always allowed.
    credentials: Option<&'a Credentials>,
}

impl<'a> Guarded<'a> {
    pub(super) fn new(
        stream: &'a mut Stream,
        credentials: Option<&'a Credentials>,
        path: &str,
    ) -> Self {
        let credentials = credentials.filter(|_| !stream.is_encrypted() && !OPEN.contains(&path));
        Self { stream, credentials }
    }
}

impl Write for Guarded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.credentials.is_some_and(|it| it.encryption() == Encryption::Required) {
            return Err(io::Error::other("the cluster now requires encryption"));
        }
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

pub(crate) fn encode(
    credentials: &Credentials,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    let (counters, in_force) = (&credentials.counters, credentials.encryption());
    let help = "1 for the value of the setting `encryption` that is in force";
    let mut settings = describe(encoder, "encryption", help, MetricType::Gauge)?;
    for setting in [Encryption::Off, Encryption::Preferred, Encryption::Required] {
        let label = [("setting", encryption_word(setting))];
        settings.encode_family(&label)?.encode_gauge(&u64::from(setting == in_force))?;
    }
    let help = "Admin requests without TLS that `encryption: preferred` served, and `required` would refuse";
    let mut served = describe(encoder, "clear_text_admin_requests", help, MetricType::Counter)?;
    count(&mut served, counters.in_clear_text.load(Relaxed))?;
    let help = "Admin connections that were refused for lack of TLS, or in its handshake";
    let mut refused = describe(encoder, "admin_tls_refusals", help, MetricType::Counter)?;
    for (reason, counter) in [
        ("not_encrypted", &counters.not_encrypted),
        ("unknown_key", &counters.unknown_key),
        ("no_certificate", &counters.no_identity),
    ] {
        count(&mut refused.encode_family(&[("reason", reason)])?, counter.load(Relaxed))?;
    }
    let help =
        "Unix time of the earliest expiry in the certificate chain of `admin_tls`, if that is set";
    let mut expiry =
        describe(encoder, "certificate_expiry_timestamp_seconds", help, MetricType::Gauge)?;
    credentials.certificate_expiry().map_or(Ok(()), |time| expiry.encode_gauge(&time))
}
