//! Servers that are given one log.

use r2p2::service::{Context, Reply, Service, Upcoming, state_hash};
use redis_machine::codec::Coded;
use redis_machine::extension;
use redis_machine::memory::REPORT;
use redis_machine::resp::Value;
use redis_machine::wire::{Ask, Finished, Head, Job, MORE_MAIL, Mail, Said, Task};
use redis_service::Redis;

use crate::commands::{Draw, PLAIN, UNSTEADY};
use crate::support::{encoded, shown};

/// The date of log time zero.
const BIRTH_US: u64 = 1_700_000_000_000_000;

pub(crate) type Entry = (Context, Vec<u8>);

/// Entries as doors 0 and 1 would make them.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) context: Context,
    pub(crate) heads: [Head; 2],
    /// Requests are written as by a proxy of release 0.1.0.
    pub(crate) is_old: bool,
}

pub(crate) fn apply(
    redis: &mut impl Service,
    (context, request): &Entry,
    is_read: bool,
) -> Vec<u8> {
    let mut bytes = Vec::new();
    let reply = &mut Reply::new(&mut bytes, usize::MAX);
    if is_read {
        redis.query(context, request, reply).unwrap()
    } else {
        redis.execute(context, request, reply)
    };
    bytes
}

impl Log {
    pub(crate) fn begin<const N: usize>() -> (Self, [Redis; N]) {
        let (mut log, mut all) = (Self::default(), [(); N].map(|()| Redis::start().unwrap()));
        all.iter_mut().for_each(|redis| log.greet(redis));
        (log, all)
    }

    /// Like [`Self::begin`], with rules 3.
    pub(crate) fn upgraded<const N: usize>() -> (Self, [Redis; N]) {
        let (log, mut all) = Self::begin();
        all.iter_mut().for_each(Redis::upgrade);
        (log, all)
    }

    pub(crate) fn greet(&mut self, redis: &mut impl Service) {
        for (door, head) in (1..).zip(&mut self.heads) {
            *head = Head { door, wall_us: BIRTH_US, reply_max: 1 << 20, ..Head::default() };
            let mut request = Vec::new();
            head.ask(Ask::Hello, &mut request);
            request.push(0);
            assert_eq!(apply(redis, &(self.context, request), false), [Said::Done as u8]);
        }
    }

    /// Even clients are of one door, odd ones of the other. One without steps is gone.
    pub(crate) fn entry(&mut self, client: usize, steps: &[u8], is_read: bool) -> Entry {
        let (head, mut request) = (&mut self.heads[client % 2], Vec::new());
        head.number += u64::from(!is_read);
        head.floor = head.number;
        if self.is_old {
            head.ask(Ask::Jobs, &mut request);
        } else {
            extension::put_request(head, Ask::Jobs as u8, &mut request);
        }
        Job {
            client: client as u64,
            task: if steps.is_empty() { Task::Reset } else { Task::Run },
            db: u8::from(client == 5),
            resp3: client == 3,
            steps,
        }
        .put(&mut request);
        self.context.index += 1;
        (self.context, request)
    }

    /// The replies, then the mail.
    pub(crate) fn read(&mut self, client: usize, mut reply: &[u8]) -> String {
        let (said, postponed) = extension::take_reply(&mut reply).unwrap();
        let Some(Finished { mut replies, .. }) = Finished::take(&mut reply) else {
            return format!("{said:?}");
        };
        let mut all: Vec<String> =
            core::iter::from_fn(|| Value::take(&mut replies)).map(|value| shown(&value)).collect();
        all.extend(postponed.values().map(|left| format!("{left} bytes left")));
        while let Some((number, mail)) = <(u64, Mail)>::take(&mut reply)
            && ![MORE_MAIL, REPORT].contains(&number)
        {
            self.heads[client % 2].mail = number + 1;
            all.push(format!(
                "{:?}: {}",
                mail.clients,
                shown(&Value::take(&mut &mail.bytes[..]).unwrap())
            ));
        }
        all.join("; ")
    }

    pub(crate) fn say(
        &mut self,
        redis: &mut impl Service,
        client: usize,
        commands: &str,
        is_read: bool,
    ) -> String {
        let entry = self.entry(client, &encoded(commands), is_read);
        self.read(client, &apply(redis, &entry, is_read))
    }

    pub(crate) fn write(
        &mut self,
        redis: &mut impl Service,
        client: usize,
        commands: &str,
    ) -> String {
        self.say(redis, client, commands, false)
    }
}

#[test]
fn m1_replicas_stay_equal_whatever_they_read_however_batches_are_cut_and_after_snapshots() {
    testing::needs!("redis-server");
    for mut draw in Draw::seeds() {
        let (mut log, [mut reader, mut batched, mut restored]) = Log::begin();
        for round in 1..=150 {
            if round == 50 {
                [&mut reader, &mut batched, &mut restored].into_iter().for_each(Redis::upgrade);
            }
            let mut batch = Vec::new();
            for _ in 0..=draw.below(20) {
                log.context.log_time_us += draw.below(3_000) as u64;
                let command =
                    draw.command(&format!("{PLAIN}|{UNSTEADY}|randomkey|srandmember s@|keys *"));
                log.say(&mut reader, draw.below(6), &command, true);
                let (client, command) =
                    (draw.below(6), draw.command(&format!("{PLAIN}|{UNSTEADY}")));
                let front: &[u8] = if draw.below(8) == 0 { b"#1\r\n" } else { b"" };
                let entry = log.entry(client, &[front, &encoded(&command)].concat(), false);
                let reply = apply(&mut reader, &entry, false);
                assert_eq!(reply[0], Said::Done as u8);
                batch.push((entry, reply.escape_ascii().to_string(), command));
            }
            batched.begin_batch(&mut batch.iter().map(|((context, request), ..)| Upcoming {
                context: *context,
                request,
                is_read: false,
            }));
            for (entry, reply, command) in &batch {
                for redis in [&mut batched, &mut restored] {
                    assert_eq!(
                        apply(redis, entry, false).escape_ascii().to_string(),
                        *reply,
                        "{command}"
                    );
                }
            }
            if round % 30 == 0 {
                assert_eq!([state_hash(&batched), state_hash(&restored)], [state_hash(&reader); 2]);
                restored.restore(&mut *reader.snapshot()).unwrap();
            }
        }
    }
}

#[test]
fn digests_tell_values_times_functions_and_groups_apart() {
    testing::needs!("redis-server");
    let (mut log, [mut one, mut other]) = Log::begin();
    let library = "function load #!lua~name=l\nredis.register_function('f',function()~end)";
    for change in ["set k w keepttl", "pexpire k 9001", library, "xgroup create x g 0"] {
        let entry =
            log.entry(0, &encoded("set k v px 9000; del x; xadd x 1 f v; function flush"), false);
        assert_eq!(apply(&mut one, &entry, false), apply(&mut other, &entry, false));
        assert_eq!(state_hash(&one), state_hash(&other));
        Log { ..log }.write(&mut one, 0, "ping");
        log.write(&mut other, 0, change);
        assert_ne!(state_hash(&one), state_hash(&other), "{change}");
    }
}

#[test]
fn m2_keys_expire_by_log_time_and_in_writes_alone() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    assert_eq!(log.write(&mut redis, 0, "set k v px 5; time"), "+OK; *[1700000000 0]");
    log.context.log_time_us = 5_999;
    assert_eq!(log.say(&mut redis, 0, "get k; pttl k", true), "v; :0");
    assert_eq!(log.say(&mut redis, 0, "del k", true), "AsWrite");
    let before = state_hash(&redis);
    log.context.log_time_us = 6_000;
    assert_eq!(log.say(&mut redis, 0, "get k", true), "AsWrite");
    assert_eq!(state_hash(&redis), before);
    assert_eq!(log.write(&mut redis, 0, "dbsize"), ":0");
}

#[test]
fn m3_a_snapshot_is_of_its_moment_and_has_the_replies_that_doors_may_ask_for_again() {
    testing::needs!("redis-server");
    let (mut log, [mut redis, mut other]) = Log::begin();
    let entry = log.entry(0, &encoded("incr n"), false);
    let reply = apply(&mut redis, &entry, false);
    let mut snapshot = redis.snapshot();
    assert_eq!(log.write(&mut redis, 1, "incr n"), ":2");
    other.restore(&mut *snapshot).unwrap();
    assert_eq!(apply(&mut other, &entry, false), reply);
    assert_eq!(log.write(&mut other, 0, "get n"), "1");
    assert_eq!(
        log.write(&mut other, 1, "get n"),
        "Forgotten",
        "this door has seen more than the snapshot"
    );
}

#[test]
fn m4_the_longest_waiter_is_served_unless_its_door_has_died() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    for client in [1, 3, 2] {
        assert_eq!(log.write(&mut redis, client, "blpop q 0"), "");
    }
    assert_eq!(log.write(&mut redis, 0, "rpush q a"), ":1");
    assert_eq!(log.say(&mut redis, 7, "ping", true), "AsWrite");
    assert_eq!(log.write(&mut redis, 7, "llen q"), ":0; [1]: *[q a]");
    assert_eq!(log.write(&mut redis, 0, "rpush q b c"), ":2");
    log.context.log_time_us = 250_000;
    assert_eq!(log.write(&mut redis, 0, "llen q"), ":1; [2]: *[q b]");
    log.context.log_time_us = 31_000_000;
    assert!(log.write(&mut redis, 0, "info clients").contains("blocked_clients:0"));
    assert_eq!(log.write(&mut redis, 7, "ping"), "Forgotten");
}

#[test]
fn m4_nothing_is_taken_for_a_client_or_a_door_that_is_gone() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    log.write(&mut redis, 1, "blpop q 0");
    log.write(&mut redis, 0, "rpush q a; xgroup create s g $ mkstream");
    apply(&mut redis, &log.entry(1, b"", false), false);
    assert_eq!(log.write(&mut redis, 0, "llen q"), ":1");
    for client in [3, 2] {
        log.write(
            &mut redis,
            client,
            &format!("xreadgroup group g {client} noack block 0 streams s >"),
        );
    }
    log.write(&mut redis, 4, "xread block 0 streams s $");
    assert_eq!(log.write(&mut redis, 0, "xadd s 1 f v"), "1-0; [4]: *[*[s *[*[1-0 *[f v]]]]]");
    log.context.log_time_us = 250_000;
    assert_eq!(log.write(&mut redis, 0, "ping"), "+PONG; [2]: *[*[s *[*[1-0 *[f v]]]]]");
}

#[test]
fn much_mail_does_not_come_with_the_replies_of_others() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    log.write(&mut redis, 2, "blpop q 0");
    assert_eq!(log.write(&mut redis, 0, &format!("rpush q {}", "x".repeat(50_000))), ":1");
    assert_eq!(log.say(&mut redis, 4, "ping", true), "+PONG");
    assert!(log.say(&mut redis, 2, "ping", true).len() > 50_000);
}

#[test]
fn m1_no_reply_tells_how_a_node_has_stored_a_value() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    log.write(
        &mut redis,
        0,
        "zadd z 1 a; sort_ro z alpha; sadd s \0a \0b; sadd t b a; hset h b 1 a 2",
    );
    let said = log.write(
        &mut redis,
        0,
        "zadd z nx -0.0 -0; zincrby z -0 c; zscore z -0; hkeys h; hvals h",
    );
    assert_eq!(said, ":1; 0; 0; *[a b]; *[2 1]");
    let mut call = |words: &str| {
        log.write(&mut redis, 0, &format!("eval return~redis.call(unpack(ARGV)) 0 {words}"))
    };
    assert_eq!(call("sort t alpha"), "*[a b]");
    call("sadd u j i h g f e d c b a");
    assert_eq!(call("sort u by nosort alpha limit 1 5 get #"), "*[b c d e f]");
    for zero in ["-.0", "-0e1", "-0E-0", "-0x0", "-0x0.p3"] {
        assert_eq!(call(&format!("zincrby z {zero} {zero}")), "0");
    }
    for words in ["sort s alpha", "sort s by nosort", "lolwut", "srandmember s -99999999"] {
        assert!(call(words).starts_with("-ERR"), "{words}");
    }
}

#[test]
fn a_slow_read_that_comes_again_is_executed_once() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    let script = log.write(&mut redis, 0, "script load for~i=1,2e7~do~end");
    let entry = log.entry(0, &encoded(&format!("evalsha_ro {script} 0")), true);
    assert_eq!(apply(&mut redis, &entry, true), apply(&mut redis, &entry, true));
    assert!(log.write(&mut redis, 0, "info commandstats").contains("evalsha_ro:calls=1,"));
}

#[test]
fn m1_an_endless_script_is_stopped_at_the_same_step_on_every_node() {
    testing::needs!("redis-server");
    let (mut log, [mut one, mut other]) = Log::begin();
    let set =
        "config get lua-time-limit; config set LUA-TIME-LIMIT 3; config get busy-reply-threshold";
    assert_eq!(
        log.write(&mut one, 0, set),
        "*[lua-time-limit 5000]; +OK; *[busy-reply-threshold 3]"
    );
    assert!(log.write(&mut one, 0, "config set lua-time-limit 3s").contains("milliseconds"));
    other.restore(&mut *one.snapshot()).unwrap();
    let counts = "while~true~do~redis.call('incr','n')~end";
    let endless = [
        counts.to_owned(),
        "while~true~do~end".to_owned(),
        format!("while~true~do~pcall(function()~{counts}~end)~end"),
        format!("while~true~do~coroutine.resume(coroutine.create(function()~{counts}~end))~end"),
    ];
    for (script, how) in endless.iter().zip(["sync", "async"].iter().cycle()) {
        let library = format!("#!lua~name=l\nredis.register_function('f',function()~{script}~end)");
        let commands = format!(
            "script flush {how}; function flush {how}; function load {library}; eval {script} 0; fcall f 0; get n; script load {script}; eval return~7 0"
        );
        let entry = log.entry(0, &encoded(&commands), false);
        let [said, too] =
            [&mut one, &mut other].map(|redis| log.read(0, &apply(redis, &entry, false)));
        assert_eq!(said, too);
        assert!(said.matches("Script stopped").count() == 2 && said.ends_with("; :7"), "{said}");
        // What one node alone has run counts for nothing later.
        let hash = said.rsplit("; ").nth(1).unwrap();
        let read = log.say(&mut one, 0, &format!("evalsha_ro {hash} 0"), true);
        assert!(read.contains("Script stopped") || read.contains("read-only"), "{read}");
    }
    assert_eq!(state_hash(&one), state_hash(&other));
    assert_eq!(
        log.write(&mut one, 0, "config set lua-time-limit 0; eval for~i=1,1e6~do~end 0"),
        "+OK; nil"
    );
}

#[test]
fn m1_whether_a_library_loads_in_time_goes_by_its_steps() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    let mut load = |steps| {
        let code = format!("for~i=1,{steps}~do~end~redis.register_function('f',function()~end)");
        log.write(&mut redis, 0, &format!("function load replace #!lua~name=l\n{code}"))
    };
    assert_eq!(load(49_000_000), "l");
    assert!(load(51_000_000).contains("timeout"));
}

#[test]
fn a_scan_that_goes_from_node_to_node_misses_nothing() {
    testing::needs!("redis-server");
    let (mut log, mut nodes) = Log::begin::<2>();
    log.write(&mut nodes[0], 0, "eval for~i=1,3000~do~redis.call('set',i,i)~end~for~i=501,3000~do~redis.call('del',i)~end 0");
    let mut snapshot = nodes[0].snapshot();
    nodes[1].restore(&mut *snapshot).unwrap();
    let (mut cursor, mut seen) = ("0".to_owned(), std::collections::BTreeSet::new());
    for turn in 0.. {
        let page = log
            .say(&mut nodes[turn % 2], 0, &format!("scan {cursor}"), true)
            .replace(['*', '[', ']'], "");
        let mut words = page.split_whitespace().map(str::to_owned);
        cursor = words.next().unwrap();
        seen.extend(words);
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(seen.len(), 500);
}

#[test]
fn damaged_requests_and_commands_that_no_door_sends_end_no_server() {
    testing::needs!("redis-server");
    for mut draw in Draw::seeds() {
        let (mut log, [mut redis]) = Log::begin();
        for command in [
            "shutdown",
            "debug sleep 1",
            "multi",
            "hello 3",
            "hc.begin",
            "config set hz 1",
            "eval return~redis.call('hc.read') 0",
        ] {
            assert!(log.write(&mut redis, 0, command).starts_with("-ERR"), "{command}");
        }
        for _ in 0..2_000 {
            let mut entry =
                log.entry(0, &encoded(&draw.command(&format!("{PLAIN}|{UNSTEADY}"))), false);
            let at = draw.below(entry.1.len());
            entry.1.splice(
                at..=at,
                vec![u8::try_from(draw.below(256)).unwrap(); [0, 1, 1, 9][draw.below(4)]],
            );
            if apply(&mut redis, &entry, draw.below(4) == 0)[0] == Said::Forgotten as u8 {
                let mut goodbye = Vec::new();
                log.heads[0].ask(Ask::Goodbye, &mut goodbye);
                apply(&mut redis, &(log.context, goodbye), false);
                log.greet(&mut redis);
            }
        }
        assert_ne!(state_hash(&redis), 0);
    }
}

#[test]
fn a_score_of_negative_zero_has_the_same_digest_after_a_snapshot() {
    testing::needs!("redis-server");
    let (mut log, [mut redis, mut restored]) = Log::begin();
    redis.upgrade_to(2);
    // A long member forces the encoding that keeps the sign.
    let long = "m".repeat(100);
    let commands = format!("zadd a 0 x 1 {long}; zunionstore z 1 a weights -1; zrem z {long}");
    assert_eq!(log.write(&mut redis, 1, &commands), ":2; :2; :1");
    restored.restore(&mut *redis.snapshot()).unwrap();
    assert_eq!(state_hash(&restored), state_hash(&redis));
}
