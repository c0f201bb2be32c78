//! Extreme and unusual settings of the builder.

use dataplane::clock::Clock;
use hovercraft_client::Retry;

use super::*;

#[test]
fn the_longest_times_are_accepted() {
    let (server, longest) = (kv_server(Mode::Raft), Duration::MAX);
    let patient = Client::builder(&server.cluster(&[]))
        .connect_timeout(longest)
        .request_timeout(longest)
        .retry_max(longest);
    for builder in [patient.clone(), patient.clone().retry(Retry::Fixed(longest))] {
        let mut client = builder.connect().unwrap();
        client.call(Kind::Write, &increment()).unwrap();
        client.submit(Kind::Write, &increment(), 1).unwrap();
        assert_eq!(client.poll(longest).count(), 1);
        assert!(client.close(longest));
    }
    drop(patient.connect().unwrap());
}

#[test]
fn a_closing_without_a_reply_is_not_reported_as_confirmed() {
    let server = kv_server(Mode::Raft);
    let clock = Clock::start();
    let builder = Client::builder(&server.cluster(&[])).connect_timeout(SOON).clock(clock);
    let client = builder.request_timeout(Duration::from_millis(100)).connect().unwrap();
    server.faults().silent.store(true, Relaxed);
    let (began, timeout) = (client.now(), Duration::from_millis(500));
    assert!(!client.close(timeout));
    assert!(clock.now() >= began + timeout);
}

#[test]
fn poll_returns_when_a_lazy_client_can_submit() {
    let server = kv_server(Mode::Raft);
    let mut client = Client::builder(&server.cluster(&[])).lazy().connect().unwrap();
    assert_eq!(client.submit(Kind::Write, &increment(), 1), Err(SubmitError::Full));
    let began = client.now();
    assert_eq!(client.poll(2 * SOON).count(), 0);
    assert!(client.now() < began + SOON);
    client.submit(Kind::Write, &increment(), 1).unwrap();
}
