//! A service that panics on one request, on node processes. No message advises a step that loses the data, and an
//! operator can save it.

use hovercraft_client::CallError;
use hovercraft_node::Services;
use r2p2::refusal::Reason;
use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes,
    SnapshotReader,
};

use crate::support::*;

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
    run_as_node(|words| hovercraft_node::follow("test", &services, words));
}

fn write(client: &mut Client, number: u8) -> Result<u64, CallError> {
    let answer = client.call(Kind::Write, &[number])?;
    Ok(u64::from_be_bytes((*answer.body).try_into().unwrap()))
}

#[test]
fn what_a_panic_has_left_is_saved_and_a_cluster_goes_on_from_it() {
    let cluster = TestCluster::processes(Program::test("panics::node"))
        .service("frail")
        .steady()
        .client_keys()
        .start();
    let (mut client, read) = (cluster.client(), |name: &str| fs::read(cluster.path(name)).unwrap());
    for number in 1..=50 {
        write(&mut client, number).unwrap();
    }
    cluster.ctl("snapshot save backup").succeeds();
    let good = read("backup");
    assert_eq!(write(&mut client, 9).unwrap(), 1_284);

    let failed = write(&mut client, 0).unwrap_err();
    assert!(matches!(failed, CallError::Refused(Reason::Failed)), "{failed:?}");
    ALL.into_iter().for_each(|id| drop(cluster.wait_for_report(id, |it| !it.serving)));
    let health = cluster.ctl("health").exits(1).prints("snapshot save FILE --after-panic").stdout;
    assert_eq!(health.matches("do not restart it now").count(), 3, "{health}");
    assert!(!health.contains("so restart this node"), "that would lose everything: {health}");

    // A state saved after a panic does not replace the hourly backup.
    cluster.ctl("snapshot save backup").exits(1).warns("--after-panic");
    assert_eq!(read("backup"), good);
    let saved = cluster.ctl("snapshot save backup --after-panic --json").succeeds();
    let saved = saved.warns("before the service panicked").json();
    assert!(saved["panicked"].as_u64().unwrap() <= saved["index"].as_u64().unwrap(), "{saved}");
    assert_eq!(read(saved["kept"]["file"].as_str().unwrap()), good);
    cluster.ctl("snapshot show backup").succeeds().prints("PANIC");

    cluster.kill_all();
    cluster.edit("service: frail", "service: mended");
    cluster.variant("raised.ron", &[("may: write", "may: operate")]);
    run(&mut cluster.node_command(1, "--config raised.ron --restore backup"))
        .exits(1)
        .warns("may write in the backup");
    cluster.start_all_with("--restore backup --restore-clients read,write,operate");
    let mut client = cluster.client();
    assert_eq!(write(&mut client, 0).unwrap(), 1_284, "nothing that was answered is lost");
    assert_eq!(write(&mut client, 6).unwrap(), 1_290);
    let answer = client.call(Kind::Read, b"?").unwrap();
    let requests = u64::from_be_bytes(answer.body[..8].try_into().unwrap());
    assert_eq!(requests, 54, "half of the request over which it panicked is in it, as was said");
    assert!(cluster.log(1).contains("saved after a service panic"));
}
