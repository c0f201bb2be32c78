//! Features that Valkey lacks too: `XREADGROUP` with `CLAIM`, arrays and vector sets.

use r2p2::service::{Service, state_hash};

use super::{assert_account_is_exact, begin, rdb_file, used_memory};
use crate::commands::Draw;
use crate::migration::support::{Standalone, Target};
use crate::replicas::Log;
use crate::servers::Plain;
use crate::support::{Running, server};

const DELIVERED: &str = "xadd s 1 f v; xgroup create s g 0; xreadgroup group g dead streams s >";

/// Appends a write of the proxy of `client` every 50 ms. Returns the time and the reply of the first with mail.
fn wait_for_mail(log: &mut Log, redis: &mut impl Service, client: usize) -> (u64, String) {
    let mut replies = (0..200).map(|_| {
        log.context.log_time_us += 50_000;
        (log.context.log_time_us / 1_000, log.write(redis, client, "ping"))
    });
    replies.find(|(_, reply)| reply != "+PONG").unwrap_or_default()
}

#[test]
#[ignore = "needs Redis 8.8"]
fn m4_an_idle_entry_is_claimed_for_the_longest_waiter_whose_proxy_lives() {
    let (mut log, [mut redis, mut restored]) = begin(3);
    log.write(&mut redis, 0, DELIVERED);
    for client in [1, 2] {
        let command = format!("xreadgroup group g {client} block 0 claim 2500 streams s >");
        assert_eq!(log.write(&mut redis, client, &command), "");
    }
    restored.restore(&mut *redis.snapshot()).unwrap();
    let expected = (2_500, "+PONG; [1]: *[*[s *[*[1-0 *[f v] :2500 :1]]]]".to_owned());
    assert_eq!(wait_for_mail(&mut Log { ..log }, &mut restored, 7), expected);
    // The proxy of the first waiter does not write, so it loses its place after 250 ms.
    let expected = (2_750, "+PONG; [2]: *[*[s *[*[1-0 *[f v] :2750 :1]]]]".to_owned());
    assert_eq!(wait_for_mail(&mut log, &mut redis, 0), expected);
}

#[test]
#[ignore = "needs Redis 8.8"]
fn a_released_entry_wakes_a_client_that_blocked_before_the_upgrade() {
    let (mut log, [mut redis]) = begin(2);
    log.write(&mut redis, 0, DELIVERED);
    log.write(&mut redis, 1, "xreadgroup group g c block 0 claim 3600000 streams s >");
    redis.upgrade_to(3);
    assert_eq!(log.write(&mut redis, 0, "xnack s g fail ids 1 1"), ":1");
    let (time_ms, reply) = wait_for_mail(&mut log, &mut redis, 7);
    assert!(time_ms == 1_000 && reply.contains("[1]: *[*[s *[*[1-0"), "{time_ms}: {reply}");
}

#[test]
#[ignore = "needs Redis 8.8"]
fn a_client_of_a_proxy_claims_the_entry_of_a_dead_consumer() {
    let server = server();
    let proxy = Running::before(&server);
    let mut client = proxy.client();
    client.ask(DELIVERED);
    assert!(client.ask("xreadgroup group g c block 0 claim 300 streams s >").contains("1-0"));
}

#[test]
#[ignore = "needs Redis 8.8"]
fn the_account_of_memory_follows_arrays() {
    const CHANGES: &str = "arset a@ # ^ ^% %|armset a@ % ^ 0# ^% # ^|ardel a@ # # %|ardelrange a@ % # # %|arinsert a@ ^ ^%|\
        arring a@ 9 ^ ^%|arring a@ # ^ ^ ^%|arring r 5 ^%|arseek a@ #|copy a@ a@ replace|rename a@ a@|arset a@ 18446744073709551614 ^|\
        arset a@ 409% ^ ^ ^ ^|armset a@ #000 ^ 838860% ^ #0000000 ^|ardelrange a@ #00 #000000|ardel a@ 409% 18446744073709551615";
    let (mut draw, (mut log, [mut redis, mut restored])) =
        (Draw::seeds().next().unwrap(), begin(3));
    log.write(&mut redis, 0, "config set maxmemory 1gb");
    for _ in 0..100 {
        for _ in 0..10 {
            let word = "w".repeat(1 + draw.below(90));
            log.write(&mut redis, 0, &draw.command(CHANGES).replace('^', &word));
        }
        assert_account_is_exact(&mut log, &mut redis);
    }
    restored.restore(&mut *redis.snapshot()).unwrap();
    assert_eq!(state_hash(&restored), state_hash(&redis));
    Log { ..log }.write(&mut restored, 0, "arseek r 7");
    log.write(&mut redis, 0, "arseek r 8");
    assert_ne!(state_hash(&restored), state_hash(&redis));
    assert!(
        log.write(&mut redis, 0, "eval return~redis.call('arinfo','r') 0")
            .contains("another reply")
    );
}

#[test]
#[ignore = "needs Redis 8.8"]
fn a_sparse_array_counts_about_as_much_as_the_server_allocates() {
    let plain = Plain::start();
    let mut client = plain.client();
    for step in [1, 300, 4_096, 1_000_003, 1_u64 << 40] {
        let (mut log, [mut redis]) = begin(3);
        log.write(&mut redis, 0, "config set maxmemory 1gb");
        let before = used_memory(&mut log, &mut redis);
        for element in 0..300 {
            let command = format!("arset a{step} {} {}", element * step, "v".repeat(20));
            assert_eq!(log.write(&mut redis, 0, &command), client.ask(&command));
        }
        let counted = used_memory(&mut log, &mut redis) - before;
        let usage = client.ask(&format!("memory usage a{step} samples 0"));
        let allocated: u64 = usage[1..].parse().unwrap();
        assert!(
            (allocated / 2..2 * allocated).contains(&counted),
            "{step}: {counted}, {allocated}"
        );
    }
}

#[test]
#[ignore = "needs Redis 8.8"]
fn arrays_fill_the_limit_and_an_upgrade_evicts_none() {
    let fill = |key| format!("arset {key} 0{}", format!(" {}", "v".repeat(1_000)).repeat(100));
    let (mut log, [mut redis]) = begin(3);
    log.write(&mut redis, 0, "config set maxmemory 8mb");
    let accepted =
        (0..200).position(|key| log.write(&mut redis, 0, &fill(key)).starts_with("-OOM"));
    // A standalone Redis 8.8 accepts 70.
    assert!(matches!(accepted, Some(65..=75)), "{accepted:?}");

    for (limit, is_counted) in [("1mb", false), ("8mb", true)] {
        let (mut log, [mut redis]) = begin(2);
        log.write(
            &mut redis,
            0,
            &format!("config set maxmemory {limit} maxmemory-policy allkeys-lru"),
        );
        (0..10).for_each(|key| drop(log.write(&mut redis, 0, &fill(key))));
        redis.upgrade_to(3);
        assert_eq!(log.write(&mut redis, 0, "dbsize"), ":10");
        let before = used_memory(&mut log, &mut redis);
        assert_eq!(before > 1_800_000, is_counted, "{before}");
        log.write(&mut redis, 0, "arseek 0 1");
        assert_eq!(used_memory(&mut log, &mut redis) > before + 100_000, !is_counted);
    }
}

#[test]
#[ignore = "needs Redis 8.8"]
fn subscribers_hear_of_arrays() {
    let server = server();
    let proxy = Running::before(&server);
    let (mut writer, mut subscriber) = (proxy.client(), proxy.client());
    subscriber.ask("subscribe __keyspace@0__:a");
    for classes in ["KA", "Ka"] {
        writer.ask(&format!("config set notify-keyspace-events {classes}; arset a 0 x"));
        assert_eq!(subscriber.reply(), "*[message __keyspace@0__:a arset]");
    }
}

#[test]
#[ignore = "needs Redis 8.8"]
fn the_account_of_memory_follows_acknowledged_and_deleted_entries() {
    let (mut log, [mut redis]) = begin(3);
    log.write(&mut redis, 0, "config set maxmemory 1gb");
    log.write(&mut redis, 0, &format!("xadd s 0-1 f v; {DELIVERED}; xackdel s g acked ids 1 9"));
    for command in ["xnack s g fail ids 1 1", "xackdel s g ids 1 0-1", "xdelex s delref ids 1 1"] {
        assert!(!log.write(&mut redis, 0, command).starts_with('-'));
    }
    assert_account_is_exact(&mut log, &mut redis);
}

#[test]
#[ignore = "needs Redis 8.8"]
fn a_vector_set_does_not_enter_the_cluster() {
    const VECTOR: &str = "vadd v values 2 1 1 e";
    let (mut log, [mut redis]) = begin(3);
    assert!(redis.restore(&mut rdb_file(&format!("set k v; {VECTOR}"))).is_err());
    for front in ["", "eval return~redis.call(unpack(ARGV)) 0 "] {
        let reply = log.write(&mut redis, 0, &format!("{front}restore v 0 \x07payload"));
        assert!(reply.contains("the cluster runs no commands of modules"), "{reply}");
    }
    redis.restore(&mut rdb_file("set k v; arset a 0 x")).unwrap();

    let (source, target) = (Standalone::start(""), Target::start());
    let follower = target.follow(&source, "");
    source.client().ask(VECTOR);
    follower.ends(1, "'vadd' is not supported");
    target.files.run(&format!("--follow {}", source.address), 1, "the module type vectorset");
}

#[test]
#[ignore = "needs Redis 8.8"]
fn m1_entries_of_one_millisecond_are_claimed_in_the_order_of_their_ids() {
    const ENTRIES: &str = "flushall; xadd s 1 f v; xadd s 2 f v; xadd s 3 f v; xgroup create s g 0; \
        xreadgroup group g c streams s >";
    const SCRIPT: &str = "eval return~redis.call(unpack(ARGV)) 0 ";
    let (mut log, [mut redis, mut restored]) = begin(3);
    for (before, front, options, expected) in [
        ("", "", "count 1", "1"),
        ("", "", "", "123"),
        ("", SCRIPT, "count 2", "12"),
        ("; xdel s 1", "", "count 1", "2"),
        ("; xclaim s g c 0 3 2 1 time 0", "", "count 2", "12"),
        ("; xnack s g fail ids 1 3", "", "count 2", "31"),
    ] {
        log.write(&mut redis, 0, &format!("{ENTRIES}; xclaim s g c 0 3 2 1{before}"));
        restored.restore(&mut *redis.snapshot()).unwrap();
        log.context.log_time_us += 5_000;
        let command = format!("{front}xreadgroup group g d {options} claim 0 streams s >");
        let command = command.replace("  ", " ");
        let reply = Log { ..log }.write(&mut restored, 0, &command);
        assert_eq!(log.write(&mut redis, 0, &command), reply);
        let ids = reply.match_indices("-0 ").map(|(at, _)| &reply[at - 1..at]);
        assert_eq!(String::from_iter(ids), expected, "{before}: {reply}");
        assert_eq!(state_hash(&restored), state_hash(&redis));
    }

    // A failed command moves no entry, and the previous consumer does not appear active.
    log.write(&mut redis, 0, &format!("{ENTRIES}; xclaim s g c 0 3 2 1"));
    let failed = log.write(&mut redis, 0, "xreadgroup group g d claim 0 streams s none > >");
    assert!(failed.starts_with("-NOGROUP"), "{failed}");
    assert!(log.write(&mut redis, 0, "xpending s g").contains("*[c 3]"));
    log.write(&mut redis, 1, "xreadgroup group g d count 1 block 0 claim 2000 streams s >");
    let (_, reply) = wait_for_mail(&mut log, &mut redis, 7);
    assert!(reply.contains("*[1-0 "), "{reply}");
    let consumers = log.write(&mut redis, 0, "xinfo consumers s g");
    assert!(consumers.contains("name c pending :2 idle :2"), "{consumers}");
}

#[test]
#[ignore = "needs Redis 8.8"]
fn an_rdb_file_may_enable_the_events_of_arrays() {
    let setup = crate::support::encoded("config set notify-keyspace-events Ka");
    let mut dump = &b"REDIS0009\xff\0\0\0\0\0\0\0\0"[..];
    let front = redis_machine::setup::Front::read(&mut dump).unwrap();
    let file = [&front.with(&setup).unwrap(), dump].concat();
    let (mut log, [mut redis]) = Log::begin();
    redis.restore(&mut r2p2::service::SnapshotBytes::new(file)).unwrap();
    log.greet(&mut redis);
    let reply = log.write(&mut redis, 0, "config get notify-keyspace-events");
    assert_eq!(reply, "*[notify-keyspace-events aK]");
}
