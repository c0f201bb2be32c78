//! `hovercraft-ctl drain`: prepares a node to be stopped for maintenance. [`Drain`] decides, and this module acts.

use std::thread;

use clap::Args;
use hovercraft_engine::admin_client::health::gather;
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_health::drain::{Drain, Refusal, Step};
use serde_json::json;
use stdio::eprintln;

use super::transfer::transfer_leadership;
use super::{Context, NO_LEADER, REFUSED, WRONG, no_leader, say};

/// Arguments of `drain`.
#[derive(Args, Clone, Debug)]
pub(super) struct DrainArgs {
    /// The member to be stopped
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
    node: u8,
    /// Print one JSON object: drained, leader, said
    #[arg(long)]
    json: bool,
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, args: &DrainArgs) -> u8 {
    let mut drain = Drain::new(args.node);
    let (code, text) = perform(cli, args.node, &mut drain);
    if args.json {
        say(&format!(
            "{}\n",
            json!({"drained": code == 0, "leader": drain.leader(), "said": text})
        ));
    } else if code == 0 {
        say(&format!("{text}\n"));
    } else {
        eprintln!("{text}");
    }
    code
}

/// Performs the steps of `drain`. Returns the exit code, and the approval or the reason for the refusal.
fn perform(cli: &Context<'_>, node: u8, drain: &mut Drain) -> (u8, String) {
    let mut seen = survey(cli.group, cli.timeout);
    let mut step = drain.on_survey(&seen.facts());
    loop {
        step = match step {
            Step::Survey { after } => {
                thread::sleep(after);
                seen = survey(cli.group, cli.timeout);
                drain.on_survey(&seen.facts())
            }
            Step::Examine => drain.on_facts(&gather(cli.group, cli.timeout, &mut seen)),
            Step::Transfer { admin } => {
                drain.on_transfer(transfer_leadership(cli, node, admin, None).map(drop))
            }
            Step::Approve(approval) => return (0, approval.to_string()),
            Step::Refuse(Refusal::NoLeader) => return no_leader(&seen),
            Step::Refuse(refusal) => return (exit_code(&refusal), refusal.to_string()),
            _ => unreachable!("{step:?} is unknown"),
        };
    }
}

fn exit_code(refusal: &Refusal) -> u8 {
    match refusal {
        Refusal::NoSuchMember { .. } => WRONG,
        Refusal::LeadsAgain { .. } => NO_LEADER,
        _ => REFUSED,
    }
}
