//! `hovercraft-ctl members`: lists and changes the membership.

mod add_host;
mod change;
mod progress;

use std::net::SocketAddr;

use clap::{Args, Subcommand};
use hovercraft_config::look_up;
use hovercraft_engine::admin_client::survey::{Survey, survey};
use serde::Serialize;
use stdio::eprintln;

use self::change::Change;
use self::progress::Progress;
use super::init::newcomer::Request;
use super::{Context, NO_LEADER, SOME_SILENT, Timeouts, WRONG, aligned, say};
use crate::report::{ChangeReport, MemberReport};

/// Subcommands of `members`.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum MembersCommand {
    /// List each member's standing, addresses, reachability and lag, and any change in progress
    List {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Add a node. With HOST, print how to set it up, wait for it, and make it a voter
    #[command(override_usage = ADD_USAGE)]
    Add(AddArgs),
    /// Promote a learner to a voter, after waiting for it to catch up
    Promote(NodeArgs),
    /// Give a member's ID to a node at another address. The old node must be stopped
    Replace(AddressArgs),
    /// Remove a member from the cluster, or cancel its pending addition
    Remove(NodeArgs),
}

const ADD_USAGE: &str =
    "hovercraft-ctl members add [OPTIONS] --data <ADDRESS> --admin <ADDRESS> --id <N>
       hovercraft-ctl members add [OPTIONS] <HOST>";

/// The two forms of `members add`.
#[derive(Args, Clone, Debug)]
pub(super) struct AddArgs {
    /// The new node's host, as for `init`: a name or IP address, or HOST:PORT. No other node's file has to change. The
    /// default timeout is 1 h. With --no-wait, the command prints the setup and exits with 1 if the node is not running
    #[arg(value_name = "HOST", required_unless_present = "data", conflicts_with_all = ["data", "admin"])]
    host: Option<String>,
    /// The node runs on DPDK. HOST is then written as for `init --dpdk`
    #[arg(long, conflicts_with = "data")]
    dpdk: bool,
    /// Instead of HOST: the address and UDP port of a running node's data plane. Its file must list it and the others.
    /// It becomes a learner, which does not vote
    #[arg(long, value_name = "ADDRESS", value_parser = place, requires_all = ["admin", "id"])]
    data: Option<SocketAddr>,
    /// With --data: the address and TCP port of its admin endpoint
    #[arg(long, value_name = "ADDRESS", value_parser = place, requires = "data")]
    admin: Option<SocketAddr>,
    /// The member's ID, 1 to 15. With HOST, the default is the next unused one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
    id: Option<u8>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// A member and its addresses.
#[derive(Args, Clone, Debug)]
pub(super) struct AddressArgs {
    /// The IP address or host name, and the UDP port, of its data plane
    #[arg(long, value_name = "ADDRESS", value_parser = place)]
    data: SocketAddr,
    /// The IP address or host name, and the TCP port, of its admin endpoint
    #[arg(long, value_name = "ADDRESS", value_parser = place)]
    admin: SocketAddr,
    #[command(flatten)]
    node: NodeArgs,
}

/// Arguments of a change to one member.
#[derive(Args, Clone, Debug)]
pub(super) struct NodeArgs {
    /// The member's ID, 1 to 15
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
    id: u8,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The options of every change.
#[derive(Args, Clone, Debug)]
pub(super) struct ChangeArgs {
    /// The default timeout is 30 s
    #[command(flatten)]
    patience: Timeouts,
    /// Return once the leader has accepted the change, which then continues in the cluster
    #[arg(long)]
    no_wait: bool,
    /// Print one JSON object: done, exit, leader, steps
    #[arg(long)]
    json: bool,
}

/// Parses or resolves an address, as cluster.ron does.
fn place(text: &str) -> Result<SocketAddr, String> {
    match text.parse() {
        Ok(address) => Ok(address),
        Err(_) => look_up(text).map(|all| all[0]).map_err(|error| error.to_string()),
    }
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, command: &MembersCommand) -> u8 {
    let change = |what, id, address, args: &ChangeArgs| {
        let mut progress = Progress::new(args.json);
        let code = Change::new(cli, &mut progress, what, id, address).run(args);
        progress.finish(code)
    };
    match command {
        MembersCommand::List { json } => list(cli, *json),
        MembersCommand::Add(args) => match (&args.host, args.id, args.data.zip(args.admin)) {
            (Some(host), id, _) => {
                add_host::run(cli, &Request { host, dpdk: args.dpdk, id }, &args.change)
            }
            (None, Some(id), Some(address)) => change("add", id, Some(address), &args.change),
            // The parser has refused this.
            _ => WRONG,
        },
        MembersCommand::Replace(AddressArgs { data, admin, node }) => {
            change("replace", node.id, Some((*data, *admin)), &node.change)
        }
        MembersCommand::Promote(node) => change("promote", node.id, None, &node.change),
        MembersCommand::Remove(node) => change("remove", node.id, None, &node.change),
    }
}

/// `members list --json`.
#[derive(Debug, Serialize)]
struct List<'a> {
    leader: Option<u8>,
    term: Option<u64>,
    committed: bool,
    joint: bool,
    wish: Option<&'a ChangeReport>,
    members: Vec<Row<'a>>,
    /// The IDs that are in the file but are not members.
    strangers: Vec<u8>,
}

#[derive(Debug, Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    member: &'a MemberReport,
    /// Whether this incarnation responds at its admin address.
    answers: bool,
}

fn list(cli: &Context<'_>, json: bool) -> u8 {
    let seen = survey(cli.group, cli.timeout);
    let Some(best) = seen.best() else {
        if seen.is_answered() {
            eprintln!(
                "the responding nodes have not joined a cluster yet. Run `hovercraft-ctl status`"
            );
        } else {
            eprintln!("{}", no_response(cli));
        }
        return NO_LEADER;
    };
    let rows = best.members.iter();
    let rows: Vec<Row<'_>> =
        rows.map(|member| Row { member, answers: seen.own_report(member).is_some() }).collect();
    let of_file = cli.group.members.iter().map(|member| member.id.number());
    let unreachable = seen.unreachable_leader().map(|(id, _)| id);
    let leader = seen.leader().map(|(_, said)| said.node).or(unreachable);
    let list = List {
        leader,
        term: leader.map(|_| best.term),
        committed: best.committed,
        joint: best.is_joint(),
        wish: best.wish.as_ref(),
        strangers: of_file.filter(|&id| best.lives(id).next().is_none()).collect(),
        members: rows,
    };
    if json {
        let text = serde_json::to_string(&list).unwrap_or_else(|error| error.to_string());
        say(&format!("{text}\n"));
    } else {
        say(&table(&list, &seen));
    }
    if leader.is_none() {
        NO_LEADER
    } else if list.members.iter().all(|row| row.answers) {
        0
    } else {
        SOME_SILENT
    }
}

fn table(list: &List<'_>, seen: &Survey) -> String {
    let headings = ["node", "standing", "leads", "answers", "lag", "data", "admin"];
    let mut lines = vec![headings.map(str::to_owned).to_vec()];
    for Row { member, answers } in &list.members {
        let word = |yes: bool| if yes { "yes" } else { "no" }.to_owned();
        let is_current = *answers || seen.error_at(member.admin).is_some();
        lines.push(vec![
            member.id.to_string(),
            member.standing.clone(),
            word(list.leader == Some(member.id) && member.votes() && is_current),
            word(*answers),
            member.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
            member.data.to_string(),
            member.admin.to_string(),
        ]);
    }
    let mut text = aligned(&lines);
    if list.leader.is_none() {
        text.push_str("there is no leader, so this is the last known membership\n");
    }
    if let Some(wish) = list.wish {
        text.push_str(&format!("in progress: {} node {}\n", wish.what, wish.id));
    }
    if list.joint || !list.committed {
        text.push_str(
            "a membership change is in progress: it needs a majority of both the old and the new voters\n",
        );
    }
    for Row { member, .. } in list.members.iter().filter(|row| !row.answers) {
        let trouble = match seen.error_at(member.admin) {
            Some(error) => error.to_string(),
            None => "another incarnation responds at its address".to_owned(),
        };
        text.push_str(&format!("node {}: {trouble}\n", member.id));
    }
    for id in &list.strangers {
        text.push_str(&format!(
            "node {id} is in the file but is not a member. `hovercraft-ctl health` says how to add it while it runs\n"
        ));
    }
    text
}

/// The error when no member responds.
fn no_response(cli: &Context<'_>) -> String {
    format!(
        "no member of group {} in {} responds: are its nodes running, and does the file describe this cluster?",
        cli.group.name,
        cli.cluster.file.display()
    )
}
