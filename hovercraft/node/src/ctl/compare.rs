//! `hovercraft-ctl compare`: checks that all members and observers have the same state at one log index.

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use clap::Args;
use hovercraft_config::Durability;
use hovercraft_engine::admin_client::compare::{
    BUSY, Comparison, ObserverResult, Report, compare, compare_observer,
};
use hovercraft_engine::admin_client::observers::{self, KnownObserver};
use hovercraft_engine::admin_client::survey::{Survey, survey};
use hovercraft_engine::storage::backup::Failure;
use hovercraft_health::observer_states::REMEDY;
use serde::Serialize;

use super::{Context, NO_LEADER, REFUSED, SOME_SILENT, Timeouts, fail, no_leader, say};

/// The default timeout for hashing the states.
pub(super) const HASHING: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Args)]
pub(super) struct CompareArgs {
    /// The default timeout for hashing the states is one minute
    #[command(flatten)]
    patience: Timeouts,
    /// Print one JSON object: verdict, index, states, missing, observers
    #[arg(long)]
    json: bool,
}

impl CompareArgs {
    pub(super) fn time(&self) -> Duration {
        self.patience.or(HASHING)
    }
}

/// An observer that has stopped refuses each attempt in the same way as one that is ahead of the index.
const OBSERVER_ATTEMPTS: u32 = 6;

/// Whether another attempt may complete the report. A node can be busy, for example with the leader's periodic
/// comparison. A difference is always final, because a repair could hide it from the next attempt.
fn is_worth_retrying(report: &Report, attempts: u32) -> bool {
    let verdicts = || report.observers.iter().map(|observer| observer.verdict.as_ref());
    let has_difference = report.members.states.len() > 1
        || verdicts().any(|verdict| verdict.is_ok_and(|verdict| !verdict.is_equal));
    let awaits_member = report.members.missing.iter().any(|member| member.why.contains(BUSY));
    let awaits_observer = attempts < OBSERVER_ATTEMPTS
        && verdicts().any(|verdict| verdict.is_err_and(|missing| missing.may_retry));
    !has_difference && (awaits_member || awaits_observer)
}

/// Compares the states of the members, and of this observer. `hashing` is the timeout for hashing them.
pub(super) fn now(
    cli: &Context<'_>,
    observer: Option<SocketAddr>,
    hashing: Duration,
) -> Result<Comparison, Failure> {
    Ok(with_retries(cli, &survey(cli.group, cli.timeout), observer, &[], hashing)?.members)
}

/// `source` is an observer that takes part like a member. Each of `observers` gets a verdict of its own.
fn with_retries(
    cli: &Context<'_>,
    seen: &Survey,
    source: Option<SocketAddr>,
    observers: &[KnownObserver],
    hashing: Duration,
) -> Result<Report, Failure> {
    let (Some((leader, _)), Some(best)) = (seen.leader(), seen.best()) else {
        return Err(no_leader(seen));
    };
    let started = Instant::now();
    let mut attempts = 0;
    loop {
        let attempt = Instant::now();
        let timeouts = (cli.timeout, hashing);
        let result = match source {
            Some(source) => compare_observer(leader, &best.members, source, timeouts)
                .map(|members| Report { members, observers: Vec::new() }),
            None => compare(leader, &best.members, observers, "", timeouts, cli.keys.as_ref()),
        };
        let report = result.map_err(|error| {
            (NO_LEADER, format!("cannot get the commit index from the leader: {error}"))
        })?;
        attempts += 1;
        if !is_worth_retrying(&report, attempts) || started.elapsed() >= hashing {
            return Ok(report);
        }
        // The pause is random, so that two commands do not keep blocking each other.
        thread::sleep(attempt.elapsed().mul_f64(rand::random_range(0.5..2.0)));
    }
}

#[derive(Serialize)]
struct Output<'a> {
    #[serde(flatten)]
    members: &'a Comparison,
    observers: Vec<ObserverOutput<'a>>,
}

#[derive(Serialize)]
struct ObserverOutput<'a> {
    address: SocketAddr,
    /// `None` if it was not compared.
    equal: Option<bool>,
    why: Option<&'a str>,
}

impl<'a> ObserverOutput<'a> {
    fn of(ObserverResult { address, verdict }: &'a ObserverResult) -> Self {
        Self {
            address: *address,
            equal: verdict.as_ref().ok().map(|verdict| verdict.is_equal),
            why: verdict.as_ref().err().map(|missing| missing.why.as_str()),
        }
    }

    fn text(&self) -> String {
        let result = match self.equal {
            Some(true) => "equal".to_owned(),
            Some(false) => format!("DIFFERENT from the members\n    {REMEDY}"),
            None => format!("not compared: {}", self.why.unwrap_or_default()),
        };
        format!("observer {}: {result}\n", self.address)
    }
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, args: &CompareArgs) -> u8 {
    let seen = survey(cli.group, cli.timeout);
    let mut members = seen.group(cli.group).members;
    members.retain(|member| seen.error_at(member.admin).is_none());
    // `health` reports the others as missing.
    let mut connected = observers::list(&members, cli.timeout).known;
    connected.retain(KnownObserver::is_connected);
    let report = match with_retries(cli, &seen, None, &connected, args.time()) {
        Ok(report) => report,
        Err(failure) => return fail(failure),
    };
    let observers = report.observers.iter().map(ObserverOutput::of).collect();
    let output = Output { members: &report.members, observers };
    if args.json {
        let text = serde_json::to_string(&output).unwrap_or_else(|error| error.to_string());
        say(&format!("{text}\n"));
    } else {
        say(&report.members.text(cli.group.durability == Durability::Disk));
        say(&String::from_iter(output.observers.iter().map(ObserverOutput::text)));
    }
    let any_observer = |equal| output.observers.iter().any(|observer| observer.equal == equal);
    if report.members.is_finding() || any_observer(Some(false)) {
        REFUSED
    } else if report.members.missing.is_empty() && !any_observer(None) {
        0
    } else {
        SOME_SILENT
    }
}

#[cfg(test)]
mod tests {
    use hovercraft_engine::admin_client::compare::{NotCompared, fixtures};

    use super::*;

    #[test]
    fn a_busy_observer_causes_a_retry_unless_the_members_differ() {
        let report = |states| {
            let verdict = Err(NotCompared { why: BUSY.to_owned(), may_retry: true });
            let observer = ObserverResult { address: ([127, 0, 0, 1], 9_100).into(), verdict };
            Report { members: fixtures::compared(7, states, &[]), observers: vec![observer] }
        };
        assert!(is_worth_retrying(&report(&[&[1, 2, 3]]), 1));
        assert!(!is_worth_retrying(&report(&[&[1, 2, 3]]), OBSERVER_ATTEMPTS));
        assert!(!is_worth_retrying(&report(&[&[1, 2], &[3]]), 1));
    }
}
