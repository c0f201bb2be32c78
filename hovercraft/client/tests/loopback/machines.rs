//! State machines on the test server.

use std::sync::mpsc::{Receiver, Sender, channel};

use hovercraft_machine::{Caller, CloseReason, Env, Machine, Runtime, Settings};

use super::*;

#[derive(Default)]
pub(super) struct Lot(u32);

impl Settings for Lot {
    fn parse(version: u16, text: &str) -> Result<Self, String> {
        match (version, text) {
            (1, "") => Ok(Self(1)),
            _ => text.parse().map(Self).map_err(|_| "the lot must be a number".to_owned()),
        }
    }
}

/// Reports its callbacks. A write sets a timer for an hour. Like most services, it refuses an empty read.
pub(super) struct Reporter(Sender<String>);

impl Machine for Reporter {
    type Settings = Lot;
    const VERSIONS: core::ops::RangeInclusive<u16> = 1..=2;

    fn execute(&mut self, env: &mut Env<Lot>, _: &[u8], reply: &mut Reply<'_>) -> Outcome {
        env.set_timer(7, env.log_time_us() + 3_600_000_000).unwrap();
        let session = env.caller().unwrap().session();
        reply.write(format!("v{} lot {} {session:?}", env.version(), env.settings().0).as_bytes());
        Outcome::Done
    }

    fn on_timer(&mut self, _: &mut Env<Lot>, id: u64) {
        let _ = self.0.send(format!("timer {id}"));
    }

    fn on_session_open(&mut self, _: &mut Env<Lot>, caller: Caller) {
        let _ = self.0.send(format!("open {}", caller.session().unwrap()));
    }

    fn on_session_close(&mut self, _: &mut Env<Lot>, caller: Caller, reason: CloseReason) {
        let _ = self.0.send(format!("{reason:?} {}", caller.session().unwrap()));
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(Vec::new()))
    }

    fn restore(&mut self, _: u16, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }
}

pub(super) fn reporter() -> (Box<Runtime<Reporter>>, Receiver<String>) {
    let (sender, reports) = channel();
    (Box::new(Runtime::new(Reporter(sender))), reports)
}

pub(super) fn write(client: &mut Client) -> String {
    String::from_utf8(client.call(Kind::Write, b"w").unwrap().body.to_vec()).unwrap()
}

#[test]
fn a_machine_gets_callers_session_events_and_timers() {
    let (machine, reports) = reporter();
    let server = TestServer::start_machine(Mode::Raft, machine, WINDOW, 2, "50");
    server.set_session_expiry(Duration::from_secs(7_200));
    let [mut closing, idle] = [(); 2].map(|()| connect(&server));
    let [closed, expired] = [closing.session(), idle.session()];
    assert_eq!(write(&mut closing), format!("v2 lot 50 Some({closed})"));
    assert!(closing.close(SOON));
    let next = || reports.recv_timeout(SOON).unwrap();
    let expected =
        [format!("open {closed}"), format!("open {expired}"), format!("Client {closed}")];
    assert_eq!([next(), next(), next()], expected);
    server.let_pass(Duration::from_secs(3_601));
    assert_eq!(next(), "timer 7");
    server.let_pass(Duration::from_secs(3_600));
    assert_eq!(next(), format!("Expired {expired}"));
}

#[test]
fn a_machine_starts_with_the_highest_version_that_needs_no_settings() {
    let server = TestServer::start(Mode::Unreplicated, reporter().0, WINDOW);
    let mut client = connect(&server);
    assert_eq!(write(&mut client), format!("v1 lot 1 Some({})", client.session()));
    let session = hovercraft_client::SessionOptions::ORDERED;
    let mut ordered = Client::connect_with(&server.cluster(&[]), &options(), session).unwrap();
    assert_eq!(write(&mut ordered), format!("v1 lot 1 Some({})", ordered.session()));
}

#[test]
#[should_panic(expected = "rejects the settings: the lot must be a number")]
fn bad_settings_fail_at_the_start() {
    drop(TestServer::start_machine(Mode::Raft, reporter().0, WINDOW, 2, "many"));
}

#[test]
fn a_group_is_found_by_name() {
    let cluster = kv_server(Mode::Raft).cluster(&[]);
    assert_eq!(Options::for_group(&cluster, "test").unwrap().group, 0);
    let error = Options::for_group(&cluster, "book").unwrap_err();
    assert_eq!(error.to_string(), "no group is named \"book\": the configuration has test");
}
