//! `--remote-pinned-cert-file`.

use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ALL_VERSIONS, ServerConfig, ServerConnection};

use super::support::{Scratch, Standalone};

/// The self-signed certificates `own` and `other`, and `old` with X.509 version 1 and an RSA key.
fn certificates() -> Scratch {
    let files = Scratch::new();
    files.write("redis.conf", "slowlog-max-len 7");
    // OpenSSL 3.2 and later write version 1 only on request.
    let script = "for name in own other; do
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name \
                -keyout $name.key -out $name.crt
        done
        old='-config /dev/null -newkey rsa:2048 -nodes -subj /CN=old -keyout old.key'
        openssl req -x509v1 $old -out old.crt ||
            { openssl req $old -out old.csr && openssl x509 -req -in old.csr -signkey old.key -out old.crt; }
        openssl x509 -in old.crt -text | grep 'Version: 1'";
    let made =
        Command::new("sh").args(["-ec", script]).current_dir(files.path("")).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    files
}

#[test]
fn a_self_signed_or_version_1_certificate_is_accepted_only_if_it_is_pinned() {
    testing::needs!("redis-server", "openssl");
    let files = certificates();
    for (name, version) in [("own", 2), ("own", 3), ("old", 2), ("old", 3)] {
        let [own, key] = ["crt", "key"].map(|kind| files.path(&format!("{name}.{kind}")));
        let server = Standalone::start(&format!(
            "port 0\ntls-port PORT\ntls-protocols TLSv1.{version}\ntls-ca-cert-file {own:?}\ntls-cert-file {own:?}\n\
             tls-key-file {key:?}"
        ));
        let apply = format!(
            "--redis-conf redis.conf --apply-to {} --remote-cert-file {name}.crt --remote-key-file {name}.key",
            server.address
        );
        files.run(
            &format!("{apply} --remote-ca-cert-file {name}.crt"),
            1,
            "--remote-pinned-cert-file",
        );
        files.run(
            &format!("{apply} --remote-pinned-cert-file other.crt"),
            1,
            "does not have the pinned",
        );
        files.run(&format!("{apply} --remote-pinned-cert-file {name}.crt"), 0, "applied 1");
    }
}

#[test]
fn a_server_with_the_pinned_certificate_but_another_key_is_refused() {
    testing::needs!("openssl");
    let (files, listener) = (certificates(), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = listener.local_addr().unwrap();
    let chain = vec![CertificateDer::from_pem_file(files.path("own.crt")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(files.path("other.key")).unwrap();
    let identity = CertifiedKey::new(chain, any_supported_type(&key).unwrap());
    listener.set_nonblocking(true).unwrap();
    for version in ALL_VERSIONS {
        #[allow(deprecated, reason = "it selects ring, the proxy's provider")]
        let config = ServerConfig::builder_with_protocol_versions(&[version])
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone())));
        let tool = files.spawn(&format!(
            "--redis-conf redis.conf --apply-to {address} --remote-pinned-cert-file own.crt"
        ));
        let (mut socket, _) = crate::support::eventually(|| listener.accept().ok());
        assert!(ServerConnection::new(Arc::new(config)).unwrap().complete_io(&mut socket).is_err());
        tool.ends(1, "does not have the pinned");
    }
}
