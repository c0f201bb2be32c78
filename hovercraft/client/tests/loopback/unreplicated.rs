//! Optional sessions with an unreplicated server (HC7g).

use super::*;

#[test]
fn no_request_fails_when_the_session_is_lost() {
    let server = kv_server(Mode::Unreplicated);
    // No stall may cause a late retry.
    let options = Options { retry_after: SOON, ..options() };
    let mut client = Client::connect(&server.cluster(&[]), &options).unwrap();
    client.call(Kind::Write, &increment()).unwrap();
    let first = client.session();
    server.set_session_expiry(Duration::from_secs(60));
    server.let_pass(Duration::from_secs(3_600));
    assert_eq!(sums(&increments(&mut client, 20)), (2..=21).collect());
    assert!(![0, first].contains(&client.session()));
}

#[test]
fn a_client_beyond_the_session_limit_is_served_without_a_session() {
    let server = kv_server(Mode::Unreplicated);
    server.faults().sessions_max.store(1, Relaxed);
    let clients = [(); 2].map(|()| {
        let mut client = connect(&server);
        client.call(Kind::Write, &increment()).unwrap();
        client
    });
    let seen = clients.each_ref().map(|it| (it.session() == 0, it.has_given_up_session()));
    assert_eq!(seen, [(false, false), (true, true)]);
}

#[test]
fn a_client_connects_and_submits_before_its_server_answers() {
    let server = kv_server(Mode::Unreplicated);
    server.faults().silent.store(true, Relaxed);
    let mut client = connect(&server);
    client.submit(Kind::Write, &increment(), 0).unwrap();
    server.faults().silent.store(false, Relaxed);
    assert_exactly_once(&Vec::from_iter(client.poll(SOON)), 1);
    assert_ne!(client.session(), 0);
}
