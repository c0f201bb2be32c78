//! The admin endpoint: HTTP/1.1 over kernel TCP on the member's `admin` address.
//!
//! | request | answer |
//! |---|---|
//! | `GET /` | a page for people: the members live, and the latest requests (`page.html`) |
//! | `GET /cluster` | `hovercraft-ctl top --json` since the last look, and whose cluster it is; `/cluster/requests` is `trace --last 16 --json` |
//! | `GET /status` | [`crate::report::NodeStatus`] |
//! | `GET /audit?from=I` | `evidence::audit::AuditRecord`s from index I on, one per line, up to the applied index |
//! | `GET /state[?query=HEX]` | `evidence::state::NodeState`; with the service's answer to the query |
//! | `GET /trace?request=R[,R…]`, `?index=I`, `?last=N` | [`crate::report::NodeTrace`]: the last steps of these requests here |
//! | `GET /config` | the effective cluster.ron |
//! | `GET /livez[?verbose]` | 200 while the node starts or its network thread turns, else 503 |
//! | `GET /readyz[?verbose]` | 200 when clients are served here, else 503 and why not |
//! | `GET /watch` | 200, and then nothing until the process ends: see `leader_watch.rs` |
//! | `GET /hash?index=I` | `StateHash` after the entry at index I; 409: past it; 503: not yet there, or not now |
//! | `GET /noticed` | `Noticed`: a birth, and whether the members' states are equal |
//! | `GET /metrics` | totals, gauges and histograms, for Prometheus |
//! | `GET /challenge` | [`crate::report::Challenge`] |
//! | `POST /transfer[?to=N]` | [`crate::report::TransferStarted`]; with a cluster key only under a MAC (see [`command_mac`]) |
//! | `POST /upgrade` | the rules of this release decide from now on: [`crate::report::Upgraded`], from the leader, under a MAC as above; 409: a member runs an earlier one |
//! | `POST /reload` | reads the key file again: [`crate::report::KeysReloaded`], or 409 with what is wrong; under a MAC as above |
//! | `GET /limits` | the limits in force |
//! | `POST /limits/apply?limits=HEX` | these limits from now on, under a MAC as above; 503: ask again, or the leader; 409: no |
//! | `POST /compared?cluster=ID&result=HEX` | records a comparison of states, under a MAC as above |
//! | `POST /snapshot[?after-panic&whole-log]` | the state as bytes (`hovercraft::snapshot`), under a MAC as above; 503: not now, or not here; `after-panic`: also what a panic of the service has left; `whole-log`: with the entries that are not known to be committed |
//! | `GET /clients` | who is let in: `who`, `key` (its id), `may`; none: everybody |
//! | `POST /clients/apply?list=HEX` | these from now on, sealed under the key of the MAC (`hovercraft::access`); 503: ask again, or the leader; 409: no |
//! | `GET /members` | [`crate::report::Members`] |
//! | `POST /members/W?id=N`, W one of `add`, `promote`, `replace`, `remove`; `add` and `replace` with `&data=A&admin=A` | [`crate::report::ChangeReport`], from the leader, under a MAC as above; 503: ask again later, or the leader; 409: no |
//!
//! One request per connection, then it is closed. The audit is sent as it is read: its end is the connection's end, and
//! the header `Audit-Last` says up to which index it goes, so that a reader can tell half an answer from a whole one.
//!
//! Invariants:
//! - A1. Nothing here runs on a node's own threads: they are asked through mailboxes and answer once per turn. Health and
//!   metrics do not even ask: they read what the threads publish, and so speak of a stuck one, too.
//! - A2. Connections, the bytes of a request and the time for it are bounded; no bytes make it panic.
//! - A3. What changes something needs, when the cluster has a key, a MAC over a challenge that is used once (HC13): under that key, or
//!   a client's that may operate. What only looks is open until clients have keys; then it needs any key, or its password (HC16e).

mod accept;
mod challenges;
pub(crate) mod clients;
mod hashes;
mod histograms;
pub(crate) mod http;
mod members;
mod metric_names;
pub(crate) mod metrics;
mod names;
mod noticed;
mod overview;
mod reconfigure;
pub(crate) mod rights;
pub(crate) mod routes;
mod snapshot;
mod stage;
#[cfg(test)]
mod tests;
mod upgrade;
mod upkeep;
mod waiting;

use core::time::Duration;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use self::http::Respond;
use self::stage::Stage;
use crate::execution::Execution;
use crate::handle::Handle;

pub use self::challenges::CHALLENGE_LIFE;
pub use crate::admin_client::auth::command_mac;

/// The endpoint of one node. Dropping it ends it; requests in flight are answered.
#[derive(Debug)]
pub(crate) struct Admin {
    address: SocketAddr,
    ending: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Admin {
    /// Serves `listener` on a thread of its own.
    ///
    /// # Errors
    ///
    /// What the system says: no address, no thread.
    pub(crate) fn start(listener: TcpListener, handle: Handle) -> io::Result<Self> {
        Self::serve(listener, routes::Routes::new(handle)?)
    }

    /// Serves `listener` for a node that is starting.
    ///
    /// # Errors
    ///
    /// What the system says: no address, no thread.
    pub(crate) fn before_start(
        listener: TcpListener,
        execution: Arc<Execution>,
    ) -> io::Result<(Self, Arc<Stage>)> {
        let stage = Arc::new(Stage::new(execution));
        Ok((Self::serve_shared(listener, Arc::clone(&stage))?, stage))
    }

    /// Serves `listener` with answers of any kind.
    ///
    /// # Errors
    ///
    /// What the system says: no address, no thread.
    pub(crate) fn serve(listener: TcpListener, routes: impl Respond) -> io::Result<Self> {
        Self::serve_shared(listener, Arc::new(routes))
    }

    fn serve_shared(listener: TcpListener, routes: Arc<impl Respond>) -> io::Result<Self> {
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let ending = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&ending);
        let thread = thread::Builder::new().name("hc-admin".to_owned());
        let thread = thread.spawn(move || accept::serve(&listener, routes, &ends))?;
        Ok(Self { address, ending, thread: Some(thread) })
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        self.ending.store(true, Ordering::Release);
        // A connection of our own ends the wait for one.
        let woken = TcpStream::connect_timeout(&self.address, Duration::from_secs(1)).is_ok();
        if let Some(thread) = self.thread.take().filter(|_| woken) {
            // It has nothing to say.
            let _ = thread.join();
        }
    }
}
