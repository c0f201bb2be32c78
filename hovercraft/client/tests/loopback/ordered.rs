//! Ordered sessions.

use futures_executor::block_on;
use hovercraft_client::{AsyncClient, SessionOptions};

use super::*;

fn lossy_server(mode: Mode) -> TestServer {
    let server = kv_server(mode);
    server.faults().lose_request_every.store(17, Relaxed);
    server.faults().lose_answer_every.store(19, Relaxed);
    server.faults().refuse_every.store(23, Relaxed);
    server
}

fn connect_ordered(server: &TestServer) -> Result<Client, ConnectError> {
    Client::connect_with(&server.cluster(&[]), &options(), SessionOptions::ORDERED)
}

/// Submits writes of a counter and runs of reads. Returns how many replies are not those of a sequential execution.
fn misordered(client: &mut Client) -> usize {
    let expected: Vec<i64> = (0..400).map(|tag| tag / 10 * 6 + (tag % 10 + 1).min(6)).collect();
    for tag in 0..400 {
        let (kind, body) = match tag % 10 {
            ..6 => (Kind::Write, increment()),
            _ => (Kind::Read, bytes(Request::Get { key: b"n" })),
        };
        client.submit(kind, &body, tag).unwrap();
    }
    let mut wrong = 0;
    while client.open() > 0 {
        for Completion { tag, result, .. } in client.poll(SOON) {
            let answer = result.unwrap();
            let sum = match Response::parse(&answer.body).unwrap() {
                Response::Integer(sum) => sum,
                Response::Value(value) => str::from_utf8(value).unwrap().parse().unwrap(),
                _ => 0,
            };
            wrong += usize::from(sum != expected[usize::try_from(tag).unwrap()]);
        }
    }
    wrong
}

#[test]
fn requests_take_effect_in_order_despite_losses_and_refusals() {
    for mode in MODES {
        assert_eq!(misordered(&mut connect_ordered(&lossy_server(mode)).unwrap()), 0, "{mode:?}");
        assert!(misordered(&mut connect(&lossy_server(mode))) > 0, "{mode:?} without the option");
    }
}

#[test]
fn a_cluster_that_is_not_upgraded_is_an_error_and_keeps_no_session() {
    let server = kv_server(Mode::Raft);
    server.set_upgraded(false);
    let error = connect_ordered(&server).unwrap_err();
    assert!(
        error.needs_upgrade() && error.to_string().contains("`hovercraft-ctl upgrade`"),
        "{error}"
    );
    // The server handles packets in order.
    let mut client = connect(&server);
    client.call(Kind::Write, &increment()).unwrap();
    assert_eq!(server.faults().closed.load(Relaxed), 1);
}

#[test]
fn a_lost_session_is_replaced_only_by_an_ordered_one() {
    let server = kv_server(Mode::Raft);
    let options = Options { request_timeout: Duration::from_secs(1), ..options() };
    let mut client =
        Client::connect_with(&server.cluster(&[]), &options, SessionOptions::ORDERED).unwrap();
    server.set_upgraded(false);
    server.faults().forget_sessions.store(true, Relaxed);
    assert!(client.call(Kind::Write, &increment()).is_err());
    while !client.needs_upgrade() {
        assert_eq!(client.call(Kind::Write, &increment()), Err(CallError::NotSent));
    }
    assert_eq!(server.faults().executed.load(Relaxed), 0);
    server.set_upgraded(true);
    while client.call(Kind::Write, &increment()) == Err(CallError::NotSent) {}
    assert!(!client.needs_upgrade());
}

#[test]
fn standard_r2p2_cannot_be_ordered() {
    let (cluster, options) =
        (kv_server(Mode::Raft).cluster(&[]), Options { plain: true, ..options() });
    let error = Client::connect_with(&cluster, &options, SessionOptions::ORDERED).unwrap_err();
    assert!(!error.needs_upgrade() && error.to_string().contains("do not set `plain`"), "{error}");
}

#[test]
fn futures_keep_the_order_of_submit_however_they_are_awaited() {
    let server = lossy_server(Mode::Hovercraft);
    let (cluster, options) = (server.cluster(&[]), options());
    let client = AsyncClient::connect_with(&cluster, &options, SessionOptions::ORDERED);
    let client = block_on(client).unwrap();
    let calls: Vec<_> =
        (1..=300).map(|sum| (sum, client.submit(Kind::Write, &increment()))).collect();
    drop(client);
    for (sum, call) in calls.into_iter().rev() {
        assert_eq!(Response::parse(&block_on(call).unwrap().body), Ok(Response::Integer(sum)));
    }
}
