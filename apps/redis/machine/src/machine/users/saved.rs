//! Reads and replaces the users in a snapshot's state, without a server.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Users;
use crate::channels::Channels;
use crate::codec::Coded;
use crate::machine::extended::Extended;
use crate::machine::{Kept, State};
use crate::memory::LEDGER;
use crate::memory::measurement::Measurement;
use crate::resp::integer;
use crate::{Bytes, rules};

/// The state that precedes the RDB file in a snapshot.
#[derive(Debug)]
pub struct SavedState {
    bytes: Bytes,
    users: Users,
    /// Where the users are encoded. That needs rules 3.
    users_at: Option<Range<usize>>,
    /// Where [`Users::lost`] is encoded. That needs rules 4.
    lost_at: Option<Range<usize>>,
}

impl SavedState {
    /// `None` if the bytes are corrupt, or from a newer release.
    #[must_use]
    pub fn parse(bytes: Vec<u8>) -> Option<Self> {
        let offset = |rest: &[u8]| bytes.len() - rest.len();
        let mut rest = &bytes[..];
        let (state, _) = <(State, (Channels, BTreeMap<(u64, u64), Kept>))>::take(&mut rest)?;
        let level = state.settings.get(rules::SETTING.as_bytes());
        let level = level.map_or(Some(1), |text| u8::try_from(integer(text)?).ok());
        let level = level.filter(|&level| level <= rules::OF_VERSION_3)?;
        let mut users = Users::default();
        let mut users_at = None;
        let mut lost_at = None;
        if level >= rules::OF_VERSION_1 {
            // The users are the first field of the extended state.
            let mut after_users = rest;
            users = Users::take(&mut after_users)?;
            users_at = Some(offset(rest)..offset(after_users));
            Extended::take(&mut rest)?;
            // Decoding has put the ledger into this thread's variable.
            LEDGER.take();
        }
        if level >= rules::OF_VERSION_2 {
            <(Option<Measurement>, bool)>::take(&mut rest)?;
            let start = offset(rest);
            users.lost.0 = Coded::take(&mut rest)?;
            lost_at = Some(start..offset(rest));
        }
        Some(Self { bytes, users, users_at, lost_at })
    }

    /// Whether an import is loading or has failed, so that keys are missing.
    #[must_use]
    pub fn has_incomplete_import(&self) -> bool {
        crate::setup::has_incomplete_import(&self.bytes)
    }

    /// The names of the users. There are none until a client has changed a user.
    #[must_use]
    pub fn user_names(&self) -> Vec<String> {
        self.users.all.keys().map(|name| String::from_utf8_lossy(name).into_owned()).collect()
    }

    /// Whether both states admit the same clients with the same permissions.
    #[must_use]
    pub fn has_users_of(&self, other: &Self) -> bool {
        self.access_rules() == other.access_rules()
    }

    fn access_rules(&self) -> Bytes {
        let mut bytes = Vec::new();
        self.users.all.put(&mut bytes);
        (self.users.grants_channels, self.users.lost.0).put(&mut bytes);
        bytes
    }

    /// This state with the users, the ACL settings and the `ACL LOG` of `other`. `None` if its rules have no users.
    #[must_use]
    pub fn with_users_of(&self, other: &Self) -> Option<Vec<u8>> {
        let users_at = self.users_at.clone()?;
        let mut users = match other.users_at.clone() {
            Some(range) => Users::take(&mut &other.bytes[range])?,
            None => Users::default(),
        };
        // They belong to the blocked and subscribed clients of this state.
        users.listeners.clone_from(&self.users.listeners);
        let mut bytes = self.bytes[..users_at.start].to_vec();
        users.put(&mut bytes);
        let mut rest_at = users_at.end;
        if let Some(lost_at) = &self.lost_at {
            bytes.extend_from_slice(&self.bytes[rest_at..lost_at.start]);
            other.users.lost.0.put(&mut bytes);
            rest_at = lost_at.end;
        }
        bytes.extend_from_slice(&self.bytes[rest_at..]);
        Some(bytes)
    }
}
