//! The clients of the `kv` service for `bench-watch`.

use core::time::Duration;
use std::net::SocketAddr;
use std::ops::Range;

use anyhow::{Context as _, bail, ensure};
use hovercraft_client::{
    Client, ClientBuilder, Kind, Listen, Listener, Notification, Sources, Start,
};
use kv::{Request, Txn, WATCH_STREAM};
use kvctl::client::{Connection, Lease, Lock};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

use super::{Locker, PATIENCE, Put, Store, WATCH_WAIT, WATCHED, Watchers};
use crate::cluster::View;

pub(super) struct Kv {
    builder: ClientBuilder,
    /// The admin addresses, the leader's first.
    members: Vec<SocketAddr>,
    /// Reads the revision at which a watch starts.
    connection: core::cell::RefCell<Connection>,
}

impl Kv {
    pub(super) fn new(view: &View) -> anyhow::Result<Self> {
        let (leader, mut members) = (view.latest_leader(), view.group().members.clone());
        members.sort_by_key(|member| Some(member.id.number()) != leader);
        let builder = Client::builder(&view.cluster);
        Ok(Self {
            members: members.iter().map(|member| member.admin).collect(),
            connection: Connection::open(&builder)?.into(),
            builder,
        })
    }
}

impl Store for Kv {
    fn writer(&self) -> anyhow::Result<Put> {
        let mut connection = Connection::open(&self.builder)?;
        let mut request = Vec::new();
        Ok(Box::new(move |key| {
            Request::Put { key, value: b"value" }.encode(&mut request)?;
            ensure!(!connection.client().call(Kind::Write, &request)?.is_failed(), "a put failed");
            Ok(())
        }))
    }

    fn watchers(&self, members: Range<usize>) -> anyhow::Result<Watchers> {
        let (set, mut listeners) = (epoll::create(CreateFlags::CLOEXEC)?, Vec::new());
        let revision = self.connection.borrow_mut().txn(Txn::new(&[], &[], &[]))?.revision;
        for (place, member) in (0..).zip(members) {
            let listen =
                Listen::stream(WATCH_STREAM).key(WATCHED).start(Start::AfterIndex(revision));
            let sources = Sources::only(vec![self.members[member % self.members.len()]]);
            let listener = self.builder.listen(listen, &sources)?;
            epoll::add(&set, &listener, EventData::new_u64(place), EventFlags::IN)?;
            listeners.push(listener);
        }
        Ok(Box::new(move || {
            let mut ready = Vec::with_capacity(256);
            epoll::wait(&set, spare_capacity(&mut ready), Some(&WATCH_WAIT.try_into()?))?;
            ready.iter().map(|it| events(&mut listeners[usize::try_from(it.data.u64())?])).sum()
        }))
    }

    fn locker(&self) -> anyhow::Result<Locker> {
        let mut connection = Connection::open(&self.builder)?;
        let lease = Lease::grant(&mut connection, PATIENCE)?;
        let mut lock = Lock::new(&connection, &lease, b"lock")?;
        Ok(Box::new(move |held| {
            lock.acquire(&mut connection, lease.remaining()?)?.context("the lock never came")?;
            held();
            Ok(lock.release(&mut connection)?)
        }))
    }
}

/// The number of events that have arrived. It does not block.
fn events(listener: &mut Listener) -> anyhow::Result<usize> {
    let mut events = 0;
    loop {
        match listener.next(Duration::ZERO)? {
            Some(Notification::Event(_)) => events += 1,
            Some(Notification::Gap { .. }) => bail!("a watcher has missed events"),
            _ => {}
        }
        if !listener.timeout().is_zero() {
            return Ok(events);
        }
    }
}
