//! `hovercraft-ctl bootstrap`: begins a new cluster, and waits for its leader.

use core::time::Duration;
use std::time::Instant;

use hovercraft_engine::admin_client::bootstrap::{BootstrapError, Formed, bootstrap};
use serde_json::json;

use super::{Context, LATE, NO_LEADER, REFUSED, SOME_SILENT, Timeouts, fail, say};

/// The nodes may still be starting.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, timeouts: Timeouts) -> u8 {
    let end = Instant::now() + timeouts.or(TIMEOUT);
    let Formed { leader, is_new } = match bootstrap(cli.group, cli.keys.as_ref(), cli.timeout, end)
    {
        Ok(formed) => formed,
        Err(error) => return fail((exit_code(cli, &error), error.to_string())),
    };
    say(&if cli.json {
        format!("{}\n", json!({"bootstrapped": is_new, "leader": leader}))
    } else if is_new {
        format!("bootstrapped a new cluster, and node {leader} leads\n")
    } else {
        format!("the cluster already exists, and node {leader} leads. Nothing was changed\n")
    });
    0
}

fn exit_code(cli: &Context<'_>, error: &BootstrapError) -> u8 {
    match error {
        BootstrapError::Denied { .. } | BootstrapError::Exists { .. } => REFUSED,
        BootstrapError::Unanswered { nodes, .. } if nodes.len() < cli.group.members.len() => {
            SOME_SILENT
        }
        BootstrapError::Unanswered { .. } => NO_LEADER,
        BootstrapError::Late => LATE,
    }
}
