//! Carries out one membership change. It finds the leader, sends the request, and retries while that can help. The
//! change is done when the leader's committed configuration has it.

use core::time::Duration;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft_engine::admin_client::auth::command;
use hovercraft_engine::admin_client::get_json;
use hovercraft_engine::admin_client::responses::Noticed;
use hovercraft_engine::admin_client::survey::{Survey, survey};

use super::progress::Progress;
use super::{ChangeArgs, no_response};
use crate::ctl::{AdminError, Context, LATE, NO_LEADER, REFUSED, no_leader};
use crate::report::{ChangeReport, MemberReport, Members};

/// The polling interval.
pub(super) const EVERY: Duration = Duration::from_millis(100);

/// The default timeout of a change.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The HTTP status with which a node asks for a retry.
const LATER: u16 = 503;

/// A change in progress.
pub(super) struct Change<'a> {
    cli: &'a Context<'a>,
    progress: &'a mut Progress,
    what: &'static str,
    id: u8,
    address: Option<(SocketAddr, SocketAddr)>,
    no_wait: bool,
    /// It is a part of `members add HOST`.
    is_part: bool,
    /// A node may have accepted the request.
    asked: bool,
    accepted: bool,
    /// The node to remove is only a pending addition.
    cancels: bool,
}

impl<'a> Change<'a> {
    pub(super) fn new(
        cli: &'a Context<'a>,
        progress: &'a mut Progress,
        what: &'static str,
        id: u8,
        address: Option<(SocketAddr, SocketAddr)>,
    ) -> Self {
        Self {
            cli,
            progress,
            what,
            id,
            address,
            no_wait: false,
            is_part: false,
            asked: false,
            accepted: false,
            cancels: false,
        }
    }

    /// Returns the exit code.
    pub(super) fn run(self, args: &ChangeArgs) -> u8 {
        Self { no_wait: args.no_wait, ..self }.carry_out(args.patience.or(DEFAULT_TIMEOUT))
    }

    /// Like [`Self::run`], and also succeeds if an earlier run has made the change.
    pub(super) fn run_as_part(self, patience: Duration) -> u8 {
        Self { is_part: true, asked: true, ..self }.carry_out(patience)
    }

    fn carry_out(mut self, patience: Duration) -> u8 {
        let end = Instant::now() + patience;
        let mut previous = None;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let seen = survey(self.cli.group, self.cli.timeout.min(left.max(EVERY)));
            // The last survey gets little time, so it can miss a leader that responds.
            if let Some(earlier) = previous.take()
                && seen.leader().is_none()
                && Instant::now() >= end
            {
                break self.late(&earlier);
            }
            if let Some(code) = self.advance(&seen) {
                break code;
            }
            if left.is_zero() {
                break self.late(&seen);
            }
            previous = Some(seen);
            thread::sleep(EVERY);
        }
    }

    /// Takes the next step. Returns the exit code if it was the last one.
    fn advance(&mut self, seen: &Survey) -> Option<u8> {
        let Some((at, leader)) = seen.leader() else {
            let (code, why) = no_leader(seen);
            let text = if code != NO_LEADER {
                why
            } else if seen.is_answered() {
                WAITING_FOR_LEADER.to_owned()
            } else {
                no_response(self.cli)
            };
            self.progress.trouble(text);
            return self.no_wait.then_some(code);
        };
        if self.progress.leader.replace(leader.node) != Some(leader.node) {
            self.progress.step(format!("node {} leads, in term {}", leader.node, leader.term));
        }
        let waits = leader.wish.as_ref().is_some_and(|wish| self.is_same(wish));
        if !self.accepted && (waits || self.was_asked(leader)) {
            (self.asked, self.accepted) = (true, true);
            self.progress.step(format!("node {} already has this change", leader.node));
        }
        // An addition that the leader drops is cancelled too.
        self.cancels |= self.would_cancel(leader);
        self.cancels &= leader.lives(self.id).next().is_none();
        if (self.asked || self.cancels) && self.is_reached(leader, seen) {
            if !leader.is_settled() {
                return None;
            }
            let ending = self.ending();
            self.progress.step(ending);
            return Some(0);
        }
        if self.accepted && self.is_active(leader) {
            return self.no_wait.then_some(0);
        }
        match self.ask(at) {
            Ok(()) => {
                self.accepted = true;
                self.progress.step(format!(
                    "node {} was asked to {} node {}",
                    leader.node, self.what, self.id
                ));
                if self.no_wait {
                    self.progress.step("not waiting for the change. `members list` shows its progress. If the change is not \
                        listed there, repeat the command".to_owned());
                }
                self.no_wait.then_some(0)
            }
            Err(AdminError::Refused { status: LATER, .. })
                if self.is_part && self.what == "promote" =>
            {
                let id = self.id;
                self.progress.step(format!(
                    "waiting until node {id} has caught up. `members list` shows its lag"
                ));
                None
            }
            Err(error) => {
                let later = !matches!(error, AdminError::Refused { status, .. } if status != LATER);
                let said = match &error {
                    AdminError::Refused { text, .. } => text.clone(),
                    error => error.to_string(),
                };
                self.progress.trouble(format!("node {}: {said}", leader.node));
                if later && self.cancels {
                    self.progress.trouble(CANNOT_CANCEL.to_owned());
                }
                (!later || self.no_wait).then_some(REFUSED)
            }
        }
    }

    fn ask(&mut self, at: SocketAddr) -> Result<(), AdminError> {
        let mut path = format!("/members/{}?id={}", self.what, self.id);
        if let Some((data, admin)) = self.address {
            path.push_str(&format!("&data={data}&admin={admin}"));
        }
        let answer = command(at, self.cli.timeout, self.cli.keys.as_ref(), &path);
        // A node that did not respond may still have received the request.
        self.asked |= !matches!(answer, Err(AdminError::Refused { .. }));
        answer.map(drop)
    }

    /// Whether the leader's configuration has this change from an earlier request.
    fn was_asked(&self, leader: &Members) -> bool {
        match self.what {
            "add" => self.is_moved(leader) && !leader.lives(self.id).any(MemberReport::votes),
            "replace" => self.is_moved(leader),
            _ => false,
        }
    }

    /// Whether the leader's configuration has the result of the change.
    fn is_reached(&mut self, leader: &Members, seen: &Survey) -> bool {
        match self.what {
            // Another request may have given the ID to another node.
            "add" => {
                leader.lives(self.id).any(|one| self.address.is_some_and(|at| one.data == at.0))
            }
            "promote" => leader.lives(self.id).any(MemberReport::votes),
            "remove" => leader.lives(self.id).next().is_none() && !self.would_cancel(leader),
            _ => {
                let moved = self.is_moved(leader);
                if moved {
                    let place = self.address.map(|(data, _)| data.to_string()).unwrap_or_default();
                    self.progress.step(format!("node {} now has the address {place}", self.id));
                }
                if moved && leader.lives(self.id).any(|one| one.standing == "fresh") {
                    self.progress.step(format!("node {} has joined and is catching up", self.id));
                }
                // The next node may be stopped only when the new incarnation has replaced the old one, and reports so
                // itself.
                let mut lives = leader.lives(self.id);
                let own_report = lives.next().and_then(|one| seen.own_report(one));
                let knows = own_report.is_some_and(|said| {
                    let mut lives = said.lives(self.id);
                    said.is_settled() && lives.all(|one| one.incarnation == said.incarnation)
                });
                moved && knows && lives.next().is_none()
            }
        }
    }

    fn would_cancel(&self, leader: &Members) -> bool {
        let is_its_addition = |wish: &ChangeReport| wish.what == "add" && wish.id == self.id;
        self.what == "remove" && leader.wish.as_ref().is_some_and(is_its_addition)
    }

    fn is_moved(&self, leader: &Members) -> bool {
        let mut lives = leader.lives(self.id);
        self.address.is_some_and(|at| lives.any(|one| (one.data, one.admin) == at))
    }

    fn is_same(&self, wish: &ChangeReport) -> bool {
        let address = wish.data.zip(wish.admin);
        (wish.what.as_str(), wish.id, address) == (self.what, self.id, self.address)
    }

    /// Whether the accepted request is still active. A leader drops a request that waits too long, and a new leader
    /// does not know it.
    fn is_active(&self, leader: &Members) -> bool {
        (leader.wish.is_some() && !self.would_cancel(leader)) || self.is_begun(leader)
    }

    /// Whether the change is in a configuration entry. From then on it survives a change of leader.
    fn is_begun(&self, leader: &Members) -> bool {
        !leader.committed || leader.is_joint() || self.what == "replace" && self.is_moved(leader)
    }

    fn ending(&self) -> String {
        let id = self.id;
        match self.what {
            "add" if self.is_part => format!("node {id} is a learner and receives the log"),
            "add" => format!(
                "node {id} is a learner and receives the log. `members promote --id {id}` makes it a voter"
            ),
            "promote" => format!("node {id} votes"),
            "remove" if self.cancels => format!(
                "the addition of node {id} is cancelled. Interrupt any `members add` that still waits, because it \
                 repeats its request"
            ),
            "remove" => format!(
                "node {id} is no longer a member. Stop its process, and remove it from the file"
            ),
            _ => format!("node {id} has caught up and takes its old place"),
        }
    }

    /// Reports the timeout, and returns the exit code.
    fn late(&mut self, seen: &Survey) -> u8 {
        let Some((at, leader)) = seen.leader() else { return no_leader(seen).0 };
        if !self.accepted && self.is_part && self.what == "promote" {
            let id = self.id;
            self.progress.trouble(format!(
                "not done: node {id} is still a learner. Check that it runs, and run this command again. \
                 `members remove --id {id}` removes it"
            ));
            return REFUSED;
        } else if !self.accepted {
            self.progress
                .trouble("not done: the command timed out, and nothing was changed".to_owned());
            return REFUSED;
        }
        let (id, what) = (self.id, self.what);
        let place = self.address.map(|(data, _)| data.to_string()).unwrap_or_default();
        let begun = self.is_begun(leader);
        let then = if begun {
            "`members list` shows the progress"
        } else {
            "Then run this command again, because the leader soon drops a pending change"
        };
        let ask = |admin| get_json::<Noticed>(admin, "/noticed", self.cli.timeout);
        let mismatch = self.address.and_then(|(_, admin)| mismatch(&ask(admin), &ask(at)));
        self.progress.trouble(match (what, mismatch) {
            (_, Some(why)) => format!(
                "not done yet: node {id} has not joined, because {why}. Restart it with the cluster.ron and the key \
                 files of the others. After `keys rotate`, use the key file that this command has written. {then}"
            ),
            ("add", None) if self.is_part => format!(
                "not done yet: node {id} runs, but has not joined. Check its log, and that UDP passes in both \
                 directions between {place} and the members. {then}"
            ),
            ("add" | "replace", None) => format!(
                "not done yet: node {id} has not joined. If it is not running, start it at {place} with a file that \
                 lists it and the others. {then}"
            ),
            _ => format!(
                "not done yet: {what} needs a majority of the voters. Bring back the members that `hovercraft-ctl \
                 health` reports as missing. {then}"
            ),
        });
        if begun { LATE } else { REFUSED }
    }
}

/// The setting that keeps a new node out, according to its response and that of the leader.
fn mismatch(
    node: &Result<Noticed, AdminError>,
    leader: &Result<Noticed, AdminError>,
) -> Option<&'static str> {
    let setting =
        |noticed: &Noticed| noticed.encryption.clone().unwrap_or_else(|| "off".to_owned());
    match (node.as_ref().map(setting).as_deref(), setting(leader.as_ref().ok()?).as_str()) {
        (Err(error), _) if error.is_unknown_key() => Some("it lacks a key that the leader has"),
        (Ok("off"), "required") => Some("it does not encrypt, which the leader requires"),
        (Ok("required"), "off") => Some("it requires encryption, which the leader does not use"),
        _ => None,
    }
}

pub(super) const WAITING_FOR_LEADER: &str =
    "there is no leader, waiting for an election. `hovercraft-ctl health` shows the cause";

const CANNOT_CANCEL: &str =
    "a leader of release 0.3.0 cannot cancel an addition, but drops it after 30 election timeouts";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_exclude_each_other_are_blamed() {
        let with = |setting: &str| {
            let mut noticed = Noticed::default();
            noticed.encryption = Some(setting.to_owned());
            Ok(noticed)
        };
        assert!(mismatch(&with("off"), &with("required")).unwrap().contains("does not encrypt"));
        assert!(mismatch(&with("required"), &with("off")).unwrap().contains("requires encryption"));
        assert_eq!(mismatch(&with("preferred"), &with("required")), None);
        assert_eq!(mismatch(&Err(AdminError::Panicked), &with("required")), None);
    }
}
