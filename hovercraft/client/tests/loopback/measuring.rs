//! Stale reads, and the switches that measurements use.

use hovercraft_client::AsyncClient;

use super::*;

#[test]
fn a_request_that_is_refused_ends_at_once_and_the_window_moves_on() {
    for mode in MODES {
        let server = TestServer::start(mode, Box::new(Kv::default()), 16);
        server.faults().refuse_every.store(2, Relaxed);
        // No timer expires, so only a refusal could cause a retry.
        let options = Options { retry_after: SOON, open_max: 16, ..options() };
        let mut client = Client::connect(&server.cluster(&[]), &options).unwrap();
        client.set_retry_refused(false);
        let (answered, refused): (Vec<_>, Vec<_>) =
            increments(&mut client, 200).into_iter().partition(|done| done.result.is_ok());
        assert_exactly_once(&answered, 100);
        let overload = CallError::Refused(Reason::Overload);
        assert!(refused.iter().all(|done| done.result == Err(overload)), "{refused:?}");
        assert!(overload.may_have_been_executed(), "U2: a refusal applies to one packet");
        assert_eq!((client.counters().repeated, client.counters().refused), (0, 100));
    }
}

#[test]
fn stale_reads_change_nothing_in_any_mode() {
    for (mode, plain) in MODES.into_iter().flat_map(|mode| [(mode, false), (mode, true)]) {
        let server = kv_server(mode);
        let options = Options { plain, ..options() };
        let mut client = Client::connect(&server.cluster(&[]), &options).unwrap();
        client.call(Kind::Write, &bytes(Request::Put { key: b"k", value: b"v" })).unwrap();
        let read = client.read_stale(&bytes(Request::Get { key: b"k" })).unwrap();
        assert_eq!((Response::parse(&read.body), read.index), (Ok(Response::Value(b"v")), 0));
        assert_eq!(client.has_stale_reads(), mode != Mode::Unreplicated);
        if !plain {
            let refused = client.read_stale(&increment());
            assert_eq!(refused, Err(CallError::Refused(Reason::ChangesState)), "{mode:?}");
        }
    }
}

#[test]
fn a_lazy_client_opens_its_session_for_the_first_request_that_needs_one() {
    let get = bytes(Request::Get { key: b"k" });
    let server = kv_server(Mode::Raft);
    let mut client = Client::connect_lazily(&server.cluster(&[]), &options()).unwrap();
    client.read_stale(&get).unwrap();
    assert_eq!(server.faults().opened.load(Relaxed), 0);
    client.call(Kind::Write, &increment()).unwrap();
    assert_ne!(client.session(), 0);

    let server = kv_server(Mode::Raft);
    futures_executor::block_on(async {
        let client = AsyncClient::connect_lazily(&server.cluster(&[]), &options()).await.unwrap();
        assert_eq!(client.read_stale(&get).await.unwrap().index, 0);
        assert_eq!(server.faults().opened.load(Relaxed), 0);
        assert_ne!(client.call(Kind::Read, &get).await.unwrap().index, 0);
    });
}
