//! The admin endpoint: HTTP/1.1 over kernel TCP on the member's `admin` address, with or without TLS.
//!
//! # Queries
//!
//! | `GET` | response |
//! |---|---|
//! | `/` | the admin page (`page.html`) |
//! | `/cluster` | the names of the cluster, group and service, and `hovercraft-ctl top --json` since the last sample |
//! | `/cluster/health` | the findings of `hovercraft-ctl health --json` |
//! | `/cluster/requests` | `hovercraft-ctl trace --last 16 --json` |
//! | `/status` | [`crate::report::NodeStatus`] |
//! | `/audit?from=I` | one `evidence::audit::AuditRecord` per line, from index I to the applied index |
//! | `/state[?query=HEX]` | `evidence::state::NodeState`, with the service's reply to the query |
//! | `/trace?request=R[,R…]`, `?index=I`, `?last=N` | [`crate::report::NodeTrace`]: the latest steps on this node |
//! | `/config` | the effective cluster.ron. Its secrets need `?secrets` and an operator's key |
//! | `/livez[?verbose]` | 200 while the node is starting or its network thread makes progress, else 503 |
//! | `/readyz[?verbose]` | 200 while the node serves clients, else 503 with the reason |
//! | `/watch` | 200, and the connection stays open until the process ends (`leader_watch.rs`) |
//! | `/streams` | with an `Upgrade` header, the connection passes to the gateway for event streams (`gateway/mod.rs`) |
//! | `/hash?index=I` | `StateHash` after the entry at index I. 409: already past it. 503: not there yet, or busy |
//! | `/output-hash?index=I` | `StateHash` with the service's output hash at a recent index. 404: the service has none |
//! | `/noticed` | `Noticed`: a recent bootstrap, the last state comparison, and other observations |
//! | `/progress[?through=I&probe]` | `ProgressReport`. With `probe`, an idle leader appends a no-op to reach index I |
//! | `/paths` | `Echoes` of the earlier probes to the other voters. The node sends each another one |
//! | `/metrics` | counters, gauges and histograms for Prometheus |
//! | `/challenge` | [`crate::admin_client::responses::IssuedChallenge`] |
//! | `/limits` | the limits in force |
//! | `/clients` | the access list: `who`, `key` (the key's ID) and `may`. An empty list allows all clients |
//! | `/clients/keys` | [`crate::admin_client::responses::KeyRecord`] |
//! | `/observers` | this member's record of observers (`observers.rs`) |
//! | `/restore` | `hovercraft_health::restore::Status`: the current upload and the last restore |
//! | `/members` | [`crate::report::Members`] |
//!
//! # Commands
//!
//! With a cluster key, each command needs a MAC (wire.md 12). Status 503 means that the command should be
//! retried later, or sent to the leader. Status 409 means that it was refused.
//!
//! - `POST /transfer[?to=N]` starts a leadership transfer, and returns [`crate::report::TransferStarted`].
//! - `POST /claim?claim=HEX` tells a node that the sender's cluster lists it as a voter (`claims.rs`).
//! - `POST /observers/compared?verdict=HEX` records whether an observer has the members' state.
//! - `POST /upgrade` activates the rules of this release. The leader returns [`crate::report::Upgraded`], or 409 if a
//!   member runs an earlier release.
//! - `POST /reload` reloads the key file and the certificate. It returns [`crate::report::KeysReloaded`], or 409 with
//!   the problem.
//! - `POST /keys/…` takes a step of a key rotation (`keys.rs`). It needs TLS and the cluster key itself.
//! - `POST /limits/apply?limits=HEX` changes the limits.
//! - `POST /service/apply?version=N[&settings=HEX&skip-trial]` configures a state machine. `POST /service/check` only
//!   checks the change, and with `&trial` tries it on a copy of the state (`service.rs`).
//! - `POST /service/try?settings=HEX` loads this node's state into a spare server that has these settings. It returns
//!   the milliseconds that this took.
//! - `POST /service/abort?index=I` aborts the slow entry at index I, for a service that can undo it (`abort.rs`).
//! - `POST /compared?cluster=ID&result=HEX` records the result of a state comparison. `outputs=HEX` does so for
//!   output hashes, and `undecided=HEX` for a difference that its majority does not decide.
//! - `POST /snapshot[?after-panic&whole-log]` streams the state (`hovercraft::snapshot`). `after-panic` also allows the
//!   state that a service panic left behind. `whole-log` includes entries that are not known to be committed.
//!   `trial` appends the result of a trial restore (`storage/backup/trailer.rs`).
//! - `POST /restore/S?id=N` takes a step of a restore (`restore.rs`). S is `begin`, `upload`, `check`, `hold`, `commit`
//!   or `cancel`.
//! - `POST /log?…` streams the applied entries to an observer (`log.rs`). It needs the cluster key itself.
//! - `POST /observers/remove?address=A` forgets an observer. `POST /observers/merge?entries=HEX` takes another member's
//!   record, and needs the cluster key itself.
//! - `POST /rdma?from=A&to=A&offer=HEX` accepts an RDMA connection between two data addresses, and returns this node's
//!   offer. It needs the cluster key itself. 404: the node does not use RDMA.
//! - `POST /clients/apply?list=HEX` replaces the access list. The list is sealed with the key of the MAC
//!   (`hovercraft::access`). `POST /clients/add?list=HEX` adds the only key of such a list.
//! - `POST /clients/revoke?key=ID` revokes a key.
//! - `POST /members/W?id=N` changes the membership. W is `add`, `promote`, `replace` or `remove`, and `add` and
//!   `replace` also need `&data=A&admin=A`. The leader returns [`crate::report::ChangeReport`].
//!
//! Each connection carries one request. The audit is streamed, and ends when the connection closes. Its header
//! `Audit-Last` gives the last index, so that a client can detect a truncated response.
//!
//! # Invariants
//!
//! - A1. No request is handled on the network or application thread. Those threads receive queries through mailboxes,
//!   and reply once per event loop iteration. Probes and metrics only read published values, so they also work when a
//!   thread hangs. For the service's own metrics, a scrape waits briefly and then serves their last values.
//! - A2. The number of connections, and the size and duration of a request, are bounded. No input causes a panic.
//! - A3. With a cluster key, a command needs a MAC over a single-use challenge (HC13). The key is the cluster key, or a
//!   client key with the right to operate. Queries are open until clients have keys. From then on they need any key, or
//!   its password (HC16e).
//! - A4. Where encryption is required, clear text gets only probes, metrics and `/watch` (`http/clear_text.rs`).

mod abort;
pub(crate) mod auth;
pub(crate) mod challenges;
mod checker;
mod claims;
mod clients;
mod dns;
mod gateway_host;
pub(crate) mod hashes;
mod histograms;
mod joining;
pub(crate) mod keys;
pub(crate) mod log;
mod log_source;
mod member_list;
mod members;
mod metric_names;
mod metrics;
mod neighbours;
mod noticed;
mod observers;
mod overview;
mod progress_metrics;
mod rdma;
mod reconfigure;
mod restore;
mod routes;
mod service;
pub(crate) mod snapshot;
mod snapshot_probe;
mod startup;
impl Admin {
    /// Serves `listener` on a new thread.
    ///
    /// # Errors
    ///
    /// The listener cannot be configured, or the thread cannot be started.
    pub(crate) fn start(listener: TcpListener, handle: Handle) -> io::Result<Self> {
        Self::serve(listener, routes::Routes::new(handle)?)
    }

    /// Serves `listener` for a node that is starting.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub(crate) fn before_start(
        listener: TcpListener,
        plan: &Plan,
    ) -> io::Result<(Self, Arc<Stage>)> {
        let stage = Arc::new(Stage::new(plan));
        Ok((Self::serve_shared(listener, Arc::clone(&stage))?, stage))
    }
}
#[cfg(test)]
mod tests;
mod unresolved;
mod unrouted;
mod upgrade;
mod upkeep;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

pub use self::challenges::CHALLENGE_LIFE;
use self::startup::Stage;
use crate::control_plane::handle::Handle;
use crate::http::Admin;
use crate::plan::Plan;
