//! Revisions, lease IDs and fencing tokens from before a restore or an empty restart.

use core::assert_matches;

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

/// Saves the state of node 1 in the file `backup`.
fn save(site: &TestCluster) {
    let backup = hovercraft_node::ctl::post(site.admin(1), "/snapshot", &[], PATIENCE).unwrap();
    fs::write(site.path("backup"), backup).unwrap();
}

fn restart(site: &TestCluster, arguments: &str) {
    site.kill_all();
    site.start_all_with(arguments);
}

#[test]
fn numbers_rise_across_restores_and_a_watch_cannot_continue_a_discarded_history() {
    let site = nodes(3).start();
    let saved = put(&mut connect(&site), "key", b"saved", 0);
    site.wait_for_report(1, |it| it.applied >= saved);
    save(&site);
    let numbers = |connection: &mut Connection| {
        let lease = Lease::grant(connection, HOUR).unwrap();
        let token = Lock::new(connection, &lease, b"lock").unwrap().acquire(connection, PATIENCE);
        [lease.id(), token.unwrap().unwrap(), put(connection, "key", b"lost", 0)]
    };
    let mut before = numbers(&mut connect(&site));
    for _ in 0..2 {
        restart(&site, "--restore backup");
        let mut connection = connect(&site);
        let after = numbers(&mut connection);
        assert!([before, after].concat().is_sorted_by(|a, b| a < b), "{before:?} {after:?}");
        let mut watch = |from| Watch::key(&mut connection, b"key", Some(from)).unwrap();
        assert_matches!(watch(before[2] + 1).next(PATIENCE), Err(Error::Compacted { .. }));
        let mut since_backup = watch(saved + 1);
        let event = since_backup.next(PATIENCE).unwrap().unwrap();
        assert_matches!(event, WatchEvent::Put(entry) if entry.mod_revision == after[2]);
        before = after;
    }
}

#[test]
fn numbers_rise_across_empty_restarts_and_old_ones_are_rejected() {
    let site = nodes(3).start();
    let numbers = |connection: &mut Connection| {
        let lease = connection.lease(kv::Command::LeaseGrant { ttl_ms: 900_000 }).unwrap().id;
        let holder = Lease::grant(connection, HOUR).unwrap();
        let token = Lock::new(connection, &holder, b"lock").unwrap().acquire(connection, PATIENCE);
        [lease, token.unwrap().unwrap(), put(connection, "key", b"", lease)]
    };
    let mut before = numbers(&mut connect(&site));
    for _ in 0..2 {
        restart(&site, "");
        let mut connection = connect(&site);
        let after = numbers(&mut connection);
        assert!([before, after].concat().is_sorted_by(|a, b| a < b), "{before:?} {after:?}");
        let [lease, _, revision] = before;
        let renewed = connection.lease(kv::Command::LeaseKeepAlive { lease });
        assert!(
            matches!(renewed, Err(Error::Failed(kv::CommandFailure::LeaseNotFound))),
            "{renewed:?}"
        );
        let mut watch = Watch::key(&mut connection, b"key", Some(revision)).unwrap();
        assert_matches!(watch.next(PATIENCE), Err(Error::Compacted { .. }));
        before = after;
    }
}

#[test]
fn a_client_of_an_earlier_cluster_leaves_the_new_leases_alone() {
    // The short expiry makes renewals frequent.
    let site = nodes(1).config(r#"limits: (session_expiry: "10s")"#).start();
    let (mut old, mut idle) = (connect(&site), connect(&site));
    let [revoked, renewed] = [(); 2].map(|()| Lease::grant(&mut old, HOUR).unwrap());
    let mut keep_alive =
        site.spawn("keep", &mut kvctl(&site, &format!("lease keep-alive {}", revoked.id())));
    lines(&site, "keep", 1);
    keep_alive.signal(Signal::STOP);
    let revision = (0..100).map(|_| put(&mut old, "key", b"", 0)).max();

    restart(&site, "");
    // After half of the expiry, a client opens a new session without trying the old one.
    thread::sleep(Duration::from_secs(5));
    let mut new = connect(&site);
    let mut grant = || new.lease(kv::Command::LeaseGrant { ttl_ms: 900_000 }).unwrap().id;
    let granted = [(); 9].map(|()| grant());
    assert_matches!(revoked.revoke(&mut old), Err(Error::LeaseLost { .. }));
    granted.iter().for_each(|&lease| _ = put(&mut new, "key", b"", lease));
    let future = revision.map(|revision| 2 * revision);
    assert_matches!(Watch::key(&mut new, b"key", future), Err(Error::FutureRevision { .. }));
    for connection in [&mut old, &mut idle] {
        Lease::grant(connection, HOUR).unwrap().revoke(connection).unwrap();
    }
    keep_alive.signal(Signal::CONT);
    assert_eq!(keep_alive.exit_code(), Some(1));
    assert!(!lines(&site, "keep", 2).concat().contains("TTL(900s)"));
    wait_for("the loss of the lease", || renewed.remaining().err());
}

#[test]
fn a_restore_that_keeps_a_lease_but_not_its_lock_ends_the_lease() {
    let site = nodes(1).start();
    let mut connection = connect(&site);
    let lease = Lease::grant(&mut connection, HOUR).unwrap();
    save(&site);
    put(&mut connection, "key", b"discarded", 0);
    let mut lock = Lock::new(&connection, &lease, b"lock").unwrap();
    lock.acquire(&mut connection, PATIENCE).unwrap().unwrap();
    site.ctl("snapshot restore backup --yes --skip-save").succeeds();
    let error = wait_for("the end of the listener", || lock.poll(PATIENCE).err());
    assert!(matches!(error, Error::LeaseLost { .. }) && lease.remaining().is_err(), "{error}");
}

#[test]
fn a_backup_has_no_deleted_value_and_its_history_is_compacted() {
    let site = nodes(3).on_disk().start();
    let mut connection = connect(&site);
    let first = put(&mut connection, "key", b"overwritten secret", 0);
    put(&mut connection, "key", b"current value", 0);
    put(&mut connection, "deleted", b"deleted secret", 0);
    // The stored reply has the value too.
    let take = [Op::Get { key: b"deleted" }, Op::Delete { key: b"deleted" }];
    let last = connection.txn(Txn::new(&[], &take, &[])).unwrap().revision;
    let saved = site.ctl("snapshot save backup --json").succeeds().json();
    assert!(saved["restores"] == true && saved["states_equal"] != false, "{saved}");
    let backup = String::from_utf8_lossy(&fs::read(site.path("backup")).unwrap()).into_owned();
    assert!(backup.contains("current value") && !backup.contains("secret"));
    let mut running = Watch::key(&mut connection, b"key", Some(first)).unwrap();
    assert_matches!(running.next(PATIENCE), Ok(Some(_)), "the cluster keeps its history");

    let check = || {
        assert_eq!(run(&mut kvctl(&site, "scan")).succeeds().text(), "key\tcurrent value\n");
        let mut connection = connect(&site);
        let revision = put(&mut connection, "new", b"", 0);
        (1..=3).for_each(|id| _ = site.wait_for_report(id, |report| report.applied >= revision));
        let mut watch = |from| Watch::prefix(&mut connection, b"", Some(from)).unwrap();
        assert_matches!(watch(last).next(PATIENCE), Err(Error::Compacted { .. }));
        let mut since_backup = watch(last + 1);
        let event = since_backup.next(PATIENCE).unwrap().unwrap();
        assert_matches!(event, WatchEvent::Put(entry) if entry.mod_revision == revision);
    };
    site.ctl("snapshot restore backup --yes --skip-save").succeeds();
    check();
    site.kill_all();
    (1..=3).for_each(|id| fs::remove_dir_all(site.path(format!("data/{id}"))).unwrap());
    site.start_all_with("--restore backup");
    check();
}
