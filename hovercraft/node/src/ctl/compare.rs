//! `hovercraft-ctl compare`: checks that all members have the same state at one log index.

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use clap::Args;
use hovercraft_config::Durability;
use hovercraft_engine::admin_client::compare::{BUSY, Comparison, compare, compare_observer};
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::storage::backup::Failure;

use super::{Context, NO_LEADER, REFUSED, SOME_SILENT, Timeouts, fail, no_leader, say};

/// The default timeout for hashing the states.
pub(super) const HASHING: Duration = Duration::from_secs(60);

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

/// Compares the states of the members, and of this observer. `hashing` is the timeout for hashing them.
pub(super) fn now(
    cli: &Context<'_>,
    observer: Option<SocketAddr>,
    hashing: Duration,
) -> Result<Comparison, Failure> {
    let seen = survey(cli.group, cli.timeout);
    let (Some((leader, _)), Some(best)) = (seen.leader(), seen.best()) else {
        return Err(no_leader(&seen));
    };
    let started = Instant::now();
    loop {
        let attempt = Instant::now();
        let timeouts = (cli.timeout, hashing);
        let result = match observer {
            Some(observer) => compare_observer(leader, &best.members, observer, timeouts),
            None => compare(leader, &best.members, "", timeouts, cli.keys.as_ref()),
        };
        match result {
            // The pause is random, so that two commands do not keep blocking each other.
            Ok(compared) if was_blocked(&compared) && started.elapsed() < hashing => {
                thread::sleep(attempt.elapsed().mul_f64(rand::random_range(0.5..2.0)));
            }
            Ok(compared) => return Ok(compared),
            Err(error) => {
                let why = format!("cannot get the commit index from the leader: {error}");
                return Err((NO_LEADER, why));
            }
        }
    }
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, args: &CompareArgs) -> u8 {
    let compared = match now(cli, None, args.time()) {
        Ok(compared) => compared,
        Err(failure) => return fail(failure),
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
