//! Writes a lab's cluster.ron and its key files.

use std::path::Path;

use hovercraft_config::{ClusterKey, Settings};
use hovercraft_types::keys::MacKey;
use r2p2::signed::ClientKey;

use crate::network::Nics;

/// The clients of a lab that encrypts. They are those that `hovercraft-ctl init` writes.
const CLIENTS: &str = r#"(keys: [(name: "app", may: write, file: "app.key"), (name: "operator", may: operate, file: "operator.key")])"#;

/// The fields that are left out of cluster.ron. A lab uses their defaults.
///
/// The first release does not know them or has other defaults for them. One of them would keep that release's rules
/// in force permanently.
const LATER: &[&str] = &[
    "data_dir: None",
    "snapshot_after: \"64MiB\"",
    "bound: 1024",
    "copies_within:",
    "stop_wait:",
    "plain_window:",
    "threads: auto",
    "fan_out: auto",
    "mtu: 1500",
    "kernel_quorum: false",
    "fast_ack: false",
];

/// Formats a lab's cluster.ron. [`Settings`] lacks the fields `server` and `settings`, so the caller passes their lines.
pub(super) fn text_of<'a>(
    settings: &Settings,
    nics: &Nics,
    lines: impl Iterator<Item = &'a str>,
) -> String {
    let text = without(&settings.to_ron(), LATER);
    let lines: String = lines.flat_map(|line| [" ", line, "\n     "]).collect();
    let text = text.replacen(" service:", &format!("{lines} service:"), 1);
    if !nics.encryption {
        return text;
    }
    text.replacen(" groups:", &format!(" clients: {CLIENTS},\n  groups:"), 1)
}

/// Removes the lines that begin with one of these texts.
pub(super) fn without(text: &str, fields: &[&str]) -> String {
    let is_kept = |line: &&str| !fields.iter().any(|field| line.trim_start().starts_with(field));
    text.split_inclusive('\n').filter(is_kept).collect()
}

/// Writes the cluster key, and the clients' keys if the lab encrypts.
pub(super) fn write_keys(directory: &Path, nics: &Nics) -> anyhow::Result<()> {
    ClusterKey::new(rand::random()).save_new(&directory.join("cluster.key"))?;
    if !nics.encryption {
        return Ok(());
    }
    // An access list needs distinct IDs, which have only 16 bits.
    let id = |key: &[u8; 32]| ClientKey::from(MacKey::derive(key)).id();
    let app = rand::random();
    let mut operator = rand::random();
    while id(&operator) == id(&app) {
        operator = rand::random();
    }
    ClusterKey::new(app).save_new(&directory.join("app.key"))?;
    ClusterKey::new(operator).save_new(&directory.join("operator.key"))?;
    Ok(())
}
