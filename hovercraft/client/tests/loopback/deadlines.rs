//! Timeouts of single calls, and cancellation.

use dataplane::backend::{Arrival, BackendCounters, Instant, Queue};
use hovercraft_client::ClientBuilder;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(2);

/// A network that loses every packet. Only waiting advances its clock.
#[derive(Default)]
struct Void {
    now: Instant,
}

impl Queue for Void {
    fn now(&self) -> Instant {
        self.now
    }

    fn receive(&mut self, _: &mut dyn FnMut(Arrival<'_>)) -> usize {
        0
    }

    fn send(&mut self, _: SocketAddr, _: &[u8], _: &[u8]) -> bool {
        true
    }

    fn flush(&mut self) {}

    fn wait(&mut self, for_at_most: Duration) {
        self.now += for_at_most;
    }

    fn counters(&self) -> BackendCounters {
        BackendCounters::default()
    }
}

fn in_the_void(configure: fn(ClientBuilder) -> ClientBuilder) -> Client<Void> {
    let builder = Client::builder(&kv_server(Mode::Raft).cluster(&[])).request_timeout(TIMEOUT);
    configure(builder).connect_on(Void::default(), ([127, 0, 0, 1], 1).into()).unwrap()
}

#[test]
fn a_call_ends_exactly_at_its_timeout() {
    let without_session = (in_the_void(ClientBuilder::lazy), CallError::NotSent);
    let without_reply = (in_the_void(ClientBuilder::plain), CallError::Unknown);
    for (mut client, error) in [without_session, without_reply] {
        assert_eq!(client.call_within(Kind::Write, b"w", Duration::ZERO), Err(CallError::NotSent));
        assert_eq!((client.now(), client.counters().submitted), (Instant::ZERO, 0));
        for timeout in [Duration::from_micros(1_500), 100 * TIMEOUT] {
            let begin = client.now();
            assert_eq!(client.call_within(Kind::Write, b"w", timeout), Err(error));
            assert_eq!((client.now(), client.open()), (begin + timeout, 0));
        }
    }
}

#[test]
fn the_wait_for_the_window_counts_towards_the_request_timeout() {
    for is_stale in [false, true] {
        let mut client = in_the_void(|builder| builder.plain().open_max(1));
        client.submit(Kind::Write, b"w", 7).unwrap();
        assert_eq!(client.poll(TIMEOUT / 4).count(), 0);
        let begin = client.now();
        let result = if is_stale { client.read_stale(b"r") } else { client.call(Kind::Read, b"r") };
        assert_eq!((result, client.now()), (Err(CallError::Unknown), begin + TIMEOUT));
        assert_eq!(client.next_completion().map(|it| it.tag), Some(7));
    }
}

#[test]
fn a_cancelled_request_completes_once() {
    let mut client = in_the_void(ClientBuilder::plain);
    let sent = client.submit(Kind::Write, b"w", 1).unwrap();
    client.flush();
    let unsent = client.submit(Kind::Write, b"w", 2).unwrap();
    assert_eq!([2, 3].map(|tag| client.number_of(tag)), [Some(unsent), None]);
    assert!(!client.set_timeout(sent, TIMEOUT) && client.set_timeout(unsent, Duration::MAX));
    assert!(client.cancel(sent) && client.cancel(unsent) && !client.cancel(sent));
    let ends: Vec<_> = client.poll(Duration::ZERO).map(|it| (it.tag, it.result)).collect();
    assert_eq!(ends, [(1, Err(CallError::Unknown)), (2, Err(CallError::NotSent))]);
    assert_eq!(client.poll(2 * TIMEOUT).count(), 0);
}

#[test]
fn a_long_timeout_keeps_the_retries_going_and_executes_once() {
    let server = kv_server(Mode::Raft);
    let builder = options().builder(&server.cluster(&[]));
    let mut client = builder.request_timeout(Duration::from_millis(1)).connect().unwrap();
    server.faults().silent.store(true, Relaxed);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(Duration::from_millis(200));
            server.faults().silent.store(false, Relaxed);
        });
        client.call_within(Kind::Write, &increment(), Duration::MAX).unwrap();
    });
    assert_eq!(server.faults().executed.load(Relaxed), 1);
}

/// After half of the expiry, the endpoint replaces a session that has no request in flight.
#[test]
fn cancelling_in_an_idle_session_confuses_no_sessions() {
    let server = kv_server(Mode::Raft);
    server.set_session_expiry(Duration::from_secs(4));
    let builder = options().builder(&server.cluster(&[]));
    let mut ordinary = builder.connect().unwrap();
    let number = ordinary.submit(Kind::Write, &increment(), 1).unwrap();
    // With a timeout above the client's age, its placeholder would stay in flight.
    let mut kept_alive = builder.keep_alive().request_timeout(TIMEOUT / 2).connect().unwrap();
    let session = kept_alive.session();
    std::thread::sleep(Duration::from_millis(2_100));

    let unsent = kept_alive.submit(Kind::Write, &increment(), 1).unwrap();
    assert!(kept_alive.cancel(unsent));
    kept_alive.call_within(Kind::Write, &increment(), SOON).unwrap();
    assert_eq!(kept_alive.session(), session);

    // The call gets the same number in the next session.
    assert!(ordinary.cancel(number));
    ordinary.call(Kind::Write, &increment()).unwrap();
}
