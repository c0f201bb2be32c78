//! `REPLCONF` and `SYNC`, as `redis-cli --rdb` sends them.

use redis_machine::commands::unsupported;
use redis_machine::resp::OK;

use super::{Conversation, House};

/// How far a client has come in asking for an RDB file.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Export {
    #[default]
    None,
    /// The client wants no replication stream after the file.
    Announced,
    /// The connection leaves the event loop once its other replies are sent.
    Requested,
}

impl Conversation {
    /// Handles the command if it is one of the two, and then returns true.
    pub(super) fn exports(&mut self, words: &[&[u8]], house: &House) -> bool {
        let is = |place: usize, word: &str| {
            words.get(place).is_some_and(|own| own.eq_ignore_ascii_case(word.as_bytes()))
        };
        let is_sync = is(0, "sync") && words.len() == 1;
        let is_option = is(0, "replconf") && words.len() == 3;
        if !(is_sync || is_option) || self.transaction.is_some() || self.is_subscribed {
            return false;
        }
        if self.is_unauthenticated(house) {
            self.refuse("NOAUTH Authentication required.");
        } else if is_sync && self.export == Export::Announced {
            (self.export, self.is_over) = (Export::Requested, true);
        } else if is_sync {
            // A replica would wait for writes that never come.
            let why = "SYNC only serves redis-cli --rdb of version 6.2 or later";
            self.refuse(&unsupported("a replica of the cluster", why));
        } else if is(1, "rdb-only") || is(1, "capa") {
            if is(1, "rdb-only") {
                self.export = if is(2, "1") { Export::Announced } else { Export::None };
            }
            self.lines().extend_from_slice(OK);
        } else {
            self.refuse(&unsupported("this option of REPLCONF", "use redis-cli --rdb"));
        }
        true
    }
}
