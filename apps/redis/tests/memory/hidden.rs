//! Version 2 of the service: memory that the contents of keys do not show, and streams with many groups.

use r2p2::service::{Service, state_hash};
use redis_machine::memory::MEASURE;
use redis_machine::resp::{self, Value};
use redis_machine::wire::Finished;
use redis_service::Redis;

use super::resident::resident_bytes;
use super::{Alone, number};
use crate::commands::Draw;
use crate::replicas::apply;
use crate::support::{Running, encoded, metric, server};

const LIMIT: u64 = 2 << 20;

/// Scripts that add item `i`. `TEXT` becomes a different long string in each call.
const WORKLOADS: [(&str, &str); 5] = [
    (
        "stream that keeps one job in ten",
        "for j=1,10 do local id=r('xadd','q','*','job',('x'):rep(380)) if j>1 then r('xdel','q',id) end end",
    ),
    (
        "sorted sets trimmed from 600 members to one",
        "local t={} for j=1,1200 do t[j]=j end r('zadd',i,unpack(t)) r('zremrangebyrank',i,1,-1)",
    ),
    ("values in the text of scripts", "r('set','k','TEXT')"),
    ("BITFIELD that overflows", "r('bitfield',i,'overflow','fail','incrby','u2',80000,9)"),
    (
        "sets of 400 small integers and a large one",
        "local t={'5000000000'} for j=1,400 do t[j+1]=j end r('sadd',i,unpack(t))",
    ),
];

fn eval(body: &str, item: u64) -> String {
    let body = body.replace("TEXT", &format!("{item:04000}")).replace(' ', "~");
    format!("eval local~r,i=redis.call,ARGV[1]~{body} 0 {item}")
}

#[test]
fn real_memory_stays_near_the_limit_without_a_measurement() {
    testing::needs!("redis-server");
    for (name, body) in WORKLOADS {
        let mut one = Alone::with(&format!("maxmemory {LIMIT}"));
        let process = number(&one.write("info server"), "process_id");
        let before = resident_bytes(process);
        let is_full = (0..400).any(|item| one.write(&eval(body, item)).starts_with("-OOM"));
        let percent = resident_bytes(process).saturating_sub(before) * 100 / LIMIT;
        println!("| {name} | {percent} % |");
        assert!(percent <= 150, "{name}");
        // Old scripts are dropped instead.
        assert_eq!(is_full, !body.contains("TEXT"), "{name}");
        let (mut restored, used) = (Redis::start().unwrap(), one.info("used_memory"));
        restored.restore(&mut *one.1.snapshot()).unwrap();
        assert_eq!(state_hash(&restored), state_hash(&one.1));
        one.1 = restored;
        assert_eq!(one.info("used_memory"), used);
        one.write("flushall; script flush");
        assert_eq!(one.info("used_memory"), 800 << 10);
    }
}

/// The figures follow from the formulas of release 0.2.0. A key with a short name counts 218 bytes.
#[test]
fn version_1_keeps_its_account() {
    testing::needs!("redis-server");
    let mut one = Alone::of_version(1, "maxmemory 1gb");
    let sizes = WORKLOADS.map(|(_, body)| {
        one.write(&format!("flushall; {}", eval(body, 1)));
        one.info("used_memory") - (800 << 10)
    });
    assert_eq!(sizes, [218 + 4_800 + 432, 218 + 32, 218 + 4_096, 0, 218 + 1_024]);
    assert_eq!(measure(&mut one, b""), b"ERR unknown internal command");
}

/// The model assumes small blocks, so it misses the 1 MB that each of these streams holds.
const LARGE_BLOCKS: &str = "maxmemory 8mb stream-node-max-bytes 0";
const HIDE: &str =
    "for k=1,i do r('xadd',k,1,'f','v') r('xdel',k,r('xadd',k,2,'f',('x'):rep(1e6))) end";

fn measure(one: &mut Alone, previous: &[u8]) -> Vec<u8> {
    let mut steps = b"!".to_vec();
    resp::put_strings(&mut steps, &[MEASURE.as_bytes(), previous]);
    let reply = apply(&mut one.1, &one.0.entry(0, &steps, false), false);
    Value::take(&mut Finished::take(&mut &reply[1..]).unwrap().replies).unwrap().bytes().to_vec()
}

#[test]
fn a_measurement_counts_once_it_is_logged_and_until_it_is_old() {
    testing::needs!("redis-server");
    let mut one = Alone::with(LARGE_BLOCKS);
    let early = measure(&mut one, b"");
    one.0.context.log_time_us += 1;
    one.write(&eval(HIDE, 20));
    let late = measure(&mut one, &early);
    assert_eq!(one.write("set k v"), "+OK");
    measure(&mut one, &late);
    measure(&mut one, &early);
    let mut snapshot = one.1.snapshot();
    let mut restored = Redis::start().unwrap();
    restored.restore(&mut *snapshot).unwrap();
    one.1 = restored;
    for reply in ["-OOM", "+OK"] {
        one.0.context.log_time_us += 20_000_000;
        assert!(one.write("set k v").starts_with(reply));
    }
}

#[test]
fn l4_an_upgrade_evicts_nothing_until_the_limit_is_set_again() {
    testing::needs!("redis-server");
    let restore = |one: &mut Alone| {
        let mut restored = Redis::start().unwrap();
        restored.restore(&mut *one.1.snapshot()).unwrap();
        assert_eq!(state_hash(&restored), state_hash(&one.1));
        one.1 = restored;
    };
    // Only the script exceeds the limit in the first case. The measurement does too in the second.
    for (streams, raises) in [(1, false), (20, false), (20, true)] {
        let mut one = Alone::of_version(1, &format!("{LARGE_BLOCKS} maxmemory-policy allkeys-lru"));
        one.write(&eval(HIDE, streams));
        let (full, all) = (one.info("used_memory"), format!("+OK; :{streams}"));
        assert_eq!(one.write(&format!("config set maxmemory {full}; dbsize")), all);
        restore(&mut one);
        one.1.upgrade_to(2);
        let measurement = measure(&mut one, b"");
        measure(&mut one, &measurement);
        restore(&mut one);
        assert_eq!(one.write("config set maxmemory-policy allkeys-lfu; dbsize"), all);
        let needed = one.info("used_memory");
        assert!(needed > full);
        assert_eq!(metric(&one.1, "redis_pending_used_memory_bytes"), needed);
        let limit = if raises { needed } else { full };
        assert_eq!(one.write(&format!("config set maxmemory {limit}; dbsize")) == all, raises);
        assert_eq!(metric(&one.1, "redis_pending_used_memory_bytes"), 0);
    }
}

#[test]
fn the_check_before_a_cut_over_needs_no_logged_measurement() {
    testing::needs!("redis-server");
    let mut one = Alone::with(LARGE_BLOCKS);
    one.write(&eval(HIDE, 20));
    let step = [b"!", &encoded("memory-limit")[..]].concat();
    let (reply, _) = super::parse(&apply(&mut one.1, &one.0.entry(0, &step, true), true));
    let needed = reply.strip_prefix("*[8388608 ").unwrap().trim_end_matches(']');
    assert!(needed.parse::<u64>().unwrap() > 8 << 20, "{reply}");
}

#[test]
fn a_proxy_logs_measurements_that_refuse_writes_or_evict_a_part() {
    testing::needs!("redis-server");
    let server = server();
    let proxy = Running::before(&server);
    let mut client = proxy.client();
    client.until(&format!("config set {LARGE_BLOCKS}"), "+OK");
    client.ask(&eval(HIDE, 20));
    client.until("set k v", "-OOM");
    client.ask("config set maxmemory-policy allkeys-lru");
    client.until("set k v", "+OK");
    let evicted = number(&client.ask("info stats"), "evicted_keys");
    assert!((5..15).contains(&evicted), "{evicted}");
}

fn with_groups(count: u64) -> Alone {
    let mut one = Alone::with("maxmemory 0");
    let fill = "for j=1,99 do r('xadd','x',j,'f','v') end for j=0,i do r('xgroup','create','x','g'..j,0) end";
    assert_eq!(one.write(&format!("{}; config set maxmemory 1gb", eval(fill, count))), "nil; +OK");
    one
}

#[test]
fn many_groups_are_accounted_exactly() {
    testing::needs!("redis-server");
    let changes = "xreadgroup group g# c# count # streams x >|xreadgroup count 2 group g# c# streams x x > >|\
        xreadgroup group g# c# group g# c# count 1 streams x >|xreadgroup group g# c# noack count 1 streams x >|\
        xack x g# # # %|xack x none 1|xclaim x g# c% 0 # % force|xautoclaim x g# c# 0 0 count 3";
    for mut draw in Draw::seeds() {
        let mut one = with_groups(30);
        for _ in 0..200 {
            let command = draw.command(changes);
            one.write(&command);
            let tracked = one.info("used_memory");
            one.write("config set maxmemory 0; config set maxmemory 1gb");
            assert_eq!(tracked, one.info("used_memory"), "{command}");
        }
    }
}

#[test]
fn the_cpu_time_of_an_acknowledgement_does_not_grow_with_the_groups() {
    testing::needs!("redis-server");
    let [few, many] = [1, 500].map(|count| {
        let mut one = with_groups(count);
        let process = number(&one.write("info server"), "process_id");
        let ticks = || -> u64 {
            let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
            stat.split(' ').skip(13).take(2).map(|field| field.parse::<u64>().unwrap()).sum()
        };
        let work = "for j=1,i do r('xreadgroup','group','g0','c','count',1,'streams','x','>') r('xack','x','g0',j) end";
        let before = ticks();
        assert_eq!(one.write(&eval(work, 1_000)), "nil");
        ticks() - before
    });
    println!("{few} and {many} ticks");
    assert!(many < 5 * (few + 4));
}
