//! The settings that a node's file must state, because a wrong guess would lose data or admit anyone.
//!
//! Only nodes and observers call [`Cluster::check_explicit`]. Clients and tools read a file that omits these settings,
//! so that an operator can still save a backup with it.

use crate::bounds::Check;
use crate::cluster::Cluster;
use crate::error::{ConfigError, Problem};
use crate::file::File;
use crate::keywords::Keywords;
use crate::position::Position;

/// Whether nodes and clients need keys.
const AUTHENTICATIONS: Keywords<bool> =
    Keywords { keywords: &[("required", true), ("off", false)], choices: "required or off" };

// Each remedy begins with the line for a running cluster, because a node with other settings cannot rejoin it.
const NO_KEYS: &str = "to keep running without keys, add the line `authentication: off` before `groups`. Any host that \
    reaches the nodes can then read and delete all data. For a new cluster, `hovercraft-ctl init` writes a file with keys";

const NO_CLIENTS: &str = "to keep admitting all clients, add the line `authentication: off` before `groups`. Any host \
    that reaches the nodes can then read and delete all data. A new cluster should list the keys of its clients \
    (docs/operations/security.md)";

const NO_ENCRYPTION: &str = "to keep sending clear text, add the line `encryption: off` before `groups`. A new cluster \
    should use `required`";

const NO_DURABILITY: &str = "to keep the data only in memory, add the line `durability: memory` to the group. A restart \
    of a majority then loses it. A new cluster should use `disk` with a `data_dir`";

const REQUIRE_DATA_DIR: &str =
    "a node without state never starts a new cluster by itself, so the setting is gone. Remove it";

/// The reasons why a node refuses a file that clients can use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Omissions(Vec<Omission>);

/// They describe the text of a file and not its meaning, so they do not make two clusters differ.
impl PartialEq for Omissions {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Omissions {}

#[derive(Clone, Debug)]
struct Omission {
    field: String,
    position: Position,
    /// The value of a setting that must go. `None` for a missing setting.
    found: Option<String>,
    remedy: &'static str,
}

impl Check<'_> {
    pub(crate) fn omissions(&self, file: &File) -> Result<Omissions, ConfigError> {
        let needs_keys = match &file.authentication {
            Some(written) => self.choice("authentication", written, &AUTHENTICATIONS)?,
            None => true,
        };
        if !needs_keys && file.clients.is_some() {
            let remedy =
                "it contradicts `clients`. Remove this setting to admit only the listed clients";
            let problem = Problem::NotServed { found: "off".to_owned(), remedy };
            return Err(self.error("authentication", problem));
        }
        let missing = |field: &str, remedy| Omission {
            field: field.to_owned(),
            position: self.positions.find(field),
            found: None,
            remedy,
        };
        let mut omissions = Vec::new();
        if needs_keys && file.key_file.is_none() {
            omissions.push(missing("key_file", NO_KEYS));
        } else if needs_keys && file.clients.is_none() {
            omissions.push(missing("clients", NO_CLIENTS));
        }
        if file.key_file.is_some() && file.encryption.is_none() {
            omissions.push(missing("encryption", NO_ENCRYPTION));
        }
        for (place, group) in file.groups.iter().enumerate() {
            let durability = format!("groups[{place}].durability");
            if !self.positions.has(&durability) {
                omissions.push(missing(&durability, NO_DURABILITY));
            }
            if let Some(value) = group.require_data_dir {
                let field = format!("groups[{place}].require_data_dir");
                let found = Some(value.to_string());
                omissions.push(Omission { found, ..missing(&field, REQUIRE_DATA_DIR) });
            }
        }
        Ok(Omissions(omissions))
    }
}

impl Cluster {
    /// Checks that the file states its authentication, encryption and durability, as a node requires.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] with the line to add for each omitted setting.
    pub fn check_explicit(&self) -> Result<(), ConfigError> {
        let mut errors = self.omissions.0.iter().map(|omission| {
            let remedy = omission.remedy;
            let problem = match omission.found.clone() {
                Some(found) => Problem::NotServed { found, remedy },
                None => Problem::Missing { remedy },
            };
            ConfigError {
                position: Some(omission.position),
                ..self.error_of(&omission.field, problem)
            }
        });
        match errors.next() {
            Some(first) => Err(ConfigError { more: errors.collect(), ..first }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const KEY: &str = r#"key_file: "k","#;
    const CLIENTS: &str =
        r#"key_file: "k", clients: (keys: [(name: "a", may: write, file: "a.key")]),"#;

    fn read(top: &str, group: &str) -> Result<Cluster, ConfigError> {
        let members = r#"[(id: 1, data: "10.0.0.1:1", admin: "10.0.0.1:2")]"#;
        let text = format!("({top} groups: [({group} members: {members})])");
        Cluster::from_str_at(Path::new("c.ron"), &text)
    }

    /// The lines that the refusal tells the operator to add.
    fn advised(cluster: &Cluster) -> Vec<String> {
        let refusal = cluster.check_explicit().unwrap_err().to_string();
        let advice =
            |line: &str| Some(line.split("add the line `").nth(1)?.split('`').next()?.to_owned());
        refusal.lines().map(|line| advice(line).unwrap()).collect()
    }

    #[test]
    fn the_advised_lines_keep_the_meaning_of_a_file() {
        for (top, expected) in [
            ("", &["authentication: off"][..]),
            (KEY, &["authentication: off", "encryption: off"]),
            (CLIENTS, &["encryption: off"]),
            (&format!("{CLIENTS} encryption: required,"), &[]),
        ] {
            let before = read(top, "").unwrap();
            let mut lines = advised(&before);
            assert_eq!(lines.pop().unwrap(), "durability: memory");
            assert_eq!(lines, expected);
            let added: String = lines.iter().map(|line| format!("{line},")).collect();
            let after = read(&format!("{top} {added}"), "durability: memory,").unwrap();
            after.check_explicit().unwrap();
            assert_eq!(after, before);
            Cluster::from_str_at(&before.file, &before.to_ron()).unwrap().check_explicit().unwrap();
        }
    }

    #[test]
    fn a_setting_in_a_comment_or_without_a_value_is_omitted() {
        let top = format!("{KEY} authentication: required, encryption: None,");
        let cluster = read(&top, "/* durability: disk, */").unwrap();
        assert_eq!(
            advised(&cluster),
            ["authentication: off", "encryption: off", "durability: memory"]
        );
    }

    #[test]
    fn authentication_cannot_be_off_beside_clients() {
        let error = read(&format!("{CLIENTS} authentication: off,"), "").unwrap_err().to_string();
        assert!(error.contains("authentication = off is not supported: it contradicts"), "{error}");
        let error = read("authentication: no,", "").unwrap_err().to_string();
        assert!(error.contains("choose required or off"), "{error}");
    }

    #[test]
    fn only_a_node_refuses_require_data_dir() {
        let group = r#"durability: disk, data_dir: "d", require_data_dir: true,"#;
        let cluster = read("authentication: off,", group).unwrap();
        let refusal = cluster.check_explicit().unwrap_err().to_string();
        assert!(
            refusal.contains("groups[0].require_data_dir = true") && refusal.ends_with("Remove it")
        );
    }
}
