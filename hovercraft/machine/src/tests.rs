//! The runtime's guarantees, with a machine that records every call.

use core::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};

use r2p2::request_id::ClientAddress;
use r2p2::service::events::{Event, MachineInfo as _};
use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes,
    state_hash,
};

use super::*;

mod harness;

/// Supports the versions `FIRST` to `LAST`, and tracks clients from version 2 on.
///
/// A request is a list of commands: `set ID TIME`, `cancel ID`, `max COUNT` and `panic`. Timer 100 sets itself again
/// for time 0, timer 101 cancels timer 102, and timer 103 sets a timer and panics.
#[derive(Default)]
struct Recorder<const FIRST: u16 = 0, const LAST: u16 = 2> {
    calls: Vec<String>,
    survives: bool,
}

#[derive(Default)]
struct Lot(u32);

impl Settings for Lot {
    fn parse(version: u16, text: &str) -> Result<Self, String> {
        match text {
            "" => Ok(Self(1)),
            "panic" => panic!("in the parser"),
            _ if version < 2 => Err("too early".to_owned()),
            _ => text.parse().map(Self).map_err(|_| "not a number".to_owned()),
        }
    }
}

impl<const FIRST: u16, const LAST: u16> Machine for Recorder<FIRST, LAST> {
    type Settings = Lot;
    const VERSIONS: RangeInclusive<u16> = FIRST..=LAST;
    const TRACKS_CLIENTS_FROM: Option<u16> = Some(2);

    fn execute(&mut self, env: &mut Env<Lot>, request: &[u8], _: &mut Reply<'_>) -> Outcome {
        let session = env.caller().and_then(|caller| caller.session());
        self.calls.push(format!("write by {session:?}"));
        for command in str::from_utf8(request).unwrap().split_terminator(',') {
            let mut words = command.split_whitespace();
            let name = words.next().unwrap();
            let mut number = || words.next().unwrap().parse::<u64>().unwrap();
            match name {
                "set" if env.set_timer(number(), number()).is_err() => {
                    self.calls.push("full".to_owned())
                }
                "set" => {}
                "cancel" => self.calls.push(format!("was pending: {}", env.cancel_timer(number()))),
                "max" => env.set_timers_max(number().try_into().unwrap()),
                _ => panic!("as requested"),
            }
        }
        Outcome::Done
    }

    fn query(
        &self,
        env: &Env<Lot>,
        _: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        reply.write(format!("{:?}", env.caller().and_then(|caller| caller.session())).as_bytes());
        Ok(Outcome::Done)
    }

    fn on_timer(&mut self, env: &mut Env<Lot>, id: u64) {
        assert_eq!((env.caller(), env.timer(id)), (None, None));
        self.calls.push(format!("timer {id} at index {}", env.index()));
        match id {
            100 => env.set_timer(id, 0).unwrap(),
            101 => assert!(env.cancel_timer(102)),
            103 => env.set_timer(1, 0).map(|()| panic!("in a timer")).unwrap(),
            _ => {}
        }
    }

    fn on_session_open(&mut self, _: &mut Env<Lot>, caller: Caller) {
        self.calls.push(format!("open {}", caller.session().unwrap()));
    }

    fn on_session_close(&mut self, _: &mut Env<Lot>, caller: Caller, reason: CloseReason) {
        assert_eq!(caller.address().port(), 4_000);
        self.calls.push(format!("close {} {reason:?}", caller.session().unwrap()));
    }

    fn on_configure(&mut self, env: &mut Env<Lot>, previous: u16) {
        self.calls.push(format!(
            "version {previous} to {}, lot {}",
            env.version(),
            env.settings().0
        ));
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(b"own".to_vec()))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        if read_all(snapshot) == b"own" { Ok(()) } else { Err(RestoreError { offset: 1 }) }
    }

    fn undo_panicked(&mut self) -> bool {
        self.survives
    }
}

/// Reads in small steps, so that every boundary falls inside a read or between two.
fn read_all(snapshot: &mut dyn Snapshot) -> Vec<u8> {
    let (mut bytes, mut step) = (Vec::new(), [0; 7]);
    while let len @ 1.. = snapshot.read(&mut step) {
        bytes.extend(&step[..len]);
    }
    bytes
}

fn caller(session: u64) -> Caller {
    Caller::new(session, ClientAddress::from(core::net::SocketAddr::from(([10, 0, 0, 9], 4_000))))
}

/// One replica, and its log position.
struct Log<const FIRST: u16 = 0, const LAST: u16 = 2> {
    runtime: Runtime<Recorder<FIRST, LAST>>,
    context: Context,
    cluster: u64,
    seen: usize,
}

impl<const FIRST: u16, const LAST: u16> Log<FIRST, LAST> {
    fn new(version: u16, survives: bool) -> Self {
        let runtime = Runtime::new(Recorder { calls: Vec::new(), survives });
        let mut log = Self { runtime, context: Context::default(), cluster: 7, seen: 0 };
        if version > 0 {
            log.configure(version, None);
        }
        log
    }

    fn at(&mut self, log_time_us: u64) -> &mut Self {
        self.context = Context { index: self.context.index + 1, log_time_us };
        self
    }

    /// The calls since the last one of these.
    fn calls(&mut self) -> String {
        let calls = &self.runtime.machine().calls;
        calls[core::mem::replace(&mut self.seen, calls.len())..].join(", ")
    }

    fn event(&mut self, event: Event<'_>) -> String {
        self.runtime.handle_event(&self.context, event);
        self.calls()
    }

    fn configure(&mut self, version: u16, settings: Option<&str>) -> String {
        self.at(self.context.log_time_us).event(Event::Configure { version, settings })
    }

    fn tick(&mut self) -> String {
        self.event(Event::Tick { cluster: self.cluster })
    }

    fn open(&mut self, session: u64) -> String {
        self.event(Event::Opened { cluster: self.cluster, caller: caller(session) })
    }

    fn write(&mut self, session: u64, request: &str) -> String {
        self.event(Event::Caller { cluster: self.cluster, caller: caller(session) });
        self.runtime.execute(
            &self.context,
            request.as_bytes(),
            &mut Reply::new(&mut Vec::new(), 0),
        );
        self.calls()
    }

    fn query(&self) -> String {
        let mut bytes = Vec::new();
        self.runtime.query(&self.context, b"", &mut Reply::new(&mut bytes, 99)).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    fn bytes(&self) -> Vec<u8> {
        read_all(&mut *self.runtime.snapshot())
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        self.runtime.restore(&mut SnapshotBytes::new(bytes.to_vec()))
    }

    /// The message of the panic that `step` must cause.
    fn panic(&mut self, step: impl FnOnce(&mut Self) -> String) -> String {
        let panic = catch_unwind(AssertUnwindSafe(|| step(self))).unwrap_err();
        panic.downcast::<String>().map_or_else(|_| String::new(), |text| *text)
    }
}

#[test]
fn timers_fire_before_a_write_by_time_and_then_by_setting() {
    let mut log: Log = Log::new(1, false);
    log.at(0).write(0, "set 1 20, set 2 10, set 3 20, set 4 21, set 5 5, set 1 20");
    assert_eq!(
        log.at(4).write(0, "cancel 5, cancel 5"),
        "write by None, was pending: true, was pending: false"
    );
    assert_eq!((log.at(9).tick().as_str(), log.runtime.status().next_timer_us), ("", Some(10)));
    assert_eq!(
        log.at(20).write(0, ""),
        "timer 2 at index 5, timer 3 at index 5, timer 1 at index 5, write by None"
    );
    assert_eq!(log.at(99).tick(), "timer 4 at index 6");
    assert_eq!((log.at(999).tick().as_str(), log.runtime.status().next_timer_us), ("", None));
}

#[test]
fn r1_a_timer_that_is_set_during_an_entry_waits_for_the_next() {
    let mut log: Log = Log::new(2, false);
    log.at(0).open(9);
    log.at(0).write(0, "set 100 1, set 101 2, set 102 3, set 6 4");
    let calls = log.at(5).event(Event::Expired { session: 9 });
    assert_eq!(
        calls,
        "timer 100 at index 4, timer 101 at index 4, timer 6 at index 4, close 9 Expired"
    );
    assert_eq!(log.write(0, ""), "write by None");
    assert_eq!(log.at(5).tick(), "timer 100 at index 5");
}

#[test]
fn r2_a_read_knows_its_caller_and_changes_nothing() {
    let mut log: Log = Log::new(2, false);
    log.at(0).write(0, "set 1 1");
    let before = log.bytes();
    assert_eq!(log.at(5).event(Event::Caller { cluster: 8, caller: caller(3) }), "");
    assert_eq!((log.query().as_str(), log.query().as_str()), ("Some(3)", "None"));
    assert_eq!(log.bytes(), before);
}

#[test]
fn an_operators_query_does_not_take_the_caller_of_the_next_write() {
    let mut log: Log = Log::new(2, false);
    let applied = log.context;
    log.at(1).event(Event::Caller { cluster: 7, caller: caller(3) });
    let next = core::mem::replace(&mut log.context, applied);
    assert_eq!(log.query(), "None");
    log.runtime.execute(&next, b"", &mut Reply::new(&mut Vec::new(), 0));
    assert_eq!(log.calls(), "open 3, write by Some(3)");
}

#[test]
fn r4_version_0_cannot_limit_timers() {
    let mut log: Log = Log::new(0, false);
    log.at(0).write(0, "max 0");
    log.configure(1, None);
    assert_eq!(log.at(0).write(0, "set 1 9"), "write by None");
}

#[test]
fn r3_a_session_opens_once_and_closes_once() {
    let mut log: Log = Log::new(1, false);
    log.at(0).write(0, "set 1 1");
    assert_eq!(
        log.at(1).open(3),
        "",
        "R2: version 1 does not track clients, so no timer fires either"
    );
    assert_eq!(log.configure(2, None), "timer 1 at index 4, version 1 to 2, lot 1");
    assert_eq!(log.at(1).event(Event::Expired { session: 2 }), "", "the machine never saw it");
    assert_eq!(log.at(1).write(3, ""), "open 3, write by Some(3)");
    assert_eq!(log.at(1).write(3, ""), "write by Some(3)");
    assert_eq!((log.at(1).open(5), log.at(1).open(4)), ("open 5".to_owned(), "open 4".to_owned()));
    assert_eq!(log.at(1).event(Event::Closed { session: 3 }), "close 3 Client");
    assert_eq!(log.at(1).event(Event::Expired { session: 3 }), "");
    assert!(log.runtime.status().has_sessions);
    log.cluster = 8;
    assert_eq!(log.at(1).open(4), "close 4 Restored, close 5 Restored, open 4");
}

#[test]
fn the_limit_refuses_new_timers_only() {
    let mut log: Log = Log::new(1, false);
    assert_eq!(
        log.at(0).write(0, "max 2, set 1 5, set 2 5, set 3 5, set 1 6"),
        "write by None, full"
    );
    assert_eq!(log.at(9).tick(), "timer 2 at index 3, timer 1 at index 3");
    assert_eq!(Log::<0, 2>::new(0, false).at(0).write(0, "set 1 5"), "write by None, full", "R4");
}

#[test]
fn a_panic_takes_back_the_changes_to_timers() {
    let mut log: Log = Log::new(1, true);
    log.at(0).write(0, "set 103 4, set 2 5, set 3 5");
    let before = log.bytes();
    log.panic(|log| log.at(1).write(0, "set 4 2, cancel 103, set 2 5, max 0, panic"));
    assert!(log.runtime.undo_panicked() && log.bytes() == before);
    log.calls();
    assert_eq!(log.at(5).tick(), "timer 103 at index 4, timer 2 at index 4, timer 3 at index 4");
    assert_eq!(log.at(6).tick(), "");

    let mut log: Log = Log::new(1, false);
    log.at(0).write(0, "set 103 4");
    log.panic(|log| log.at(4).write(0, ""));
    assert!(!log.runtime.undo_panicked());
}

#[test]
fn version_and_settings_change_together_or_not_at_all() {
    let mut log: Log = Log::new(1, false);
    assert_eq!(log.configure(0, Some("5")), "", "version 1 rejects them");
    assert_eq!(log.configure(2, Some("five")) + &log.configure(2, Some("panic")), "");
    assert_eq!(log.configure(2, Some("5")), "version 1 to 2, lot 5");
    assert_eq!(log.configure(1, None) + &log.configure(2, Some("5")), "");
    assert_eq!(log.configure(0, Some("6")), "version 2 to 2, lot 6");
    assert_eq!(log.runtime.check_settings(2, "five"), Err("not a number".to_owned()));
}

#[test]
fn a_program_stops_at_a_version_that_it_lacks() {
    let advice = |version| {
        format!(
            "needs version {version} of the service, but this program supports versions 1 to 1. Start a program that supports version {version}"
        )
    };
    let mut old = Log::<1, 1>::new(0, true);
    assert_eq!(old.panic(|log| log.at(0).write(0, "")), format!("log entry 1 {}", advice(0)));
    assert_eq!(old.panic(|log| log.configure(2, None)), format!("log entry 2 {}", advice(2)));
    assert!(!old.runtime.undo_panicked());
    for version in [0, 2] {
        assert!(old.restore(&Log::<0, 2>::new(version, false).bytes()).is_err());
        assert_eq!(
            old.runtime.restore_error(),
            Some(&*format!("the snapshot {}", advice(version)))
        );
    }
    assert_eq!(old.restore(&Log::<1, 2>::new(0, false).bytes()), Ok(()), "it was never configured");
}

#[test]
fn a_snapshot_has_the_documented_bytes() {
    let mut log: Log = Log::new(0, false);
    assert_eq!(log.bytes(), b"own", "R4");
    assert_eq!(log.restore(b"own"), Ok(()));
    log.configure(2, Some("12"));
    log.at(0).write(3, "set 1 9, set 258 8, max 5");
    let number = |value: u64| value.to_be_bytes();
    let bytes = [
        &b"HCMACHIN\x9d\x41\xe7\x0c\xb2\x58\xfa\x36\0\x01\0\x02"[..],
        &number(7),
        b"\0\0\0\x05\0\0\0\x0212",
        &[number(1), number(3)].concat(),
        b"\0\0\0\0\0\0\0\0\0\0\xff\xff\x0a\0\0\x09\x0f\xa0",
        &[2, 8, 258, 9, 1].map(number).concat(),
        b"own",
    ]
    .concat();
    assert_eq!(log.bytes(), bytes);

    let mut copy: Log = Log::new(0, false);
    for len in 0..bytes.len() {
        assert!(copy.restore(&bytes[..len]).is_err(), "{len}");
    }
    let wrong_end = [&bytes[..], b"!"].concat();
    assert_eq!(copy.restore(&wrong_end), Err(RestoreError { offset: bytes.len() as u64 - 2 }));
    assert_eq!((copy.restore(&bytes), copy.bytes()), (Ok(()), bytes));
    let calls = copy.at(9).event(Event::Closed { session: 3 });
    assert_eq!(calls, "timer 258 at index 1, timer 1 at index 1, close 3 Client");
}

#[test]
fn a_snapshot_of_many_timers_is_detached_and_keeps_their_order() {
    let (mut log, mut copy): (Log, Log) = (Log::new(1, false), Log::new(0, false));
    let set = |id: u64| format!("set {} {},", 1_000 + id * 7_919 % 10_007, 10 + id % 3);
    log.at(0).write(0, &(0..10_000).map(set).collect::<String>());
    let (mut snapshot, hash) = (log.runtime.snapshot(), state_hash(&log.runtime));
    copy.context = log.context;
    let fired = log.at(12).tick();
    assert_eq!(fired.matches("timer").count(), 10_000);
    copy.restore(&read_all(&mut *snapshot)).unwrap();
    assert_eq!(state_hash(&copy.runtime), hash);
    assert_eq!(copy.at(12).tick(), fired);
}
