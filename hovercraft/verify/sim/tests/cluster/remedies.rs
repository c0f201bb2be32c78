//! The remedies of `health` keep the acknowledged writes, and the simulator notices one that does not (design HC27).

use dataplane::sim::Weather;
use hovercraft::replica::Mode;
use hovercraft_health::check::Check;
use hovercraft_health::diagnosis::Health;
use hovercraft_health::remedy::Remedy;
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::disk::DiskFault;
use hovercraft_sim::knobs::Knobs;

use super::power::{judge, with_disks};
use super::{ms, pass};

/// A cluster in memory mode that has served for a while. Returns it with its two followers.
fn in_memory() -> (Cluster, [u8; 2]) {
    let mut cluster = Cluster::new(Knobs::usual(1, 3, Mode::Hovercraft), Weather::CALM);
    let leader = cluster.settle().unwrap();
    cluster.add_client(Habits { pause: ms(1), ..Habits::USUAL });
    pass(&mut cluster, 300);
    (cluster, [leader % 3 + 1, (leader + 1) % 3 + 1])
}

/// Lets a node's service hang until `health` reports that.
fn hang(cluster: &mut Cluster, node: u8) -> Health {
    cluster.node_mut(node).application_paused_until = cluster.now + ms(60_000);
    pass(cluster, 1_100);
    cluster.health().unwrap()
}

fn remedy(health: &mut Health, node: u8) -> &mut Remedy {
    &mut health.members[usize::from(node - 1)].findings[0].remedy
}

fn assert_recovers(mut cluster: Cluster, health: &Health) {
    cluster.follow_remedies(health).unwrap();
    pass(&mut cluster, 1_500);
    let after = cluster.health().unwrap();
    assert!(after.healthy, "{after:?}");
    judge(cluster, "after the remedy");
}

#[test]
fn a_hung_service_is_restarted_while_the_others_serve() {
    let (mut cluster, [hung, _]) = in_memory();
    let mut health = hang(&mut cluster, hung);
    assert_eq!(*remedy(&mut health, hung), Remedy::Restart(Check::ApplicationThread));
    assert_recovers(cluster, &health);
}

#[test]
fn a_restart_of_a_node_that_the_majority_needs_is_a_violation() {
    let (mut cluster, [hung, down]) = in_memory();
    cluster.crash(down);
    let mut health = hang(&mut cluster, hung);
    assert_eq!(*remedy(&mut health, hung), Remedy::KeepRunning(Some(Check::Quorum)));
    cluster.follow_remedies(&health).unwrap();

    *remedy(&mut health, hung) = Remedy::Restart(Check::ApplicationThread);
    let violation = cluster.follow_remedies(&health).unwrap_err();
    assert!(violation.text.contains("leaves no majority"), "{violation}");
}

#[test]
fn a_directory_of_a_replaced_incarnation_is_emptied() {
    let mut cluster = with_disks(1, 3, Mode::Hovercraft, 2_000);
    pass(&mut cluster, 300);
    let node = cluster.leader().unwrap() % 3 + 1;
    // The node runs for a while without its volume.
    cluster.crash(node);
    let volume = cluster.node(node).disk.as_ref().unwrap().copy();
    cluster.restart(node);
    cluster.strike_disk(node, DiskFault::Wiped);
    pass(&mut cluster, 1_500);
    cluster.crash(node);
    cluster.node_mut(node).disk = Some(volume);
    cluster.restart(node);
    pass(&mut cluster, 300);
    let mut health = cluster.health().unwrap();
    assert_eq!(*remedy(&mut health, node), Remedy::EmptyDirectory);
    assert_recovers(cluster, &health);
}
