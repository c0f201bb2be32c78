//! Long replies and long requests on a slow link (HC20d, HC20e, HC20g).

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use hovercraft_testkit::processes::Network;

use crate::support::*;

const CLIENTS: usize = 160;
/// The link carries about 190 such replies in a second, and its queue holds about 60.
const REPLY_BYTES: u64 = 6_000;
const SHAPE: &str = "tc qdisc add dev eth0 root tbf rate 10mbit burst 3k limit 400k";

/// The number of replies in one measurement.
const SAMPLE: u64 = 300;

/// Sets its flag when it is dropped, also in a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

fn keep_calling(mut client: Client, replies: &AtomicU64, stop: &AtomicBool) {
    let mut request = Vec::new();
    synthetic::Request { service_time_us: 0, reply_size: REPLY_BYTES, body: &[] }
        .encode(&mut request);
    while !stop.load(Relaxed) {
        let is_answered = client.call(Kind::Write, &request).is_ok();
        replies.fetch_add(is_answered.into(), Relaxed);
    }
}

/// The bytes that have left on the link of the node with this process ID.
fn bytes_sent(pid: u32) -> u64 {
    let interfaces = fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap();
    let (_, counters) = interfaces.split_once("eth0:").unwrap();
    counters.split_whitespace().nth(8).unwrap().parse().unwrap()
}

#[test]
fn many_clients_with_one_request_each_do_not_fill_the_link_with_duplicates() {
    testing::needs!("tc");
    let Ok(builder) = nodes(3).namespaces().map_err(testing::skip) else { return };
    let cluster = builder.mode("raft").service("synthetic").steady().start();
    let clients =
        Vec::from_iter((0..CLIENTS).map(|_| client_for(&cluster, Duration::from_secs(5))));
    for node in ALL {
        cluster.network().run(node, SHAPE);
    }
    let (received, stop) = ([(); CLIENTS].map(|()| AtomicU64::new(0)), AtomicBool::new(false));
    let replies = || received.iter().map(|it| it.load(Relaxed)).sum::<u64>();
    // The leader also sends many refusals, which are too short to fill the link. So the measure is bytes.
    let pids = ALL.map(|node| cluster.pid(node));
    let bytes = || pids.into_iter().map(bytes_sent).sum::<u64>();
    thread::scope(|scope| {
        let stop = Stop(&stop);
        for (client, received) in clients.into_iter().zip(&received) {
            let stop = stop.0;
            scope.spawn(move || keep_calling(client, received, stop));
        }
        wait_until("two replies for each client", || {
            received.iter().all(|it| it.load(Relaxed) >= 2)
        });
        // A stall of the machine causes retries, so one sample may have many duplicates.
        let rate = wait_for("a sample with less than a quarter of duplicates", || {
            let before = (Instant::now(), replies(), bytes());
            wait_until("a sample of replies", || replies() >= before.1 + SAMPLE);
            let (replies, bytes) = (replies() - before.1, bytes() - before.2);
            let rate = u128::from(replies) * 1_000 / before.0.elapsed().as_millis().max(1);
            println!("{rate} replies/s, {bytes} bytes for {replies} replies");
            (3 * bytes < 4 * REPLY_BYTES * replies).then_some(rate)
        });
        testing::timely!(rate >= 120, "{rate} replies/s");
    });
    let throttled = ALL.map(|node| counter(&cluster, node, "throttled_for_links"));
    assert!(
        throttled.iter().any(|&times| times > 0),
        "the output scheduler has found no full link"
    );
}

/// The three copies take longer than `limits.unordered_expiry`, and exceed the link's queue.
#[test]
fn hc20g_a_long_request_passes_the_slow_link_of_its_client_about_once() {
    const VALUE_BYTES: usize = 200_000;
    testing::needs!("tc");
    let Ok(builder) = nodes(3).namespaces().map_err(testing::skip) else { return };
    let cluster = builder.config("fan_out: unicast").steady().start();
    let mut client = cluster.client();
    cluster.network().run(Network::CLIENT, &SHAPE.replace("400k", "125k"));
    let own_thread = rustix::thread::gettid().as_raw_pid().unsigned_abs();
    let before = bytes_sent(own_thread);
    put(&mut client, b"key", &[7; VALUE_BYTES]);
    let sent = bytes_sent(own_thread) - before;
    // A stall of the machine can expire a retry timer, but it cannot cause a flood.
    assert!(sent < 10 * VALUE_BYTES as u64, "the client has sent {sent} bytes");
    testing::timely!(sent < 4 * VALUE_BYTES as u64, "a retry timer has expired: {sent} bytes");
    assert_value(&mut client, b"key", &[7; VALUE_BYTES]);
}
