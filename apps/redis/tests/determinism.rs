//! Commands whose result would depend on a server's own randomness or timers.

use r2p2::service::{Service, state_hash};

use crate::commands::Draw;
use crate::replicas::{Log, apply};
use crate::servers::Plain;
use crate::support::{Running, encoded, server};

const RAISE: &str = "config set hovercraft-rules 2";
const NOT_SUPPORTED: &str = "is not supported behind the replicated log";

const LEXICAL: &str = "zremrangebylex z [m% (m%|zremrangebylex z (m% +|zremrangebylex z - [m%|zrangestore d z [m% + bylex|\
    zrangestore d z [m% (m% BYLEX REV limit # #|zrangestore d z - [m% bylex limit # -1|zrangestore z z [m% + bylex\0x|\
    zremrangebylex z m% +|zrangestore d z - + bylex withscores|zrangestore d z - + bylex rev rev|zrangestore d z 1 #|\
    zremrangebylex text - +|zrangestore d missing - + bylex";
const LEXICAL_READS: &str = "zlexcount z [m% +|zlexcount z (m% [m%|zrangebylex z [m% +|zrangebylex z - (m% limit # %|\
    zrevrangebylex z [m% -|zrevrangebylex z + [m% limit # #|zrange z [m% [m% bylex|zrange z (m% - rev bylex limit 0 #|\
    zrangebylex z - + rev|zrangebylex z - + limit 1|zrangebylex z + -";

/// A plain server that keeps the set as a listpack is the reference: earlier releases gave its results for small sets.
#[test]
fn m1_lexical_ranges_over_unequal_scores_do_not_depend_on_the_skip_list() {
    testing::needs!("redis-server");
    for mut draw in Draw::seeds() {
        let (plain, (mut log, [mut redis])) = (Plain::start(), Log::begin());
        let mut reference = plain.client();
        reference.ask("config set zset-max-listpack-entries 10000; set text x");
        log.write(&mut redis, 0, "config set zset-max-listpack-entries 1; set text x");
        for round in 0..300 {
            // Scores that are equal, unrelated to the members' order, or nearly in that order.
            let (len, kind) = (if round % 50 == 1 { 700 } else { 40 }, round % 3);
            let members = (0..len).map(|_| {
                let member = 100 + draw.below(len.max(200));
                format!(" {} m{member}", [0, draw.below(50), member + draw.below(30)][kind])
            });
            let fill = format!("del z; zadd z{}", members.collect::<String>());
            let (direct, in_script) =
                (draw.command(LEXICAL), draw.command(&format!("{LEXICAL}|{LEXICAL_READS}")));
            let commands = format!(
                "{fill}; eval return~redis.pcall(unpack(ARGV)) 0 {in_script}; {direct}; zrange z 0 -1; zrange d 0 -1 withscores"
            );
            assert_eq!(
                log.write(&mut redis, 0, &commands),
                reference.ask(&commands),
                "{in_script}; {direct}"
            );
        }
    }
}

#[test]
fn a_lexical_removal_keeps_the_name_of_its_event() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    log.write(&mut redis, 0, "zadd z 1 b 2 a 3 c; config set notify-keyspace-events Kz");
    log.write(&mut redis, 2, "subscribe __keyspace@0__:z");
    let reply = apply(&mut redis, &log.entry(0, &encoded("zremrangebylex z - [b"), false), false);
    assert!(log.read(0, &reply).starts_with(":2; "));
    assert!(reply.ends_with(b"\r\nzremrangebylex\r\n"), "{}", reply.escape_ascii());
}

/// Each would create something that a server drops by its own timer.
const BY_TIMER: [&str; 5] = [
    "xadd s idmp p i * f v",
    "xadd s nomkstream maxlen = 5 IDMPAUTO p * f v",
    "xadd s minid 0 limit 5 keepref idmp\0x p i * f v",
    "restore h 0 \x19payload",
    "restore-asking h 0 \x16payload replace",
];

#[test]
fn a_proxy_keeps_data_with_timers_out_of_the_log() {
    testing::needs!("redis-server");
    let server = server();
    let door = Running::before(&server);
    let mut client = door.client();
    for command in BY_TIMER.into_iter().take(3).chain(["restore v 0 \x07payload"]) {
        assert!(client.ask(command).contains(NOT_SUPPORTED), "{command}");
    }
    assert_eq!(client.ask("xadd idmp maxlen 5 1 idmp idmpauto"), "1-0");
    assert!(client.ask("restore h 0 \x10payload").contains("checksum"));
    assert_eq!(
        client.ask(&format!("{RAISE}; config get hovercraft-rules")),
        "+OK; *[hovercraft-rules 5]"
    );
}

#[test]
fn m1_with_rules_2_nodes_refuse_data_with_timers_in_scripts_too() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    for is_raised in [false, true] {
        for command in BY_TIMER {
            for front in ["", "eval return~redis.call(unpack(ARGV)) 0 "] {
                let reply = log.write(&mut redis, 0, &format!("{front}{command}"));
                assert_eq!(reply.contains(NOT_SUPPORTED), is_raised, "{command}: {reply}");
            }
        }
        assert_eq!(log.write(&mut redis, 0, RAISE), "+OK");
    }
    log.write(&mut redis, 0, "config set zset-max-listpack-entries 1; zadd z 0 a 0 b 0 c");
    let ranges = "zrangestore d z - + bylex limit -1 1; zrevrangebyscore z 1 0 limit -2 -1; zrangebylex z - + limit 1 -1";
    assert_eq!(log.write(&mut redis, 0, ranges), ":0; *[]; *[b c]");
}

#[test]
fn rules_are_raised_through_the_log_and_stand_in_snapshots_and_digests() {
    testing::needs!("redis-server");
    let (mut log, [mut redis, mut other]) = Log::begin();
    log.is_old = true;
    assert!(log.write(&mut redis, 0, RAISE).contains(NOT_SUPPORTED));
    log.is_old = false;
    for wrong in ["3", "two", "2 lua-time-limit 1"] {
        let reply = log.write(&mut redis, 0, &format!("config set hovercraft-rules {wrong}"));
        assert!(reply.contains("can only be raised to 2"), "{reply}");
    }
    assert_eq!(log.write(&mut redis, 0, "config get hovercraft-rules"), "*[hovercraft-rules 1]");
    other.restore(&mut *redis.snapshot()).unwrap();
    assert_eq!(Log { ..log }.write(&mut other, 0, "config set hovercraft-rules 1"), "+OK");
    assert_eq!(log.write(&mut redis, 0, RAISE), "+OK");
    assert_ne!(state_hash(&redis), state_hash(&other));
    other.restore(&mut *redis.snapshot()).unwrap();
    assert_eq!(state_hash(&redis), state_hash(&other));
    assert!(log.write(&mut other, 0, "config set hovercraft-rules 1").starts_with("-ERR"));
    assert_eq!(log.write(&mut other, 0, "config get hovercraft-rules"), "*[hovercraft-rules 2]");
}
