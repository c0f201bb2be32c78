//! The protocol of event streams: frames, a client's requests, and a node's records (HC24).

use hovercraft::wire::MacKey;
use hovercraft_streams::frame::{Channel, Frame, Role};
use hovercraft_streams::wire::{Operation, REQUEST_FRAME_MAX, Record, Request};
use hovercraft_streams::{
    Cursor, Feed, Fill, Listen, Mirror, Notification, Start, StreamOptions, Streams, Subscription,
};

const CLUSTER: u64 = 1;
const STREAM: u64 = 1;

/// The events of the stream. It has dropped the first ones.
const EVENTS: u8 = 12;

fn example() -> (Streams, Mirror) {
    let mut streams = Streams::default();
    assert_eq!(streams.open(STREAM, StreamOptions::newest(180)), Ok(()));
    for number in 1..=EVENTS {
        let emitted = streams.emit(STREAM, (number / 3 + 1).into(), &[number % 2], &[&[number]]);
        assert_eq!(emitted, Ok(number.into()));
    }
    streams.commit();
    let mirror = streams.mirror(6);
    (streams, mirror)
}

fn channel(is_signed: bool) -> Channel {
    Channel::new(is_signed.then(|| MacKey::derive(&[1; 32])), [2; 16])
}

fn framed(is_signed: bool, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    channel(is_signed).write(Role::Client, payload, &mut bytes);
    bytes
}

/// The body of fuzz target `streams`: a request or records, with or without a frame. True if one was parsed.
///
/// # Panics
///
/// If a message does not encode to its bytes again, a forged frame is accepted, or a feed sends wrong events.
#[must_use]
pub fn streams(bytes: &[u8]) -> bool {
    let mut payload = bytes;
    if let Ok(Some(frame)) = Frame::parse(bytes, REQUEST_FRAME_MAX) {
        for is_signed in [false, true] {
            let is_genuine = framed(is_signed, frame.payload) == bytes[..frame.len];
            assert_eq!(channel(is_signed).accept(Role::Client, &frame), is_genuine);
        }
        for len in 0..frame.len {
            assert_eq!(Frame::parse(&bytes[..len], REQUEST_FRAME_MAX), Ok(None), "a partial frame");
        }
        payload = frame.payload;
    }
    if let Some(cursor) = str::from_utf8(payload).ok().and_then(|it| it.parse::<Cursor>().ok()) {
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
    }
    as_request(payload) | as_records(payload)
}

fn as_request(payload: &[u8]) -> bool {
    let Some(request) = Request::parse(payload) else { return false };
    let mut again = Vec::new();
    request.write(&mut again);
    assert_eq!(again, payload);
    if let Operation::Listen(listen) = request.operation {
        serve(&listen);
    }
    true
}

/// Gives the records to a subscription, which then continues on an honest node.
fn as_records(payload: &[u8]) -> bool {
    let (mut rest, mut again) = (payload, Vec::new());
    let mut subscription = Subscription::new(Listen::stream(STREAM));
    while let Some(record) = Record::take(&mut rest) {
        record.write(&mut again);
        if let Some(notification) = subscription.receive(&record) {
            assert_eq!(subscription.cursor(), Some(notification.cursor()));
        }
    }
    assert_eq!([&again[..], rest].concat(), payload);
    if !again.is_empty() {
        serve(subscription.listen());
    }
    !again.is_empty()
}

/// Serves a listener with the smallest frames, and returns their records.
fn serve(listen: &Listen) -> Vec<u8> {
    let ((streams, mirror), mut bytes) = (example(), Vec::new());
    Record::Accepted { cluster: CLUSTER, members: vec![([10, 0, 0, 1], 9).into()] }
        .write(&mut bytes);
    match Feed::new(listen.clone(), CLUSTER, None) {
        Ok(mut feed) => {
            let mut fills = (0..=EVENTS).map(|_| feed.fill(&mirror, bytes.len() + 1, &mut bytes));
            let last = fills.find(|&fill| fill != Fill::More);
            assert!(last.is_some(), "each frame makes progress");
            if last == Some(Fill::CaughtUp) {
                feed.write_progress(&mirror, &mut bytes);
            }
        }
        Err(refusal) => refusal.write(&mut bytes),
    }
    let (mut subscription, mut rest) = (Subscription::new(listen.clone()), &bytes[..]);
    let retained = streams.events(CLUSTER, STREAM);
    while let Some(record) = Record::take(&mut rest) {
        let before = subscription.cursor().map_or(0, |cursor| cursor.number());
        if let Some(Notification::Event(event)) = subscription.receive(&record) {
            let number = event.cursor.number();
            let original = retained.iter().find(|it| it.cursor.number() == number);
            let original = original.map(|it| (it.index, &it.key, &it.body));
            assert_eq!(original, Some((event.index, &event.key, &event.body)));
            assert!(number > before, "event {number} follows {before}");
        }
    }
    assert!(rest.is_empty(), "a feed writes whole records");
    bytes
}

/// Requests of every kind and their responses, with and without frames.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let cursor = example().0.events(CLUSTER, STREAM)[1].cursor;
    let starts = [Start::Next, Start::Oldest, Start::AfterIndex(0), Start::After(cursor)];
    let listens = starts.map(|start| Listen::stream(STREAM).start(start));
    let listens = listens.into_iter().flat_map(|listen| [listen.clone().key([1]), listen]);
    let mut payloads: Vec<_> = listens.clone().map(|listen| serve(&listen)).collect();
    let read = Operation::Read { index: 3, body: b"read".into() };
    for operation in listens.map(Operation::Listen).chain([read, Operation::Voters]) {
        let mut bytes = Vec::new();
        Request::new([3; 16], CLUSTER, 100, operation).write(&mut bytes);
        payloads.push(bytes);
    }
    let mut last = Vec::new();
    Record::Reply { index: 3, is_failed: false, body: b"reply" }.write(&mut last);
    Record::End(hovercraft_streams::wire::End::Unavailable, "text").write(&mut last);
    payloads.extend([last, cursor.to_string().into_bytes()]);
    payloads.into_iter().flat_map(|it| [framed(false, &it), framed(true, &it), it]).collect()
}
