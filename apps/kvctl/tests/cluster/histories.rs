//! Revisions, lease IDs and fencing tokens from before a restore or an empty restart.

use std::fs;
use std::time::Duration;

use kvctl::client::{Connection, Error, Lease, Lock, Watch};
use rustix::process::Signal;

use super::{PATIENCE, Site, put, wait_for};

const HOUR: Duration = Duration::from_secs(3_600);

#[test]
fn numbers_rise_across_restores_and_a_watch_cannot_continue_a_discarded_history() {
    let mut site = Site::start(3);
    let saved = put(&mut site.connect(), "key", b"saved", 0);
    let admin = site.cluster.groups[0].members[0].admin;
    wait_for("the write", || {
        (super::status(admin)["applied"].as_u64() >= Some(saved)).then_some(())
    });
    let backup = hovercraft_node::ctl::post(admin, "/snapshot", &[], PATIENCE).unwrap();
    fs::write(site.directory.join("backup"), backup).unwrap();
    let numbers = |connection: &mut Connection| {
        let lease = Lease::grant(connection, HOUR).unwrap();
        let token = Lock::new(connection, &lease, b"lock").unwrap().acquire(connection, PATIENCE);
        [lease.id(), token.unwrap().unwrap(), put(connection, "key", b"lost", 0)]
    };
    let mut before = numbers(&mut site.connect());
    for _ in 0..2 {
        site.restart("--restore\nbackup");
        let mut connection = site.connect();
        let after = numbers(&mut connection);
        assert!([before, after].concat().is_sorted_by(|a, b| a < b), "{before:?} {after:?}");
        let mut watch = |from| Watch::key(&mut connection, b"key", Some(from)).unwrap();
        assert!(matches!(watch(before[2] + 1).next(PATIENCE), Err(Error::Compacted { .. })));
        let mut whole = watch(saved);
        for revision in [saved, after[2]] {
            let event = whole.next(PATIENCE).unwrap().unwrap();
            assert!(matches!(event, kv::WatchEvent::Put(it) if it.mod_revision == revision));
        }
        before = after;
    }
}

/// The procedure in kv.md.
#[test]
fn a_backup_of_the_empty_store_makes_each_empty_restart_reject_old_numbers() {
    let mut site = Site::start(1);
    drop(site.connect());
    let admin = site.cluster.groups[0].members[0].admin;
    let backup = hovercraft_node::ctl::post(admin, "/snapshot", &[], PATIENCE).unwrap();
    fs::write(site.directory.join("empty"), backup).unwrap();
    let numbers = |connection: &mut Connection| {
        let lease = connection.lease(kv::Command::LeaseGrant { ttl_ms: 900_000 }).unwrap().id;
        (lease, (0..20).map(|_| put(connection, "key", b"", lease)).max().unwrap())
    };
    let mut before = numbers(&mut site.connect());
    for _ in 0..2 {
        site.restart("--restore\nempty");
        let mut connection = site.connect();
        let (after, (lease, revision)) = (numbers(&mut connection), before);
        assert!(after.0 > revision, "{before:?} {after:?}");
        let renewed = connection.lease(kv::Command::LeaseKeepAlive { lease });
        assert!(
            matches!(renewed, Err(Error::Failed(kv::CommandFailure::LeaseNotFound))),
            "{renewed:?}"
        );
        let mut watch = Watch::key(&mut connection, b"key", Some(revision)).unwrap();
        assert!(matches!(watch.next(PATIENCE), Err(Error::Compacted { .. })));
        before = after;
    }
}

#[test]
fn a_client_of_an_earlier_cluster_leaves_reused_lease_ids_alone() {
    // The short expiry makes renewals frequent.
    let mut site = Site::with_limits(1, r#"session_expiry: "10s""#);
    let (mut old, mut idle) = (site.connect(), site.connect());
    let [revoked, renewed] = [(); 2].map(|()| Lease::grant(&mut old, HOUR).unwrap());
    let mut keep_alive = site.kvctl("keep", &["lease", "keep-alive", &revoked.id().to_string()]);
    site.lines("keep", 1);
    keep_alive.signal(Signal::STOP);
    let revision = (0..100).map(|_| put(&mut old, "key", b"", 0)).max();

    site.restart("");
    // After half of the expiry, a client opens a new session without trying the old one.
    std::thread::sleep(Duration::from_secs(5));
    let mut new = site.connect();
    let mut grant = || new.lease(kv::Command::LeaseGrant { ttl_ms: 900_000 }).unwrap().id;
    let granted = [(); 9].map(|()| grant());
    assert!(matches!(revoked.revoke(&mut old), Err(Error::LeaseLost { .. })));
    granted.iter().for_each(|&lease| _ = put(&mut new, "key", b"", lease));
    assert!(matches!(Watch::key(&mut new, b"key", revision), Err(Error::FutureRevision { .. })));
    for connection in [&mut old, &mut idle] {
        Lease::grant(connection, HOUR).unwrap().revoke(connection).unwrap();
    }
    keep_alive.signal(Signal::CONT);
    assert_eq!(keep_alive.end(), Some(1));
    assert!(!site.lines("keep", 2).concat().contains("TTL(900s)"));
    wait_for("the loss of the lease", || renewed.remaining().err());
}
