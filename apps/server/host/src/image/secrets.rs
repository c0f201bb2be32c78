//! Recognizes files that should not reach every node and every backup by accident.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::failed;

const PATHS: [&str; 7] = [
    "/etc/gshadow",
    "/etc/gshadow-",
    "/etc/hovercraft",
    "/etc/security/opasswd",
    "/etc/shadow",
    "/etc/shadow-",
    "/etc/ssl/private",
];
const NAMES: [&str; 8] =
    [".aws", ".docker", ".git-credentials", ".gnupg", ".kube", ".netrc", ".pgpass", ".ssh"];
const EXTENSIONS: [&str; 4] = ["key", "keytab", "p12", "pfx"];

/// Larger files are not searched for keys.
const KEY_FILE_MAX: u64 = 64 << 10;

/// Why the host's `source`, which would be `path` in the image, may be a secret.
pub(super) fn suspect(source: &Path, path: &Path) -> io::Result<Option<&'static str>> {
    let unreadable = |error| failed("read", source, &error);
    let metadata = fs::symlink_metadata(source).map_err(unreadable)?;
    let is_private = metadata.mode() & 0o004 == 0;
    let has_name = PATHS.iter().any(|it| path.starts_with(it))
        || path.iter().any(|name| NAMES.iter().any(|it| name == *it))
        || metadata.is_file() && EXTENSIONS.iter().any(|it| path.extension() == Some(it.as_ref()));
    if metadata.is_symlink() {
        return Ok(None);
    } else if has_name {
        return Ok(Some("such a path usually holds secrets"));
    } else if is_private && path.parent().is_some_and(|it| it.starts_with("/etc")) {
        return Ok(Some("other users may not read it"));
    } else if !metadata.is_file() || metadata.len() > KEY_FILE_MAX {
        return Ok(None);
    }
    let content = fs::read(source).map_err(unreadable)?;
    let mut lines = content.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii);
    let is_key = |line: &[u8]| {
        let is_cluster_key = line.len() == 64 && line.iter().all(u8::is_ascii_hexdigit);
        is_private && is_cluster_key
            || line.starts_with(b"-----BEGIN ") && line.windows(11).any(|it| it == b"PRIVATE KEY")
    };
    Ok(lines.any(is_key).then_some("it contains a key"))
}
