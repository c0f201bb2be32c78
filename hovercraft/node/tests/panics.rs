//! A service that panics on one request, on node processes. No message advises a step that loses the data, and an
//! operator can save it.

use crate::support;

use std::fs;
use std::path::Path;

use hovercraft_client::{CallError, Client, Kind};
use hovercraft_node::Services;
use r2p2::refusal::Reason;
use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes,
    SnapshotReader,
};
use serde_json::Value;
use support::processes::{Process, ctl, log, run_as_node, said};
use support::{Files, STEADY_TIMING, wait_for};

/// Sums its inputs. Unless it is the fixed version, it counts a zero and then panics.
#[derive(Default)]
struct Frail {
    requests: u64,
    sum: u64,
    mended: bool,
}

impl Service for Frail {
    fn execute(&mut self, _: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.requests += 1;
        let number = u64::from(request[0]);
        assert!(number > 0 || self.mended, "zero");
        self.sum += number;
        reply.write(&self.sum.to_be_bytes());
        Outcome::Done
    }

    fn query(&self, _: &Context, _: &[u8], reply: &mut Reply<'_>) -> Result<Outcome, ChangesState> {
        reply.write(&self.requests.to_be_bytes());
        reply.write(&self.sum.to_be_bytes());
        Ok(Outcome::Done)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        let bytes = [self.requests.to_be_bytes(), self.sum.to_be_bytes()].concat();
        Box::new(SnapshotBytes::new(bytes))
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut reader = SnapshotReader::new(snapshot);
        self.requests = u64::from_be_bytes(reader.array()?);
        self.sum = u64::from_be_bytes(reader.array()?);
        reader.end()
    }
}

#[test]
#[ignore = "a node's process, which the other test starts"]
fn node() {
    let frail = |mended| move |_: &_| Frail { mended, ..Frail::default() };
    let services = Services::new().with("frail", frail(false)).with("mended", frail(true));
    run_as_node(&services);
}

fn start(files: &Files, config: &Path, id: u8, more: &[&str]) -> Process {
    Process::start_test("panics::node", files, config, id, more)
}

fn write(client: &mut Client, number: u8) -> Result<u64, CallError> {
    let answer = client.call(Kind::Write, &[number])?;
    Ok(u64::from_be_bytes((*answer.body).try_into().unwrap()))
}

#[test]
fn what_a_panic_has_left_is_saved_and_a_cluster_goes_on_from_it() {
    let files = Files::new(3, &format!("service: frail, idle: sleep, {STEADY_TIMING}"));
    let nodes: Vec<Process> = (1..=3).map(|id| start(&files, &files.config, id, &[])).collect();
    let mut client = files.client();
    for number in 1..=50 {
        write(&mut client, number).unwrap();
    }
    let backup = files.directory.join("backup");
    let name = backup.to_str().unwrap();
    let (code, _, why) = said(&ctl(&files.config, &["snapshot", "save", name]));
    assert_eq!(code, Some(0), "{why}");
    let good = fs::read(&backup).unwrap();
    assert_eq!(write(&mut client, 9).unwrap(), 1_284);

    let failed = write(&mut client, 0).unwrap_err();
    assert!(matches!(failed, CallError::Refused(Reason::Failed)), "{failed:?}");
    wait_for("panic on every node", || {
        let ended = (1..=3).all(|id| files.status(id).is_some_and(|status| !status.serving));
        ended.then_some(())
    });
    let (code, health, _) = said(&ctl(&files.config, &["health"]));
    assert_eq!(code, Some(1), "{health}");
    assert!(health.contains("snapshot save FILE --after-panic"), "{health}");
    assert_eq!(health.matches("do not restart it now").count(), 3, "{health}");
    assert!(!health.contains("so restart this node"), "that would lose everything: {health}");

    // A state saved after a panic does not replace the hourly backup.
    let (code, _, why) = said(&ctl(&files.config, &["snapshot", "save", name]));
    assert!(code == Some(1) && why.contains("--after-panic"), "{code:?}: {why}");
    assert_eq!(fs::read(&backup).unwrap(), good);
    let save = ["snapshot", "save", name, "--after-panic", "--json"];
    let (code, saved, why) = said(&ctl(&files.config, &save));
    assert!(code == Some(0) && why.contains("before the service panicked"), "{code:?}: {why}");
    let saved: Value = serde_json::from_str(&saved).unwrap();
    assert!(saved["panicked"].as_u64().unwrap() <= saved["index"].as_u64().unwrap(), "{saved}");
    assert_eq!(fs::read(saved["kept"]["file"].as_str().unwrap()).unwrap(), good);
    let (code, shown, _) = said(&ctl(&files.config, &["snapshot", "show", name]));
    assert!(code == Some(0) && shown.contains("PANIC"), "{shown}");

    drop(nodes);
    let text = fs::read_to_string(&files.config).unwrap();
    let mended = files.config.with_file_name("mended.ron");
    fs::write(&mended, text.replace("service: frail", "service: mended")).unwrap();
    let more = ["--restore", name];
    let _nodes: Vec<Process> = (1..=3).map(|id| start(&files, &mended, id, &more)).collect();
    let mut client = files.client();
    assert_eq!(write(&mut client, 0).unwrap(), 1_284, "nothing that was answered is lost");
    assert_eq!(write(&mut client, 6).unwrap(), 1_290);
    let answer = client.call(Kind::Read, b"?").unwrap();
    let requests = u64::from_be_bytes(answer.body[..8].try_into().unwrap());
    assert_eq!(requests, 54, "half of the request over which it panicked is in it, as was said");
    assert!(log(&files, 1).contains("saved after a service panic"));
}
