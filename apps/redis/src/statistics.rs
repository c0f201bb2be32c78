//! The measurements that the proxy has not yet reported to the cluster. See [`redis_machine::statistics`].
//!
//! One thread runs one proxy, so they are thread-local. Counting then needs no reference to shared state.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::mem;

use redis_machine::statistics::{self, Calls, Counters, Record, SlowCommand, Total};

use crate::connection::Connections;

/// The newest slow commands that one report carries.
const SLOW_MAX: usize = 256;

#[derive(Debug, Default)]
struct Unreported {
    counters: Counters,
    /// By server.
    cpu_us: BTreeMap<u64, (u64, u64)>,
    slow: VecDeque<SlowCommand>,
    /// Slow commands that still lack their client's address and name.
    unnamed: Vec<SlowCommand>,
}

thread_local! {
    static UNREPORTED: RefCell<Unreported> = RefCell::default();
}

pub(crate) fn count(total: Total, count: usize) {
    UNREPORTED.with_borrow_mut(|all| all.counters.count(total, count as u64));
}

pub(crate) fn count_read(bytes: usize) {
    count(Total::Reads, 1);
    count(Total::InputBytes, bytes);
}

pub(crate) fn count_write(bytes: usize) {
    count(Total::Writes, (bytes > 0).into());
    count(Total::OutputBytes, bytes);
}

/// Counts a command that no node has executed, if it has a known name, and its error.
pub(crate) fn count_command(name: Option<&str>, calls: Calls, error: Option<&[u8]>) {
    let command = name.map(|name| Record::Command(name.as_bytes(), calls));
    let records = [command, error.map(|code| Record::Error(code, 1))];
    UNREPORTED.with_borrow_mut(|all| records.iter().flatten().for_each(|it| all.counters.add(it)));
}

/// Takes a node's measurements from its reply, and returns the rest.
pub(crate) fn take_measurements(reply: &[u8]) -> &[u8] {
    let (rest, records) = statistics::split_trailer(reply);
    UNREPORTED.with_borrow_mut(|all| {
        for record in Record::all(records) {
            match record {
                Record::Cpu(server, times) => all.cpu_us.extend([(server, times)]),
                Record::Slow(command) => all.unnamed.push(command),
                _ => all.counters.add(&record),
            }
        }
    });
    rest
}

/// Call this after replies have arrived, while their clients are still connected.
pub(crate) fn name_slow_clients(connections: &Connections) {
    UNREPORTED.with_borrow_mut(|Unreported { slow, unnamed, .. }| {
        for mut command in unnamed.drain(..) {
            if let Some(one) = connections.get(&command.client) {
                command.address.clone_from(&one.addresses[0]);
                command.name = one.conversation.name().chars().take(128).collect();
            }
            slow.push_back(command);
        }
        slow.drain(..slow.len().saturating_sub(SLOW_MAX));
    });
}

/// The records since the last report. They are lost if the step that carries them is never executed.
pub(crate) fn take_report() -> Vec<u8> {
    let (mut report, all) = (Vec::new(), UNREPORTED.with_borrow_mut(mem::take));
    let cpu = all.cpu_us.into_iter().map(|(server, times)| Record::Cpu(server, times));
    let records = all.counters.records().chain(cpu).chain(all.slow.into_iter().map(Record::Slow));
    records.for_each(|record| record.put(&mut report));
    report
}
