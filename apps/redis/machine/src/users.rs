//! What a proxy and the machine exchange about users. See docs/reference/redis-users.md.
//!
//! Each constant is the first word of an internal step. Passwords appear only as SHA-256 hashes in hexadecimal.

pub use crate::machine::users::saved::SavedState;

/// The name of the user that always exists. Its ID is 0.
pub const DEFAULT: &str = "default";

/// `as NAME ID` begins a job, and names the user that runs it. It has no reply. A user that is deleted and created
/// again has a new ID.
pub const AS: &str = "as";

/// `login NAME HASH KIND` checks a password. The reply is the user's ID, or an error.
pub const LOGIN: &str = "login";
/// The kind of login for a new connection, which has given no password.
pub const IMPLICIT: &str = "implicit";
/// The kind of login for `AUTH` without a name, which is an error if `default` has no password.
pub const PASSWORD_ONLY: &str = "password";
/// The kind of any other login.
pub const NAMED: &str = "named";

/// `may IN_MULTI COMMAND [ARGUMENT]` checks a command that the proxy answers. The reply is an error, 1 if the user is
/// unrestricted, or 0.
pub const MAY: &str = "may";

/// `queue IS_FIRST COMMAND...` checks a command after `MULTI`. The reply is `QUEUED`, or an error. An error aborts the
/// transaction if it is in the same job.
pub const QUEUE: &str = "queue";

/// `users` follows a proxy's registration. The reply is [`UNUSED`], [`IN_USE`] or [`LOGIN_REQUIRED`].
///
/// It is also the topic of the message that follows each change. The names and IDs of deleted users follow the topic.
pub const USERS: &str = "users";
/// No user has ever been changed.
pub const UNUSED: u8 = 0;
/// Users are in use, and a new connection is logged in as `default`.
pub const IN_USE: u8 = 1;
/// Users are in use, and `default` has a password or is off.
pub const LOGIN_REQUIRED: u8 = 2;

/// `users-expect LEVEL` states the protection that the user `default` had before the proxy lost its registration.
///
/// The level is 0 for none, 1 for restricted permissions, and 2 for a login. If `default` now has less, the cluster
/// denies all clients until it has that level again, or until [`LOAD`] replaces the users in any case. The reply is
/// the level that the cluster waits for, or 0. Before rules 4, the reply is an error.
pub const EXPECT: &str = "users-expect";

/// The error for all clients while the user `default` has lost its protection.
pub const DENIED: &str = "DENIED the cluster has lost its access rules, so the proxy refuses all clients. See the proxy's log";

/// `users-load MODE LINE...` replaces all users. A line is empty, or has a name and rules between spaces. The mode is
/// [`IF_UNUSED`] or empty. The reply is `OK`, null if the mode prevented the change, or an error.
pub const LOAD: &str = "users-load";
/// Load only if the cluster's users have never been changed.
pub const IF_UNUSED: &str = "if-unused";

/// `users-save` checks the permission for `ACL SAVE`. The reply is that of `ACL LIST`, or an error.
pub const SAVE: &str = "users-save";

/// Replaces `requirepass` in `CONFIG SET`. Its value is the hash, or empty for no password.
pub const HASHED_SETTING: &str = "requirepass-sha256";
