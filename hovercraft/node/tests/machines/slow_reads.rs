//! A slow read on node processes (design HC5a).

use core::ops::RangeInclusive;

use hovercraft_machine::{Env, Machine, Runtime};
use r2p2::service::{ChangesState, Outcome, Reply, RestoreError, Snapshot, SnapshotBytes};

use crate::support::*;

const BEGINS: &str = "a slow read begins";

/// A read names a file, and lasts while that exists.
#[derive(Default)]
struct Waiter;

impl Machine for Waiter {
    type Settings = ();
    const VERSIONS: RangeInclusive<u16> = 1..=1;

    fn execute(&mut self, _: &mut Env<()>, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Done
    }

    fn query(
        &self,
        _: &Env<()>,
        request: &[u8],
        _: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        let exists = || fs::exists(str::from_utf8(request).unwrap()).unwrap();
        if exists() {
            eprintln!("{BEGINS}");
        }
        while exists() {
            thread::sleep(Duration::from_millis(10));
        }
        Ok(Outcome::Done)
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, _: u16, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn node() {
    super::run_as_node_of(Runtime::<Waiter>::default);
}

#[test]
fn hc5a_retries_leave_a_slow_read_on_one_node() {
    let site = super::running(Program::test("machines::slow_reads::node"))
        .config("threads: split")
        .start();
    let executions = || ALL.iter().map(|id| site.log(id).matches(BEGINS).count()).sum::<usize>();
    let clients = [site.client(), site.client_with(|it| it.read_index())];
    for (before, mut client) in clients.into_iter().enumerate() {
        let file = site.path(format!("slow-{before}"));
        fs::write(&file, "").unwrap();
        thread::scope(|scope| {
            scope.spawn(|| super::call(&mut client, Kind::Read, file.to_str().unwrap()));
            wait_until("an execution", || executions() > before);
            thread::sleep(Duration::from_millis(600));
            fs::remove_file(&file).unwrap();
        });
        assert_eq!(executions(), before + 1);
    }
    let dropped = |&id| site.metric(id, r#"read_retries_total outcome="dropped""#);
    wait_until("dropped retries", || ALL.iter().filter_map(dropped).sum::<f64>() > 0.0);
}
