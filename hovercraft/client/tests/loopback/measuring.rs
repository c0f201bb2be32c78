//! Stale reads, and the switches that measurements use.

use dataplane::backend::Queue;
use hovercraft_client::{AsyncClient, Timestamps};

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

#[test]
fn a_reply_that_waits_in_the_socket_has_the_time_of_its_arrival() {
    const WAITS: Duration = Duration::from_millis(50);
    for (mode, plain, is_stale, is_stamped) in [
        (Mode::Raft, false, false, true),
        (Mode::Raft, false, true, true),
        (Mode::Unreplicated, true, false, true),
        (Mode::Raft, false, false, false),
    ] {
        let server = kv_server(mode);
        // A retry could leave a duplicate reply in the socket before timestamps are enabled.
        let (cluster, options) =
            (server.cluster(&[]), Options { plain, retry_after: SOON, ..options() });
        let socket = Client::socket(&cluster, &options).unwrap();
        let address = socket.own();
        let queue: Box<dyn Queue> = Box::new(socket);
        let mut client = Client::on(queue, address, &cluster, &options).unwrap();
        // Late replies to the opening request and the member query are read first.
        client.call(Kind::Write, &increment()).unwrap();
        if is_stamped {
            assert_eq!(client.enable_timestamps(), Timestamps::Kernel);
        }
        let (get, submitted) = (bytes(Request::Get { key: b"k" }), client.now());
        match is_stale {
            true => client.submit_stale_read_at(submitted, &get, 1).unwrap(),
            false => client.submit_at(submitted, Kind::Read, &get, 1).unwrap(),
        };
        client.flush();
        // Each round reads only what arrived before its pause.
        let (done, paused_at) = loop {
            assert!(client.now() < submitted + SOON);
            client.wait(SOON);
            let paused_at = client.now();
            std::thread::sleep(WAITS);
            client.turn();
            if let Some(done) = client.next_completion() {
                break (done, paused_at);
            }
        };
        assert!(done.result.is_ok() && done.at >= submitted, "{done:?}");
        let counts = client.timestamp_counts();
        assert_eq!((counts.nic, counts.kernel > 0, counts.user), (0, is_stamped, 0));
        if is_stamped {
            testing::timely!(done.at < paused_at + WAITS / 2, "{done:?} {paused_at:?}");
        } else {
            assert!(done.at >= paused_at + WAITS, "{done:?} {paused_at:?}");
        }
    }
}

#[test]
fn a_completion_is_never_before_its_submission() {
    let server = kv_server(Mode::Raft);
    let mut client = connect(&server);
    client.enable_timestamps();
    // The reply arrives before the submission's nominal time.
    let submitted = client.now() + Duration::from_millis(30);
    client.submit_at(submitted, Kind::Write, &increment(), 1).unwrap();
    client.flush();
    std::thread::sleep(Duration::from_millis(40));
    let done = client.poll(SOON).next().unwrap();
    assert!(done.result.is_ok() && (submitted..=client.now()).contains(&done.at), "{done:?}");
}
