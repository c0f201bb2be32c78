//! Limited waits for locks, the progress of watches, compaction, and the asynchronous client.

use core::assert_matches;
use std::task::{Context, Waker};

use futures_executor::block_on;
use hovercraft_client::{Client, ListenError};
use kv::{Command, CommandResponse, Op, Txn, WatchEvent};
use kvctl::client::{AsyncConnection, Connection, Error, Lease, Lock, Watch};
use serde_json::Value;

use super::{PATIENCE, connect, kvctl, lines, nodes, put, run, wait_for};

fn holder(connection: &mut Connection) -> Option<u64> {
    match connection.call(Command::LockHolder { name: b"lock" }).unwrap() {
        CommandResponse::Holder { lease, .. } => Some(lease),
        _ => None,
    }
}

#[test]
fn a_lock_can_be_tried_and_shows_its_holder() {
    let site = nodes(1).start();
    let mut connection = connect(&site);
    let leases = [(); 2].map(|()| Lease::grant(&mut connection, PATIENCE).unwrap());
    let [mut first, mut second] =
        leases.each_ref().map(|lease| Lock::new(&connection, lease, b"lock").unwrap());
    let token = first.try_acquire(&mut connection).unwrap().unwrap();
    assert_eq!(second.try_acquire(&mut connection).unwrap(), None);
    let run = |line: &str| {
        let output = run(&mut kvctl(&site, line));
        (output.code.unwrap(), output.text().trim_end().to_owned())
    };
    let held = format!("held by lease {} with token {token}", leases[0].id());
    assert_eq!(run("lock lock --holder"), (0, held));
    for wait in ["0", "50ms"] {
        let (status, text) = run(&format!("lock lock --wait {wait} -- echo ran"));
        assert!(status == 1 && text.contains("not acquired"), "{text}");
    }
    first.release(&mut connection).unwrap();
    assert_eq!(
        run("lock lock --holder"),
        (1, "kvctl: the lock is free".to_owned()),
        "none stayed in the queue"
    );
    assert_eq!(run("lock lock --wait 0 -- echo ran"), (0, "ran".to_owned()));
}

#[test]
fn a_watch_marks_the_end_of_a_transaction_and_reports_progress() {
    let site = nodes(1).start();
    let mut connection = connect(&site);
    let puts = [b"k/1", b"k/2", b"x/3"].map(|key| Op::Put { key, value: b"", lease: 0 });
    let first = connection.txn(Txn::new(&[], &puts, &[])).unwrap().revision;
    let other = put(&mut connection, "other", b"", 0);
    let line = format!("watch k/ --prefix --rev {first} --progress-notify -w json");
    let mut watch = site.spawn("watch", &mut kvctl(&site, &line));
    let lines = || -> Vec<Value> {
        lines(&site, "watch", 3).iter().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    assert_eq!([0, 1].map(|at| lines()[at]["is_last"].as_bool()), [Some(false), Some(true)]);
    wait_for("progress", || {
        lines()
            .pop()
            .filter(|it| it["type"] == "progress" && it["revision"].as_u64() >= Some(other))
    });

    assert_eq!(run(&mut kvctl(&site, "compact")).code, Some(0));
    let mut late = Watch::key(&mut connection, b"other", Some(other)).unwrap();
    assert_matches!(late.next(PATIENCE), Err(Error::Compacted { .. }));
    put(&mut connection, "k/4", b"", 0);
    wait_for("the change", || lines().into_iter().find(|it| it["key"] == "k/4"));
    assert!(!watch.has_exited());
}

#[test]
fn watches_and_locks_refuse_the_admin_port_of_another_cluster() {
    let (own, other) = (nodes(1).start(), nodes(1).start());
    drop((connect(&own), connect(&other)));
    let mut mixed = own.config();
    mixed.groups[0].members[0].admin = other.admin(1);
    let builder = Client::builder(&mixed).connect_timeout(PATIENCE);
    let mut connection = Connection::open(&builder).unwrap();
    let watch = Watch::key(&mut connection, b"k", None);
    assert!(matches!(watch, Err(Error::Listen(ListenError::OtherCluster))), "{watch:?}");
    let lease = Lease::grant(&mut connection, PATIENCE).unwrap();
    assert_matches!(Lock::new(&connection, &lease, b"lock"), Err(Error::LeaseLost { .. }));
    let watch = block_on(async { AsyncConnection::open(&builder).await?.watch(b"k", None).await });
    assert!(matches!(watch, Err(Error::Listen(ListenError::OtherCluster))), "{watch:?}");
}

#[test]
fn the_asynchronous_client_locks_writes_and_watches() {
    let site = nodes(1).start();
    let mut connection = connect(&site);
    let builder =
        Client::builder(&site.config()).connect_timeout(PATIENCE).request_timeout(PATIENCE / 3);
    let store = block_on(AsyncConnection::open(&builder)).unwrap();
    let mut watch = block_on(store.watch_prefix(b"k", None)).unwrap();
    let mut first = block_on(store.lock(b"lock", PATIENCE)).unwrap();
    let ops = [Op::Put { key: b"key", value: b"v", lease: first.id() }];
    let revision = block_on(store.txn(Txn::new(&[], &ops, &[]))).unwrap().txn().unwrap().revision;
    assert_matches!(block_on(watch.next()), Ok(WatchEvent::Put(it)) if it.value == b"v");
    assert_eq!(watch.revision(), revision);

    let mut leases = || match connection.call(Command::LeaseList { after: 0 }).unwrap() {
        CommandResponse::Leases { ids, .. } => ids.len(),
        other => panic!("{other:?}"),
    };
    let mut dropped = Box::pin(store.lock(b"lock", 100 * PATIENCE));
    assert!(dropped.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    wait_for("the waiter's lease", || (leases() == 2).then_some(()));
    drop(dropped);
    wait_for("its revocation", || (leases() == 1).then_some(()));

    block_on(store.call(Command::LeaseRevoke { lease: first.id() })).unwrap();
    assert_matches!(block_on(first.lost()), Error::LeaseLost { .. });
    assert_matches!(block_on(watch.next()), Ok(WatchEvent::Delete { key: b"key", .. }));
    let second = block_on(store.lock(b"lock", PATIENCE)).unwrap();
    assert!(second.token() > first.token() && holder(&mut connection) == Some(second.id()));
    block_on(second.revoke()).unwrap();
    assert_eq!(holder(&mut connection), None);
    block_on(block_on(store.lease(PATIENCE)).unwrap().revoke()).unwrap();
}
