//! Expiry of hash fields.

use r2p2::service::{Service, Upcoming, state_hash};
use redis_machine::resp;
use redis_service::Redis;

use super::{assert_account_is_exact, begin, rdb_file, used_memory};
use crate::commands::Draw;
use crate::migration::support::{Standalone, Target, contents};
use crate::replicas::{Log, apply};
use crate::support::{Running, SharedRedis, encoded, server};

const WRITES: &str = "hset h@ f# % f# %|hsetex h@ px % fields 2 f# % f# v|hsetex h@ px # fields 1 f# %|\
    hsetex h@ keepttl fields 1 f# %%|hsetex h@ fnx px % fields 1 f# v|hpexpire h@ % fields 2 f# f#|hpexpire h@ # lt fields 1 f#|\
    hgetex h@ px % fields 1 f#|hgetex h@ persist fields 1 f#|hpersist h@ fields 1 f#|hdel h@ f# f#|hgetdel h@ fields 1 f#|\
    hincrby h@ f# %|hincrbyfloat h@ f# 0.%|hsetnx h@ f# v|hmset h@ f# v|hpexpireat h@ 1 fields 1 f#";
const OF_KEYS: &str = "rename h@ h@|copy h@ h@ replace|copy h@ h@ db @|move h@ @|swapdb 0 1|pexpire h@ %|persist h@|del h@|\
    watch h@|eval redis.call('set','h@',1)~redis.call('del','h0','h1') 0|\
    eval redis.pcall('hpexpire','h@',%,'fields',1,'f#')~redis.pcall('rename','h0','h1')~redis.call('swapdb',0,@) 0";
const READS: &str = "hlen h@|hget h@ f#|hexists h@ f#|hpttl h@ fields 2 f# f#|hpexpiretime h@ fields 1 f#|hkeys h@|exists h@|\
    dbsize|!hgetall h@|!hrandfield h@ #|!hscan h@ 0|!httl h@ fields 1 f#";

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn f3_replicas_stay_equal_across_reads_batches_snapshots_and_evictions() {
    let all = format!("{WRITES}|{WRITES}|{WRITES}|{OF_KEYS}|{READS}");
    for mut draw in Draw::seeds() {
        let (mut log, [mut reader, mut batched, mut restored]) = begin(3);
        let mut batch = vec![log.entry(
            4,
            &encoded("config set notify-keyspace-events EA; psubscribe *"),
            false,
        )];
        for round in 1..=240 {
            if round % 40 == 0 {
                let (entries, limit) = (draw.below(5), [0, 802, 9_999][round / 40 % 3]);
                let settings = format!("hash-max-listpack-entries {entries} maxmemory {limit}kb");
                let command = format!("config set {settings} maxmemory-policy allkeys-lru");
                batch.push(log.entry(0, &encoded(&command), false));
            }
            let mut replies: Vec<_> =
                batch.iter().map(|it| apply(&mut reader, it, false)).collect();
            for _ in 0..=draw.below(20) {
                log.context.log_time_us += draw.below(6_000) as u64;
                log.say(&mut reader, draw.below(6), &draw.command(READS), true);
                let (front, count) = if draw.below(6) == 0 { ("#2\r\n", 2) } else { ("", 1) };
                let commands: Vec<_> = (0..count).map(|_| draw.command(&all)).collect();
                let mut commands = commands.join("; ");
                if draw.below(5) == 0 && count == 1 {
                    commands = format!("eval return~redis.pcall(unpack(ARGV)) 0 {commands}");
                }
                let steps = [front.as_bytes(), &encoded(&commands)].concat();
                batch.push(log.entry([0, 1, 3, 5][draw.below(4)], &steps, false));
                replies.push(apply(&mut reader, batch.last().unwrap(), false));
            }
            batched.begin_batch(&mut batch.iter().map(|(context, request)| Upcoming {
                context: *context,
                request,
                is_read: false,
            }));
            for (entry, reply) in batch.drain(..).zip(replies) {
                for redis in [&mut batched, &mut restored] {
                    let found = apply(redis, &entry, false).escape_ascii().to_string();
                    assert_eq!(
                        found,
                        reply.escape_ascii().to_string(),
                        "{}",
                        entry.1.escape_ascii()
                    );
                }
            }
            if round % 12 == 0 {
                let expected = state_hash(&reader);
                assert_eq!([state_hash(&batched), state_hash(&restored)], [expected; 2]);
                // The restored node builds its index from the server's times.
                restored.restore(&mut *reader.snapshot()).unwrap();
                assert_eq!(state_hash(&restored), expected);
            }
        }
    }
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn m2_fields_expire_by_log_time_and_in_writes_alone() {
    let (mut log, [mut redis]) = begin(3);
    let commands = "hsetex h px 5 fields 1 a 1; hsetex h px 9 fields 1 b 2; watch h";
    assert_eq!(log.write(&mut redis, 0, commands), ":1; :1; +OK");
    log.context.log_time_us = 4_999;
    assert_eq!(log.say(&mut redis, 2, "hget h a; hpttl h fields 2 a b", true), "1; *[:1 :5]");
    let before = state_hash(&redis);
    log.context.log_time_us = 5_000;
    assert_eq!(log.say(&mut redis, 2, "hget h a", true), "AsWrite");
    assert_eq!(state_hash(&redis), before);
    let entry = log.entry(0, &[b"#1\r\n", &encoded("ping")[..]].concat(), false);
    assert_eq!(log.read(0, &apply(&mut redis, &entry, false)), "nil");
    assert_eq!(log.say(&mut redis, 2, "hlen h; hgetall h", true), ":1; *[b 2]");
    log.context.log_time_us = 9_000;
    assert_eq!(log.write(&mut redis, 0, "exists h"), ":0");
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn f3_the_times_of_fields_follow_their_hash() {
    let (mut log, [mut redis]) = begin(3);
    // Client 5 uses database 1.
    for (command, client, key, len) in [
        ("copy h g", 0, "g", 1),
        ("copy h g db 1", 5, "g", 1),
        ("rename h g", 0, "g", 1),
        ("move h 1", 5, "h", 1),
        ("swapdb 0 1", 5, "h", 1),
        ("hset g a 1 b 2; rename g h", 0, "h", 2),
        ("flushdb; hset h a 1 b 2", 0, "h", 2),
    ] {
        let commands = format!("hsetex h px 5 fields 1 a 1; hset h b 2; {command}");
        let calls =
            commands.split("; ").map(|it| format!("redis.call('{}')", it.replace(' ', "','")));
        for commands in [commands.clone(), format!("eval {} 0", calls.collect::<String>())] {
            assert!(!log.write(&mut redis, 0, &format!("flushall; {commands}")).contains('-'));
            log.context.log_time_us += 5_000;
            assert_eq!(
                log.write(&mut redis, client, &format!("hlen {key}")),
                format!(":{len}"),
                "{commands}"
            );
        }
    }
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn f1_a_mass_expiry_takes_several_entries_and_no_command_sees_a_due_field() {
    let (mut log, [mut redis, mut restored]) = begin(3);
    let fill = "eval for~n=1,5000~do~redis.call('hsetex','h','px',50,'fields',1,n,'value')~end 0";
    log.write(&mut redis, 0, "config set maxmemory 1gb");
    log.write(&mut redis, 0, &format!("{fill}; hset h kept v"));
    let full = used_memory(&mut log, &mut redis);
    log.context.log_time_us = 50_000;
    log.write(&mut redis, 0, "ping");
    assert_eq!(log.say(&mut redis, 0, "hlen h", true), "AsWrite");
    restored.restore(&mut *redis.snapshot()).unwrap();
    assert_eq!(state_hash(&restored), state_hash(&redis));
    assert_eq!(log.write(&mut restored, 0, "hlen h"), ":1");
    assert!(full - used_memory(&mut log, &mut restored) > 5_000 * 250);
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn the_account_of_memory_follows_expiring_fields() {
    let (mut draw, (mut log, [mut redis])) = (Draw::seeds().next().unwrap(), begin(3));
    // Long names make each field count, and the compact encoding has no history.
    let writes = WRITES.replace("f#", &format!("f#{}", "n".repeat(40)));
    log.write(&mut redis, 0, "config set maxmemory 1gb");
    for _ in 0..50 {
        for _ in 0..20 {
            log.context.log_time_us += draw.below(20_000) as u64;
            log.write(&mut redis, 0, &draw.command(&writes));
        }
        assert_account_is_exact(&mut log, &mut redis);
    }
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn f1_restore_drops_the_fields_that_are_due() {
    let (mut log, [mut redis, mut restored]) = begin(3);
    let fill = "hsetex h px 5 fields 1 a 1; hsetex h px 7 fields 1 b 2; hsetex h px 9 fields 1 c 3; hset h d 4; \
        hsetex g px 5 fields 1 a 1; config set maxmemory 1gb";
    log.write(&mut redis, 0, fill);
    let payloads = ["h", "g"].map(|key| {
        let reply =
            apply(&mut redis, &log.entry(0, &encoded(&format!("dump {key}")), false), false);
        let mut rest = &reply[..];
        redis_machine::extension::take_reply(&mut rest).unwrap();
        let mut replies = redis_machine::wire::Finished::take(&mut rest).unwrap().replies;
        resp::Value::take(&mut replies).unwrap().bytes().to_vec()
    });
    log.context.log_time_us = 7_000;
    let mut steps = Vec::new();
    resp::put_strings(&mut steps, &[&b"restore"[..], b"new", b"1000", &payloads[0]]);
    resp::put_strings(&mut steps, &[&b"restore"[..], b"empty", b"0", &payloads[1]]);
    steps.extend(encoded("hlen new; hpttl new fields 4 a b c d; pttl new; exists empty"));
    let reply = apply(&mut redis, &log.entry(0, &steps, false), false);
    assert_eq!(log.read(0, &reply), "+OK; +OK; :2; *[:-2 :-2 :2 :-1]; :1000; :0");
    restored.restore(&mut *redis.snapshot()).unwrap();
    assert_eq!(state_hash(&restored), state_hash(&redis));
    assert_account_is_exact(&mut log, &mut redis);
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn subscribers_and_caches_hear_of_an_expired_field() {
    let mut node = Redis::start().unwrap().into_machine();
    let mut log = Log::default();
    log.greet(&mut node);
    let upgrade = r2p2::service::events::Event::Configure { version: 3, settings: None };
    node.handle_event(&log.context, upgrade);
    log.write(&mut node, 0, "hsetex h px 45 fields 1 a 1");
    assert_eq!(node.machine_info().unwrap().status().next_timer_us, Some(50_000));

    let server = server();
    let proxy = Running::before(&server);
    let [mut writer, mut subscriber, mut cache] = [(); 3].map(|()| proxy.client());
    writer.ask("hsetex h ex 1000 fields 2 a 1 b 2; config set notify-keyspace-events Khg");
    subscriber.ask("subscribe __keyspace@0__:h");
    cache.ask("hello 3; client tracking on noloop; hget h a; hpexpire h 20 fields 2 a b");
    assert_eq!(cache.reply(), ">[invalidate *[h]]");
    for event in ["hexpire", "hexpired", "del"] {
        assert_eq!(subscriber.reply(), format!("*[message __keyspace@0__:h {event}]"));
    }
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn version_2_refuses_the_commands_until_the_upgrade() {
    let (redis, server) = SharedRedis::serve();
    redis.lock().upgrade_to(2);
    let proxy = Running::before(&server);
    let mut client = proxy.client();
    assert!(client.ask("hsetex h ex 1000 fields 1 a 1").contains("needs version 3 of the service"));
    // A script can store this text.
    let old =
        "'hexpire' is not supported behind the replicated log: only whole keys expire by the log";
    assert!(client.ask("eval return~redis.pcall('hexpire','h',9,'fields',1,'a') 0").ends_with(old));
    assert_eq!(client.ask("config set requirepass secret; auth secret"), "+OK; +OK");
    redis.lock().upgrade_to(3);
    client.until("hsetex h ex 1000 fields 1 a 1", ":1");
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn the_fields_of_an_rdb_file_expire_through_the_log() {
    let (mut log, [mut redis]) = Log::begin();
    let mut file = rdb_file("select 1; hsetex h exat 4000000000 fields 1 a 1; hset h b 2");
    redis.restore(&mut file).unwrap();
    log.greet(&mut redis);
    assert_eq!(log.write(&mut redis, 5, "httl h fields 2 a b"), "*[:2300000000 :-1]");
    // The cluster forgets a proxy that is silent for so long.
    log.context.log_time_us = 2_300_000_000_000_000;
    log.greet(&mut redis);
    assert_eq!(log.write(&mut redis, 5, "hlen h"), ":1");
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn a_follower_copies_the_times_of_fields() {
    let (source, target) = (Standalone::start(""), Target::start());
    let (mut old, mut new) = (source.client(), target.client());
    // The large hash is copied in parts.
    let fill = "hsetex small ex 9000 fields 2 1 1 2 2; hset small 3 3; eval for~i=1,3000~do~\
        redis.call('hset','large',i,redis.sha1hex(i)..redis.sha1hex(-i)..redis.sha1hex(i/7))~\
        if~i%3>0~then~redis.call('hexpire','large',9000+i,'fields',1,i)~end~end 0";
    assert_eq!(old.ask(fill), ":1; :1; nil");
    let follower = target.follow(&source, "");
    old.ask("hincrbyfloat small 1 0.5; hpersist small fields 1 2; hpexpire large 1 fields 1 4");
    old.until("hlen large", ":2999");
    target.files.run(&format!("--cut-over {}", source.address), 0, "every write");
    follower.ends(0, "the import has ended");
    assert!(contents(&mut new) == contents(&mut old));
    let names: String = (1..=3_000).map(|name| format!(" {name}")).collect();
    let times = format!("hpexpiretime small fields 3 1 2 3; hpexpiretime large fields 3000{names}");
    assert!(new.ask(&times) == old.ask(&times));
}
