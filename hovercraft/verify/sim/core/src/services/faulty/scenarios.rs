//! A script for each [`Rule`], because random runs need some of them only rarely. Node 1 has the correct state.

use super::checks::has_correct_state;
use super::{Bank, Case, Control, Defect, Rule, knobs, run_case};
use crate::checks::Found;
use crate::cluster::Cluster;
use crate::disk::DiskFault;
use crate::faults::Plan;
use crate::run::Outcome;
use crate::services::Services;
use crate::steps::ms;

pub(super) type Script = fn(&mut Cluster<Services>) -> Found;

/// Runs the scenario that needs this rule, with the rule or without it.
#[must_use]
pub fn run_scenario(rule: Rule, is_on: bool) -> Outcome {
    let skews = Case {
        defect: Defect::Skews,
        without: (!is_on).then_some(rule),
        onset: 60,
        visible_from: 60,
        strikes: [0, 60, 0, 0, 0],
        has_output_hash: true,
        survives_panics: false,
    };
    let swaps = Case { defect: Defect::Swaps, visible_from: 400, ..skews };
    let (case, script): (_, Script) = match rule {
        Rule::Comparisons => (skews, finish),
        Rule::OrderMatters => (Case { has_output_hash: false, visible_from: 0, ..swaps }, finish),
        Rule::Trials | Rule::FailureSticks => {
            (Case { defect: Defect::Unreadable, ..skews }, finish)
        }
        Rule::RoundTrip => (Case { defect: Defect::Lossy, ..skews }, finish),
        Rule::CopiesAbstain | Rule::DurableMark => (skews, copy_the_wrong_state),
        Rule::ExactConfirmation => (swaps, copy_the_wrong_state),
        Rule::KeepDisputed => (Case { strikes: [0, 60, 60, 0, 0], ..skews }, lag_in_a_dispute),
        Rule::KeepReordered => {
            (Case { strikes: [0, 60, 60, 0, 0], has_output_hash: false, ..swaps }, lag_in_a_dispute)
        }
        Rule::RepairsAreCopies => {
            (Case { strikes: [0, 60, 200, 0, 0], ..skews }, diverge_during_a_repair)
        }
        Rule::RestoredAbstain => (
            Case { defect: Defect::Incomplete, onset: 300, visible_from: 1_000, ..skews },
            restore_all,
        ),
    };
    let has_disks = matches!(rule, Rule::Trials | Rule::FailureSticks | Rule::DurableMark);
    run_case(case, &knobs(0, 3, has_disks), &Plan::default(), script)
}

fn control(cluster: &mut Cluster<Services>) -> &mut Control {
    cluster.workload.faulty.as_mut().expect("the service is faulty")
}

fn installs(cluster: &Cluster<Services>, node: u8) -> u64 {
    cluster.node(node).application.counters.snapshots_applied
}

/// Makes a node catch up from a snapshot. It prefers that of the other follower.
fn lag(cluster: &mut Cluster<Services>, node: u8, leader: u8) -> Found {
    cluster.transfer_to(leader)?;
    cluster.cut_off(&[node]);
    cluster.wait_for_entries(leader, 150)?;
    cluster.network.heal();
    cluster.wait_for("a snapshot", |it| installs(it, node) > 0)
}

/// Leaves time for comparisons, checkpoints and a repair.
fn finish(cluster: &mut Cluster<Services>) -> Found {
    let visible_from = cluster.control().case.visible_from;
    cluster.wait_for("the defect to show", |it| Bank::of(it.node(1)).writes > visible_from)?;
    cluster.run_for(ms(500))?;
    cluster.wait_for("the end of all repairs", |it| {
        it.nodes.iter().all(|node| !node.replica.repair_status().is_active)
    })?;
    cluster.finish_faulty()
}

fn copy_the_wrong_state(cluster: &mut Cluster<Services>) -> Found {
    lag(cluster, 3, 1)?;
    if cluster.knobs.disk.is_some() {
        cluster.wait_for_entries(3, 50)?;
        cluster.strike_disk(3, DiskFault::Restarts);
    }
    finish(cluster)
}

fn lag_in_a_dispute(cluster: &mut Cluster<Services>) -> Found {
    cluster.wait_for("an alarm", |it| it.control().planes[0].alarms.reported().next().is_some())?;
    lag(cluster, 1, 2)?;
    cluster.finish_faulty()
}

/// Node 3 helps to outvote node 2, and diverges before it supplies the snapshot.
fn diverge_during_a_repair(cluster: &mut Cluster<Services>) -> Found {
    cluster.transfer_to(1)?;
    control(cluster).repairs = false;
    cluster
        .wait_for("a verdict", |it| it.control().planes[1].alarms.repair_sources(2, 0).is_some())?;
    control(cluster).compares = false;
    cluster.wait_for("node 3 to diverge", |it| !Bank::of(it.node(3)).is_correct())?;
    control(cluster).repairs = true;
    cluster.wait_for("a repair", |it| installs(it, 2) > 0)?;
    control(cluster).compares = true;
    finish(cluster)
}

/// Only node 1 loads a snapshot that is still complete.
fn restore_all(cluster: &mut Cluster<Services>) -> Found {
    lag(cluster, 1, 2)?;
    cluster.wait_for("the onset", |it| has_correct_state(it.node(1)))?;
    lag(cluster, 2, 3)?;
    lag(cluster, 3, 1)?;
    cluster.wait_for("only node 1 to be correct", |it| {
        it.nodes.iter().map(has_correct_state).eq([true, false, false])
    })?;
    finish(cluster)
}
