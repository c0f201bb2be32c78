//! The permissions of a file that holds a secret.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use thiserror::Error;

/// The bits that let all users read or write. The group may have access, because Kubernetes mounts secrets that way.
const OTHERS: u32 = 0o006;

/// All users of the machine can read or write a file with a secret.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error(
    "mode {mode:03o} gives all users access to this secret; run `chmod o-rw {path}`, and replace the secret if they \
     are not trusted"
)]
pub struct ExposedSecret {
    mode: u32,
    /// As a word of a shell command.
    path: String,
}

/// Checks a file from which a secret was read. A pipe or a device keeps no secret, so its mode does not matter.
///
/// # Errors
///
/// [`ExposedSecret`] with the command that corrects the mode.
pub fn check_secret_file(path: &Path) -> Result<(), ExposedSecret> {
    let file = fs::metadata(path).ok().filter(fs::Metadata::is_file);
    let mode = file.map_or(0, |file| file.permissions().mode() & 0o777);
    if mode & OTHERS == 0 {
        return Ok(());
    }
    let path = path.to_string_lossy();
    let is_plain = path.chars().all(|sign| sign.is_alphanumeric() || "/._-".contains(sign));
    let path =
        if is_plain { path.into_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) };
    Err(ExposedSecret { mode, path })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_the_owner_and_the_group_may_have_access_and_the_advice_works() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("Joe's secret");
        fs::write(&path, "").unwrap();
        let check = |mode| {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            check_secret_file(&path)
        };
        for mode in [0o400, 0o600, 0o440, 0o660] {
            assert_eq!(check(mode), Ok(()));
        }
        for mode in [0o644, 0o604, 0o602, 0o777] {
            let said = check(mode).unwrap_err().to_string();
            let advice = said.split('`').nth(1).unwrap();
            assert!(Command::new("sh").args(["-c", advice]).status().unwrap().success());
            assert_eq!(check_secret_file(&path), Ok(()), "{said}");
        }
    }
}
