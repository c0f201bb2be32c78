//! What is measured by `cargo xtask load`, and what has to come of it.

use core::time::Duration;
use std::thread;

use hovercraft::middlebox::Routing;
use hovercraft::replica::Mode;
use serde::Serialize;

use super::{Load, Results, Span, run};

/// One load and what came of it.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// What is different about it.
    pub name: &'static str,
    /// The run as one.
    pub whole: Span,
    /// In parts.
    pub parts: Vec<Span>,
}

/// Loads that are compared, and the verdict.
#[derive(Clone, Debug, Serialize)]
pub struct Study {
    /// What it shows.
    pub name: &'static str,
    /// The loads.
    pub rows: Vec<Row>,
    /// What has to hold, in words.
    pub bound: String,
    /// Whether it does.
    pub holds: bool,
}

const MODE: Mode = Mode::Hovercraft;

/// Requests that two of three nodes serve in a second: each executes all writes, a quarter, and half of the reads, for 10 µs each.
const CAPACITY_OF_TWO: u32 = 160_000;

/// All of them, side by side; packets are lost for a minute.
#[must_use]
pub fn all(seed: u64) -> Vec<Study> {
    all_losing_for(seed, Duration::from_secs(60))
}

/// [`all`], with packets lost for so long.
///
/// # Panics
///
/// When one does.
#[must_use]
pub fn all_losing_for(seed: u64, lossy: Duration) -> Vec<Study> {
    let studies = [leader_dies, routing, losses];
    thread::scope(|scope| {
        let running = studies.map(|study| scope.spawn(move || study(seed, lossy)));
        running.map(|one| one.join().expect("a study that ends")).into()
    })
}

/// Figure 12 of the paper.
fn leader_dies(seed: u64, _: Duration) -> Study {
    let load = Load {
        mode: MODE,
        nodes: 3,
        rate: 165_000,
        reads: 75,
        limit: 1_000,
        routing: (Routing::Jbsq, 8),
        feedback_lost: 0,
        requests_lost: 0,
        length: Duration::from_secs(4),
        leader_dies: Some(Duration::from_secs(1)),
        seed,
    };
    let row = Row::new("limit 1,000", &run(&load));
    // Little's law: who is let in finds at most the limit before it.
    let bound_us = u64::from(load.limit) * 1_200_000 / u64::from(CAPACITY_OF_TWO);
    Study {
        name: "165,000 requests/s to three nodes. The leader dies after 1 s, and two nodes can serve 160,000",
        bound: format!("p99 of admitted requests at most {bound_us} us: limit / capacity + 20 %"),
        holds: row.whole.p99_us <= bound_us,
        rows: vec![row],
    }
}

/// Who serves what any server may.
fn routing(seed: u64, _: Duration) -> Study {
    let load = |routing| Load {
        routing,
        rate: 240_000,
        length: Duration::from_secs(1),
        ..unordered(seed)
    };
    let rows = [
        ("jbsq, 8 slots", (Routing::Jbsq, 8)),
        ("jbsq, 4 slots", (Routing::Jbsq, 4)),
        ("jbsq, 2 slots", (Routing::Jbsq, 2)),
        ("random", (Routing::Random, 0)),
        ("rotation", (Routing::Rotation, 0)),
    ];
    let rows = rows.map(|(name, routing)| Row::new(name, &run(&load(routing))));
    let holds = rows[1..].iter().all(|other| rows[0].whole.p99_us < other.whole.p99_us);
    Study {
        name: "240,000 requests/s to three servers without a log, which can serve 300,000",
        bound: "p99 by jbsq below all others".to_owned(),
        holds,
        rows: rows.into(),
    }
}

/// A lost word must cost no slot, nor a lost request.
fn losses(seed: u64, length: Duration) -> Study {
    let load = |feedback_lost, requests_lost| Load {
        feedback_lost,
        requests_lost,
        rate: 20_000,
        length,
        ..unordered(seed)
    };
    let rows = [("no loss", 0, 0), ("1 % of feedback", 1, 0), ("and of requests", 1, 1)];
    let rows = rows.map(|(name, words, requests)| Row::new(name, &run(&load(words, requests))));
    let bound_us = 2 * rows[0].whole.p99_us;
    let parts = rows.iter().flat_map(|row| &row.parts);
    Study {
        name: "20,000 requests/s with two slots, while the servers' feedback or the requests are lost",
        bound: format!("p99 at most {bound_us} us in each three seconds: twice that without loss"),
        holds: parts.into_iter().all(|part| part.p99_us <= bound_us),
        rows: rows.into(),
    }
}

fn unordered(seed: u64) -> Load {
    Load {
        mode: Mode::Unreplicated,
        nodes: 3,
        rate: 0,
        reads: 0,
        limit: 1_000,
        routing: (Routing::Jbsq, 2),
        feedback_lost: 0,
        requests_lost: 0,
        length: Duration::ZERO,
        leader_dies: None,
        seed,
    }
}

impl Row {
    fn new(name: &'static str, results: &Results) -> Self {
        Self { name, whole: results.whole(), parts: results.parts().collect() }
    }
}
