//! The stored form of a [`Keyring`], and files that hold keys.
//!
//! The text is a valid key file, because everything but the keys is a comment:
//!
//! ```text
//! # Written for `hovercraft-ctl keys rotate`. Keep it secret, and do not edit it.
//! one or two lines of 64 hex digits
//! # target CHECK          only during a rotation
//! # retired CHECK         for each retired key
//! # checksum 16 hex digits, of all lines above
//! ```

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_config::{Encryption, KeyFile};
use hovercraft_health::rotation::Keyring;
use hovercraft_types::kdf;
use rustix::fs::Access;

use crate::admin_client::hex;

const HEADING: &str =
    "# Written for `hovercraft-ctl keys rotate`. Keep it secret, and do not edit it.\n";

/// The permission bits of users outside a file's group.
const OTHERS: u32 = 0o007;

/// The bit by which a directory gives its group to new files.
const SET_GROUP: u32 = 0o2000;

/// The text of a key file with these keys.
#[must_use]
pub fn lines(keys: &ClusterKeys) -> String {
    [keys.first()].into_iter().chain(keys.second()).map(|key| hex::digits(key) + "\n").collect()
}

fn checksum_line(above: &str) -> String {
    let checksum = kdf::derive::<8>(above.as_bytes(), "keyring checksum", &[]);
    format!("# checksum {}\n", hex::digits(&checksum))
}

/// The stored form of a keyring.
#[must_use]
pub fn text(keyring: &Keyring) -> String {
    let line = |name, key: KeyCheck| format!("# {name} {:08x}\n", key.to_wire());
    let mut text = HEADING.to_owned() + &lines(keyring.keys());
    text.extend(keyring.target().map(|key| line("target", key)));
    text.extend(keyring.retired().iter().map(|&key| line("retired", key)));
    let checksum = checksum_line(&text);
    text + &checksum
}

fn parse(text: &str, encryption: Encryption) -> Option<Keyring> {
    let (above, last) = text.split_at(text.rfind("# checksum ")?);
    let file = KeyFile::from_text(above).ok().filter(|_| last == checksum_line(above))?;
    let second = file.second.map(|key| Some(*key.bytes()));
    let keys = ClusterKeys::listed(Some(*file.first.bytes()), second, encryption);
    let checks = |prefix: &'static str| {
        let digits = above.lines().filter_map(move |line| line.strip_prefix(prefix));
        digits.filter_map(|digits| u32::from_str_radix(digits, 16).ok()).map(KeyCheck::from_wire)
    };
    Some(Keyring::stored(keys, checks("# target ").next(), checks("# retired ").collect()))
}

/// Reads a keyring. `None` if there is no such file, or this user may not enter its directory.
///
/// # Errors
///
/// The file is unreadable or damaged.
pub fn read(path: &Path, encryption: Encryption) -> io::Result<Option<Keyring>> {
    let absent = [ErrorKind::NotFound, ErrorKind::NotADirectory, ErrorKind::PermissionDenied];
    if path.symlink_metadata().is_err_and(|error| absent.contains(&error.kind())) {
        return Ok(None);
    }
    let keyring = parse(&fs::read_to_string(path)?, encryption);
    keyring.map(Some).ok_or_else(|| io::Error::other("its checksum is wrong"))
}

/// A file with keys, which may not exist yet.
#[derive(Debug)]
pub struct SecretFile {
    path: PathBuf,
    /// As of [`Self::at`], so that no file which appears later chooses the owner.
    found: Option<Metadata>,
}

impl SecretFile {
    /// A file of this user, whatever is there now. The path must name its directory.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), found: None }
    }

    /// Follows symbolic links.
    ///
    /// # Errors
    ///
    /// The path cannot be examined.
    pub fn at(path: &Path) -> io::Result<Self> {
        match fs::canonicalize(path) {
            Ok(path) => Ok(Self { found: Some(path.metadata()?), path }),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Ok(Self::new(&std::path::absolute(path)?))
            }
            Err(error) => Err(error),
        }
    }

    /// The path, without the links that [`Self::at`] has followed.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of the file.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    /// Whether [`Self::replace`] can work. A directory without any write permission is read-only for root too.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        let Ok(directory) = self.directory().metadata() else { return false };
        let user = rustix::process::geteuid();
        let may_have_group = |group: u32| {
            let own = rustix::process::getgroups().unwrap_or_default();
            own.into_iter().chain([rustix::process::getegid()]).any(|it| it.as_raw() == group)
                || (directory.mode() & SET_GROUP != 0 && directory.gid() == group)
        };
        let is_replaceable = |file: &Metadata| {
            (user.is_root() || (file.uid() == user.as_raw() && may_have_group(file.gid())))
                && rustix::fs::access(&self.path, Access::WRITE_OK) != Err(rustix::io::Errno::ROFS)
                && file.is_file()
        };
        !directory.permissions().readonly()
            && rustix::fs::access(self.directory(), Access::WRITE_OK).is_ok()
            && self.found.as_ref().is_none_or(is_replaceable)
    }

    /// Writes the file atomically and durably. It keeps its owner, its group and their permissions. A new file has the
    /// mode 0600.
    ///
    /// # Errors
    ///
    /// An I/O error. The file then has its old or its new text.
    pub fn replace(&self, text: &str) -> io::Result<()> {
        let new = self.path.with_added_extension(format!("{:08x}.new", rand::random::<u32>()));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new)?;
        let mut write = || {
            if let Some(found) = &self.found {
                fchown(&file, Some(found.uid()), Some(found.gid()))?;
                file.set_permissions(fs::Permissions::from_mode(found.mode() & !OTHERS))?;
            }
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&new, &self.path)
        };
        write().inspect_err(|_| _ = fs::remove_file(&new))?;
        File::open(self.directory())?.sync_all()
    }

    /// Removes the file durably, if it exists.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn remove(&self) -> io::Result<()> {
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| File::open(self.directory())?.sync_all()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_keyring_is_a_key_file_and_any_damage_is_noticed() {
        let keys = ClusterKeys::new([1; 32], Some([2; 32]));
        let [target, a, b] = [0xab, 1, 2].map(KeyCheck::from_wire);
        let keyring = Keyring::stored(keys.clone(), Some(target), vec![a, b]);
        let text = text(&keyring);
        assert!(text.contains("02\n# target 000000ab\n# retired 00000001\n# retired 00000002\n"));
        assert_eq!(KeyFile::from_text(&text).unwrap().keys(), keys);
        assert_eq!(parse(&text, Encryption::Off), Some(keyring));
        for at in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            assert_eq!(parse(str::from_utf8(&bytes).unwrap(), Encryption::Off), None, "{at}");
            assert_eq!(parse(&text[..at], Encryption::Off), None, "{at}");
        }
    }

    #[test]
    fn a_replaced_file_keeps_its_link_and_its_mode_except_for_others() {
        let directory = tempfile::tempdir().unwrap();
        let [path, link] = ["key", "link"].map(|name| directory.path().join(name));
        let mode = || path.metadata().unwrap().mode() & 0o777;
        SecretFile::at(&path).unwrap().replace("one").unwrap();
        assert_eq!(mode(), 0o600);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o444)).unwrap();
        symlink(&path, &link).unwrap();
        SecretFile::at(&link).unwrap().replace("two").unwrap();
        assert_eq!((mode(), fs::read_to_string(&path).unwrap()), (0o440, "two".to_owned()));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
