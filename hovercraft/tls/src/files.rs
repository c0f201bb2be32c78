//! Reads certificates and keys from PEM or DER files.
//!
//! PEM text is often pasted through editors, YAML and environment variables. So the reader accepts any text encoding,
//! any white space, and `\n` as two characters. It ignores text between blocks.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hovercraft_config::{check_secret_file, text};
use rustls::RootCertStore;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

/// A bundle of all public CAs has about 200 kB.
const FILE_MAX: u64 = 4 << 20;

/// The first byte of a certificate or a key in DER.
pub const DER_SEQUENCE: u8 = 0x30;

const DECRYPT: &str = "the key has a passphrase. Remove it with `openssl pkey -in FILE -out NEW`";

struct Block {
    /// Such as `CERTIFICATE`. It is empty for a DER file.
    label: String,
    der: Vec<u8>,
}

fn read(path: &Path) -> anyhow::Result<Vec<Block>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= FILE_MAX, "it is larger than 4 MiB. Check the path");
    let text = text::decode(&bytes).replace("\\r", " ").replace("\\n", " ");
    let blocks: Vec<&str> = text.split("-----BEGIN").skip(1).collect();
    if blocks.is_empty() {
        ensure!(!text.trim().is_empty(), "it is empty");
        ensure!(
            bytes.first() == Some(&DER_SEQUENCE),
            "it is not in PEM or DER format. A PEM file has a line that starts with -----BEGIN"
        );
        return Ok(vec![Block { label: String::new(), der: bytes }]);
    }
    (1..).zip(blocks).map(|(n, it)| parse(it).with_context(|| format!("PEM block {n}"))).collect()
}

/// Parses the text after `-----BEGIN`.
fn parse(text: &str) -> anyhow::Result<Block> {
    let parts = text.split_once("-----END").and_then(|(block, _)| block.split_once("-----"));
    let (label, body) = parts.context("it has no -----END line. Copy the complete file again")?;
    let label = label.split_whitespace().collect::<Vec<_>>().join(" ");
    if body.contains("Proc-Type:") {
        return Ok(Block { label: "ENCRYPTED PRIVATE KEY".into(), der: Vec::new() });
    }
    let body: String = body.split_whitespace().collect();
    let der =
        STANDARD.decode(body).map_err(|_| anyhow!("it is not valid Base64. Copy it again"))?;
    Ok(Block { label, der })
}

/// The error for a file that lacks what is `wanted`.
fn lacks(wanted: &str, blocks: &[Block]) -> anyhow::Error {
    match blocks.first().map_or("", |block| &block.label) {
        "" => anyhow!(
            "it is a binary file, but not a {wanted}. Convert a PKCS #12 file with `openssl pkcs12 \
             -in FILE -nodes -out NEW`"
        ),
        "PKCS7" => anyhow!(
            "it is in PKCS #7 format. Convert it with `openssl pkcs7 -print_certs -in FILE -out NEW`"
        ),
        label => anyhow!("it contains no {wanted}, but a block `{label}`. Check the path"),
    }
}

/// The certificates in a file, at least one.
pub fn certificates(path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let blocks = read(path)?;
    let mut found = Vec::new();
    for (n, block) in (1..).zip(&blocks) {
        let certificate = CertificateDer::from(block.der.clone());
        // Unlike the parser for peers' certificates, this one accepts X.509 version 1.
        let is_valid = || RootCertStore::empty().add(certificate.clone()).is_ok();
        match &*block.label {
            "" | "CERTIFICATE" | "X509 CERTIFICATE" if is_valid() => found.push(certificate),
            "CERTIFICATE" | "X509 CERTIFICATE" => {
                bail!("PEM block {n}: it is not a valid certificate. Copy it again")
            }
            "TRUSTED CERTIFICATE" => bail!(
                "PEM block {n}: it has OpenSSL's trust settings. Remove them with `openssl x509 -in \
                 FILE -out NEW`"
            ),
            _ => {}
        }
    }
    if found.is_empty() { Err(lacks("certificate", &blocks)) } else { Ok(found) }
}

fn private_key(path: &Path) -> anyhow::Result<PrivateKeyDer<'static>> {
    let blocks = read(path)?;
    let mut keys = blocks.iter().filter(|block| block.label.ends_with("PRIVATE KEY"));
    let block = keys.next().or(blocks.first().filter(|block| block.label.is_empty()));
    let block = block.ok_or_else(|| lacks("private key", &blocks))?;
    ensure!(keys.next().is_none(), "it contains several keys. Keep only the certificate's key");
    match (&*block.label, PrivateKeyDer::try_from(block.der.clone())) {
        ("ENCRYPTED PRIVATE KEY", _) => bail!(DECRYPT),
        ("OPENSSH PRIVATE KEY", _) => bail!("it is an SSH key. Use the certificate's key"),
        (_, Ok(key)) => Ok(key),
        ("", Err(_)) => Err(lacks("private key", &blocks)),
        (_, Err(_)) => bail!("the key is damaged. Copy it again"),
    }
}

/// A certificate chain and its key. The key's certificate may be anywhere in the file.
pub fn identity(chain_file: &Path, key_file: &Path) -> anyhow::Result<CertifiedKey> {
    let mut chain = certificates(chain_file)
        .with_context(|| format!("certificate file {}", chain_file.display()))?;
    let key = private_key(key_file).and_then(|key| {
        any_supported_type(&key).map_err(|_| {
            anyhow!(
                "the key is damaged or of an unsupported type. Use RSA with 2048 to 4096 bits, \
                 ECDSA with P-256 or P-384, or Ed25519"
            )
        })
    });
    let key = key.and_then(|key| Ok(check_secret_file(key_file).map(|()| key)?));
    let key = key.with_context(|| format!("key file {}", key_file.display()))?;
    let own = key.public_key().and_then(|public| {
        chain.iter().position(|it| it.windows(public.len()).any(|part| *part == *public))
    });
    let own = own.with_context(|| {
        format!(
            "the key in {} does not belong to a certificate in {}. Use the key that the certificate \
             was issued for",
            key_file.display(),
            chain_file.display()
        )
    })?;
    chain[..=own].rotate_right(1);
    Ok(CertifiedKey::new(chain, key))
}

/// The certificate authorities in a file.
pub fn authorities(path: &Path) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path).with_context(|| format!("CA file {}", path.display()))? {
        roots.add(certificate)?;
    }
    Ok(roots)
}
