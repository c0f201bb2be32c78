//! `hovercraft-ctl upgrade`: all members run a newer release, and its rules are to decide from now on (design HC14).

use serde::Serialize;
use stdio::eprintln;

use super::{AdminError, Context, NO_LEADER, REFUSED, say};
use crate::admin_client::auth::command;
use crate::admin_client::survey::survey;
use crate::report::Upgraded;

/// `upgrade --json`.
#[derive(Debug, Serialize)]
struct Done {
    leader: u8,
    changed: bool,
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, json: bool) -> u8 {
    let seen = survey(cli.group, cli.timeout);
    let Some((at, leader)) = seen.leader() else {
        eprintln!("no member says that it leads; see `hovercraft-ctl status`");
        return NO_LEADER;
    };
    let leader = leader.node;
    let answer = command(at, cli.timeout, cli.keys.as_ref(), "/upgrade");
    let said = |error| match error {
        AdminError::Refused { status: 404, .. } => "it runs an earlier release".to_owned(),
        other => other.to_string(),
    };
    let answer = answer.map_err(said).and_then(|answer| {
        serde_json::from_slice::<Upgraded>(&answer).map_err(|error| error.to_string())
    });
    let changed = match answer {
        Ok(Upgraded { changed }) => changed,
        Err(why) => {
            eprintln!(
                "node {leader}: {why}; start this release on every member first, one after the other (`hovercraft-ctl health` names those that run another)"
            );
            return REFUSED;
        }
    };
    if json {
        let text = serde_json::to_string(&Done { leader, changed });
        say(&format!("{}\n", text.unwrap_or_else(|error| error.to_string())));
    } else if changed {
        say(
            "the cluster goes by the rules of this release from now on; no earlier one can take part\n",
        );
    } else {
        say(
            "nothing is left to do: the cluster goes by the rules that its leader's file asks for\n",
        );
    }
    0
}
