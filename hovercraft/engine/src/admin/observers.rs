//! The routes below `/observers`, and the thread that stores a member's record of observers and sends it to the other
//! members. A member that has never known an observer writes and sends nothing.

use core::time::Duration;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use std::{fs, io, thread};

use crossbeam_channel::{self as channel, Receiver, RecvTimeoutError, Sender};
use hovercraft_health::known_observers::{KnownObserver, REPORT_EVERY};
use hovercraft_health::observer_states::ObserverVerdict;
use tracing::{info, warn};

use super::reconfigure::decode;
use super::routes::Routes;
use crate::admin_client::ask_each;
use crate::admin_client::auth::command;
use crate::control_plane::handle::Handle;
use crate::http::{Answer, Request, Status, json};
use crate::report::MemberReport;
use crate::shipping::{Shipping, known};
use crate::storage::marks;

const POLL_EVERY: Duration = Duration::from_millis(500);

/// The timeout of a request to a member.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The endpoint's handle to the thread. Dropping it stops the thread.
#[derive(Debug)]
pub(super) struct RecordKeeper {
    store: Arc<Store>,
    _thread: Sender<()>,
}

impl RecordKeeper {
    /// Loads the stored record, and starts the thread.
    pub(super) fn start(handle: Handle, shipping: Arc<Shipping>) -> io::Result<Self> {
        let plan = handle.plan();
        let directory = plan.cluster.data_dir(&plan.group, plan.member.id);
        let store = Arc::new(Store::load(directory.map(|it| it.join(marks::OBSERVERS)), shipping));
        let ((end, ended), shared) = (channel::bounded(0), Arc::clone(&store));
        let thread = thread::Builder::new().name("hc-observers".to_owned());
        thread.spawn(move || keep(&handle, &shared, &ended))?;
        Ok(Self { store, _thread: end })
    }
}

#[derive(Debug)]
struct Store {
    shipping: Arc<Shipping>,
    /// `None` in memory mode.
    file: Option<PathBuf>,
    /// The contents of the file. Only this lock is held during a write, so a disk that hangs delays no query.
    stored: Mutex<Vec<KnownObserver>>,
}

impl Store {
    fn load(file: Option<PathBuf>, shipping: Arc<Shipping>) -> Self {
        let mut stored: Vec<KnownObserver> = Vec::new();
        if let Some(file) = file.as_ref().filter(|it| it.exists()) {
            match fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
                Ok(entries) => stored = entries,
                Err(error) => {
                    warn!(file = %file.display(), "cannot read the record of observers: {error}. The node \
                    learns it again from the other members and the running observers")
                }
            }
        }
        for entry in &stored {
            shipping.observers.register().merge(entry.clone());
        }
        Self { shipping, file, stored: Mutex::new(stored) }
    }

    /// Writes the record if it has changed.
    fn save(&self) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let mut stored = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        let current = self.shipping.observers.register().lasting();
        if *stored != current {
            marks::write(file, &serde_json::to_vec(&current)?)?;
            *stored = current;
        }
        Ok(())
    }
}

/// The thread. It sends the record periodically, and at once after a change of the record or of the members.
fn keep(handle: &Handle, store: &Store, ended: &Receiver<()>) {
    let (mut sent, mut sent_at, mut is_failing) = (None, Instant::now(), false);
    while ended.recv_timeout(POLL_EVERY) == Err(RecvTimeoutError::Timeout) {
        let record = store.shipping.observers.register().lasting();
        if record.is_empty() {
            continue;
        }
        let saved = store.save();
        if let Some(error) = saved.as_ref().err().filter(|_| !is_failing) {
            warn!(
                "cannot store the record of observers, so a restart forgets its last changes: {error}"
            );
        }
        is_failing = saved.is_err();
        let Ok(mut peers) = handle.members().map(|it| it.members) else { continue };
        peers.retain(|peer| peer.admin != handle.plan().member.admin);
        let current = Some((record, peers.clone()));
        if sent != current || sent_at.elapsed() >= REPORT_EVERY {
            (sent, sent_at) = (current, Instant::now());
            send(handle, &store.shipping, &peers);
        }
    }
}

/// A member of an earlier release refuses the request, which needs no action.
fn send(handle: &Handle, shipping: &Shipping, peers: &[MemberReport]) {
    let (entries, keys) = (shipping.observers.record().observers, handle.keys_in_force());
    ask_each(peers, |peer| {
        known::encode(&entries).try_for_each(|some| {
            let path = format!("/observers/merge?entries={some}");
            command(peer.admin, TIMEOUT, keys.as_ref(), &path).map(drop)
        })
    });
}

impl Routes {
    pub(super) fn merge_observers(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.guard().cluster_key_of(request)?;
        let entries = request.field("entries").and_then(known::decode);
        let bad = || Answer::text(Status::BadRequest, "entries must be a list of observers");
        for entry in entries.ok_or_else(bad)? {
            self.shipping.observers.register().merge(entry);
        }
        Ok(Answer::text(Status::Ok, "merged"))
    }

    pub(super) fn on_verdict(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let verdict: ObserverVerdict = decode(request, "verdict")?;
        let previous = self.shipping.observers.verdicts().insert(verdict.address, verdict.clone());
        if !verdict.is_equal && previous.is_none_or(|previous| previous.is_equal) {
            warn!(
                address = %verdict.address,
                index = verdict.index,
                "an observer's state differs from the members'. Run `hovercraft-ctl health`"
            );
        }
        Ok(Answer::text(Status::Ok, "recorded"))
    }

    pub(super) fn remove_observer(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let address = request.field("address").and_then(|it| it.parse().ok());
        let bad = || Answer::text(Status::BadRequest, "address must be an IP address and a port");
        let address = address.ok_or_else(bad)?;
        if self.shipping.observers.is_at(address) {
            info!(%address, "the operator has removed an observer");
        }
        self.shipping.observers.register().remove(address);
        self.shipping.stale_observers.report(address, None);
        self.keeper.store.save().map_err(|error| {
            Answer::text(Status::ServiceUnavailable, &format!("cannot store the removal: {error}"))
        })?;
        Ok(json(&self.shipping.observers.record()))
    }
}
