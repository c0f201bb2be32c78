//! `maxmemory`: the accounting, `OOM`, and eviction.

use std::net::TcpStream;

use r2p2::service::{Service, Upcoming, state_hash};
use redis_machine::codec::Coded;
use redis_machine::extension;
use redis_machine::memory::{OUT_OF_MEMORY, REPORT, Report, USED};
use redis_machine::resp::{self, Value};
use redis_machine::wire::{Finished, Mail};
use redis_service::Redis;

use crate::commands::{Draw, PLAIN, UNSTEADY};
use crate::replicas::{Entry, Log, apply};
use crate::support::{Client, Running, encoded, eventually, server, shown};

mod hidden;
mod resident;

const POLICIES: [&str; 8] = [
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "noeviction",
];

/// Every way to change a collection. `^` is a word of random length.
const CHANGES: &str = "rpush l@ ^ ^ ^ ^|lpush l@ ^ ^ ^|rpushx l@ ^|lpop l@|rpop l@ #|lmove l@ l@ left right|rpoplpush l@ l@|\
    lmpop 2 l@ l@ right count #|blmpop 1 2 none l@ left|brpop none l@ 0.001|ltrim l@ @ -#|ltrim l@ # #|lset l@ -# ^|\
    linsert l@ before m ^|rpush l@ m m|lrem l@ -# m|sort l@ alpha store l@|rename l@ l@|copy l@ l@ replace|move l@ @|\
    sadd s@ ^ ^ m# m%|sadd s@ m# m#|srem s@ m# m% ^|smove s@ s@ m#|spop s@ #|sunionstore s@ s@ s@|\
    hset h@ f# ^ f# ^ ^ ^|hsetnx h@ f# ^|hdel h@ f# f# ^|hincrby h@ n %|hincrbyfloat h@ r 0.%|\
    zadd z@ # ^ % ^ # m%|zadd z@ xx ch # m% # ^|zincrby z@ # ^|zrem z@ m% ^ m#|zpopmin z@|zpopmax z@ #|bzpopmin none z@ 0.001|\
    zmpop 2 z@ z@ max count @|zremrangebyrank z@ # #|zremrangebyscore z@ (# #|zremrangebylex z@ [m [n|zadd y 0 ^ 0 m%|\
    zremrangebylex y [m (m2|geoadd z@ 1 # ^ 2 # m%|zrangestore z@ z@ 0 %|set k@ ^|append k@ ^|setrange k@ % x|del k@ h@|\
    xadd x@ * f v|xadd x@ maxlen ~ % * f v|xadd x@ nomkstream maxlen 9# * f v|xtrim x@ maxlen %|xgroup create x@ g 0|\
    xreadgroup group g c# count # streams x@ >|xgroup delconsumer x@ g c#|xadd w %-# f ^|xdel w %-# % %-#|\
    expire l@ 900|persist l@|swapdb 0 1|select @";

fn number(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}

/// The replies, and the report.
fn parse(mut reply: &[u8]) -> (String, Report) {
    extension::take_reply(&mut reply).unwrap();
    let Some(Finished { mut replies, .. }) = Finished::take(&mut reply) else {
        return Default::default();
    };
    let all = core::iter::from_fn(|| Value::take(&mut replies)).map(|value| shown(&value));
    let mail = <(u64, Mail)>::take(&mut reply).filter(|(number, _)| *number == REPORT);
    let report = mail.map(|(_, mail)| Report::take(&mut &mail.bytes[..]).unwrap());
    (all.collect::<Vec<_>>().join("; "), report.unwrap_or_default())
}

/// One server that can have a limit.
struct Alone(Log, Redis);

impl Alone {
    fn with(settings: &str) -> Self {
        Self::of_version(2, settings)
    }

    fn of_version(version: u16, settings: &str) -> Self {
        let (log, [mut redis]) = Log::begin();
        redis.upgrade_to(version);
        let mut alone = Self(log, redis);
        assert_eq!(alone.write(&format!("config set {settings}")), "+OK");
        alone
    }

    fn write(&mut self, commands: &str) -> String {
        parse(&apply(&mut self.1, &self.0.entry(0, &encoded(commands), false), false)).0
    }

    fn info(&mut self, name: &str) -> u64 {
        number(&self.write("info memory stats"), name)
    }

    /// Lowers the limit by one byte below the memory in use.
    fn squeeze(&mut self) {
        let limit = self.info("used_memory") - 1;
        assert_eq!(self.write(&format!("config set maxmemory {limit}")), "+OK");
    }
}

/// The write with which a proxy forwards a report.
fn forwarding(log: &mut Log, report: Report) -> Entry {
    let pairs = report.used.into_iter().flat_map(|(key, count)| [key, count.to_string().into()]);
    let mut steps = b"!".to_vec();
    resp::put_strings(&mut steps, &[USED.into()].into_iter().chain(pairs).collect::<Vec<_>>());
    log.entry(0, &steps, false)
}

fn change(draw: &mut Draw) -> String {
    let command = draw.command(CHANGES);
    let mut word = |part: &str| format!("{part}{}", "w".repeat(1 + draw.below(90)));
    let (front, last) = command.rsplit_once('^').unwrap_or(("", &command));
    let command =
        front.split('^').filter(|_| !front.is_empty()).map(&mut word).collect::<String>() + last;
    match draw.below(4) {
        0 => format!(
            "eval redis.call('select',{})~return~redis.pcall(unpack(ARGV)) 0 {command}",
            draw.below(2)
        ),
        _ => command,
    }
}

#[test]
fn the_accounted_size_equals_a_new_measurement_after_any_command() {
    testing::needs!("redis-server");
    for mut draw in Draw::seeds() {
        // A value that has shrunk keeps its large encoding, which a new measurement cannot know. Version 2 also
        // remembers removed elements.
        let mut one = Alone::of_version(
            1,
            "maxmemory 1gb hash-max-listpack-entries 0 zset-max-listpack-entries 0",
        );
        for _ in 0..30 {
            let commands: Vec<String> = (0..100).map(|_| change(&mut draw)).collect();
            // `encoded` would turn the `~` of an approximate trim into a space.
            let mut steps = encoded(&commands.join("; ").replace(" ~ ", " \x01 "));
            steps.iter_mut().filter(|byte| **byte == 1).for_each(|byte| *byte = b'~');
            apply(&mut one.1, &one.0.entry(0, &steps, false), false);
            let tracked = one.info("used_memory");
            one.write("config set maxmemory 0; config set maxmemory 1gb");
            assert_eq!(tracked, one.info("used_memory"), "{commands:#?}");
        }
    }
}

#[test]
fn a_trimmed_stream_is_accounted_within_one_run_of_its_entries() {
    testing::needs!("redis-server");
    let mut one = Alone::with("maxmemory 1gb");
    let add = |count, len| {
        format!("eval for~i=1,{count}~do~redis.call('xadd','x','*','f',('v'):rep({len}))~end 0")
    };
    one.write(
        &[add(3_000, "10"), add(50, "90000"), add(500, "i"), "xtrim x maxlen 510".to_owned()]
            .join("; "),
    );
    for trim in ["xlen x", "xtrim x maxlen 400"] {
        one.write(trim);
        let tracked = one.info("used_memory");
        one.write("config set maxmemory 0; config set maxmemory 1gb");
        assert!(tracked.abs_diff(one.info("used_memory")) < 16 << 10);
    }
}

#[test]
fn replicas_evict_the_same_keys_whatever_they_read_however_they_batch_and_after_snapshots() {
    testing::needs!("redis-server");
    for (version, mut draw) in
        (1..=2).flat_map(|version| Draw::seeds().map(move |it| (version, it)))
    {
        let (mut log, [mut reader, mut batched, mut restored]) = Log::upgraded();
        let (mut reported, mut refused) = (0, 0);
        for round in 0..16 {
            if round == 1 {
                for redis in [&mut reader, &mut batched, &mut restored] {
                    redis.upgrade_to(version);
                }
            }
            let (policy, limit) = (POLICIES[round / 2], 835 + draw.below(20));
            let set = format!("config set maxmemory {limit}kb maxmemory-policy {policy}");
            let mut batch = vec![log.entry(0, &encoded(&set), false)];
            let mut replies = vec![apply(&mut reader, &batch[0], false)];
            for _ in 0..8 {
                log.context.log_time_us += draw.below(3_000) as u64;
                let reads = "get c%|mget c% c% c% c% c% k@|lrange l@ 0 1|zunion 2 z@ z@";
                let read = encoded(&[(); 12].map(|()| draw.command(reads)).join("; "));
                let (_, report) = parse(&apply(&mut reader, &log.entry(0, &read, true), true));
                reported += report.used.len();
                let commands = [(); 12].map(|()| match draw.below(3) {
                    0 => change(&mut draw),
                    1 => draw.command(&format!(
                        "{PLAIN}|{UNSTEADY}|!object freq c%|!object idletime c%"
                    )),
                    _ => draw.command("setrange c% %0 x; pexpire c% %00|setex c% % x"),
                });
                let front: &[u8] = if draw.below(8) == 0 { b"#3\r\n" } else { b"" };
                let steps = [front, &encoded(&commands.join("; "))].concat();
                for entry in [forwarding(&mut log, report), log.entry(draw.below(6), &steps, false)]
                {
                    replies.push(apply(&mut reader, &entry, false));
                    batch.push(entry);
                }
            }
            batched.begin_batch(&mut batch.iter().map(|(context, request)| Upcoming {
                context: *context,
                request,
                is_read: false,
            }));
            for (entry, reply) in batch.iter().zip(&replies) {
                refused += usize::from(parse(reply).0.contains(OUT_OF_MEMORY));
                for redis in [&mut batched, &mut restored] {
                    assert!(apply(redis, entry, false) == *reply, "{}", entry.1.escape_ascii());
                }
            }
            if round % 4 == 2 {
                assert_eq!([state_hash(&batched), state_hash(&restored)], [state_hash(&reader); 2]);
                restored.restore(&mut *reader.snapshot()).unwrap();
            }
        }
        assert_eq!([state_hash(&batched), state_hash(&restored)], [state_hash(&reader); 2]);
        let evicted = Alone(log, restored).info("evicted_keys");
        assert!(evicted > 100 && reported > 100 && refused > 0, "{evicted} {reported} {refused}");
    }
}

#[test]
fn each_policy_evicts_its_own_choice() {
    testing::needs!("redis-server");
    let mut one = Alone::with("lfu-log-factor 0");
    for (policy, victims) in POLICIES.into_iter().zip(["a", "b", "abcde", "c", "d", "cde", "e", ""])
    {
        one.write(&format!(
            "flushall; config resetstat; config set maxmemory 0 maxmemory-policy {policy}"
        ));
        one.write("set a 1; set b 1; set c 1 ex 900; set d 1 ex 800; set e 1 ex 700");
        one.write("incr a; incr a; incr c; incr c; incr c; incr d; incr e; incr e; persist b");
        if policy == "allkeys-lfu" {
            one.write("incr d");
        }
        one.squeeze();
        let gone: String =
            "abcde".matches(|key| one.write(&format!("exists {key}")) == ":0").collect();
        assert!(victims.contains(&gone) && gone.len() == victims.len().min(1), "{policy}: {gone}");
        assert_eq!(one.info("evicted_keys"), gone.len() as u64);
    }
}

#[test]
fn idle_times_and_frequencies_follow_log_time() {
    testing::needs!("redis-server");
    let mut one = Alone::with("maxmemory 0");
    assert!(one.write("set k v; object idletime k").contains("set maxmemory"));
    one.write("config set maxmemory 1gb");
    one.0.context.log_time_us = 7_000_000;
    assert_eq!(
        one.write("exists k; rename k l; object idletime l; object idletime k"),
        ":1; +OK; :0; nil"
    );
    one.0.context.log_time_us = 12_000_100;
    assert_eq!(one.write("ttl l; eval return~redis.call('object','idletime','l') 0"), ":-1; :5");
    assert!(one.write("object freq l").starts_with("-ERR An LFU maxmemory policy is not selected"));
    one.write("config set maxmemory-policy allkeys-lfu lfu-log-factor 0; incr n; incr n; incr n");
    assert_eq!(one.write("object freq n"), ":7");
    for _ in 0..6 {
        one.0.context.log_time_us += 20_000_000;
        one.write("ping");
    }
    assert_eq!(one.write("object freq n"), ":5");
    // The counter grows with the square root of the hits.
    one.write("config set lfu-log-factor 10; eval for~i=1,10000~do~redis.call('get','n')~end 0");
    let frequency: u8 = one.write("object freq n")[1..].parse().unwrap();
    assert!((40..60).contains(&frequency), "{frequency}");
}

#[test]
fn scripts_and_functions_get_oom_by_their_flags() {
    testing::needs!("redis-server");
    let mut one = Alone::with("maxmemory 0");
    let set = "return~redis.call('set','k','v')";
    let functions = ["", "'allow-oom'"].map(|flag| {
        format!("redis.register_function{{function_name='f{}',callback=function()~{set}~end,flags={{{flag}}}}}", flag.len())
    });
    assert_eq!(one.write(&format!("function load #!lua~name=l\n{}", functions.join("\n"))), "l");
    let declaring = one.write("script load #!lua\nreturn~1");
    one.write("config set maxmemory 1");
    for (command, reply) in [
        (format!("eval {set} 0"), "-OOM"),
        ("eval return~redis.pcall('incr','n').err 0".to_owned(), "OOM"),
        (format!("eval redis.call('del','k')~{set} 0"), "+OK"),
        ("eval return~redis.call('get','k') 0".to_owned(), "v"),
        (format!("eval #!lua~flags=allow-stale,allow-oom\n{set} 0"), "+OK"),
        ("eval #!lua~flags=no-writes\nreturn~1 0".to_owned(), ":1"),
        (format!("evalsha {declaring} 0"), "-OOM"),
        ("fcall f0 0".to_owned(), "-OOM"),
        ("fcall f11 0".to_owned(), "+OK"),
        ("function load #!lua~name=m".to_owned(), "-OOM"),
    ] {
        let said = one.write(&command);
        assert!(said.starts_with(reply), "{command}: {said}");
    }
}

#[test]
fn settings_are_checked_and_need_rules_3() {
    testing::needs!("redis-server");
    let (log, [redis]) = Log::begin();
    let mut one = Alone(log, redis);
    for command in
        ["config set maxmemory 1gb", "config set maxmemory-policy allkeys-lru", "object freq k"]
    {
        assert!(one.write(command).contains("hovercraft-ctl upgrade"), "{command}");
    }
    assert_eq!(one.write("config set maxmemory 0 maxmemory-policy noeviction"), "+OK");
    one.1.upgrade();
    assert_eq!(one.write("config set MAXMEMORY 3mb maxmemory-samples 10"), "+OK");
    for pairs in [
        "maxmemory -1",
        "maxmemory 1mb maxmemory-policy best",
        "maxmemory 1 maxmemory 2",
        "maxmemory-clients 1mb",
    ] {
        assert!(one.write(&format!("config set {pairs}")).starts_with("-ERR"), "{pairs}");
    }
    assert_eq!(one.write("config get maxmemory"), "*[maxmemory 3145728]");
    assert!(
        one.write("info memory").contains("maxmemory_human:3.00M\r\nmaxmemory_policy:noeviction")
    );
    let mut metrics = Vec::new();
    one.1.export_metrics(&mut |metric| metrics.push(format!("{}={}", metric.name, metric.value)));
    let resident = metrics.remove(4).replace('=', ":");
    assert!(number(&resident, "redis_resident_bytes") > 1 << 20);
    assert_eq!(
        metrics.join(" "),
        "redis_maxmemory_bytes=3145728 redis_used_memory_bytes=819200 redis_evictable_bytes=0 redis_evicted_keys=0 \
         redis_import_failed=0 redis_import_idle_seconds=0 redis_pending_used_memory_bytes=0 redis_refusing_proxies=0"
    );
}

#[test]
fn a_full_queue_refuses_a_fast_writer_and_can_be_drained() {
    testing::needs!("redis-server");
    let server = server();
    let proxies = [Running::before(&server), Running::before(&server)];
    let [mut writer, mut reader] = proxies.each_ref().map(Running::client);
    writer.until("config set maxmemory 2mb", "+OK");
    let push = format!("rpush q {}", "x".repeat(1_000));
    let replies = writer.ask(&vec![push.as_str(); 2_000].join("; "));
    let accepted = 2_000 - replies.matches(OUT_OF_MEMORY).count();
    assert_eq!(reader.ask("llen q"), format!(":{accepted}"));
    assert!((1..1_200).contains(&(number(&reader.ask("info memory"), "used_memory") - (2 << 20))));
    assert_eq!(
        writer.ask("multi; llen q; set k v; exec; multi; llen q; exec"),
        format!(
            "+OK; +QUEUED; -{OUT_OF_MEMORY}; -EXECABORT Transaction discarded because of previous errors.; \
             +OK; +QUEUED; *[:{accepted}]"
        )
    );
    // The writer's proxy has last heard that the memory is full.
    reader.ask("lpop q 3");
    assert_eq!(writer.ask("multi; set k v; set l v"), "+OK; +QUEUED; +QUEUED");
    reader.ask("config set maxmemory 1");
    assert_eq!(
        writer.ask("exec"),
        format!("-EXECABORT Transaction discarded because of: {OUT_OF_MEMORY}")
    );
    assert_eq!(
        writer.ask("del q; config set maxmemory 2mb; multi; set k v; exec"),
        ":1; +OK; +OK; +QUEUED; *[+OK]"
    );
}

#[test]
fn keys_that_are_only_read_stay_in_a_cache() {
    testing::needs!("redis-server");
    let server = server();
    let proxies = [Running::before(&server), Running::before(&server)];
    let [mut writer, mut reader] = proxies.each_ref().map(Running::client);
    let [mut scanner, mut listener] = [(); 2].map(|()| proxies[1].client());
    writer.until(
        "config set maxmemory-policy allkeys-lfu lfu-decay-time 0 notify-keyspace-events Ee",
        "+OK",
    );
    writer.ask("mset hot 1 scripted 1 scanned 1");
    listener.ask("subscribe __keyevent@0__:evicted");
    let script = reader.ask("script load return~redis.call('get','scripted')");
    assert_eq!(scanner.ask("client no-touch on; get scanned; incr scanned"), "+OK; 1; :2");
    assert_eq!(reader.ask(&format!("get hot; evalsha_ro {script} 0")), "1; 1");
    // The reader's own proxy shows its reads at once, and the other one a little later.
    assert_eq!(reader.ask("object freq hot; object freq scanned"), ":6; :5");
    eventually(|| (writer.ask("object freq scripted") == ":6").then_some(()));
    let used = |client: &mut Client<TcpStream>| number(&client.ask("info memory"), "used_memory");
    let limit = used(&mut writer) - 1;
    writer.ask(&format!("config set maxmemory {limit} maxmemory-policy allkeys-lru"));
    assert_eq!(listener.reply(), "*[message __keyevent@0__:evicted scanned]");
    assert!(used(&mut reader) <= limit);
    assert_eq!(writer.ask("exists hot scripted"), ":2");
}
