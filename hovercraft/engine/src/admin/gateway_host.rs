//! A member of the cluster as the host of a gateway.

use core::time::Duration;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use hovercraft::members::MemberState;
use hovercraft_config::Mode;
use hovercraft_health::readiness::Concern;

use crate::access::Access;
use crate::control_plane::handle::Handle;
use crate::data_path::questions::{ApplicationQuestion, NetworkQuestion};
use crate::gateway::{Host, HostStatus, Question};

/// The interval at which the network thread is asked for the members, if entries were applied meanwhile.
const MEMBERS_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct MemberHost {
    handle: Handle,
    known: Mutex<Known>,
}

/// What the network thread last said and was told.
#[derive(Debug, Default)]
struct Known {
    at: Option<Instant>,
    /// The applied index at that time.
    applied: u64,
    cluster: u64,
    members: Vec<MemberState>,
    has_listeners: bool,
}

impl MemberHost {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle, known: Mutex::default() }
    }

    fn refresh(&self, known: &mut Known, has_listeners: bool) {
        let question = |to| NetworkQuestion::Listeners(has_listeners, to);
        let Ok(view) = self.handle.ask_network(question) else { return };
        // A server without replication starts anew with each incarnation.
        let is_alone = self.handle.plan().group.mode == Mode::Unreplicated;
        *known = Known {
            at: Some(Instant::now()),
            applied: view.status.applied.to_wire(),
            cluster: if is_alone { view.status.incarnation } else { view.status.cluster_id },
            members: view.members,
            has_listeners,
        };
    }
}

impl Host for MemberHost {
    fn raises_file_limit(&self) -> bool {
        !self.handle.plan().is_embedded
    }

    fn status(&self, has_listeners: bool) -> HostStatus {
        let (handle, vitals) = (&self.handle, self.handle.vitals());
        let trouble = |concern| vitals.fault_for(concern).map(|fault| fault.to_string());
        let known = &mut *self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let applied = handle.boards().network.get("applied");
        let is_current =
            known.at.is_some_and(|at| applied <= known.applied || at.elapsed() < MEMBERS_EVERY);
        if !is_current || known.cluster == 0 || known.has_listeners != has_listeners {
            self.refresh(known, has_listeners);
        }
        HostStatus {
            cluster: known.cluster,
            applied,
            members: known.members.iter().map(|member| member.admin).collect(),
            votes: Some(known.members.iter().map(|member| member.voter).collect()),
            defect: trouble(Concern::WrongEvents),
            stall: trouble(Concern::LateEvents),
            patience: handle.plan().group.timing.election_max,
            access: self.access(),
            cluster_keys: handle.keys_in_force(),
        }
    }

    fn access(&self) -> Access {
        self.handle.boards().access.get()
    }

    fn ask(&self, question: Question) {
        self.handle.tell_application(ApplicationQuestion::Gateway(question));
    }
}
