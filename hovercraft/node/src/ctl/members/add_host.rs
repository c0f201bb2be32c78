//! `members add HOST`: prints how to set up a new node, waits for it, adds it as a learner, and promotes it.
//!
//! The command writes no file, and asks the leader for nothing until the node responds. A later run finds the next step
//! from the leader's configuration and from the node.

use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft_config::{Member, VOTERS_MAX};
use hovercraft_engine::admin_client::get_json;
use hovercraft_engine::admin_client::survey::survey;
use raft_core::ids::NodeId;
use serde_json::json;

use super::change::{Change, DEFAULT_TIMEOUT, EVERY, WAITING_FOR_LEADER};
use super::progress::Progress;
use super::{ChangeArgs, no_response};
use crate::ctl::init::newcomer::{Newcomer, Request};
use crate::ctl::{AdminError, Context, NO_LEADER, REFUSED, no_leader, say};
use crate::report::Members;

/// The default timeout, which includes the operator's work on the host and the transfer of the state.
const PATIENCE: Duration = Duration::from_secs(3_600);

const UPDATE_FILES: &str = "no other node needs a restart. Add the new member to their files. `health` reports a \
                            file that lists no majority of the voters";

/// Exit code and reason.
type Failure = (u8, String);

struct Addition<'a> {
    cli: &'a Context<'a>,
    progress: &'a mut Progress,
    no_wait: bool,
    end: Instant,
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, request: &Request<'_>, args: &ChangeArgs) -> u8 {
    let mut progress = Progress::new(args.json);
    let end = Instant::now() + args.patience.or(PATIENCE);
    let added = Addition { cli, progress: &mut progress, no_wait: args.no_wait, end }.run(request);
    let code = added.unwrap_or_else(|(code, why)| {
        progress.trouble(why);
        code
    });
    progress.finish(code)
}

impl Addition<'_> {
    fn run(&mut self, request: &Request<'_>) -> Result<u8, Failure> {
        let leader = self.leader()?;
        let newcomer = Newcomer::plan(self.cli.cluster, self.cli.group, &leader, request)?;
        let mut node = newcomer.member;
        let votes = leader.lives(node.id.number()).any(|one| one.votes());
        let voters = leader.members.iter().filter(|one| one.votes()).count();
        if !votes && voters >= VOTERS_MAX.into() {
            let why = format!("the cluster already has {VOTERS_MAX} voters. Remove one first");
            return Err((REFUSED, why));
        }
        self.progress.more.push(("id", node.id.number().into()));
        if leader.lives(node.id.number()).next().is_none() {
            node.id = self.await_node(&newcomer, request.id.is_some())?;
            self.progress.more.push(("id", node.id.number().into()));
            // A running node joins within a moment, unless something is wrong.
            let code = self.change("add", node, self.left().min(DEFAULT_TIMEOUT));
            if code != 0 {
                return Ok(code);
            }
        } else {
            let id = node.id.number();
            let reply = get_json::<Members>(node.admin, "/members", self.cli.timeout);
            if let Err(AdminError::Silent(_)) = reply {
                let why = format!(
                    "node {id} at {} is already a member, but does not respond. Start it with the members' files, or \
                     run `members remove --id {id}` and then this command",
                    node.data
                );
                return Err((REFUSED, why));
            }
            self.progress.step(format!("node {id} at {} is already a member", node.data));
        }
        let code = self.change("promote", node, self.left());
        if code == 0 {
            self.progress.step(UPDATE_FILES.to_owned());
        }
        Ok(code)
    }

    fn left(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }

    fn change(&mut self, what: &'static str, node: Member, patience: Duration) -> u8 {
        let address = (what == "add").then_some((node.data, node.admin));
        Change::new(self.cli, self.progress, what, node.id.number(), address).run_as_part(patience)
    }

    /// The leader's view of the members.
    fn leader(&mut self) -> Result<Members, Failure> {
        let end = self.end.min(Instant::now() + DEFAULT_TIMEOUT);
        loop {
            let seen = survey(self.cli.group, self.cli.timeout);
            if let Some((_, leader)) = seen.leader() {
                return Ok(leader.clone());
            }
            let (code, why) = no_leader(&seen);
            if code == NO_LEADER && !seen.is_answered() {
                return Err((code, no_response(self.cli)));
            } else if code == REFUSED || Instant::now() >= end {
                return Err((code, why));
            } else if code == NO_LEADER {
                self.progress.trouble(WAITING_FOR_LEADER.to_owned());
            }
            thread::sleep(EVERY);
        }
    }

    /// Shows the setup unless the node runs already, and waits until it does. Returns the node's ID.
    fn await_node(&mut self, newcomer: &Newcomer, is_id_given: bool) -> Result<NodeId, Failure> {
        let Member { id, data, admin } = newcomer.member;
        let mut has_shown = false;
        loop {
            match get_json::<Members>(admin, "/members", self.cli.timeout) {
                Ok(said) => return self.check(&said, newcomer.member, is_id_given),
                // A node accepts a client key only after it has joined.
                Err(error) if error.is_denial() => {
                    self.progress.step(format!(
                        "the node at {admin} does not accept this key yet. It can join only if it runs as node {}, with \
                         this cluster's key",
                        id.number()
                    ));
                    return Ok(id);
                }
                Err(AdminError::Silent(_) | AdminError::Refused { status: 503, .. }) => {}
                Err(error) => self.progress.trouble(format!("{admin}: {error}")),
            }
            if !core::mem::replace(&mut has_shown, true) {
                let id = id.number();
                self.progress.step(format!("node {id} gets the addresses {data} and {admin}"));
                self.progress.more.push(("setup", json!(newcomer.steps)));
                if !self.progress.json {
                    say(&(String::from_iter(newcomer.steps.iter().map(ToString::to_string)) + "\n"));
                }
                if !self.no_wait {
                    self.progress.step(format!(
                        "waiting for node {id} at {admin}. You can interrupt this command, and run it again later"
                    ));
                }
            }
            if self.no_wait || self.left().is_zero() {
                let why = format!(
                    "not done: no node responds at {admin}, and nothing was changed. Start it, and run this command \
                     again"
                );
                return Err((REFUSED, why));
            }
            thread::sleep(EVERY);
        }
    }

    /// Checks that a running node can join. It keeps the ID from an earlier run, even if the members have changed since.
    fn check(
        &mut self,
        said: &Members,
        node: Member,
        is_id_given: bool,
    ) -> Result<NodeId, Failure> {
        let (leader, own) = (self.leader()?, said.node);
        let holder = leader.lives(own).next();
        let id = NodeId::new(own).filter(|&id| id == node.id || !is_id_given);
        let why = match (id, holder) {
            // The request of an interrupted run has just been carried out.
            (Some(id), Some(holder)) if holder.data == node.data => return Ok(id),
            (Some(id), None) if said.members.is_empty() => return Ok(id),
            _ if !said.members.is_empty() => {
                "is not new: it has the state of a cluster. If that is no longer needed, stop it, move its data \
                 directory aside"
            }
            (_, Some(_)) => "has the ID of another member. Stop it, delete its cluster.ron",
            _ => "has another ID than --id. Stop it, delete its cluster.ron",
        };
        Err((REFUSED, format!("node {own} at {} {why}, and run this command again", node.admin)))
    }
}
