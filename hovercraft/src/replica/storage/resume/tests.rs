use raft_core::entry::Configuration;
use raft_core::entry::Entry;

use super::*;
use crate::command::Completion;
use crate::entry::EntryKind;
use crate::replica::fixtures;

#[test]
fn hc12_a_log_that_repeats_one_read_is_replayed_in_bounded_memory() {
    let (earlier, now) = (fixtures::replica(Instant::ZERO), Instant::from_secs(1));
    let last = *earlier.core.entry(earlier.core.last_index()).unwrap();
    let Payload::Command(write) = last.payload else { panic!("the last entry is a request") };
    let read = Request { kind: EntryKind::Read, ..write };
    let entry = wire::entries::write(&Entry { payload: Payload::Command(read), ..last });
    let birth = newest_configuration(&earlier.core).clone();
    let birth = Configuration { epoch: LogIndex::ZERO, ..birth };
    let membership = Membership { cluster_id: 1, origin: 0, birth, adopted: None };
    let mut replica = Replica::new(fixtures::settings(), now);
    replica.resume(now, Found { membership, term: last.term, vote: None, snapshot: None }).unwrap();
    for index in (1..=1_000).map(LogIndex::from_wire) {
        replica.found(now, index, (index, &entry), b"more").unwrap();
        let commands = core::iter::from_fn(|| replica.poll_command()).map(|_| 1).sum();
        replica.completed(now, Completion { commands, applied: index, stopped: false });
        assert_eq!(replica.dispatch.applied(), index);
    }
    let slots = fixtures::settings().store.bodies_max as usize;
    assert!(replica.store.entries_len() <= 2 * slots, "{}", replica.store.entries_len());
}
