//! `hovercraft-ctl compare`: checks that all members have the same state at one log index.

use core::time::Duration;
use std::thread;
use std::time::Instant;

use clap::Args;
use hovercraft_config::Durability;
use hovercraft_engine::admin_client::compare::{BUSY, Comparison, compare};
use hovercraft_engine::admin_client::survey::survey;
use stdio::eprintln;

use super::{Context, NO_LEADER, REFUSED, SOME_SILENT, Timeouts, fail, no_leader, say};

/// The default timeout for hashing the states.
const HASHING: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Args)]
pub(super) struct CompareArgs {
    /// The default timeout for hashing the states is one minute
    #[command(flatten)]
    patience: Timeouts,
    /// Print one JSON object: verdict, index, states, missing
    #[arg(long)]
    json: bool,
}

impl CompareArgs {
    pub(super) fn time(&self) -> Duration {
        self.patience.or(HASHING)
    }
}

/// Whether a member was busy, for example with the leader's periodic comparison. A difference is always final.
fn was_blocked(compared: &Comparison) -> bool {
    compared.states.len() <= 1 && compared.missing.iter().any(|member| member.why.contains(BUSY))
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, args: &CompareArgs) -> u8 {
    let seen = survey(cli.group, cli.timeout);
    let (Some((leader, _)), Some(best)) = (seen.leader(), seen.best()) else {
        return fail(no_leader(&seen));
    };
    let started = Instant::now();
    let compared = loop {
        let attempt = Instant::now();
        match compare(leader, &best.members, "", (cli.timeout, args.time()), cli.keys.as_ref()) {
            // The pause is random, so that two commands do not keep blocking each other.
            Ok(compared) if was_blocked(&compared) && started.elapsed() < args.time() => {
                thread::sleep(attempt.elapsed().mul_f64(rand::random_range(0.5..2.0)));
            }
            Ok(compared) => break compared,
            Err(error) => {
                eprintln!("cannot get the commit index from the leader: {error}");
                return NO_LEADER;
            }
        }
    };
    if args.json {
        let text = serde_json::to_string(&compared).unwrap_or_else(|error| error.to_string());
        say(&format!("{text}\n"));
    } else {
        say(&compared.text(cli.group.durability == Durability::Disk));
    }
    if compared.is_finding() {
        REFUSED
    } else if compared.missing.is_empty() {
        0
    } else {
        SOME_SILENT
    }
}
