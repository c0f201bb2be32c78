//! What the proxy knows about the cluster's users, the hashing of passwords, and the ACL file.
//!
//! The nodes keep the users and check the commands. See [`redis_machine::users`] and docs/reference/redis-users.md.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use hovercraft_config::check_secret_file;
use redis_machine::resp::Value;
use sha2::{Digest, Sha256};

pub(crate) mod admission;
mod rules;

pub(crate) use rules::{hash, without_passwords};

/// The proxy's options for users.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Authentication")]
#[non_exhaustive]
pub struct UserOptions {
    /// A users.acl file in the format of Redis, for ACL LOAD and ACL SAVE. It is also loaded whenever the proxy
    /// connects to a cluster whose users have never been changed.
    #[arg(long, value_name = "FILE")]
    pub acl_file: Option<PathBuf>,
    /// Replace the cluster's users with those of --acl-file at startup in any case. Use it once, to regain access.
    #[arg(long, requires = "acl_file")]
    pub replace_users: bool,
    /// Ignore redis.password_file, and admit other hosts although the user default needs no password. Any client that
    /// reaches the proxy then has the permissions of that user.
    #[arg(long)]
    pub no_password: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Users {
    /// The cluster's users have been changed. Until then, clients need no login there, and jobs name no user.
    pub(crate) are_in_use: bool,
    /// The proxy's name when the cluster last reported on its users, and whether `default` then needed a login.
    pub(crate) registered_as: Option<u64>,
    pub(crate) requires_login: bool,
    /// Increases whenever any user may have changed.
    pub(crate) changes: u64,
    /// Whether other hosts need a password (D5).
    pub(crate) has_protected_mode: bool,
    pub(crate) file: Option<PathBuf>,
    /// The last step that loaded the file since the proxy registered, and the last result.
    pub(crate) load_step: Vec<Vec<u8>>,
    pub(crate) load_reply: Option<Value>,
    /// Whether a client without a password had all permissions at the last report.
    pub(crate) is_default_unrestricted: bool,
    pub(crate) admission: admission::Admission,
}

impl Users {
    pub(crate) fn new(options: &UserOptions) -> Self {
        Self {
            has_protected_mode: !options.no_password,
            file: options.acl_file.clone(),
            ..Self::default()
        }
    }
}

pub(crate) const WRONG_PASSWORD: &str =
    "WRONGPASS invalid username-password pair or user is disabled.";

/// D5.
pub(crate) const PROTECTED_MODE: &str = "DENIED the proxy is in protected mode, and serves only its own host, because \
    the user default needs no password. Start it with --password-file FILE, or send CONFIG SET requirepass from its \
    host. To admit everybody, start it with --no-password";

/// Compares hashes, so that the time reveals nothing about the password.
pub(crate) fn is_password(given: &[u8], password: &[u8]) -> bool {
    Sha256::digest(given) == Sha256::digest(password)
}

/// Hashing can make a command ten times as long.
const HASHED_COMMAND_MAX: usize = 1 << 20;

/// The error for a command that may set passwords, and is too long for that.
pub(crate) fn size_error(name: &str, len: usize) -> Option<String> {
    (matches!(name, "acl|setuser" | "config|set") && len > HASHED_COMMAND_MAX).then(|| {
        format!(
            "ERR '{name}' is limited to {HASHED_COMMAND_MAX} bytes: split it into several commands"
        )
    })
}

/// Reads an ACL file into the lines of [`redis_machine::users::LOAD`].
pub(crate) fn read_file(path: &Path) -> Result<Vec<Vec<u8>>, String> {
    let bytes = fs::read(path).map_err(|error| format!("cannot read the ACL file: {error}"))?;
    check_secret_file(path).map_err(|exposed| exposed.to_string())?;
    let lines = rules::parse_file(&bytes)?;
    let is_default = |line: &Vec<u8>| line.split(|&byte| byte == b' ').next() == Some(b"default");
    // Redis would give that user all permissions, and no password.
    if !lines.iter().any(is_default) {
        return Err(
            "the ACL file does not define the user default. Check that it is complete, and that its lines end with LF \
             or CRLF. To give it all permissions, and no password but the proxy's, add the line `user default on \
             nopass ~* &* +@all`. To admit only the other users, add `user default off`"
                .to_owned(),
        );
    }
    Ok(lines)
}

/// Replaces the ACL file with the lines of `ACL LIST`. Only its owner can read the new file.
pub(crate) fn write_file(path: &Path, lines: &[Value]) -> io::Result<()> {
    let temporary = path.with_added_extension(format!("{:016x}.tmp", rand::random::<u64>()));
    let text: Vec<u8> = lines.iter().flat_map(|line| [line.bytes(), b"\n"].concat()).collect();
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(&text).and_then(|()| file.sync_all());
    written
        .and_then(|()| fs::rename(&temporary, path))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))
}
