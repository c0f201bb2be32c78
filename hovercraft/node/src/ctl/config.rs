//! `hovercraft-ctl config`: prints each distinct configuration under a list of the nodes that have it.

use hovercraft_config::{Group, Member, hide_secrets};
use hovercraft_engine::admin_client::ask_all;
use hovercraft_engine::admin_client::auth::is_unauthorized;
use serde_json::{Value, json};
use stdio::eprintln;

use super::{AdminError, Context, REFUSED, SOME_SILENT, get, say};

/// Asks for the secrets even if they are not shown, so that members that differ only in them are listed apart.
fn fetch(cli: &Context<'_>, member: &Member, shows_secrets: bool) -> Result<String, AdminError> {
    let mut answer = get(member.admin, "/config?secrets", cli.timeout);
    if !shows_secrets && is_unauthorized(&answer) {
        answer = get(member.admin, "/config", cli.timeout);
    }
    Ok(String::from_utf8_lossy(&answer?).into_owned())
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, group: &Group, shows_secrets: bool) -> u8 {
    let answers = ask_all(group, |member| fetch(cli, member, shows_secrets));
    let mut different: Vec<(String, Vec<u8>)> = Vec::new();
    let mut code = 0;
    for (member, answer) in group.members.iter().zip(answers) {
        let node = member.id.number();
        let is_refused = is_unauthorized(&answer);
        match answer {
            Ok(text) => match different.iter_mut().find(|(other, _)| *other == text) {
                Some((_, nodes)) => nodes.push(node),
                None => different.push((text, vec![node])),
            },
            Err(error) => {
                code = if is_refused { REFUSED } else { SOME_SILENT };
                eprintln!("node {node}: {error}");
            }
        }
    }
    for (config, _) in different.iter_mut().filter(|_| !shows_secrets) {
        *config = hide_secrets(config).unwrap_or_else(|why| {
            code = REFUSED;
            format!("// {why}. Add --show-secrets\n")
        });
    }
    if cli.json {
        let rows =
            different.iter().map(|(config, nodes)| json!({"nodes": nodes, "config": config}));
        say(&format!("{}\n", Value::from_iter(rows)));
    } else {
        for (config, nodes) in different {
            let names: Vec<String> = nodes.iter().map(u8::to_string).collect();
            say(&format!("// nodes {}\n{config}", names.join(", ")));
        }
    }
    code
}
