//! A node with a planted bug: the service kv, which acknowledges some writes and does not store them.
//!
//! `deploy/tests/gate.sh` uses it to show that the test run fails when a write is lost once.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use kv::{Kv, Request};
use r2p2::service::{ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot};

/// A put is lost when its log index is a multiple of this.
const LOST_EVERY: u64 = 20;

#[derive(Default)]
struct Lossy(Kv);

impl Service for Lossy {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let is_put = matches!(Request::parse(request), Ok(Request::Put { .. }));
        if !is_put || !context.index.is_multiple_of(LOST_EVERY) {
            return self.0.execute(context, request, reply);
        }
        // A copy gives the right reply, and is thrown away.
        let mut copy = Kv::default();
        assert!(copy.restore(&mut *self.0.snapshot()).is_ok());
        copy.execute(context, request, reply)
    }

    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.0.query(context, request, reply)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }
}

fn main() -> ExitCode {
    hovercraft_node::run("kv", Lossy::default)
}
