//! A ReadIndex read of a state machine sees the timers that were due when it began (design HC28c).

use hovercraft_sim::disk::DiskFault;
use hovercraft_sim::store::simulation;
use hovercraft_sim_core::cluster::Cluster;
use hovercraft_sim_core::services::Services;
use hovercraft_sim_core::workload::Request;
use kv::{Command, CommandResponse};

use super::*;

/// The ID of the lease that the reply to this command describes, if it describes one.
fn lease_of(cluster: &mut Cluster<Services>, command: Command<'_>) -> Option<u64> {
    let mut body = Vec::new();
    command.encode(&mut body).unwrap();
    let answered = cluster.clients[0].answered();
    let request = if command.is_read() { Request::read(body) } else { Request::write(body) };
    cluster.clients[0].submit(cluster.now, request);
    cluster.wait_for_client(0).unwrap();
    assert_eq!(cluster.clients[0].answered(), answered + 1);
    match CommandResponse::parse(&cluster.clients[0].history.last().unwrap().reply).unwrap() {
        CommandResponse::Lease(status) => Some(status.id),
        _ => None,
    }
}

#[test]
fn a_lease_is_not_read_after_its_deadline_although_its_tick_waits_for_the_disks() {
    let mut knobs = Knobs::usual(1, 3, Mode::Hovercraft);
    knobs.disk = Some(DiskKnobs { latency: Duration::from_micros(100), snapshot_after: 2 << 20 });
    let cluster = &mut simulation().cluster(knobs);
    cluster.settle().unwrap();
    cluster.add_read_index_client(Habits::USUAL);
    cluster.clients[0].stopping = true;
    // The reads go to each node in turn.
    for round in 1..=3 {
        let lease = lease_of(cluster, Command::LeaseGrant { ttl_ms: 50 }).unwrap();
        let read = Command::LeaseTtl { lease, keys_from: None };
        assert_eq!(lease_of(cluster, read), Some(lease));
        assert!(cluster.clients[0].read_index_counters().unwrap().answered >= round);
        (1..=3).for_each(|node| cluster.strike_disk(node, DiskFault::Stalls(ms(65))));
        cluster.run_for(ms(55)).unwrap();
        assert_eq!(lease_of(cluster, read), None);
    }
}
