//! Reads with long replies.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use hovercraft_client::test_server::TestServer;
use hovercraft_config::Mode;
use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, state_hash,
};
use redis_machine::codec::Coded;
use redis_machine::extension::{CONTINUE_READ, RECORD_SERVER, take_reply};
use redis_machine::wire::{Ask, Head, Job, Said, Task};
use redis_service::Redis;

use crate::replicas::{Log, apply};
use crate::support::{Running, encoded, server};

/// What the nodes have seen.
#[derive(Default)]
struct Seen {
    /// Writes that hold the command `get`.
    logged_reads: AtomicUsize,
    /// Writes whose reply had to be kept for fetching in pieces.
    long_writes: AtomicUsize,
    /// Requests to record the server's version.
    records: AtomicUsize,
}

/// Two replicas, which take turns at reads.
struct Pair {
    nodes: [Redis; 2],
    reads: AtomicUsize,
    /// The second one acts as release 0.1.0.
    is_mixed: bool,
    seen: Arc<Seen>,
}

impl Pair {
    fn start(is_mixed: bool) -> (TestServer, Arc<Seen>) {
        let (nodes, seen) = ([(); 2].map(|()| Redis::start().unwrap()), Arc::default());
        let pair = Self { nodes, reads: AtomicUsize::new(0), is_mixed, seen: Arc::clone(&seen) };
        (TestServer::start(Mode::Raft, Box::new(pair), 4_096), seen)
    }

    /// The request as a node understands it. Release 0.1.0 decodes an `Ask` and a `Head`, and refuses anything else.
    fn request_for(&self, node: usize, request: &[u8]) -> Vec<u8> {
        if node == 0 || !self.is_mixed {
            return request.to_vec();
        }
        let (mut rest, mut old) = (&request[1..], Vec::new());
        if let Some((ask, head)) = <(Ask, Head)>::take(&mut rest) {
            head.ask(ask, &mut old);
            old.extend_from_slice(rest);
        } else {
            assert!(request[1] & 0x7f >= CONTINUE_READ);
        }
        old
    }
}

impl Service for Pair {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let [_, answer] = [1, 0].map(|node| {
            let entry = (*context, self.request_for(node, request));
            apply(&mut self.nodes[node], &entry, false)
        });
        let has_read = request.windows(7).any(|bytes| bytes == b"\r\nget\r\n");
        self.seen.logged_reads.fetch_add(has_read.into(), Relaxed);
        self.seen.long_writes.fetch_add((answer[0] == Said::Long as u8).into(), Relaxed);
        self.seen.records.fetch_add((request[1] & 0x7f == RECORD_SERVER).into(), Relaxed);
        reply.write(&answer);
        Outcome::Done
    }

    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        let node = self.reads.fetch_add(1, Relaxed) % 2;
        // With log time behind the proxy's clock, as after a stall of this machine, a node would ask for a write.
        let context = Context { log_time_us: context.log_time_us + CLOCK_MARGIN_US, ..*context };
        self.nodes[node].query(&context, &self.request_for(node, request), reply)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        self.nodes[0].snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.nodes[0].restore(snapshot)?;
        self.nodes[1].restore(&mut *self.nodes[0].snapshot())
    }
}

const CLOCK_MARGIN_US: u64 = 60_000_000;

/// A command that gives `key` a value of `len` bytes.
fn fill(key: &str, len: usize) -> String {
    format!("setrange {key} {} x", len - 1)
}

#[test]
fn pipelines_of_several_clients_are_answered_in_order_outside_the_log() {
    testing::needs!("redis-server");
    let (server, seen) = Pair::start(false);
    let door = Running::before(&server);
    let mut clients = [(); 12].map(|()| door.client());
    clients[0].ask(&format!("{}; select 1; {}; select 0", fill("k", 200_000), fill("k", 300_000)));
    clients
        .iter_mut()
        .for_each(|client| client.send("get k; select 1; get k; echo a; get k; select 0; get k"));
    for client in &mut clients {
        assert_eq!(
            [(); 7].map(|()| client.reply().len()),
            [200_000, 3, 300_000, 1, 300_000, 3, 200_000]
        );
    }
    assert_eq!(seen.logged_reads.load(Relaxed), 0);
}

#[test]
fn a_long_reply_is_one_version_of_a_changing_value_and_stays_outside_the_log() {
    testing::needs!("redis-server");
    let (server, seen) = Pair::start(false);
    let door = Running::before(&server);
    let [mut writer, mut readers @ ..] = [(); 4].map(|()| door.client());
    let len = 2_200_000;
    let mark =
        |digit: usize| format!("multi; setrange k 0 {digit}; setrange k {} {digit}; exec", len - 1);
    writer.ask(&mark(0));
    std::thread::scope(|scope| {
        let threads = readers.each_mut().map(|reader| scope.spawn(|| reader.ask("get k")));
        for digit in (0..10).cycle().take_while(|_| threads.iter().any(|one| !one.is_finished())) {
            writer.ask(&mark(digit));
        }
        for value in threads.map(|one| one.join().unwrap().into_bytes()) {
            assert_eq!((value.len(), value[0]), (len, value[len - 1]));
        }
    });
    assert_eq!(seen.logged_reads.load(Relaxed), 0);
}

#[test]
fn reads_beside_a_write_do_not_pile_up_in_its_reply() {
    testing::needs!("redis-server");
    let (server, seen) = Pair::start(false);
    let door = Running::before(&server);
    let mut client = door.client();
    client.ask(&fill("k", 100_000));
    let reads = "get k; ".repeat(40);
    let replies = client.ask(&format!("incr n; {reads}incr n; {reads}multi; incr n; exec"));
    let short: Vec<&str> = replies.split("; ").filter(|reply| reply.len() != 100_000).collect();
    assert_eq!(short, [":1", ":2", "+OK", "+QUEUED", "*[:3]"]);
    assert_eq!(seen.long_writes.load(Relaxed), 0);
}

#[test]
fn replies_are_not_fetched_faster_than_the_client_reads_them() {
    testing::needs!("redis-server");
    let server = server();
    let door = Running::before(&server);
    let [mut slow, mut other] = [(); 2].map(|()| door.client());
    slow.ask(&fill("k", 200_000));
    // The last command is more than the proxy reads ahead: the client is still writing when its replies back up.
    let mut pipeline = encoded(&["get k"; 250].join("; "));
    pipeline.extend(encoded(&format!("set tail {}", "t".repeat(12 << 20))));
    slow.0.set_write_timeout(slow.0.read_timeout().unwrap()).unwrap();
    slow.0.write_all(&pipeline).unwrap();
    other.until("info commandstats", "cmdstat_get:");
    (0..100).for_each(|_| assert_eq!(other.ask("ping"), "+PONG"));
    assert_eq!(other.ask("exists tail"), ":0");
    let stats = other.ask("info commandstats");
    let calls = stats.split("cmdstat_get:calls=").nth(1).unwrap().split(',').next().unwrap();
    assert!(calls.parse::<usize>().unwrap() < 250, "{calls}");
    (0..250).for_each(|_| assert_eq!(slow.reply().len(), 200_000));
    assert_eq!(slow.reply(), "+OK");
}

#[test]
fn long_replies_come_from_a_cluster_with_an_older_node() {
    testing::needs!("redis-server");
    let (server, _) = Pair::start(true);
    let door = Running::before(&server);
    let mut client = door.client();
    client.ask(&format!("{}; {}", fill("long", 1_200_000), fill("k", 600_000)));
    // The ping changes which node gets the next read.
    for (key, len) in [("long", 1_200_000), ("k", 600_000)] {
        for _ in 0..2 {
            assert_eq!(client.ask(&format!("get {key}; get k")).len(), len + 600_002);
            assert_eq!(client.ask("ping"), "+PONG");
        }
    }
}

#[test]
fn m5_a_write_postpones_only_steps_that_change_nothing() {
    testing::needs!("redis-server");
    let (mut log, [mut new, mut old]) = Log::begin();
    let (value, get) = ("v".repeat(600), encoded("get k"));
    log.heads[0].reply_max = 1_000;
    let mut both = |steps: &[u8]| {
        let (heads, context) = (log.heads, log.context);
        log.is_old = true;
        apply(&mut old, &log.entry(0, steps, false), false);
        log = Log { heads, context, is_old: false };
        let reply = apply(&mut new, &log.entry(0, steps, false), false);
        assert_eq!(state_hash(&new), state_hash(&old));
        log.read(0, &reply).replace(&value, "value")
    };
    both(&encoded(&format!("set k {value}")));
    assert_eq!(
        both(&encoded("incr n; get k; get k; get k")),
        format!(":1; value; {} bytes left", 2 * get.len())
    );
    assert_eq!(both(&encoded("get k; get n; incr n")), "value; 1; :2");
    let transaction = [&get[..], b"#1\r\n", &encoded("get n")].concat();
    assert_eq!(both(&transaction), format!("value; {} bytes left", 4 + get.len()));
    both(&encoded("watch n"));
    assert_eq!(both(&transaction), "value; *[2]");
    // An older proxy is still told to send such a read as a write.
    log.is_old = true;
    assert_eq!(log.say(&mut new, 0, "get k; get k", true), "AsWrite");
}

#[test]
fn m5_a_key_that_expires_for_a_postponed_job_still_wakes_its_waiters() {
    testing::needs!("redis-server");
    let (mut log, [mut postponing, mut executing]) = Log::upgraded();
    let fill = "eval for~n=1,3000~do~redis.call('set',n,'v','px',50)~end 0";
    let value = "v".repeat(600);
    let setup = format!("{fill}; set k {value}; xgroup create s g $ mkstream; pexpire s 60");
    for (client, commands) in [(0, &*setup), (4, "xreadgroup group g c block 0 streams s >")] {
        let entry = log.entry(client, &encoded(commands), false);
        assert_eq!(apply(&mut postponing, &entry, false), apply(&mut executing, &entry, false));
    }
    // The entry's own expiry stops before it reaches the stream.
    log.context.log_time_us += 100_000;
    let (heads, context) = (log.heads, log.context);
    let postponed =
        [(&mut postponing, 1_000), (&mut executing, 1 << 20)].map(|(redis, reply_max)| {
            let mut log = Log { heads, context, is_old: false };
            log.heads[0].reply_max = reply_max;
            let mut entry = log.entry(0, &encoded("get k"), false);
            let steps = &encoded("exists s");
            Job { client: 2, task: Task::Run, db: 0, resp3: false, steps }.put(&mut entry.1);
            take_reply(&mut &apply(redis, &entry, false)[..]).unwrap().1.len()
        });
    assert_eq!(postponed, [1, 0]);
    assert_eq!(state_hash(&postponing), state_hash(&executing));
}

#[test]
fn a_proxy_has_the_server_recorded_before_its_first_command() {
    testing::needs!("redis-server");
    let (server, seen) = Pair::start(true);
    assert_eq!(Running::before(&server).client().ask("incr n"), ":1");
    assert!(seen.records.load(Relaxed) > 0);
}
