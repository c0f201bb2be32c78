//! Async listeners as streams.

use std::time::Duration;

use futures_executor::block_on;
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt};
use hovercraft_sdk::client::*;
use hovercraft_testkit::os::wait_until;
use hovercraft_testkit::processes::patient;

use crate::support::*;

type Item = Result<Notification, ListenError>;

/// The next item that is not a progress report, with the body of an event as text.
async fn next(
    stream: &mut (impl Stream<Item = Item> + Unpin),
) -> Option<Result<String, ListenError>> {
    loop {
        match stream.next().await? {
            Ok(Notification::Event(event)) => {
                return Some(Ok(String::from_utf8(event.body).unwrap()));
            }
            Ok(_) => {}
            Err(error) => return Some(Err(error)),
        }
    }
}

#[test]
fn many_streams_share_one_thread_and_end_after_an_error() {
    const COUNT: usize = 50;
    alone(|| {
        let cluster = cluster().nodes(1).start();
        let (builder, mut client) = (patient(&cluster.config()), cluster.client());
        client.call(Kind::Write, b"first").unwrap();
        let before = (threads(), descriptors());
        let (listen, sources) = (Listen::stream(STREAM).start(Start::Oldest), Sources::default());
        let connect = || block_on(builder.listen_async(listen.clone(), &sources)).unwrap();
        for last in ["second", "close"] {
            let mut streams: Vec<_> = (0..COUNT).map(|_| connect()).collect();
            let count = threads().len();
            assert_eq!(count, before.0.len() + 1);
            // A listener has a socket and an epoll instance. The thread has two descriptors.
            assert!(descriptors() <= before.1 + 2 * COUNT + 2);
            let mut all_yield = |wanted: Option<Result<String, ListenError>>| {
                assert_eq!(block_on(join_all(streams.iter_mut().map(next))), vec![wanted; COUNT]);
            };
            all_yield(Some(Ok("first".into())));
            if last == "second" {
                client.call(Kind::Write, b"second").unwrap();
            }
            all_yield(Some(Ok("second".into())));
            if last == "close" {
                client.call(Kind::Write, b"close").unwrap();
                all_yield(Some(Err(ListenError::Closed)));
                all_yield(None);
                all_yield(None);
            }
            drop(streams);
            wait_until("the thread ends", || threads() == before.0 && descriptors() <= before.1);
        }
    });
}

#[test]
fn a_stream_continues_after_an_outage() {
    let cluster = cluster().nodes(1).create();
    let builder = patient(&cluster.config()).lazy().connect_timeout(Duration::from_millis(100));
    let listen = Listen::stream(STREAM).start(Start::Oldest);
    let mut stream = block_on(builder.listen_async(listen, &Sources::default())).unwrap();
    let mut next = || block_on(next(&mut stream)).unwrap();
    let is_outage = |item: &Result<_, _>| matches!(item, Err(ListenError::Unavailable(_)));
    assert!(is_outage(&next()) && is_outage(&next()));
    cluster.start(1);
    cluster.write("back").unwrap();
    let item = std::iter::repeat_with(next).take(300).find(|item| !is_outage(item));
    assert_eq!(item, Some(Ok("back".into())));
}

#[test]
fn a_node_that_has_yet_to_learn_the_keys_does_not_forbid_a_listener() {
    let cluster = cluster().start();
    cluster.client().call(Kind::Write, b"first").unwrap();
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.path("data/3")).unwrap();
    let builder = patient(&cluster.config()).retry_max(Duration::from_millis(10));
    let (listen, sources) = (Listen::stream(STREAM), Sources::only(vec![cluster.admin(3)]));
    std::thread::scope(|scope| {
        let connect = |_| scope.spawn(|| builder.listen(listen.clone(), &sources).map(drop));
        let listeners = Vec::from_iter((0..10).map(connect));
        cluster.start(3);
        listeners.into_iter().for_each(|it| assert_eq!(it.join().unwrap(), Ok(())));
    });
}
