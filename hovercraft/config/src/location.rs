//! Locates a program's cluster.ron.
//!
//! `--config FILE` has priority, then the file in `HOVERCRAFT_CONFIG`, then [`CLUSTER_FILE`].

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::error::{ConfigError, Problem};

/// The default path of the configuration file.
pub const CLUSTER_FILE: &str = "/etc/hovercraft/cluster.ron";

/// The environment variable that overrides the default path.
pub const CLUSTER_FILE_VARIABLE: &str = "HOVERCRAFT_CONFIG";

/// The path that programs use without `--config`. The file may not exist.
#[must_use]
pub fn usual_cluster_file() -> PathBuf {
    default_path(env::var_os(CLUSTER_FILE_VARIABLE), Path::new(CLUSTER_FILE))
}

fn default_path(named: Option<OsString>, default_path: &Path) -> PathBuf {
    named.filter(|name| !name.is_empty()).map_or_else(|| default_path.to_owned(), PathBuf::from)
}

/// Returns the path of the configuration file. `given` is the value of `--config`.
///
/// # Errors
///
/// [`Problem::NoFile`] if no file was specified and none exists at the default path.
pub fn cluster_file(given: Option<&Path>) -> Result<PathBuf, ConfigError> {
    choose(given, env::var_os(CLUSTER_FILE_VARIABLE), Path::new(CLUSTER_FILE))
}

fn choose(
    given: Option<&Path>,
    named: Option<OsString>,
    default_path: &Path,
) -> Result<PathBuf, ConfigError> {
    let file = self::default_path(named, default_path);
    if let Some(given) = given.filter(|given| **given != *file) {
        return Ok(given.to_owned());
    }
    // An inaccessible file causes a more specific error when it is read.
    if file.try_exists().unwrap_or(true) {
        return Ok(file);
    }
    let problem = Box::new(Problem::NoFile);
    Err(ConfigError { file, position: None, field: String::new(), problem, more: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: &str = env!("CARGO_MANIFEST_DIR");

    #[test]
    fn what_is_given_goes_before_the_variable_and_that_before_the_usual_place() {
        let here = Path::new(HERE);
        let [manifest, source] = ["Cargo.toml", "src"].map(|name| here.join(name));
        let variable = || Some(manifest.clone().into_os_string());
        let given = Path::new("not/there.ron");
        assert_eq!(choose(Some(given), variable(), &source).unwrap(), given);
        assert_eq!(choose(None, variable(), &source).unwrap(), manifest);
        for unset in [None, Some(OsString::new())] {
            assert_eq!(choose(None, unset, &source).unwrap(), source);
        }
    }

    #[test]
    fn where_none_is_the_message_names_all_three_ways() {
        let message = "no such file. Specify the cluster file with --config FILE or HOVERCRAFT_CONFIG, or put it at \
         /etc/hovercraft/cluster.ron";
        let error = choose(None, None, Path::new("/nowhere/usual.ron")).unwrap_err();
        assert_eq!(error.to_string(), format!("/nowhere/usual.ron: {message}"));
        let named = Some(OsString::from("/nowhere/named.ron"));
        let error = choose(None, named, Path::new(HERE)).unwrap_err();
        assert_eq!(error.to_string(), format!("/nowhere/named.ron: {message}"));
    }
}
