//! HC12 on real threads over kernel UDP: each thread of a warm node reports its allocations per request.

use core::sync::atomic::{AtomicU64, Ordering};

use dataplane::backend::{Arrival, BackendCounters, Instant};
use hovercraft_client::{CallError, Client, Kind, SubmitError};
use kv::{Kv, Request};

use super::*;
use crate::testing::cluster;

/// Requests per measurement.
const REQUESTS: u64 = 5_000;

/// Number of measurements. One of them must show no allocation.
const COUNTS_MAX: u32 = 20;

/// Keys that are written again and again.
const KEYS: u64 = 100;

/// A queue that reports its thread's allocations at every flush.
#[derive(Debug)]
struct Watched {
    queue: Udp,
    allocations: Arc<AtomicU64>,
}

impl Queue for Watched {
    fn now(&self) -> Instant {
        self.queue.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.queue.receive(take)
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        self.queue.send(to, head, tail)
    }

    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        self.queue.send_all(to, head, tail)
    }

    fn flush(&mut self) {
        self.queue.flush();
        self.allocations.store(measure::allocations(), Ordering::Relaxed);
    }

    fn wait(&mut self, for_at_most: Duration) {
        self.queue.wait(for_at_most);
    }

    fn counters(&self) -> BackendCounters {
        self.queue.counters()
    }
}

/// The allocations of each node's threads, alternating network and application.
type Counts = Vec<Arc<AtomicU64>>;

fn start(mode: &str, threads: &str) -> (hovercraft_config::Cluster, Vec<Node>, Counts) {
    let nodes = if mode == "unreplicated" { 1 } else { 3 };
    // Keep these small. Followers keep applied bodies up to a limit (HC1d), and are warm only after that. A node must
    // also have capacity for the replies of one `plain_window` at the peak rate.
    let cluster = cluster(
        nodes,
        &format!(
            "mode: {mode}, threads: {threads}, idle: sleep, \
             timing: (heartbeat: \"50ms\", election_min: \"500ms\", election_max: \"1s\"), \
             limits: (unordered_expiry: \"100ms\", packet_life: \"20ms\", answer_ttl: \"50ms\", plain_window: \"200ms\"), \
             resources: (log_entries: 1024, log_reserve: 16, unordered_max: 256, in_system_max: 256)"
        ),
    );
    let mut counts = Vec::new();
    let mut watched = |queue| {
        let allocations = Arc::new(AtomicU64::new(0));
        counts.push(Arc::clone(&allocations));
        Watched { queue, allocations }
    };
    let mut start = |id| {
        let plan = Plan::new(cluster.clone(), None, Some(id)).unwrap();
        let network = Udp::open(plan.udp.clone()).unwrap();
        let application = network.transmit_queue().unwrap();
        let buffers = network.buffers();
        let (wake_network, wake_application) = (Some(network.waker()), Some(application.waker()));
        let (network, application) = (watched(network), watched(application));
        let ends = Ends { network, application, wake_network, wake_application };
        Node::start_on(
            plan,
            Arc::new(Kv::default),
            ends,
            &[],
            Wire::Udp(buffers),
            Default::default(),
        )
        .unwrap()
    };
    let nodes: Vec<Node> = (1..=nodes).map(&mut start).collect();
    for node in &nodes {
        node.handle().permit_bootstrap().unwrap();
    }
    (cluster, nodes, counts)
}

/// Alternates puts and gets, with sixteen in flight.
///
/// Without a session, a write is retried only within `plain_window`, which is shorter here than a machine stall. Writes
/// that are in flight during a stall may therefore time out.
fn serve(client: &mut Client, count: u64, has_session: bool) {
    let mut body = Vec::new();
    let (mut submitted, mut answered, mut timed_out) = (0, 0, 0);
    while answered + timed_out < count {
        while submitted < count && client.open() < 16 {
            let (key, value) = ((submitted % KEYS).to_be_bytes(), submitted.to_be_bytes());
            body.clear();
            let is_write = (submitted / KEYS).is_multiple_of(2);
            if is_write {
                Request::Put { key: &key, value: &value }.encode(&mut body).unwrap();
            } else {
                Request::Get { key: &key }.encode(&mut body).unwrap();
            }
            let kind = if is_write { Kind::Write } else { Kind::Read };
            match client.submit(kind, &body, submitted) {
                Ok(_) => submitted += 1,
                // A delayed request holds the window of numbers back.
                Err(SubmitError::Full) => break,
                Err(error) => panic!("{error}"),
            }
        }
        for completion in client.poll(Duration::from_millis(100)) {
            match completion.result {
                Ok(_) => answered += 1,
                Err(CallError::Unknown) if !has_session => timed_out += 1,
                Err(error) => panic!("{error}"),
            }
        }
        assert!(timed_out < count / 25, "{timed_out} requests timed out, more than stalls explain");
    }
}

/// One measurement without allocations shows that requests do not allocate. Replies are cached for `plain_window`, so a
/// node is warm after that time. On a busy machine, a burst or a window can still be larger than any before. Growth to
/// a peak size stops eventually, but an allocation per request never does.
fn allocates_nothing(mode: &str, threads: &str) {
    let (cluster, _nodes, counts) = start(mode, threads);
    let wait = Duration::from_secs(60);
    let has_session = mode != "unreplicated" || threads == "split";
    let request_timeout = if has_session { wait } else { Duration::from_secs(1) };
    let builder = Client::builder(&cluster).connect_timeout(wait).request_timeout(request_timeout);
    // A kept-alive client asks an unreplicated server for no session.
    let builder = if has_session { builder } else { builder.keep_alive() };
    let mut client = builder.connect().unwrap_or_else(|error| panic!("{error}"));
    let begin = std::time::Instant::now();
    while begin.elapsed() < 10 * cluster.groups[0].limits.plain_window {
        serve(&mut client, REQUESTS, has_session);
    }
    let read = || counts.iter().map(|count| count.load(Ordering::Relaxed)).collect::<Vec<_>>();
    let mut before = read();
    assert!(before.iter().all(|&count| count > 0), "the counter counts");
    for _ in 0..COUNTS_MAX {
        serve(&mut client, REQUESTS, has_session);
        let after = read();
        if after == before {
            return;
        }
        // A count can also fall: after a stall, another thread takes the network half over.
        eprintln!("{mode}, {threads}: allocations by thread went from {before:?} to {after:?}");
        before = after;
    }
    panic!("{mode}, {threads}: a warm node allocates");
}

#[test]
fn hc12_warm_threads_allocate_nothing_unreplicated() {
    allocates_nothing("unreplicated", "split");
    allocates_nothing("unreplicated", "inline");
}

#[test]
fn hc12_warm_threads_allocate_nothing_raft() {
    allocates_nothing("raft", "split");
    allocates_nothing("raft", "inline");
}

#[test]
fn hc12_warm_threads_allocate_nothing_hovercraft() {
    allocates_nothing("hovercraft", "split");
    allocates_nothing("hovercraft", "inline");
}

#[test]
fn hc12_warm_threads_allocate_nothing_with_disks() {
    let scratch = crate::testing::Scratch::new();
    allocates_nothing(&format!("hovercraft, {}", scratch.disks()), "inline");
}
