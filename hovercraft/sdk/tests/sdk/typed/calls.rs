//! Transactions, timers, callers, and the encoding of calls.

use std::time::Duration;

use hovercraft_sdk::testing::Harness;
use hovercraft_sdk::typed::*;
use serde::{Deserialize, Serialize};

use super::Replicas;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize, State)]
struct Notes {
    count: u64,
    lists: Map<String, Set<u32>>,
    fired: Map<u64, String>,
    owners: Set<u64>,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
enum End {
    Succeed,
    Fail,
    Panic,
}

#[derive(Deserialize, Serialize)]
struct Nested(Vec<Nested>);

const SECOND: Duration = Duration::from_secs(1);

#[service(name = "notes", events = u64, callers_from = 1)]
impl Notes {
    pub fn change(
        &mut self,
        context: &mut Context<Self>,
        name: &str,
        len: u32,
        end: End,
    ) -> Result<u64, String> {
        self.count += 1;
        self.lists.entry(name.to_owned()).or_default().extend(0..len);
        self.lists.remove("first");
        context.set_timer(name.to_owned(), SECOND);
        context.cancel_timer(7_u8);
        context.emit(self.count);
        if end == End::Succeed {
            return Ok(self.count);
        }
        *self = Self::default();
        assert!(end != End::Panic, "as requested");
        Err("no".to_owned())
    }

    pub fn schedule(&mut self, context: &mut Context<Self>, number: u8, seconds: u32) {
        context.set_timer(number, SECOND * seconds);
    }

    pub fn all(&self) -> Self {
        self.clone()
    }

    pub fn len(&self, bytes: &[u8], _: Nested) -> usize {
        usize::from(bytes[0]) + bytes.len()
    }

    pub fn own(&mut self, caller: Caller) {
        self.owners.extend(caller.session());
    }

    #[operator]
    pub fn reset(&mut self) {
        self.count = 0;
    }

    #[session_closed]
    fn release(&mut self, caller: Caller) {
        self.owners.remove(&caller.session().unwrap());
    }

    #[timer]
    fn on_name(&mut self, name: String) {
        self.note(name);
    }

    #[timer]
    fn on_number(&mut self, number: u8) {
        self.note(number.to_string());
        assert_ne!(number, 13);
    }

    fn note(&mut self, text: String) {
        self.fired.insert(self.fired.len() as u64, text);
    }
}

fn fired_after(notes: &mut Replicas, time: Duration) -> Vec<String> {
    notes.harness.advance(time).unwrap();
    notes.call(NotesRequest::all()).unwrap().fired.values().cloned().collect()
}

#[test]
fn a1_a_write_that_fails_or_panics_leaves_no_trace() {
    let mut notes = Replicas::of::<Notes>(1);
    assert_eq!(
        notes.call(NotesRequest::change("first", 0, End::Fail)),
        Err(Error::Service("no".into()))
    );
    assert_eq!(notes.call(NotesRequest::change("kept", 100, End::Succeed)), Ok(1));
    notes.call(NotesRequest::schedule(7, 2)).unwrap();
    let before = notes.call(NotesRequest::all()).unwrap();
    let errors = [
        (End::Fail, Error::Service("no".into())),
        (End::Panic, Error::Rejected(Rejection::Panicked)),
    ];
    for (end, error) in errors {
        for (name, len) in [("kept", 101), ("kept", 300), ("new", 1)] {
            assert_eq!(notes.call(NotesRequest::change(name, len, end)), Err(error.clone()));
            assert_eq!(notes.call(NotesRequest::all()).unwrap(), before);
        }
        assert!(!error.may_have_been_executed());
    }
    assert_eq!(fired_after(&mut notes, 3 * SECOND), ["kept", "7"]);
    let events = notes.harness.events(EVENT_STREAM).into_iter().map(Event::<u64>::decode);
    assert_eq!(Vec::from_iter(events.map(|event| event.unwrap().value)), [1]);
}

#[test]
fn a_timer_moves_when_it_is_set_again() {
    let mut notes = Replicas::of::<Notes>(1);
    for (number, seconds) in [(1, 1), (2, 2), (7, 2), (1, 3)] {
        notes.call(NotesRequest::schedule(number, seconds)).unwrap();
    }
    notes.call(NotesRequest::change("1", 0, End::Succeed)).unwrap();
    assert_eq!(fired_after(&mut notes, 2 * SECOND), ["1", "2"]);
    assert_eq!(fired_after(&mut notes, 9 * SECOND), ["1", "2", "1"]);
}

#[test]
fn a_timer_that_panics_is_undone_and_does_not_return() {
    let harness = Harness::new(Runtime::<Notes>::default, 1).allow_callback_panics();
    let mut notes = Replicas::new(harness, 1);
    notes.call(NotesRequest::schedule(13, 1)).unwrap();
    notes.call(NotesRequest::schedule(14, 1)).unwrap();
    assert_eq!(fired_after(&mut notes, 9 * SECOND), ["14"]);
    assert!(notes.harness.coverage().contains("callback panics 1"));
}

#[test]
fn callers_sessions_and_permissions_reach_the_service() {
    let mut notes = Replicas::of::<Notes>(1);
    let other = notes.harness.open_session().unwrap();
    NotesRequest::own().run(&mut notes.harness, other).unwrap();
    assert_eq!(
        notes.call(NotesRequest::all()).unwrap().owners.first().copied(),
        other.caller().session()
    );
    notes.harness.expire_session(other).unwrap();
    assert!(notes.call(NotesRequest::all()).unwrap().owners.is_empty());

    assert_eq!(notes.call(NotesRequest::reset()), Err(Error::Rejected(Rejection::Forbidden)));
    assert_eq!(NotesRequest::reset().run(&mut notes.harness, notes.session.as_operator()), Ok(()));
}

#[test]
fn requests_and_replies_have_their_documented_encoding() {
    let Replicas { mut harness, session } = Replicas::of::<Notes>(1);
    let (succeeds, fails) =
        (b"\x84\x66change\x61a\x02\x67Succeed", b"\x84\x66change\x61a\x02\x64Fail");
    assert_eq!(NotesRequest::change("a", 2, End::Succeed).body().unwrap(), succeeds);
    assert_eq!(harness.write(session, succeeds).unwrap().body, b"\x01");
    assert_eq!(harness.write(session, fails).unwrap().body, b"\x82\x65error\x62no");

    let read = b"\x83\x63len\x42\x05\x06\x80";
    assert_eq!(NotesRequest::len(&[5, 6], Nested(Vec::new())).body().unwrap(), read);
    assert_eq!(harness.read(session, read).unwrap().body, b"\x07");
    assert_eq!(harness.write(session, read).unwrap().body, b"\x07");
    assert_eq!(harness.read(session, succeeds).unwrap().outcome, None, "a write is no read");
}

#[test]
fn w1_a_bad_request_gets_an_error_reply() {
    let Replicas { mut harness, session } = Replicas::of::<Notes>(1);
    let valid = NotesRequest::schedule(1, 1).body().unwrap().to_vec();
    let nested = |depth| [&b"\x83\x63len\x41\x00"[..], &vec![0x81; depth], b"\x80"].concat();
    assert!(!harness.read(session, &nested(60)).unwrap().is_failed());
    let mut malformed = Vec::from_iter((0..valid.len()).map(|len| valid[..len].to_vec()));
    malformed.extend([
        [&valid[..], b"\0"].concat(),
        b"\x84\x68schedule\x01\x01\x01".to_vec(),
        b"\x82\x68schedule\x01\x01".to_vec(),
        b"\x83\x68schedule\x19\x01\x00\x01".to_vec(),
        b"\x83\x63len\x5b\x7f\xff\xff\xff\xff\xff\xff\xff".to_vec(),
        b"\x83\x63len\x41\x00\x9b\xff\xff\xff\xff\xff\xff\xff\xff".to_vec(),
        b"schedule 1 1".to_vec(),
        nested(64),
        nested(100_000),
    ]);
    let others = [
        (&b"\x81\x64note"[..], &b"\x6eunknown-method"[..]),
        (b"\x83\x63len\x40\x80", b"\x68panicked"),
    ];
    let malformed = malformed.iter().map(|request| (&request[..], &b"\x69malformed"[..]));
    for (request, reason) in malformed.chain(others) {
        let answer = harness.write(session, request).unwrap();
        assert!(answer.is_failed());
        // A text may follow the reason.
        let expected = [b"\x68rejected", reason].concat();
        assert!(answer.body[1..].starts_with(&expected), "{}", request.escape_ascii());
    }
}

#[test]
fn a_client_of_another_service_says_so() {
    let mut counter = Harness::new(counter::Counter::default, 1);
    let session = counter.open_session().unwrap();
    let error = NotesRequest::own().run(&mut counter, session).unwrap_err();
    assert!(
        error.to_string().contains("try `add 5` or `read`\". Check that the cluster runs"),
        "{error}"
    );
}
