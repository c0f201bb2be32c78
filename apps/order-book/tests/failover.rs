//! Three node processes and a client that loses packets. The loss would reorder an ordinary session's requests.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use dataplane::backend::{Arrival, BackendCounters, Queue};
use dataplane::udp::Udp;
use hovercraft_client::{
    Client, Kind, Listen, Listener, Notification, Options, SessionOptions, Sources, Start,
};
use hovercraft_config::Cluster;
use order_book::{Notice, Order, Request, Response, Side};

const TIMEOUT: Duration = Duration::from_secs(20);
const ROUNDS: u32 = 500;

/// Dropping it kills the nodes.
struct Nodes {
    ip: Ipv4Addr,
    file: PathBuf,
    processes: Vec<Child>,
}

impl Nodes {
    fn start() -> Self {
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let is_free = |ip: &Ipv4Addr| {
            (1..=3).all(|id| {
                UdpSocket::bind((*ip, 8000 + id)).is_ok()
                    && TcpListener::bind((*ip, 9000 + id)).is_ok()
            })
        };
        let ip = (200..250).map(|net| Ipv4Addr::new(127, net, high, low)).find(is_free).unwrap();
        let config = include_str!("../cluster.ron").replace("127.0.0.1", &ip.to_string());
        let file = std::env::temp_dir().join(format!("order-book-{}.ron", std::process::id()));
        fs::write(&file, config.replace("fan_out: unicast", "mode: raft")).unwrap();
        let start = |id| {
            let mut node = Command::new(env!("CARGO_BIN_EXE_order-book"));
            node.args(["--udp", "--", "--id", id, "--config"]).arg(&file).spawn().unwrap()
        };
        Self { ip, processes: ["1", "2", "3"].map(start).into(), file }
    }

    fn admin(&self, id: u8) -> SocketAddr {
        (self.ip, 9000 + u16::from(id)).into()
    }

    fn get(&self, id: u8, path: &str) -> String {
        let response = hovercraft_http::Request::new(self.admin(id), "GET", path, TIMEOUT).send();
        response.map(|response| String::from_utf8(response.body).unwrap()).unwrap_or_default()
    }

    /// Waits until the response of a node contains `text`, and returns that node.
    fn find(&self, path: &str, text: &str) -> u8 {
        let began = Instant::now();
        loop {
            if let Some(id) = (1..=3).find(|&id| self.get(id, path).contains(text)) {
                return id;
            }
            assert!(began.elapsed() < TIMEOUT, "no node has {text} in {path}");
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
        let _ = fs::remove_file(&self.file);
    }
}

/// A socket that drops every 99th packet that it should send.
struct Lossy {
    socket: Udp,
    sent: u32,
}

impl Queue for Lossy {
    fn now(&self) -> Duration {
        self.socket.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.socket.receive(take)
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        self.sent += 1;
        self.sent.is_multiple_of(99) || self.socket.send(to, head, tail)
    }

    fn flush(&mut self) {
        self.socket.flush();
    }

    fn wait(&mut self, for_at_most: Duration) {
        self.socket.wait(for_at_most);
    }

    fn counters(&self) -> BackendCounters {
        self.socket.counters()
    }
}

fn connect_lossy(cluster: &Cluster, options: &Options) -> Client<Lossy> {
    let socket = Client::socket(cluster, options).unwrap();
    let (address, queue) = (socket.own(), Lossy { socket, sent: 0 });
    Client::on_with(queue, address, cluster, options, SessionOptions::ORDERED).unwrap()
}

fn next_notice(listener: &mut Listener) -> Notice {
    let began = Instant::now();
    loop {
        match listener.next(TIMEOUT).unwrap() {
            Some(Notification::Event(event)) => {
                return serde_json::from_slice(&event.body).unwrap();
            }
            Some(Notification::Progress { .. }) => assert!(began.elapsed() < TIMEOUT, "no event"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn orders_cancels_and_events_survive_a_killed_leader() {
    let mut nodes = Nodes::start();
    let cluster = Cluster::load(&nodes.file).unwrap();
    let options =
        Options { connect_timeout: TIMEOUT, request_timeout: TIMEOUT, ..Options::default() };
    let mut client = connect_lossy(&cluster, &options);
    let sell = |id| Order::new(1, id, Side::Sell, 10, 50);
    let bytes = |request| serde_json::to_vec::<Request>(&request).unwrap();
    let odd_lot = bytes(Request::Place(Order::new(1, 0, Side::Sell, 15, 50)));
    assert!(client.call(Kind::Write, &odd_lot).unwrap().is_failed());

    // The listener must lose its node too.
    let leader = nodes.find("/status", r#""role":"leader""#);
    let listen = || Listen::stream(1).start(Start::Oldest);
    let connect = |_| Listener::connect(&cluster, &options, listen(), &Sources::default()).unwrap();
    let is_on_leader = |listener: &Listener| listener.node() == Some(nodes.admin(leader));
    let mut listener = (0..100).map(connect).find(is_on_leader).unwrap();
    let notices =
        thread::spawn(move || Vec::from_iter((0..=ROUNDS).map(|_| next_notice(&mut listener))));

    let mut completions = Vec::new();
    for id in 0..ROUNDS {
        let (place, cancel) = (Request::Place(sell(id)), Request::Cancel { trader: 1, id });
        let buy = Request::Place(Order::new(2, id, Side::Buy, 10, 50));
        for (tag, request) in (0..).zip([place, buy, place, cancel]) {
            client.submit(Kind::Write, &bytes(request), tag).unwrap();
        }
        if id == ROUNDS / 2 {
            client.flush();
            nodes.processes[usize::from(leader) - 1].kill().unwrap();
        }
        thread::sleep(Duration::from_millis(1));
        completions.extend(client.poll(Duration::ZERO));
    }
    while client.open() > 0 {
        completions.extend(client.poll(TIMEOUT));
    }
    assert_eq!(completions.len(), 4 * ROUNDS as usize);
    let expected = [10, 0, 10].map(Response::Resting);
    for completion in completions {
        let response: Response = serde_json::from_slice(&completion.result.unwrap().body).unwrap();
        let expected = expected.get(usize::try_from(completion.tag).unwrap());
        assert_eq!(&response, expected.unwrap_or(&Response::Cancelled(10)));
    }

    // The client sends nothing after this order.
    let last = bytes(Request::Place(sell(ROUNDS).with_ttl_ms(Some(200))));
    assert!(!client.call(Kind::Write, &last).unwrap().is_failed());
    let fills = (0..ROUNDS).map(|id| Notice::Filled { id, quantity: 10, price: 50 });
    let expected: Vec<_> = fills.chain([Notice::Expired { id: ROUNDS, quantity: 10 }]).collect();
    assert_eq!(notices.join().unwrap(), expected);
    nodes.find("/metrics", &format!("hovercraft_service_trades_total {ROUNDS}"));
}
