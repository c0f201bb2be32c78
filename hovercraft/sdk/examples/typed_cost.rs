//! Measures what the typed API costs, and fails above its limits. It needs valgrind and 3 GB of memory.
//!
//! ```sh
//! cargo run --release -p hovercraft-sdk --example typed_cost
//! ```
#![allow(clippy::disallowed_methods, reason = "it measures real time")]

use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use hovercraft_sdk::service::{
    Context, MachineInfo as _, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes,
    SnapshotReader,
};
use hovercraft_sdk::typed::{Map, Request, Runtime, State, TypedService, service};
use r2p2::service::change::Change;

const EXTRA_INSTRUCTIONS_MAX: u64 = 300;
const SNAPSHOT_TIME_MAX: Duration = Duration::from_millis(1);

const CALLS: u64 = 10_000;

/// The cheapest byte-level counter. Its requests and replies are eight bytes.
#[derive(Default)]
struct Bytes(u64);

impl Service for Bytes {
    fn execute(&mut self, _: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let Ok(amount) = request.try_into() else { return Outcome::Failed };
        self.0 += u64::from_be_bytes(amount);
        reply.write(&self.0.to_be_bytes());
        Outcome::Done
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(self.0.to_be_bytes().to_vec()))
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        SnapshotReader::new(snapshot).array().map(|bytes| self.0 = u64::from_be_bytes(bytes))
    }
}

#[derive(Clone, Default, State)]
struct Counter(u64);

#[service(name = "counter")]
impl Counter {
    pub fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

#[derive(Clone, Default, State)]
struct Table {
    rows: Map<u64, Row>,
}

#[derive(Clone, State)]
struct Row {
    count: u64,
    data: Vec<u8>,
}

#[service(name = "table")]
impl Table {
    pub fn fill(&mut self, rows: u64, row_len: usize) {
        self.rows = (0..rows).map(|key| (key, Row { count: 0, data: vec![7; row_len] })).collect();
    }

    pub fn add(&mut self, key: u64) -> Option<u64> {
        let row = self.rows.get_mut(&key)?;
        row.count += 1;
        Some(row.count)
    }
}

/// Calls a service as a node does.
struct Driver {
    service: Box<dyn Service>,
    context: Context,
    reply: Vec<u8>,
}

impl Driver {
    fn new(service: impl Service + 'static) -> Self {
        Self {
            service: black_box(Box::new(service)),
            context: Context::default(),
            reply: Vec::new(),
        }
    }

    fn typed<S: TypedService>() -> Self {
        let mut driver = Self::new(Runtime::<S>::default());
        let support = Runtime::<S>::default().support();
        Change::of(&support, 1, "", 0).deliver(&mut *driver.service, &driver.context);
        driver
    }

    fn table(rows: u64, row_len: usize) -> Self {
        let mut driver = Self::typed::<Table>();
        driver.execute(&body(&TableRequest::fill(rows, row_len)));
        driver
    }

    fn execute(&mut self, request: &[u8]) {
        self.context.index += 1;
        let mut reply = Reply::new(&mut self.reply, 1_000);
        assert_eq!(self.service.execute(&self.context, request, &mut reply), Outcome::Done);
    }
}

fn body<T>(request: &Request<T>) -> Vec<u8> {
    request.body().unwrap_or_default().to_vec()
}

fn scattered_writes(rows: u64) -> Vec<Vec<u8>> {
    (0..CALLS).map(|call| body(&TableRequest::add(call * 7_919_003 % rows))).collect()
}

#[inline(never)]
fn measured_calls(driver: &mut Driver, requests: &[Vec<u8>]) {
    requests.iter().for_each(|request| driver.execute(request));
}

fn run_case(case: &str) {
    let repeated = |request: Vec<u8>| (0..CALLS).map(|_| request.clone()).collect();
    let (mut driver, requests) = match case {
        "bytes" => (Driver::new(Bytes::default()), repeated(5_u64.to_be_bytes().to_vec())),
        "text" => (Driver::new(counter::Counter::default()), repeated(b"add 5".to_vec())),
        "typed" => (Driver::typed::<Counter>(), repeated(body(&CounterRequest::add(5)))),
        _ => (Driver::table(100_000, 0), scattered_writes(100_000)),
    };
    measured_calls(&mut driver, &requests);
}

fn instructions(case: &str, title: &str) -> Result<u64, Box<dyn Error>> {
    let program = std::env::current_exe()?;
    let counts = measure::callgrind::instructions(&program, &[case], Some("*::measured_calls"))?;
    let each = counts.total / CALLS;
    assert!(each > 0, "callgrind has not found the measured function");
    println!("{title}: {each} instructions per write");
    Ok(each)
}

/// Returns the longest of five snapshots of a million rows with 1 kB each.
fn snapshot_time() -> Result<Duration, RestoreError> {
    let (mut driver, writes) = (Driver::table(1_000_000, 1_000), scattered_writes(1_000_000));
    let mut longest = Duration::ZERO;
    for _ in 0..5 {
        let began = Instant::now();
        let mut snapshot = driver.service.snapshot();
        let taken = began.elapsed();
        measured_calls(&mut driver, &writes);
        let (write, began) =
            (began.elapsed().saturating_sub(taken).div_f64(CALLS as f64), Instant::now());
        let (mut buffer, mut len) = (vec![0; 1 << 16], 0);
        while let more @ 1.. = snapshot.read(&mut buffer) {
            len += more;
        }
        let read = began.elapsed();
        let began = Instant::now();
        drop(snapshot);
        // glibc defers a part of `free` to the next allocation of a new size, which would be that of the next snapshot.
        drop(black_box(Vec::<u8>::with_capacity(4 << 10)));
        let dropped = began.elapsed();
        println!(
            "snapshot of {len} bytes: taken in {taken:?}, read in {read:.2?}, dropped in {dropped:.2?}. A write \
             meanwhile: {write:?}"
        );
        longest = longest.max(taken);
    }
    let began = Instant::now();
    measured_calls(&mut driver, &writes);
    println!("a write without a snapshot: {:?}", began.elapsed().div_f64(CALLS as f64));
    let began = Instant::now();
    Runtime::<Table>::default().restore(&mut *driver.service.snapshot())?;
    println!("read and restored in {:.2?}", began.elapsed());
    Ok(longest)
}

fn main() -> Result<(), Box<dyn Error>> {
    if let Some(case) = std::env::args().nth(1) {
        run_case(&case);
        return Ok(());
    }
    let bytes = instructions("bytes", "byte-level counter")?;
    instructions("text", "apps/counter, which parses text")?;
    let typed = instructions("typed", "typed counter")?;
    instructions("map", "typed map with 100,000 rows")?;
    assert!(
        typed <= bytes + EXTRA_INSTRUCTIONS_MAX,
        "the typed counter needs too many instructions"
    );
    assert!(snapshot_time()? < SNAPSHOT_TIME_MAX, "a snapshot holds the service for too long");
    Ok(())
}
