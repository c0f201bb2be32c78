//! `Caller::may_operate` in the harness, on members and observers, and in a replay (design HC16f).

use core::ops::RangeInclusive;

use hovercraft_machine::harness::Harness;
use hovercraft_machine::{Caller, Env, Machine, Runtime};
use hovercraft_testkit::processes::OBSERVER;
use r2p2::service::{
    ChangesState, Outcome, Reply, RestoreError, Snapshot, SnapshotBytes, SnapshotReader,
};

use super::*;

/// Counts the writes of operators. Each reply has the caller's permission and the count.
#[derive(Default)]
struct Mint<const LAST: u16>(u8);

impl<const LAST: u16> Machine for Mint<LAST> {
    type Settings = ();
    const VERSIONS: RangeInclusive<u16> = 1..=LAST;
    const PERMISSIONS_FROM: Option<u16> = Some(2);

    fn execute(&mut self, env: &mut Env, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.0 += u8::from(env.caller().unwrap().may_operate());
        self.query(env, request, reply).unwrap()
    }

    fn query(
        &self,
        env: &Env,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        let caller = env.caller().unwrap();
        assert!(caller.address().is_ipv4(), "the entry's mark is not part of the address");
        assert!(request != b"operator" || caller.may_operate() == (env.version() == 2));
        reply.write(format!("{} {}", caller.may_operate(), self.0).as_bytes());
        Ok(Outcome::Done)
    }

    fn on_configure(&mut self, _: &mut Env, previous_version: u16) {
        // Requests then reach the leader before it has applied the upgrade.
        thread::sleep(Duration::from_millis(100) * previous_version.into());
    }

    fn on_session_open(&mut self, _: &mut Env, caller: Caller) {
        assert!(!caller.may_operate());
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(vec![self.0]))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        SnapshotReader::new(snapshot).array().map(|[count]| self.0 = count)
    }
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn release_1() {
    run_as_node_of(Runtime::<Mint<1>>::default);
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn release_2() {
    run_as_node_of(Runtime::<Mint<2>>::default);
}

fn mint(release: u8) -> Program {
    Program::test(&format!("machines::permissions::release_{release}"))
}

#[test]
fn the_harness_has_operators_from_the_declared_version_on() {
    let mut harness = Harness::new(Runtime::<Mint<2>>::default, 1);
    harness.configure(1, "").unwrap();
    let session = harness.open_session().unwrap();
    assert_eq!(harness.write(session.as_operator(), b"").unwrap().body, b"false 0");
    harness.configure(2, "").unwrap();
    assert_eq!(harness.write(session.as_operator(), b"").unwrap().body, b"true 1");
    assert_eq!(harness.write(session, b"").unwrap().body, b"false 1");
    assert_eq!(session.caller(), session.as_operator().caller());
}

#[test]
fn every_client_may_operate_without_an_access_list() {
    concurrently(["unreplicated", "raft"], |mode| {
        let site = TestCluster::processes(mint(2)).service("journal").nodes(1).mode(mode).start();
        assert_eq!(site.write("").unwrap().body, b"true 1");
        assert_eq!(site.read("").unwrap().body, b"true 1");
    });
}

#[test]
fn hc16f_members_and_observers_follow_the_access_list_of_each_entry() {
    let site = running(mint(2)).client_keys().observers(1).start();
    site.wait_until_ready(OBSERVER);
    let [mut operator, mut writer] =
        ["operate", "write"].map(|key| site.client_with(|it| it.key(key)));
    assert_eq!([write(&mut operator, ""), write(&mut writer, "")], ["true 1", "false 1"]);
    for (key, expected) in [("operate", "true 1"), ("write", "false 1"), ("read", "false 1")] {
        let ordered = site.client_with(|it| it.key(key));
        for mut client in [ordered, site.client_with(|it| it.key(key).read_index())] {
            assert_eq!(call(&mut client, Kind::Read, ""), expected);
        }
    }
    site.edit(r#""operate", may: operate"#, r#""operate", may: write"#);
    site.edit(r#""write", may: write"#, r#""write", may: operate"#);
    site.ctl("clients apply").succeeds();
    assert_eq!([write(&mut operator, ""), write(&mut writer, "")], ["false 1", "true 2"]);
    site.assert_equal_states();
    let save = |from: &str| site.ctl(&format!("snapshot save backup --json {from}")).stdout;
    let hash = |from: &str| Some(serde_json::from_str::<Value>(&save(from)).ok()?["hash"].take());
    let observer = format!("--observer {}", site.admin(OBSERVER));
    wait_until("equal backups", || hash("").is_some_and(|it| Some(it) == hash(&observer)));
}

#[test]
fn hc16f_permissions_begin_at_an_upgrade_and_a_replay_needs_no_retired_key() {
    let site = &TestCluster::processes(mint(1))
        .service("journal")
        .nodes(1)
        .client_keys()
        .config("threads: split")
        .on_disk()
        .start();
    let mut operator = site.client();
    site.set_program(1, mint(2));
    site.restart(1);
    assert_eq!(write(&mut operator, ""), "false 0");
    let load = || {
        call(&mut operator, Kind::Read, "operator");
        thread::sleep(Duration::from_millis(5));
    };
    meanwhile(load, || site.ctl_until("upgrade", Output::is_success));
    assert_eq!(write(&mut operator, ""), "true 1");
    for keys in [&[9, 5][..], &[5, 9], &[5]] {
        write_keys(site, keys);
        site.ctl_until("reload", Output::is_success);
    }
    assert_eq!(write(&mut site.client_with(|it| it.key("write")), ""), "false 1");
    site.restart(1);
    assert_eq!(write(&mut operator, ""), "true 2");
}
