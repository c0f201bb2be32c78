use hovercraft_types::steps::Superseded;
use r2p2::buffer::Body;
use r2p2::service::{Outcome, Reply, RestoreError, Snapshot, SnapshotBytes};

use super::*;

/// Panics, or fills the reply to a read, when told to.
#[derive(Debug)]
struct Frail;

impl Service for Frail {
    fn execute(&mut self, _: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        assert!(request != b"panic", "asked to");
        if request == b"discard" {
            std::panic::resume_unwind(Box::<Superseded>::default());
        }
        reply.write(request);
        Outcome::Done
    }

    fn query(
        &self,
        _: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        assert!(request != b"panic", "asked to");
        reply.write(request);
        if request == b"fill" {
            reply.write(&vec![0; reply.room()]);
        }
        Ok(Outcome::Done)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(Vec::new()))
    }

    fn restore(&mut self, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }
}

fn application() -> Application<Frail> {
    let settings = ApplicationSettings {
        answer_ttl: Duration::from_millis(400),
        long_answer_bytes: 1 << 20,
        reply_max: 1 << 10,
        seed: 1,
    };
    Application::new(Frail, settings)
}

fn entry(index: u64, read: bool, request: &[u8]) -> Command {
    let to = AnswerTo { session: 1, number: index, ..AnswerTo::default() };
    Command::Execute(Execute {
        index: LogIndex::from_wire(index),
        replicated: true,
        stamp_us: 0,
        read,
        body: Body::copy_from(request),
        keep: None,
        reply_keep_max: 1 << 10,
        reply_max: 1 << 10,
        answer: Some(to),
    })
}

#[test]
fn hc3d_an_unreplicated_read_names_its_index_if_it_is_long_or_ordered() {
    let indexes_in_packets = |read, len, reply_keep_max| {
        let Command::Execute(execute) = entry(7, read, &vec![1; len]) else { unreachable!() };
        let execute = Execute { replicated: false, reply_max: 1 << 20, reply_keep_max, ..execute };
        let mut indexes = Vec::new();
        let mut transmit = |_: SocketAddr, head: &[u8], _: &[u8]| {
            indexes.push(u64::from_be_bytes(head[32..40].try_into().unwrap()));
        };
        let now = Instant::from_millis(1);
        application().handle_command(now, 0, Command::Execute(execute), &mut transmit);
        indexes
    };
    assert_eq!(indexes_in_packets(true, 1_432, 0), [0]);
    assert_eq!(indexes_in_packets(true, 1_433, 0), [7, 7]);
    assert_eq!(indexes_in_packets(true, 1, Execute::ORDERED_READ), [7]);
    assert_eq!(indexes_in_packets(false, 1_433, 0), [0, 0], "a write is not executed again");
}

#[test]
fn a_quick_service_is_timed_by_the_run_and_a_slow_request_is_still_seen() {
    use crate::spans::Span;
    let (mut application, spans) = (application(), Spans::new());
    let reader = spans.reader().unwrap();
    application.set_spans(spans);
    let Command::Execute(next) = entry(1, false, b"") else { unreachable!() };
    let answer = Some(AnswerTo { plain: true, ..AnswerTo::default() });
    let [plain, next] = [Execute { answer, ..next.clone() }, next].map(Command::Execute);
    let (mut clock, mut now, mut readings) = (Instant::ZERO, Instant::ZERO, 0);
    for index in 1..=900 {
        application.handle_command(now, 0, entry(index, false, b""), &mut |_, _, _| {});
        clock += Duration::from_nanos(if index == 860 { 6_400_000 } else { 128 });
        assert!(!application.runs_on_to(&plain), "HC3c");
        if !application.runs_on_to(&next) {
            (now, readings) = (clock, readings + 1);
            application.handled(now);
        }
    }
    assert_eq!(readings, 64 + 800 / 32 + 36);
    let [applied, answered] = [Span::Applied, Span::Answered].map(|span| reader.read(span));
    assert_eq!([&applied, &answered].map(|one| one.counts.iter().sum::<u64>()), [900; 2]);
    assert_eq!((applied.counts[..4].iter().sum::<u64>(), applied.sum), (899, clock));
}

/// HC3c: some hundred packets in bursts of 32 every 200 us; time is up after the second.
#[test]
fn hc3c_a_long_plain_answer_stops_leaving_when_it_is_too_late() {
    for (by_log_time, plain) in [(false, true), (true, true), (false, false)] {
        let ms = Duration::from_millis;
        let mut application = application();
        let body = vec![1; 100 * 1_400];
        let to = AnswerTo { plain, session: u64::from(!plain), number: 5, ..AnswerTo::default() };
        let Command::Execute(execute) = entry(1, false, &body) else { unreachable!() };
        let execute = Execute { reply_max: 1 << 20, answer: Some(to), ..execute };
        let (mut sent, us) = (0, Duration::from_micros);
        let mut transmit = |_: SocketAddr, _: &[u8], _: &[u8]| sent += 1;
        let start = if by_log_time { ms(1) } else { us(399_700) };
        application.handle_command(start, 0, Command::Execute(execute), &mut transmit);
        application.tick(start + us(200), 0, &mut transmit);
        // The leader's word comes, and no command.
        let heard_us = if by_log_time { 400_001 } else { 0 };
        application.tick(start + us(400), heard_us, &mut transmit);
        application.tick(start + us(600), heard_us, &mut transmit);
        let late = application.counters.too_late;
        assert_eq!((sent, late), if plain { (64, 1) } else { (98, 0) }, "{by_log_time}");
    }
}

/// How many packets left.
fn answers(application: &mut Application<Frail>, command: Command) -> usize {
    let mut sent = 0;
    application.handle_command(Duration::ZERO, 0, command, &mut |_, _, _| sent += 1);
    sent
}

#[test]
fn a_read_that_fills_its_reply_reaches_a_client_with_a_key() {
    let mut application = application();
    let Command::Execute(mut read) = entry(1, true, b"fill") else { unreachable!() };
    read.reply_max = 1_432 << 10;
    let to = read.answer.as_mut().unwrap();
    to.client = to.client.with_key(signed::ClientKey::new([7; 16]).id());
    answers(&mut application, Command::Execute(read));
    assert_eq!(application.reply.bytes().len(), signed::REPLY_MAX);
    assert!(application.refusals.iter().all(|(_, count)| count == 0));
}

#[test]
fn hc13_a_read_that_panics_ends_its_own_answer_and_nothing_else() {
    let mut application = application();
    assert_eq!(answers(&mut application, entry(1, true, b"panic")), 1, "it failed");
    let to = AnswerTo { session: 1, number: 9, ..AnswerTo::default() };
    let query = Command::Query { body: Body::copy_from(b"panic"), to, refuse: true };
    assert_eq!(answers(&mut application, query), 1);
    assert_eq!((application.counters.panics, application.is_stopped()), (2, false));
    assert_eq!(answers(&mut application, entry(2, false, b"write")), 1);
    assert_eq!(application.applied(), LogIndex::from_wire(2));
}

#[test]
fn hc7d_a_service_that_ended_answers_no_entry() {
    let mut application = application();
    assert_eq!(
        answers(&mut application, entry(1, false, b"panic")),
        1,
        "the entry is answered failed"
    );
    assert!(application.is_stopped());
    assert_eq!(answers(&mut application, entry(2, false, b"write")), 0, "it was not applied here");
    let completion = application.take_completion();
    assert_eq!((completion.commands, completion.applied), (2, LogIndex::from_wire(1)));
}

#[test]
fn a4_a_snapshot_revives_a_service_after_a_discarded_step_but_not_after_a_panic() {
    let install = || {
        let state = crate::snapshot::ApplicationPart::new(KeptReplies::default(), Frail);
        Command::Install(Box::new(Install { index: LogIndex::from_wire(9), stamp_us: 0, state }))
    };
    let (mut panicked, mut application) = (application(), application());
    let Command::Execute(execute) = entry(1, false, b"discard") else { unreachable!() };
    let (slot, index, to) = (Slot::from_u32(0), execute.index, execute.answer.unwrap());
    let unanswered = [
        Command::Execute(Execute { keep: Some(slot), ..execute }),
        Command::Also(to),
        Command::Kept { slot, index, to },
        Command::Query { body: Body::copy_from(b"read"), to, refuse: true },
        entry(2, false, b"write"),
    ];
    assert_eq!(unanswered.map(|command| answers(&mut application, command)), [0; 5]);
    assert!(application.state(Duration::ZERO).is_none() && application.applied() < index);
    assert!(!application.take_completion().stopped && application.counters.panics == 0);
    answers(&mut application, install());
    assert_eq!(answers(&mut application, entry(10, false, b"write")), 1);

    answers(&mut panicked, entry(1, false, b"panic"));
    answers(&mut panicked, install());
    assert!(panicked.take_completion().stopped);
}

#[test]
fn hc7d_who_asked_again_meanwhile_is_answered_from_the_entry_before() {
    let mut application = application();
    let to = AnswerTo { session: 1, number: 7, ..AnswerTo::default() };
    assert_eq!(answers(&mut application, Command::Also(to)), 0, "nothing was done yet");
    for read in [false, true] {
        let Command::Execute(execute) = entry(1, read, b"bytes") else { unreachable!() };
        let unanswered = Command::Execute(Execute { answer: None, ..execute });
        assert_eq!(answers(&mut application, unanswered), 0);
        let mut bytes = Vec::new();
        application.handle_command(Duration::ZERO, 0, Command::Also(to), &mut |_, _, payload| {
            bytes.extend_from_slice(payload);
        });
        assert_eq!(bytes, b"bytes");
    }
    let refused = Told::Refused(Reason::UnknownSession);
    let tell = Tell { index: LogIndex::from_wire(2), stamp_us: 0, what: refused, answer: None };
    assert_eq!(answers(&mut application, Command::Tell(tell)), 0);
    assert_eq!(answers(&mut application, Command::Also(to)), 1);
    assert_eq!(application.refusals.iter().map(|(_, count)| count).sum::<u64>(), 1);
    assert_eq!(answers(&mut application, entry(3, false, b"panic")), 1);
    assert_eq!(answers(&mut application, Command::Also(to)), 1, "it failed, for all who asked");
    assert_eq!(answers(&mut application, entry(4, false, b"write")), 0, "A3");
    assert_eq!(answers(&mut application, Command::Also(to)), 0, "A3");
}

#[test]
fn a_slot_gives_back_what_a_long_reply_left_and_not_each_time() {
    let mut application = application();
    let slot = Slot::from_u32(3);
    let (mut given_back, mut room_before) = (0, 0);
    for index in 1..=6_100 {
        let reply = vec![1; if index % 2 == 0 { 1_000 } else { 1 }];
        let Command::Execute(execute) = entry(index, false, &reply) else { unreachable!() };
        answers(&mut application, Command::Execute(Execute { keep: Some(slot), ..execute }));
        let kept = application.kept.get(slot).unwrap();
        assert_eq!(kept.bytes, reply);
        given_back += u32::from(kept.bytes.capacity() < room_before);
        room_before = kept.bytes.capacity();
    }
    assert_eq!(given_back, 50, "of 3,050 short replies");
}

#[test]
fn a_long_reply_is_built_once_for_the_retry_cache_and_the_packets() {
    let mut application = application();
    application.set_limits(&Limits::default());
    let mut payloads = |command| {
        let mut bytes = Vec::new();
        let mut transmit = |_, _: &[u8], payload: &[u8]| bytes.extend_from_slice(payload);
        application.handle_command(Duration::ZERO, 0, command, &mut transmit);
        (bytes, core::mem::take(&mut application.counters.reply_bytes_copied))
    };
    for number in 1..=20_u8 {
        let (read, reply) = (number % 4 == 0, vec![number; 6_000]);
        let Command::Execute(execute) = entry(number.into(), read, &reply) else { unreachable!() };
        let keep = (!read).then(|| Slot::from_u32(number.into()));
        let (sent, copied) =
            payloads(Command::Execute(Execute { keep, reply_max: 8_000, ..execute }));
        assert!(sent == reply && (copied == 0 || number == 1), "reply {number}: {copied} copied");
    }
    let to = AnswerTo { session: 1, number: 7, ..AnswerTo::default() };
    let retry = Command::Kept { slot: Slot::from_u32(7), index: LogIndex::from_wire(7), to };
    assert_eq!(payloads(retry), (vec![7; 6_000], 0));
}

/// Counts what it began, and takes back what it did not end, when it can.
#[derive(Debug, Default)]
struct Undoing {
    begun: u8,
    undoes: bool,
}

impl Service for Undoing {
    fn execute(&mut self, _: &Context, request: &[u8], _: &mut Reply<'_>) -> Outcome {
        self.begun += 1;
        assert!(request != b"panic", "asked to");
        Outcome::Done
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(vec![self.begun]))
    }

    fn restore(&mut self, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }

    fn undo_panicked(&mut self) -> bool {
        self.begun -= u8::from(self.undoes);
        self.undoes
    }
}

#[test]
fn a_service_that_takes_back_what_panicked_goes_on() {
    for undoes in [true, false] {
        let settings = application().settings;
        let mut application = Application::new(Undoing { undoes, begun: 0 }, settings);
        for (index, request) in [(1, &b"one"[..]), (2, b"panic"), (3, b"two")] {
            application.handle_command(
                Duration::ZERO,
                0,
                entry(index, false, request),
                &mut |_, _, _| (),
            );
        }
        assert_eq!((application.is_stopped(), application.service.begun), (!undoes, 2));
        let state = application.state(Duration::ZERO);
        assert_eq!(state.is_some(), undoes, "what a panic has left is compared with nothing");
    }
}
