//! The workload that tests the protocol: all kinds of clients on the service `Kv`, judged by the history checker.

use history_checker::Truth;
use hovercraft::replica::Mode;
use hovercraft_sim_core::workload::{self, Asker, Depth, KeyValue, Workload};
use kv::{Kv, Request};
use r2p2::client::Mode as ClientMode;
use raft_core::ids::NodeId;

use crate::checks::Violation;
use crate::cluster::Cluster;
use crate::history;
use crate::random::Random;

/// See the module.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Keys;

pub(crate) fn encoded(request: &Request<'_>) -> workload::Request {
    let mut body = Vec::new();
    request.encode(&mut body).expect("short keys");
    match request {
        Request::Get { .. } | Request::Scan { .. } => workload::Request::read(body),
        _ => workload::Request::write(body),
    }
}

impl Workload for Keys {
    type Service = Kv;
    type Local = ();

    const BATCH_MAX: u64 = 64;

    fn depth(&self) -> Depth {
        Depth::Damage
    }

    fn service(&self, _: NodeId) -> Kv {
        Kv::default()
    }

    fn request(
        &mut self,
        Asker { habits, name, count, .. }: Asker<'_>,
        random: &mut Random,
    ) -> workload::Request {
        let key = format!("k{}", random.below(habits.keys));
        let key = key.as_bytes();
        let value = format!("{name}.{count}").into_bytes();
        let read = random.chance(habits.reads);
        let by = i64::try_from(count).unwrap_or(1);
        let plain = habits.mode == ClientMode::Plain;
        let long = vec![b'v'; habits.long_value];
        let request = match random.below(10) {
            0 if read && !plain => Request::Scan { from: b"", limit: 5 },
            _ if read => Request::Get { key },
            _ if !long.is_empty() && random.chance(5) => {
                Request::Put { key: b"long", value: &[&value[..], &long[..]].concat() }
            }
            // Another life of a plain client may say the same under the same id: then nobody could tell the two apart.
            0 if !plain => Request::Delete { key },
            0..=3 if !habits.short_answers => {
                Request::Append { key, suffix: &value[..value.len().min(16)] }
            }
            4..=6 => Request::Increment { key: b"count", by },
            // Some take a buffer, others stand in the body itself.
            7 => Request::Put { key, value: &[&value[..], &[b'.'; 24]].concat() },
            _ => Request::Put { key, value: &value },
        };
        encoded(&request)
    }

    fn probe(&mut self, text: &str, _: &mut Random) -> workload::Request {
        Self::put(b"probe", text.as_bytes())
    }

    fn judge(cluster: &mut Cluster, has_ended: bool) -> Result<bool, Violation> {
        // What was answered may stand committed in a log, and nobody can say so: there is no history to judge.
        if !has_ended {
            return Ok(true);
        }
        let verdict = history::verdict(cluster);
        cluster.checks.coverage.add("black_box_checked", cluster.knobs.black_box.into());
        // Without a log there is the search alone, which may give up. If nobody was answered, nothing was promised.
        let may_be_undecided = cluster.knobs.mode == Mode::Unreplicated || verdict.answered == 0;
        let undecided = verdict.linearizable == Truth::Undecided;
        let right = verdict.linearizable == Truth::True || (undecided && may_be_undecided);
        if right && (verdict.acknowledged_lost, verdict.executed_twice) == (0, 0) {
            return Ok(!undecided);
        }
        let texts = verdict.violations.iter().map(|violation| {
            let evidence = violation.operations.iter().map(|shown| format!("{shown:?}"));
            let evidence: Vec<_> = evidence.collect();
            format!("{:?}: {}; {}", violation.kind, violation.text, evidence.join("; "))
        });
        let texts: Vec<_> = texts.chain(verdict.undecided_because.clone()).collect();
        Err(Violation::new("history", texts.join("\n    ")))
    }
}

impl KeyValue for Keys {
    fn put(key: &[u8], value: &[u8]) -> workload::Request {
        encoded(&Request::Put { key, value })
    }

    fn scan() -> workload::Request {
        encoded(&Request::FULL_SCAN)
    }
}
