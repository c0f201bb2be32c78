//! Keeps the Redis users in force during a restore.
//!
//! The command uploads a copy of the backup that has the cluster's present users. The nodes load it like any other
//! backup, so all releases agree on the result, and the log replays without a new rule.
//!
//! Invariant:
//! - V1. The restore is committed only if the users are unchanged while the leader holds writes. A user that is deleted
//!   during the upload therefore stays deleted.

use std::io::{self, Seek as _};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::thread;

use hovercraft::snapshot::Summary;
use hovercraft_engine::storage::backup::destination::Destination;
use hovercraft_engine::storage::backup::{Failure, read};
use hovercraft_health::restore::Restore;
use redis_machine::users::SavedState;

use super::{INTERVAL, RestoreArgs, Run, Setback};
use crate::ctl::snapshot::{Options, Trouble, fetch};
use crate::ctl::{Context, REFUSED, WRONG};
use crate::redis_backup::RedisBackup;

/// What becomes of the service's users.
pub(super) enum Users {
    /// The service has none.
    Absent,
    /// The backup's users replace the present ones.
    Replaced,
    /// The present users stay, and have yet to be read.
    Unread,
    /// The users of this state stay.
    Kept(Box<SavedState>),
}

pub(super) fn unreadable(why: &str) -> Failure {
    let advice = "To restore the backup's users instead, add --with-users";
    (REFUSED, format!("cannot keep the present Redis users: {why}. {advice}"))
}

fn state_in(place: &Destination) -> Result<SavedState, Failure> {
    let backup = place.whole().and_then(|file| RedisBackup::read(&file));
    backup.map(|backup| backup.state).map_err(|error| unreadable(&error.to_string()))
}

impl Users {
    pub(super) fn new(cli: &Context<'_>, args: &RestoreArgs) -> Result<Self, Failure> {
        match (cli.group.service.as_str(), args.with_users) {
            ("redis", true) => Ok(Self::Replaced),
            ("redis", false) => Ok(Self::Unread),
            (service, true) => Err((
                WRONG,
                format!("--with-users is for the service redis, not {service}. Omit it"),
            )),
            (_, false) => Ok(Self::Absent),
        }
    }

    /// A line for the operator.
    pub(super) fn describe(&self) -> Option<String> {
        let line = match self {
            Self::Absent | Self::Unread => return None,
            Self::Replaced => "the backup's Redis users and passwords replace the present ones",
            Self::Kept(_) => {
                "the present Redis users stay in force. --with-users restores those of the backup"
            }
        };
        Some(line.to_owned())
    }

    /// V1. `place` has the state under the leader's hold.
    pub(super) fn check_unchanged(&self, place: &Destination) -> Result<(), Failure> {
        match self {
            Self::Kept(present) if !state_in(place)?.has_users_of(present) => Err((
                REFUSED,
                "the Redis users have changed since the command started. Run it again".to_owned(),
            )),
            _ => Ok(()),
        }
    }
}

impl Run<'_> {
    /// Reads the present users, and makes the upload have them.
    pub(super) fn keep_users(&mut self, leader: SocketAddr) -> Result<(), Setback> {
        let backup = RedisBackup::read(&self.file).map_err(|error| {
            Setback::End((REFUSED, format!("{}: {error}", self.args.file.display())))
        })?;
        let present = self.fetch_state(leader)?;
        if !backup.state.has_users_of(&present) {
            self.copy_with_users(&backup, &present).map_err(Setback::End)?;
        }
        // V1 needs the step that saves the state, also with --skip-save.
        self.restore = Restore::new(self.id, self.upload.clone(), self.args.again, true);
        self.users = Users::Kept(Box::new(present));
        Ok(())
    }

    fn fetch_state(&self, leader: SocketAddr) -> Result<SavedState, Setback> {
        let mut place = Destination::unlinked().map_err(Setback::End)?;
        let options = Options {
            allow_stale: false,
            allow_diverged: true,
            after_panic: false,
            skip_trial: true,
            skip_compare: true,
            end: self.end,
        };
        match fetch(self.cli, leader, "/snapshot", &mut place, options) {
            Ok(_) => state_in(&place).map_err(Setback::End),
            Err(Trouble::Here(why)) => Err(Setback::End(no_space(&why))),
            Err(Trouble::There(why)) => {
                thread::sleep(INTERVAL);
                Err(Setback::Retry(unreadable(&why)))
            }
        }
    }

    fn copy_with_users(
        &mut self,
        backup: &RedisBackup,
        present: &SavedState,
    ) -> Result<(), Failure> {
        let state = backup.state.with_users_of(present).ok_or_else(|| {
            unreadable("the backup has version 0 of the service, which cannot hold users")
        })?;
        let place = Destination::unlinked()?;
        let failed = |error: io::Error| no_space(&format!("{}: {error}", place.part().display()));
        let mut copy = place.whole().map_err(failed)?;
        backup.copy_with(&state, &self.file, &copy).and_then(|()| copy.rewind()).map_err(failed)?;
        let summary = read(copy.try_clone().map_err(failed)?, place.part())?;
        let hash = summary.hash.to_be_bytes();
        copy.write_all_at(&hash, summary.bytes - hash.len() as u64).map_err(failed)?;
        self.upload = Summary { whole: true, ..summary };
        self.file = copy;
        Ok(())
    }
}

fn no_space(why: &str) -> Failure {
    let advice = "Set TMPDIR to a directory with space for a backup";
    (REFUSED, format!("cannot keep the present Redis users: {why}. {advice}"))
}
