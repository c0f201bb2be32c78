//! The clients of the `kv` service for `bench-watch`.

use core::time::Duration;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, BorrowedFd};

use anyhow::{Context as _, bail, ensure};
use hovercraft_client::{Kind, Listen, Listener, Notification, Options, Sources, Start};
use hovercraft_config::Cluster;
use kv::{Request, Txn, WATCH_STREAM};
use kvctl::client::{Connection, Lease, Lock};

use super::{Locker, PATIENCE, Put, Store, Watcher};
use crate::cluster::View;

pub(super) struct Kv {
    cluster: Cluster,
    /// The admin addresses, the leader's first.
    members: Vec<SocketAddr>,
    /// Reads the revision at which a watch starts.
    connection: core::cell::RefCell<Connection>,
}

impl Kv {
    pub(super) fn new(view: &View) -> anyhow::Result<Self> {
        let (leader, mut members) = (view.latest_leader(), view.group().members.clone());
        members.sort_by_key(|member| Some(member.id.number()) != leader);
        Ok(Self {
            cluster: view.cluster.clone(),
            members: members.iter().map(|member| member.admin).collect(),
            connection: Connection::connect(&view.cluster, &Options::default())?.into(),
        })
    }
}

impl Store for Kv {
    fn writer(&self) -> anyhow::Result<Put> {
        let mut connection = Connection::connect(&self.cluster, &Options::default())?;
        let mut request = Vec::new();
        Ok(Box::new(move |key| {
            Request::Put { key, value: b"value" }.encode(&mut request)?;
            ensure!(!connection.client().call(Kind::Write, &request)?.is_failed(), "a put failed");
            Ok(())
        }))
    }

    fn watcher(&self, member: usize, key: &[u8]) -> anyhow::Result<Box<dyn Watcher>> {
        let revision = self.connection.borrow_mut().txn(Txn::new(&[], &[], &[]))?.revision;
        let listen = Listen::stream(WATCH_STREAM).key(key).start(Start::AfterIndex(revision));
        let sources = Sources::only(vec![self.members[member]]);
        Ok(Box::new(Listener::connect(&self.cluster, &Options::default(), listen, &sources)?))
    }

    fn locker(&self) -> anyhow::Result<Locker> {
        let mut connection = Connection::connect(&self.cluster, &Options::default())?;
        let lease = Lease::grant(&mut connection, PATIENCE)?;
        let mut lock = Lock::new(&connection, &lease, b"lock")?;
        Ok(Box::new(move |held| {
            lock.acquire(&mut connection, lease.remaining()?)?.context("the lock never came")?;
            held();
            Ok(lock.release(&mut connection)?)
        }))
    }
}

impl Watcher for Listener {
    fn descriptor(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }

    fn events(&mut self) -> anyhow::Result<usize> {
        let mut events = 0;
        loop {
            match self.next(Duration::ZERO)? {
                Some(Notification::Event(_)) => events += 1,
                Some(Notification::Gap { .. }) => bail!("a watcher has missed events"),
                _ => {}
            }
            if !self.timeout().is_zero() {
                return Ok(events);
            }
        }
    }
}
