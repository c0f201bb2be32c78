//! The setting `admin_tls`: an operator's certificate, which the admin port presents to browsers and Prometheus.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::bounds::Check;
use crate::cluster::Cluster;
use crate::error::{ConfigError, Problem};

/// The files of the certificate, as written.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AdminTls {
    cert_file: String,
    key_file: String,
}

impl Check<'_> {
    pub(crate) fn admin_tls(&self, written: AdminTls) -> Result<AdminTls, ConfigError> {
        let files = [
            ("admin_tls.cert_file", &written.cert_file),
            ("admin_tls.key_file", &written.key_file),
        ];
        match files.iter().find(|(_, path)| path.is_empty()).map(|&(field, _)| field) {
            Some(field) => {
                let remedy = "write the path of a PEM file, or remove `admin_tls`";
                Err(self.error(field, Problem::Missing { remedy }))
            }
            None => Ok(written),
        }
    }
}

impl Cluster {
    /// The files of the admin port's certificate chain and of its key, if `admin_tls` is set. `id` replaces `{id}`.
    #[must_use]
    pub fn certificate_files(&self, id: &str) -> Option<[PathBuf; 2]> {
        let AdminTls { cert_file, key_file } = self.admin_tls.as_ref()?;
        let directory = self.file.parent().unwrap_or(Path::new(""));
        Some([cert_file, key_file].map(|file| directory.join(file.replace("{id}", id))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &str) -> Result<Cluster, String> {
        let group = r#"(mode: raft, members: [(id: 1, data: "10.0.0.1:1", admin: "10.0.0.1:2")])"#;
        let text = format!("(admin_tls: ({fields}), groups: [{group}])");
        Cluster::from_str_at(Path::new("/etc/c.ron"), &text).map_err(|error| error.to_string())
    }

    #[test]
    fn the_paths_are_relative_to_the_file_and_need_not_exist() {
        let cluster = read(r#"cert_file: "tls/{id}.crt", key_file: "/keys/k""#).unwrap();
        let files = ["/etc/tls/3.crt", "/keys/k"].map(PathBuf::from);
        assert_eq!(cluster.certificate_files("3"), Some(files));
        assert_eq!(Cluster::from_str_at(&cluster.file, &cluster.to_ron()).unwrap(), cluster);
    }

    #[test]
    fn a_missing_path_is_named() {
        for fields in [r#"cert_file: "c""#, r#"cert_file: "c", key_file: """#] {
            let error = read(fields).unwrap_err();
            assert!(error.contains("admin_tls.key_file: is missing"), "{error}");
        }
    }
}
