//! The setting `encryption` (design HC30), and what it needs from the rest of the file.

use hovercraft_types::keys::Encryption;

use crate::bounds::Check;
use crate::cluster::{Cluster, Mode};
use crate::error::{ConfigError, Problem};
use crate::keywords::Keywords;
use crate::settings::Name;

pub(crate) const ENCRYPTIONS: Keywords<Encryption> = Keywords {
    keywords: &[
        ("off", Encryption::Off),
        ("preferred", Encryption::Preferred),
        ("required", Encryption::Required),
    ],
    choices: "off, preferred or required",
};

impl Check<'_> {
    pub(crate) fn encryption(
        &self,
        written: &Name,
        cluster: &Cluster,
    ) -> Result<Encryption, ConfigError> {
        let encryption = self.choice("encryption", written, &ENCRYPTIONS)?;
        let missing = |field, remedy| Err(self.error(field, Problem::Missing { remedy }));
        let refused = |field, found: &str, remedy| {
            Err(self.error(field, Problem::NotServed { found: found.to_owned(), remedy }))
        };
        if encryption == Encryption::Off {
            return Ok(encryption);
        }
        if cluster.groups.iter().any(|group| group.mode == Mode::Unreplicated) {
            let remedy =
                "this mode has no client keys to encrypt with; use mode raft with one member";
            return refused("encryption", "mode unreplicated", remedy);
        }
        if cluster.key_file.is_none() {
            return missing(
                "key_file",
                "`encryption` needs it, because nodes encrypt with the cluster key",
            );
        }
        match &cluster.clients {
            _ if encryption != Encryption::Required => Ok(encryption),
            None => missing(
                "clients",
                "`encryption: required` needs `clients.keys`, because clients encrypt with their keys",
            ),
            Some(clients) if clients.has_addresses() => refused(
                "clients.addresses",
                "a client without a key",
                "its packets cannot be encrypted. Remove the addresses, or use `encryption: preferred`",
            ),
            Some(_) => Ok(encryption),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const KEYS: &str =
        r#"key_file: "k", clients: (keys: [(name: "a", may: write, file: "a.key")])"#;

    fn read(fields: &str, mode: &str) -> Result<Cluster, String> {
        let members = r#"[(id: 1, data: "10.0.0.1:1", admin: "10.0.0.1:2")]"#;
        let text = format!("({fields}, groups: [(mode: {mode}, members: {members})])");
        Cluster::from_str_at(Path::new("c.ron"), &text).map_err(|error| error.to_string())
    }

    #[test]
    fn the_setting_is_printed_and_reads_back() {
        for &(word, encryption) in ENCRYPTIONS.keywords {
            let cluster = read(&format!("{KEYS}, encryption: {word}"), "raft").unwrap();
            assert_eq!(cluster.encryption, encryption);
            assert!(cluster.to_ron().contains(&format!("encryption: Some({word})")));
            assert_eq!(Cluster::from_str_at(&cluster.file, &cluster.to_ron()).unwrap(), cluster);
        }
        assert_eq!(read(KEYS, "raft").unwrap().encryption, Encryption::Off);
    }

    #[test]
    fn what_cannot_be_encrypted_is_named() {
        let addresses = r#"key_file: "k", clients: (addresses: [(from: "10.0.0.7", may: read)])"#;
        for (fields, mode, said) in [
            ("encryption: on", "raft", "choose off, preferred or required"),
            ("encryption: preferred", "raft", "key_file: is missing; `encryption` needs it"),
            (r#"key_file: "k", encryption: required"#, "raft", "needs `clients.keys`"),
            (r#"key_file: "k", encryption: preferred"#, "unreplicated", "use mode raft"),
            (&format!("{addresses}, encryption: required"), "raft", "cannot be encrypted"),
        ] {
            let error = read(fields, mode).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
        assert!(read(&format!("{addresses}, encryption: preferred"), "raft").is_ok());
    }
}
