//! How well the limit tracks the memory that a server really uses.

use super::{Alone, number};

const LIMIT: u64 = 32 << 20;

/// Each shape has a Lua statement that adds item `i`, and one that takes an item from a queue. `r` runs a command, `v`
/// makes a value of a length, and `n` draws a number.
const SHAPES: [(&str, &str, &str); 15] = [
    ("strings of 20 kB", "r('set','key:'..i,v(n(40000)))", ""),
    ("strings of 10 B", "r('set','key:'..i,v(10))", ""),
    ("strings of 1 kB with a time to live", "r('setex','key:'..i,9999,v(n(2000)))", ""),
    ("hashes of 5 fields", "r('hset','key:'..i,'a',v(20),'b',v(20),'c',v(20),'d',i,'e',i)", ""),
    ("hashes with a value of 500 B", "r('hset','key:'..i,'data',v(n(1000)),'a',v(20),'b',i)", ""),
    ("one hash with values of 100 B", "r('hset','h','field:'..i,v(n(200)))", ""),
    ("one set with members of 30 B", "r('sadd','s',i..v(24))", ""),
    (
        "sets of 100 integers",
        "local t={} for j=1,100 do t[j]=n(1e9) end r('sadd','key:'..i,unpack(t))",
        "",
    ),
    ("list queue of 20 B", "local e=v(20) r('rpush','q',e,e,e,e,e,e,e,e,e,e)", "r('lpop','q',10)"),
    ("list queue of 1 kB", "r('rpush','q',v(n(2000)))", "r('lpop','q')"),
    (
        "list queue of 100 B, 1 % of 100 kB",
        "r('rpush','q',v(n(100)==1 and 1e5 or 100))",
        "r('lpop','q')",
    ),
    ("sorted set queue of 30 B", "r('zadd','q',i,i..v(24))", "r('zpopmin','q')"),
    ("sorted set queue of 1 kB", "r('zadd','q',i,i..v(n(2000)))", "r('zpopmin','q')"),
    (
        "stream queue of 200 B",
        "r('xadd','q','*','job',v(n(400)),'n',i)",
        "r('xtrim','q','maxlen',r('xlen','q')-1)",
    ),
    (
        "stream of 50 B with all entries pending",
        "r('xadd','q','*','job',v(50)) if i==1 then r('xgroup','create','q','g',0) end \
         if i%100==0 then r('xreadgroup','group','g','c','streams','q','>') end",
        "",
    ),
];

pub(super) fn resident_bytes(process: u64) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    number(&status.replace([' ', '\t'], "").replace("kB", ""), "RssAnon") << 10
}

/// Such a thread would spin, because it takes its deadlines from the log's clock.
#[test]
fn the_allocator_has_no_background_thread() {
    let mut one = Alone::with(&format!("maxmemory {LIMIT}"));
    let process = number(&one.write("info server"), "process_id");
    for thread in std::fs::read_dir(format!("/proc/{process}/task")).unwrap() {
        let name = std::fs::read_to_string(thread.unwrap().path().join("comm")).unwrap();
        assert!(!name.starts_with("jemalloc"), "{name}");
    }
}

/// Fills the memory. A queue loses one item for every two that it gets.
fn resident_per_accounted_byte(add: &str, take: &str) -> f64 {
    let mut one = Alone::with(&format!("maxmemory {LIMIT}"));
    let process = number(&one.write("info server"), "process_id");
    let script = format!(
        "local r,n=redis.call,math.random local function v(len) return ('v'):rep(len) end \
         for i=ARGV[1]+1,ARGV[1]+50 do {add} if i%2==0 then {take} end end"
    );
    let script = one.write(&format!("script load {}", script.replace(' ', "~")));
    let before = (resident_bytes(process), one.info("used_memory"));
    for first in (0..).step_by(1_000) {
        let calls = (first..first + 1_000).step_by(50).map(|i| format!("evalsha {script} 0 {i}"));
        let replies = one.write(&calls.collect::<Vec<_>>().join("; "));
        assert!(!replies.contains("-ERR"), "{replies}");
        if replies.contains("-OOM") {
            break;
        }
    }
    let grown = [resident_bytes(process) - before.0, one.info("used_memory") - before.1];
    let [resident, accounted] = grown.map(|bytes| f64::from(u32::try_from(bytes).unwrap()));
    resident / accounted
}

/// A long run measures all shapes.
#[test]
fn the_resident_memory_follows_the_accounted_size() {
    testing::needs!("redis-server");
    let is_long = std::env::var("HOVERCRAFT_TESTS").as_deref() == Ok("long");
    let ratios =
        SHAPES[..if is_long { SHAPES.len() } else { 1 }].iter().map(|(name, add, take)| {
            let ratio = resident_per_accounted_byte(add, take);
            println!("| {name} | {ratio:.2} |");
            ratio
        });
    let ratios: Vec<f64> = ratios.collect();
    assert!(ratios.iter().all(|ratio| (0.7..1.4).contains(ratio)), "{ratios:?}");
}
