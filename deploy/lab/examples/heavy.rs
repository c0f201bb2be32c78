//! A node with a large state: the kv service, plus a hidden 1 GB store in which every write changes one value.
//!
//! Use it as `--node-program` of `hovercraft-lab run` to measure catch-up under load. The first write fills the hidden
//! store, at the same log index on every node. `HEAVY_MIB` sets its size.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use hovercraft_node::Services;
use kv::{Capacity, Kv, Request};
use r2p2::service::{ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot};

/// The value size of the hidden store in bytes.
const VALUE: usize = 1_000;

/// Two stores. Clients see only the first.
struct Heavy {
    kv: Kv,
    ballast: Kv,
    /// The number of keys in the hidden store.
    keys: u64,
}

impl Heavy {
    fn new() -> Self {
        let mib = std::env::var("HEAVY_MIB").ok().and_then(|mib| mib.parse().ok());
        let keys = mib.unwrap_or(1_024_u64) * 1_024 * 1_024 / VALUE as u64;
        Self { kv: Kv::default(), ballast: empty(), keys }
    }

    fn put(&mut self, number: u64, value: u64) {
        let key = number.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
        let mut bytes = [b'.'; VALUE];
        bytes[..8].copy_from_slice(&value.to_be_bytes());
        let (mut request, mut reply) = (Vec::with_capacity(VALUE + 32), Vec::new());
        // Key and value are within their bounds.
        let _ = Request::Put { key: &key, value: &bytes }.encode(&mut request);
        self.ballast.execute(&Context::default(), &request, &mut Reply::new(&mut reply, 64));
    }
}

fn empty() -> Kv {
    Kv::new(Capacity { keys: u64::MAX, bytes: u64::MAX })
}

impl Service for Heavy {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        if self.ballast.is_empty() {
            (0..self.keys).for_each(|number| self.put(number, 0));
        }
        self.put(context.index.wrapping_mul(7_919) % self.keys, context.index);
        self.kv.execute(context, request, reply)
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
        Box::new(Both {
            first: Some(self.kv.snapshot()),
            second: self.ballast.snapshot(),
            frame: Vec::new(),
            at: 0,
        })
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.kv.restore(&mut First { snapshot, left: 0, ended: false })?;
        self.ballast = empty();
        self.ballast.restore(snapshot)
    }
}

/// The snapshot format: the first store in length-prefixed frames, an empty frame, then the second store.
struct Both {
    first: Option<Box<dyn Snapshot>>,
    second: Box<dyn Snapshot>,
    frame: Vec<u8>,
    at: usize,
}

impl Snapshot for Both {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        if self.at == self.frame.len() {
            let Some(first) = &mut self.first else { return self.second.read(buffer) };
            let mut bytes = [0; 60_000];
            let len = first.read(&mut bytes);
            self.frame.clear();
            self.frame.extend(u16::try_from(len).unwrap_or(u16::MAX).to_be_bytes());
            self.frame.extend(&bytes[..len]);
            self.at = 0;
            if len == 0 {
                self.first = None;
            }
        }
        let len = buffer.len().min(self.frame.len() - self.at);
        buffer[..len].copy_from_slice(&self.frame[self.at..self.at + len]);
        self.at += len;
        len
    }
}

/// Reads the first store's bytes from the frames of [`Both`].
struct First<'a> {
    snapshot: &'a mut dyn Snapshot,
    left: usize,
    ended: bool,
}

impl Snapshot for First<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        if self.left == 0 && !self.ended {
            let mut len = [0; 2];
            for byte in &mut len {
                self.snapshot.read(core::slice::from_mut(byte));
            }
            self.left = u16::from_be_bytes(len).into();
            self.ended = self.left == 0;
        }
        let most = buffer.len().min(self.left);
        let len = if most == 0 { 0 } else { self.snapshot.read(&mut buffer[..most]) };
        self.left -= len;
        len
    }
}

/// As in `hovercraft-node`.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    hovercraft_node::main("heavy", &Services::new().with("kv", |_| Heavy::new()))
}
