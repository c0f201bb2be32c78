//! `hovercraft-ctl observers`: the cluster's record of its observers (design HC25e).

use core::net::SocketAddr;

use clap::Subcommand;
use hovercraft_engine::admin_client::auth::command;
use hovercraft_engine::admin_client::observers::{self, KnownObserver, Observers};
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::admin_client::{ask_each, names};
use serde_json::{Value, json};
use stdio::eprintln;

use super::{AdminError, Context, NO_LEADER, REFUSED, SOME_SILENT, aligned, fail, get, say};

#[derive(Clone, Debug, Subcommand)]
pub(super) enum ObserversCommand {
    /// List the observers that the cluster knows, with their state and their cluster keys
    List,
    /// Forget an observer that is stopped, so that `health` no longer reports it
    Remove {
        /// Its admin address, as `observers list` shows it
        address: SocketAddr,
    },
}

/// Exit code and reason.
type Failure = (u8, String);

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, what: &ObserversCommand) -> u8 {
    let done = ask(cli).and_then(|all| match *what {
        ObserversCommand::List => Ok(list(cli, &all)),
        ObserversCommand::Remove { address } => remove(cli, &all, address),
    });
    done.unwrap_or_else(fail)
}

/// Fails unless some member has a record. This needs no leader.
fn ask(cli: &Context<'_>) -> Result<Observers, Failure> {
    let seen = survey(cli.group, cli.timeout);
    if let Some(why) = seen.denial() {
        return Err((REFUSED, why.to_string()));
    }
    let all = observers::list(&seen.group(cli.group).members, cli.timeout);
    if all.answered.is_empty() {
        return Err(if all.too_old.is_empty() {
            (NO_LEADER, "no member answers. Run `hovercraft-ctl health`".to_owned())
        } else {
            let why = "the members that answer run an earlier release, which keeps no record of observers. Upgrade \
                       all nodes";
            (REFUSED, why.to_owned())
        });
    }
    if !all.too_old.is_empty() {
        eprintln!("warning: the release of {} keeps no record of observers", names(&all.too_old));
    }
    for (id, why) in &all.failures {
        eprintln!("warning: node {id}: {why}");
    }
    Ok(all)
}

fn state(observer: &KnownObserver) -> &'static str {
    match (observer.is_connected(), observer.is_missing()) {
        (true, _) => "connected",
        (_, true) => "missing",
        _ => "awaited",
    }
}

fn list(cli: &Context<'_>, all: &Observers) -> u8 {
    if !all.keys_of_earlier_releases.is_empty() {
        eprintln!("warning: an observer of an earlier release is not listed. Upgrade it");
    }
    if cli.json {
        let rows = all.known.iter().map(|it| {
            json!({
                "address": it.address,
                "id": it.id,
                "state": state(it),
                "silent_seconds": it.silent_ms / 1_000,
                "sends": it.sends,
                "accepts": it.accepts,
            })
        });
        say(&format!("{}\n", Value::from_iter(rows)));
    } else if all.known.is_empty() {
        say("the cluster knows no observer\n");
    } else {
        let mut lines =
            vec![["address", "id", "state", "silent", "keys"].map(str::to_owned).to_vec()];
        lines.extend(all.known.iter().map(|it| {
            let keys = Vec::from_iter(it.keys()).join(",");
            vec![it.address.to_string(), it.id.clone(), state(it).to_owned(), it.silence(), keys]
        }));
        say(&aligned(&lines));
    }
    if all.failures.is_empty() { 0 } else { SOME_SILENT }
}

/// A member that is down learns of the removal from the others.
fn remove(cli: &Context<'_>, all: &Observers, address: SocketAddr) -> Result<u8, Failure> {
    let Some(observer) = all.known.iter().chain(&all.removed).find(|it| it.address == address)
    else {
        return Err((
            REFUSED,
            format!("no observer at {address} is known. See `hovercraft-ctl observers list`"),
        ));
    };
    let answers = || !matches!(get(address, "/livez", cli.timeout), Err(AdminError::Silent(_)));
    if observer.is_connected() && answers() {
        let why = format!(
            "the observer at {address} is running, and would register again. Stop it first"
        );
        return Err((REFUSED, why));
    }
    let path = format!("/observers/remove?address={address}");
    let results =
        ask_each(&all.answered, |it| command(it.admin, cli.timeout, cli.keys.as_ref(), &path));
    for (member, result) in all.answered.iter().zip(results) {
        result.map_err(|why| {
            let code = if matches!(why, AdminError::Silent(_)) { SOME_SILENT } else { REFUSED };
            (
                code,
                format!(
                    "node {}: {why}. Correct that, and repeat this command",
                    member.id.number()
                ),
            )
        })?;
    }
    if cli.json {
        say(&format!("{}\n", json!({"removed": address})));
    } else {
        say(&format!(
            "removed the observer at {address}. It keeps its copy of the data and of the cluster key\n"
        ));
    }
    Ok(0)
}
