//! A node for tests of disasters: the service `kv`, with faults that a write to the key `fault` triggers.
//!
//! The value is `hang`, `slow`, `abort`, `panic`, or `skew`, which stores the process id instead. Faults happen only where the environment
//! has `FAULTY`.

use std::process::ExitCode;

use kv::{Kv, Request};
use r2p2::service::{ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot};

struct Faulty {
    kv: Kv,
    is_faulty: bool,
}

impl Service for Faulty {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let mut skewed = Vec::new();
        if let Ok(Request::Put { key: key @ b"fault", value }) = Request::parse(request)
            && self.is_faulty
        {
            match value {
                b"hang" => loop {
                    std::thread::park();
                },
                b"slow" => std::thread::sleep(core::time::Duration::from_millis(500)),
                b"abort" => std::process::abort(),
                b"skew" => {
                    let put = Request::Put { key, value: &std::process::id().to_be_bytes() };
                    assert!(put.encode(&mut skewed).is_ok());
                }
                _ => panic!("a planted fault"),
            }
        }
        self.kv.execute(context, if skewed.is_empty() { request } else { &skewed }, reply)
    }

    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.kv.query(context, request, reply)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        self.kv.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.kv.restore(snapshot)
    }
}

fn main() -> ExitCode {
    let is_faulty = std::env::var_os("FAULTY").is_some();
    hovercraft_node::run("kv", move || Faulty { kv: Kv::default(), is_faulty })
}
