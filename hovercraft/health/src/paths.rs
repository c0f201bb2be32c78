//! Tests the paths between followers, which carry no packets until the leader fails (design HC27d).
//!
//! A driver sends `GET /paths` to each of [`PathTest::followers`]. That node then sends a UDP probe to the other voters,
//! and reports the echoes of its earlier probes. The driver passes the responses to [`PathTest::on_round`], and repeats
//! this after the pause that it gets.
//!
//! Invariants:
//! - T1. One echo shows that a path works in both directions. Only one of its ends therefore needs the route.
//! - T2. A round speaks against a path only if both ends were handling packets, as the leader's echoes show. A paused or
//!   overloaded node thus leaves its paths untested, and causes no finding.

use core::ops::ControlFlow;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::facts::{Facts, MemberFacts};
use crate::probe::{PAUSE_MAX, PAUSE_MIN};

/// A path is cut if so many rounds speak against it, and an election timeout has passed.
const MISSES: u32 = 10;

/// The IDs of the two ends of a path, the lower one first.
pub type Ends = [u8; 2];

/// The response to `GET /paths`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Echoes {
    /// How many probes each other voter has echoed.
    pub echoes: BTreeMap<u8, u32>,
}

/// What a follower has said in one round.
#[derive(Clone, Debug)]
pub enum Response {
    Echoes(Echoes),
    /// Its release lacks the route, but its network thread has just replied. It echoes the probes of others.
    EarlierRelease,
    Failed,
}

/// The paths between counted followers that are not known to work.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Paths {
    pub cut: Vec<Ends>,
    pub untested: Vec<Ends>,
}

impl Paths {
    pub(crate) fn is_cut(&self, one: u8, other: u8) -> bool {
        self.cut.contains(&[one.min(other), one.max(other)])
    }
}

/// Lists paths: `nodes 2 and 3, and between nodes 2 and 4`.
pub(crate) fn describe(paths: &[Ends]) -> String {
    let paths = paths.iter().map(|[one, other]| format!("nodes {one} and {other}"));
    Vec::from_iter(paths).join(", and between ")
}

/// A test in progress. It takes two rounds if all paths work.
#[derive(Debug)]
pub struct PathTest {
    leader: u8,
    admins: BTreeMap<u8, SocketAddr>,
    /// The paths without a result, each with the number of rounds that speak against it.
    pending: BTreeMap<Ends, u32>,
    /// Each follower's previous response.
    previous: BTreeMap<u8, Echoes>,
    result: Paths,
    election_max: Duration,
    limit: Duration,
    pause: Duration,
}

impl PathTest {
    /// `None` unless at least two followers have stored the probe.
    pub fn new(facts: &Facts, timeout: Duration) -> Option<Self> {
        let report = facts.probe.as_ref()?.committed()?;
        let is_follower =
            |member: &&MemberFacts| member.id != report.node && report.counts(member.id);
        let followers = Vec::from_iter(facts.members.iter().filter(is_follower));
        let mut pending = BTreeMap::new();
        let mut result = Paths::default();
        for one in &followers {
            for other in followers.iter().filter(|other| other.id > one.id) {
                // A member that has given no status would cost another timeout.
                if one.status.is_ok() && other.status.is_ok() {
                    pending.insert([one.id, other.id], 0);
                } else {
                    result.untested.push([one.id, other.id]);
                }
            }
        }
        let election_max = facts.file.election_max;
        (followers.len() > 1).then(|| Self {
            leader: report.node,
            admins: followers.iter().map(|member| (member.id, member.admin)).collect(),
            pending,
            previous: BTreeMap::new(),
            result,
            election_max,
            limit: timeout.max(election_max).saturating_mul(2),
            pause: PAUSE_MIN,
        })
    }

    /// The IDs and admin addresses of the followers to ask in the next round.
    pub fn followers(&self) -> Vec<(u8, SocketAddr)> {
        let is_needed = |id: &u8| self.pending.keys().any(|ends| ends.contains(id));
        self.admins
            .iter()
            .map(|(&id, &admin)| (id, admin))
            .filter(|(id, _)| is_needed(id))
            .collect()
    }

    /// Takes the responses of a round that began `elapsed` after the first one. Returns the result, or else the pause
    /// before the next round.
    pub fn on_round(
        &mut self,
        elapsed: Duration,
        responses: &BTreeMap<u8, Response>,
    ) -> ControlFlow<Paths, Duration> {
        let mut active = BTreeSet::new();
        for (&id, response) in responses {
            match response {
                Response::Echoes(echoes) => {
                    let reached = self.newly_echoed(id, echoes);
                    for &other in &reached {
                        self.pending.remove(&[id.min(other), id.max(other)]); // T1
                    }
                    active.extend(reached.contains(&self.leader).then_some(id));
                }
                Response::EarlierRelease => _ = active.insert(id),
                Response::Failed => {}
            }
        }
        self.pending.retain(|&ends, misses| {
            *misses += u32::from(ends.iter().all(|id| active.contains(id))); // T2
            let is_testable = match ends.map(|id| responses.get(&id)) {
                [Some(Response::Failed), _] | [_, Some(Response::Failed)] => false,
                [Some(Response::Echoes(report)), _] if report.echoes.contains_key(&ends[1]) => true,
                [_, Some(Response::Echoes(report))] => report.echoes.contains_key(&ends[0]),
                _ => false,
            };
            if is_testable && *misses >= MISSES && elapsed >= self.election_max {
                self.result.cut.push(ends);
            } else if !is_testable || elapsed >= self.limit {
                self.result.untested.push(ends);
            } else {
                return true;
            }
            false
        });
        if self.pending.is_empty() {
            self.result.cut.sort_unstable();
            self.result.untested.sort_unstable();
            return ControlFlow::Break(self.result.clone());
        }
        let pause = self.pause;
        self.pause = PAUSE_MAX.min(2 * pause);
        ControlFlow::Continue(pause)
    }

    /// The voters that have echoed a probe of this follower since its previous response.
    fn newly_echoed(&mut self, id: u8, current: &Echoes) -> Vec<u8> {
        let Some(previous) = self.previous.insert(id, current.clone()) else { return Vec::new() };
        let has_grown = |(voter, count): &(&u8, &u32)| {
            previous.echoes.get(voter).is_some_and(|before| before < count)
        };
        current.echoes.iter().filter(has_grown).map(|(&voter, _)| voter).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ALL, cluster, probed, stop};

    const TIMEOUT: Duration = Duration::from_secs(2);

    /// The response of a follower that gets echoes from these voters.
    fn hears(voters: &'static [u8]) -> impl Fn(u32) -> Response {
        move |round| {
            let count = |id| (id, if voters.contains(&id) { 7 + round } else { 7 });
            Response::Echoes(Echoes { echoes: ALL.map(count).into() })
        }
    }

    /// The result for followers 2 and 3, and the number of rounds of 50 ms.
    fn run(second: impl Fn(u32) -> Response, third: impl Fn(u32) -> Response) -> (Paths, u32) {
        let mut test = PathTest::new(&probed(cluster(), &ALL), TIMEOUT).unwrap();
        let result = (0..).find_map(|round| {
            let responses = BTreeMap::from([(2, second(round)), (3, third(round))]);
            let paths =
                test.on_round(Duration::from_millis(50) * round, &responses).break_value()?;
            Some((paths, round + 1))
        });
        result.unwrap()
    }

    #[test]
    fn t1_one_end_shows_whether_a_path_works() {
        let cut = Paths { cut: vec![[2, 3]], untested: Vec::new() };
        assert_eq!(run(hears(&[1, 3]), hears(&[1, 2])), (Paths::default(), 2));
        assert_eq!(run(|_| Response::EarlierRelease, hears(&[1, 2])), (Paths::default(), 2));
        assert_eq!(run(hears(&[1]), hears(&[1])), (cut.clone(), 11));
        assert_eq!(run(hears(&[1]), |_| Response::EarlierRelease), (cut, 11));
    }

    #[test]
    fn t2_a_path_without_evidence_is_untested() {
        let untested = Paths { cut: Vec::new(), untested: vec![[2, 3]] };
        assert_eq!(run(hears(&[1]), hears(&[])), (untested.clone(), 81), "an overloaded node");
        assert_eq!(run(hears(&[1]), |_| Response::Failed), (untested.clone(), 1));
        let earlier = |_| Response::EarlierRelease;
        assert_eq!(run(earlier, earlier), (untested.clone(), 1));

        let mut facts = probed(cluster(), &ALL);
        stop(&mut facts, 3);
        let mut test = PathTest::new(&facts, TIMEOUT).unwrap();
        assert_eq!(test.followers(), []);
        assert_eq!(test.on_round(Duration::ZERO, &BTreeMap::new()), ControlFlow::Break(untested));
        assert!(PathTest::new(&probed(cluster(), &[1, 2]), TIMEOUT).is_none());
    }
}
