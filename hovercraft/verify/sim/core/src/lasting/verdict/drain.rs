//! Runs the decisions of `hovercraft-ctl drain`, and checks both its approvals (V3) and its refusals (V4).

use core::time::Duration;

use hovercraft_health::drain::{Drain, Refusal, Step};
use hovercraft_health::facts::Facts;

use super::VERDICT;
use crate::checks::{Found, Violation, holds};
use crate::cluster::Cluster;
use crate::lasting::TIMEOUT;
use crate::run::LIVENESS;
use crate::steps::ms;
use crate::stops::has_quorum;
use crate::workload::Workload;

/// V4: so many needless refusals in a row are a violation. A lost packet or a slow sync can cause one.
const ATTEMPTS: u32 = 3;

/// How long the tool waits for a successor, and how often it asks.
const TRANSFER_MAX: Duration = TIMEOUT;
const TRANSFER_POLL: Duration = ms(50);

impl<W: Workload> Cluster<W> {
    /// Drains some node, and stops it if that is approved.
    pub(in crate::lasting) fn try_drain(&mut self) -> Found {
        let running = self.running_nodes();
        let lasting = self.lasting();
        let victim = lasting.random.one_of(&running);
        let client = Vec::from_iter(lasting.clients.last().copied());
        for attempt in 1.. {
            self.wait_for_service(&client, "lasting faults")?;
            let Err(refusal) = self.run_drain(victim)? else { break };
            self.tell_lasting(format!("drain refuses the stop of n{victim}: {refusal:?}"));
            if matches!(refusal, Refusal::NoSuchMember { .. }) || !self.can_core_spare(victim) {
                self.checks.coverage.note("drains_refused");
                return Ok(());
            }
            holds(VERDICT, attempt < ATTEMPTS, || {
                format!("drain keeps refusing a stop that the sound majority can bear: {refusal}")
            })?;
            self.run_watched(TIMEOUT)?;
        }
        self.checks.coverage.note("drains_approved");
        self.tell_lasting(format!("drain approves the stop of n{victim}, which stops"));
        self.crash(victim);
        self.wait_for_service(&client, "a stop that drain approved").map(drop).map_err(|found| {
            if found.rule == LIVENESS { Violation { rule: VERDICT, ..found } } else { found }
        })
    }

    /// Whether the repaired nodes other than the victim are a majority, and one of them leads.
    fn can_core_spare(&mut self, victim: u8) -> bool {
        let mut rest = self.lasting().core.clone();
        rest.retain(|&node| node != victim);
        self.leader().is_some_and(|leader| rest.contains(&leader))
            && has_quorum(self, |node| rest.contains(&node.id.number()))
    }

    /// Performs the steps of one `drain`.
    fn run_drain(&mut self, node: u8) -> Result<Result<(), Refusal>, Violation> {
        let mut drain = Drain::new(node);
        let mut step = drain.on_survey(&self.views());
        loop {
            step = match step {
                Step::Survey { after } => {
                    self.run_watched(after)?;
                    drain.on_survey(&self.views())
                }
                Step::Examine => drain.on_facts(&self.facts_with_probe()?),
                Step::Transfer { .. } => drain.on_transfer(self.transfer_from(node)?),
                Step::Approve(_) => return Ok(Ok(())),
                Step::Refuse(refusal) => return Ok(Err(refusal)),
                _ => unreachable!("{step:?} is unknown"),
            };
        }
    }

    fn transfer_from(&mut self, node: u8) -> Result<Result<(), String>, Violation> {
        let (own, end) = (self.own_time(node), self.now + TRANSFER_MAX);
        self.node_mut(node).replica.hand_leadership_over(own, None);
        self.node_mut(node).touched = true;
        while self.now < end {
            self.run_watched(TRANSFER_POLL)?;
            if self.views().leader().is_some_and(|(_, view)| view.node != node) {
                return Ok(Ok(()));
            }
        }
        Ok(Err("the leadership transfer timed out".to_owned()))
    }

    /// V3 and V4 in a sound cluster: a member may stop if and only if the others are a majority.
    pub(super) fn check_sound_drains(&self, facts: &Facts) -> Found {
        for node in self.running_nodes() {
            let mut drain = Drain::new(node);
            let step = match drain.on_survey(&facts.views) {
                Step::Examine => drain.on_facts(facts),
                Step::Refuse(Refusal::NoSuchMember { .. }) => continue,
                step => step,
            };
            let is_spare = has_quorum(self, |other| other.id.number() != node);
            holds(VERDICT, is_spare != matches!(step, Step::Refuse(_)), || {
                format!("in a sound cluster, the drain of n{node} gives {step:?}")
            })?;
        }
        Ok(())
    }
}
