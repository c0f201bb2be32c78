//! `hovercraft-ctl upgrade`: activates the rules of a newer release once all members run it (design HC14).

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
        eprintln!("there is no leader. Run `hovercraft-ctl status`");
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
                "node {leader}: {why}. First install this release on every member, one at a time. `hovercraft-ctl \
                 health` names the members that run another release"
            );
            return REFUSED;
        }
    };
    if json {
        let text = serde_json::to_string(&Done { leader, changed });
        say(&format!("{}\n", text.unwrap_or_else(|error| error.to_string())));
    } else if changed {
        say(
            "the cluster now follows the rules of this release. Earlier releases can no longer take part\n",
        );
    } else {
        say(
            "nothing to do: the cluster already follows the rules of its leader's release and file\n",
        );
    }
    0
}
