//! Event streams on node processes (design HC24), as event-streams.md describes them.

use core::assert_matches;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use hovercraft_client::{
    AsyncListener, Event, Listen, ListenError, Listener, Notification, Reader, Sources, Start,
};
use hovercraft_config::{ClusterKey, Encryption};
use hovercraft_streams::wire::{UPGRADE, UPGRADED};

use super::{await_ctl, release, running};
use crate::support::*;

fn feed(nodes: u8) -> Builder {
    running(Program::test("machines::feed::node")).nodes(nodes)
}

/// These tests also cover the released constructors of listeners and readers.
fn options() -> Options {
    Options { connect_timeout: PATIENCE, request_timeout: PATIENCE, ..Options::default() }
}

/// Returns the write's log index.
fn write(client: &mut Client, request: &str) -> u64 {
    let answer = client.call(Kind::Write, request.as_bytes()).unwrap();
    assert!(!answer.is_failed(), "{request}");
    answer.index
}

/// The next notification that is not a progress report.
fn next(listener: &mut Listener) -> Result<Notification, ListenError> {
    let end = Instant::now() + PATIENCE;
    loop {
        assert!(Instant::now() < end, "only progress reports");
        match listener.next(PATIENCE)?.expect("a node sends heartbeats") {
            Notification::Progress { .. } => {}
            other => return Ok(other),
        }
    }
}

#[track_caller]
pub(crate) fn event(listener: &mut Listener) -> Event {
    match next(listener) {
        Ok(Notification::Event(event)) => event,
        other => panic!("{other:?}"),
    }
}

fn value(event: &Event) -> u64 {
    str::from_utf8(&event.body).unwrap().trim().parse().unwrap()
}

fn listen(site: &TestCluster, listen: Listen) -> Listener {
    Listener::connect(&site.config(), &options(), listen, &Sources::default()).unwrap()
}

fn only(site: &TestCluster, id: u8) -> Sources {
    Sources::only(vec![site.admin(id)])
}

fn node_of(site: &TestCluster, listener: &Listener) -> u8 {
    (1..=3).find(|&id| Some(site.admin(id)) == listener.node()).unwrap()
}

#[test]
fn a_listener_gets_the_events_that_it_asks_for_in_every_mode() {
    concurrently([(1, "unreplicated"), (3, "raft"), (3, "hovercraft")], |(nodes, mode)| {
        let site = feed(nodes).mode(mode).start();
        let mut client = site.client();
        let mut all = listen(&site, Listen::stream(1));
        let mut some = listen(&site, Listen::stream(1).prefix("a/"));
        assert_eq!(all.cursor(), None, "the stream is not open yet");
        for request in ["open 1 100000", "emit 1 2 a/x 0", "emit 1 1 b 0", "emit 1 1 a/y 0"] {
            write(&mut client, request);
        }
        let events = [(); 4].map(|()| event(&mut all));
        let seen = events.each_ref().map(|it| (it.cursor.number(), value(it), it.is_last));
        assert_eq!(seen, [(1, 1, false), (2, 1, true), (3, 2, true), (4, 3, true)], "{mode}");
        assert_eq!([(); 3].map(|()| event(&mut some).cursor.number()), [1, 2, 4]);
        let starts =
            [Start::Oldest, Start::After(events[0].cursor), Start::AfterIndex(events[0].index)];
        let firsts = starts.map(|it| event(&mut listen(&site, Listen::stream(1).start(it))).cursor);
        assert_eq!(firsts.map(|cursor| cursor.number()), [1, 2, 3]);

        let (cluster, sources) = (&site.config(), &only(&site, nodes));
        let mut reader = Reader::new(cluster, &options(), sources).unwrap();
        let answer = reader.read_at_least(events[3].index, b"").unwrap();
        assert!(*answer.body == *b"3" && answer.index >= events[3].index);
        let refused = reader.read_at_least(0, b"a write").unwrap_err().to_string();
        assert!(refused.ends_with("the request is not read-only"), "{refused}");
        let last = futures_executor::block_on(async {
            let listen = Listen::stream(1).start(Start::AfterIndex(answer.index));
            let mut listener = AsyncListener::connect(cluster, &options(), listen, sources).await?;
            write(&mut client, "close 1 0");
            loop {
                if let Notification::Event(event) = listener.next().await? {
                    return Ok::<_, ListenError>((event.body, listener.next().await));
                }
            }
        });
        assert_eq!(last, Ok((b"bye".to_vec(), Err(ListenError::Closed))));
        let earlier = Listen::stream(1).start(Start::AfterIndex(answer.index));
        let late = Listener::connect(cluster, &options(), earlier.clone(), sources);
        assert_eq!(late.unwrap_err(), ListenError::Closed);
        write(&mut client, "open 1 1000");
        // No node but its replier executes a read.
        let read = match client.call(Kind::Read, b"").unwrap().index {
            0 => reader.read_at_least(0, b"").unwrap().index,
            index => index,
        };
        let listen = Listen::stream(1).start(Start::AfterIndex(read));
        let mut idle = Listener::connect(cluster, &options(), listen, sources).unwrap();
        assert_matches!(idle.next(PATIENCE), Ok(Some(Notification::Progress { .. })));
        let mut reopened = Listener::connect(cluster, &options(), earlier, sources).unwrap();
        assert_matches!(next(&mut reopened), Ok(Notification::Gap { missed: None, .. }));
    });
}

#[test]
fn each_event_arrives_once_and_in_order_whichever_node_fails() {
    let site = feed(3).on_disk().start();
    let mut client = site.client();
    write(&mut client, "open 1 1000000");
    let (mut listener, mut sent) = (listen(&site, Listen::stream(1).start(Start::Oldest)), 0);
    let mut exchange = |listener: &mut Listener| {
        let indexes = [(); 20].map(|()| write(&mut client, "emit 1 1 k 0"));
        for index in indexes {
            let event = event(listener);
            sent += 1;
            assert_eq!((event.cursor.number(), value(&event), event.index), (sent, sent, index));
        }
    };
    exchange(&mut listener);
    let killed = node_of(&site, &listener);
    site.kill(killed);
    exchange(&mut listener);
    site.start(killed);
    await_ctl(&site, 0, "health", "");
    let paused = node_of(&site, &listener);
    site.pause(paused);
    exchange(&mut listener);
    assert_ne!(node_of(&site, &listener), paused);
    site.resume(paused);

    let cursor = listener.cursor().unwrap();
    site.ctl("snapshot save backup").succeeds();
    site.kill_all();
    site.start_all();
    exchange(&mut listener);

    // After a restore, the same numbers can stand for other events.
    site.kill_all();
    fs::remove_dir_all(site.path("data")).unwrap();
    site.start_all_with("--restore backup");
    assert_eq!(next(&mut listener), Err(ListenError::OtherCluster));
    let stored = Listen::stream(1).start(Start::After(cursor.to_string().parse().unwrap()));
    let refused = Listener::connect(&site.config(), &options(), stored, &Sources::default());
    assert_eq!(refused.unwrap_err(), ListenError::OtherCluster);
    assert_eq!(value(&event(&mut listen(&site, Listen::stream(1).start(Start::Oldest)))), 1);
}

#[test]
fn a_node_without_a_leader_sends_its_listeners_away_and_still_serves_reads() {
    let site = feed(3).start();
    let index = write(&mut site.client(), "open 1 1000");
    let (cluster, sources) = (&site.config(), &only(&site, 1));
    let quick = Options { connect_timeout: Duration::from_millis(300), ..options() };
    let listen = || Listener::connect(cluster, &quick, Listen::stream(1), sources).ok();
    let mut listener = wait_for("a listener", listen);
    let mut reader = Reader::new(cluster, &options(), sources).unwrap();
    reader.read_at_least(index, b"").unwrap();
    [2, 3].into_iter().for_each(|id| site.kill(id));
    let error = next(&mut listener).unwrap_err().to_string();
    assert!(error.ends_with(&format!("{}: no leader is known", site.admin(1))), "{error}");
    assert_eq!(*reader.read_at_least(index, b"").unwrap().body, *b"0");
    let quick = Options { request_timeout: Duration::from_millis(1_500), ..options() };
    let early = Reader::new(cluster, &quick, sources).unwrap().read_at_least(index + 1_000, b"");
    assert!(matches!(early, Err(ListenError::Unavailable(_))), "{early:?}");
}

#[test]
fn a_listener_uses_tls_or_learns_why_it_is_refused() {
    let site = feed(1).encryption(Encryption::Required).start();
    let mut client = site.client();
    write(&mut client, "open 1 8000000");
    // More than the sockets hold, so that the gateway must continue in the middle of a record.
    let mut listener = listen(&site, Listen::stream(1).start(Start::Oldest));
    (0..10).for_each(|_| _ = write(&mut client, "emit 1 10 k 50000"));
    assert!((0..100).map(|_| value(&event(&mut listener))).eq((0..100).map(|it| it / 10 + 1)));
    let mut reader = Reader::new(&site.config(), &options(), &Sources::default()).unwrap();
    assert_eq!(*reader.read_at_least(0, b"").unwrap().body, *b"10");

    ClusterKey::new([8; 32]).save_new(&site.path("unknown")).unwrap();
    let mut in_clear_text = site.config();
    in_clear_text.encryption = Encryption::Off;
    for (config, said) in [
        (with_key(&site, Some("unknown")), "The key is wrong, or it was removed"),
        (in_clear_text, "came in clear text"),
    ] {
        let refused =
            Listener::connect(&config, &options(), Listen::stream(1), &Sources::default());
        assert!(
            matches!(&refused, Err(ListenError::Forbidden(why)) if why.contains(said)),
            "{refused:?}"
        );
    }
}

#[test]
fn a_listener_that_does_not_read_delays_nobody_and_gets_an_exact_gap() {
    let site = feed(1).start();
    let mut client = site.client();
    write(&mut client, "open 1 4000000");
    let (mut slow, mut fast) = (listen(&site, Listen::stream(1)), listen(&site, Listen::stream(1)));
    // The last request overflows the journal, so that the gateway copies the streams again.
    let counts = [&[10; 150][..], &[300]].concat();
    for count in &counts {
        write(&mut client, &format!("emit 1 {count} k 10000"));
        (0..*count).for_each(|_| drop(event(&mut fast)));
    }
    assert_eq!(site.metric(1, "listeners_blocked"), Some(1.0));
    assert_eq!(
        (site.metric(1, "listeners"), site.metric(1, "stream_resyncs_total")),
        (Some(2.0), Some(1.0))
    );
    let (mut number, mut gaps) = (0, 0);
    while number < counts.iter().sum() {
        let notification = next(&mut slow).unwrap();
        let missed =
            if let Notification::Gap { missed, .. } = notification { missed } else { None };
        (number, gaps) = (number + missed.unwrap_or(1), gaps + u64::from(missed.is_some()));
        assert_eq!(notification.cursor().number(), number);
    }
    assert_eq!(gaps, 1);
    let compacted = next(&mut listen(&site, Listen::stream(1).start(Start::AfterIndex(1))));
    assert!(matches!(compacted, Ok(Notification::Gap { missed: None, .. })), "{compacted:?}");
}

#[test]
fn the_access_list_and_the_streams_key_decide_who_listens() {
    let site = feed(1).start();
    create_client_keys(&site, &["ann", "bob", "eve"]);
    let admit = |names: &[&str]| {
        list_clients(&site, &Vec::from_iter(names.iter().map(|&name| (name, "write"))), "");
        await_ctl(&site, 0, "clients apply", "");
    };
    let of = |name| with_key(&site, name);
    let listen = |name, stream| {
        Listener::connect(&of(name), &options(), Listen::stream(stream), &Sources::default())
    };
    let is_forbidden = |error| matches!(error, Some(ListenError::Forbidden(_)));
    admit(&["ann", "bob"]);
    let mut ann = Client::connect(&of(Some("ann")), &options()).unwrap();
    write(&mut ann, "open 1 1000");
    write(&mut ann, "own 2 1000");
    for (name, stream) in [(None, 1), (Some("eve"), 1), (Some("bob"), 2)] {
        assert!(is_forbidden(listen(name, stream).err()), "{name:?}");
    }
    let (mut own, mut bob) = (listen(Some("ann"), 2).unwrap(), listen(Some("bob"), 1).unwrap());
    write(&mut ann, "emit 1 1 k 0");
    write(&mut ann, "emit 2 1 k 0");
    assert_eq!((value(&event(&mut bob)), value(&event(&mut own))), (1, 2));
    admit(&["ann"]);
    assert!(is_forbidden(next(&mut bob).err()));
}

#[test]
fn an_ordinary_service_has_no_streams_and_invalid_frames_end_the_connection() {
    let site = running(release(0)).nodes(1).start();
    drop(site.client());
    for frame in [&[0x7F, 0xFF, 0xFF, 0xFF][..], &[0, 0, 0, 1, 9], &[0, 0, 0, 0, 0]] {
        let mut socket = TcpStream::connect(site.admin(1)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.write_all(UPGRADE).unwrap();
        socket.read_exact(&mut [0; UPGRADED.len() + 16]).unwrap();
        socket.write_all(frame).unwrap();
        assert!(socket.read_to_end(&mut Vec::new()).unwrap() < 100);
    }
    let (cluster, sources) = (&site.config(), &Sources::default());
    let error = Listener::connect(cluster, &options(), Listen::stream(1), sources).unwrap_err();
    assert!(error.to_string().ends_with("because it is not a state machine"), "{error}");
    assert!(Reader::new(cluster, &options(), sources).unwrap().read_at_least(0, b"").is_ok());
}
