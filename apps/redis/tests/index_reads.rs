//! Reads without a log entry, and `EVAL_RO` as a read.

use r2p2::service::state_hash;
use redis_machine::extension::{self, INDEX_READ};
use redis_machine::wire::{Head, Job, Task};
use redis_service::Redis;

use crate::replicas::{Log, apply};
use crate::support::encoded;

/// Sends `commands` without a log entry, `after_ms` after the last entry by the clock of proxy 0.
fn index_read(log: &mut Log, redis: &mut Redis, after_ms: u64, commands: &str) -> String {
    let (head, mut request) = (log.heads[0], Vec::new());
    let head = Head { wall_us: head.wall_us + after_ms * 1_000, number: after_ms, ..head };
    extension::put_request(&head, INDEX_READ, &mut request);
    Job { client: 0, task: Task::Run, db: 0, resp3: false, steps: &encoded(commands) }
        .put(&mut request);
    log.read(0, &apply(redis, &(log.context, request), true))
}

#[test]
fn m6_a_key_that_has_expired_since_the_last_entry_is_not_read() {
    testing::needs!("redis-server");
    // The offset of the proxy's clock does not matter.
    for behind_us in [0, 3_600_000_000] {
        let (mut log, [mut redis]) = Log::upgraded();
        log.heads[0].wall_us -= behind_us;
        log.write(&mut redis, 0, "set k v px 900");
        let reads =
            [0, 900, 901].map(|after_ms| index_read(&mut log, &mut redis, after_ms, "get k"));
        assert_eq!(reads, ["v", "v", "AsWrite"]);
    }
}

#[test]
fn m6_a_command_or_script_that_reads_the_clock_asks_for_an_entry() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::upgraded();
    let script = "eval_ro return~redis.call(ARGV[1],'k') 0";
    log.write(&mut redis, 0, &format!("set k v ex 100; {script} get"));
    for command in ["time", "pttl k", "get k; object idletime k", &format!("{script} ttl")] {
        assert_eq!(index_read(&mut log, &mut redis, 1, command), "Later", "{command}");
        assert_eq!(index_read(&mut log, &mut redis, 1, &format!("{script} get")), "v");
    }
    assert_eq!(log.say(&mut redis, 0, &format!("{script} ttl"), true), ":100");
}

#[test]
fn reads_at_one_index_draw_different_members() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::upgraded();
    log.write(&mut redis, 0, "sadd s a b c d e f g h");
    let drawn =
        Vec::from_iter((0..20).map(|at| index_read(&mut log, &mut redis, at, "srandmember s")));
    assert!(drawn.iter().any(|member| *member != drawn[0]), "{drawn:?}");
}

#[test]
fn scripts_that_read_on_different_nodes_draw_different_numbers() {
    testing::needs!("redis-server");
    let (mut log, [mut first, mut second]) = Log::upgraded();
    let command = "eval_ro return~math.random(1000000000) 0";
    let entry = log.entry(0, &encoded(command), false);
    apply(&mut first, &entry, false);
    apply(&mut second, &entry, false);
    assert_ne!(
        index_read(&mut log, &mut first, 1, command),
        index_read(&mut log, &mut second, 2, command)
    );
    assert_eq!(state_hash(&first), state_hash(&second));
}

#[test]
fn m2_eval_ro_is_a_write_only_until_its_script_is_cached() {
    testing::needs!("redis-server");
    let (mut log, [mut reader, mut other]) = Log::upgraded();
    let command = "eval_ro return~7 0";
    assert_eq!(log.say(&mut reader, 0, command, true), "AsWrite");
    let entry = log.entry(0, &encoded(command), false);
    assert_eq!(apply(&mut reader, &entry, false), apply(&mut other, &entry, false));
    assert_eq!(log.say(&mut reader, 0, command, true), ":7");
    assert_eq!(state_hash(&reader), state_hash(&other));
    log.write(&mut reader, 0, "script flush");
    assert_eq!(log.say(&mut reader, 0, command, true), "AsWrite");
}
