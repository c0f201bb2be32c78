//! Typed services.

mod calls;
mod clusters;
mod dates;
mod edits;
mod guide;
#[allow(dead_code, unreachable_pub, reason = "it is a program")]
#[path = "../../examples/ledger.rs"]
mod ledger;
mod outside;
mod simulated;
mod snapshots;
mod streams;
mod strict;

use hovercraft_sdk::testing::{Harness, Session};
use hovercraft_sdk::typed::{Error, Request, Runtime, TypedService};

/// Four replicas that are compared after each entry, and one session.
struct Replicas {
    harness: Harness,
    session: Session,
}

impl Replicas {
    fn of<S: TypedService>(version: u16) -> Self {
        Self::new(Harness::new(Runtime::<S>::default, 1), version)
    }

    fn new(mut harness: Harness, version: u16) -> Self {
        harness.configure(version, "").unwrap();
        let session = harness.open_session().unwrap();
        Self { harness, session }
    }

    #[track_caller]
    fn call<T, E>(&mut self, request: Request<T, E>) -> Result<T, Error<E>> {
        request.run(&mut self.harness, self.session)
    }
}
