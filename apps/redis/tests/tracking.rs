//! Client-side caching.

use std::io::{Read, Write};
use std::net::TcpStream;

use r2p2::service::{Service, state_hash};
use redis_service::Redis;

use crate::commands::{Draw, PLAIN, UNSTEADY};
use crate::replicas::{Log, apply};
use crate::servers::Plain;
use crate::support::{Client, Running, encoded, server};

fn tracking(proxy: &Running, options: &str) -> Client<TcpStream> {
    let mut client = proxy.client();
    assert!(client.ask("hello 3").starts_with("%["));
    assert_eq!(client.ask(format!("client tracking on {options}").trim()), "+OK");
    client
}

/// Everything that the client receives before the reply to a new `ECHO`, which follows all earlier writes.
fn received<S: Read + Write>(client: &mut Client<S>) -> Vec<String> {
    client.send("echo end");
    std::iter::repeat_with(|| client.reply()).take_while(|reply| reply != "end").collect()
}

/// The keys that were invalidated so far, sorted.
fn invalidated<S: Read + Write>(client: &mut Client<S>) -> String {
    let all = received(client).join(" ").replace(">[invalidate", "").replace(['*', '[', ']'], "");
    let mut keys: Vec<&str> = all.split_whitespace().collect();
    keys.sort_unstable();
    keys.join(" ")
}

#[test]
fn t1_no_stale_value_stays_cached_when_a_read_races_with_a_write() {
    testing::needs!("redis-server");
    let server = server();
    let proxies = [Running::before(&server), Running::before(&server)];
    let mut writers = proxies.each_ref().map(Running::client);
    for options in ["", "bcast"] {
        let (mut reader, mut cached, mut hits) = (tracking(&proxies[0], options), None, 0);
        for round in 0..100 {
            let (writer, reads_first) = (&mut writers[round % 2], round % 4 < 2);
            if reads_first {
                reader.send("get n");
                writer.send("incr n");
            } else {
                writer.send("incr n");
                reader.send("get n");
            }
            let current = writer.reply().replace(':', "");
            for reply in received(&mut reader) {
                cached = (!reply.starts_with('>')).then_some(reply);
            }
            received(&mut reader).iter().for_each(|_| cached = None);
            assert!(cached.as_ref().is_none_or(|value| *value == current), "{options}: {round}");
            hits += usize::from(cached.is_some());
        }
        assert!((1..100).contains(&hits), "{options}: both orders have to occur, but {hits}");
    }
}

#[test]
fn the_keys_of_reads_are_those_that_redis_tracks() {
    testing::needs!("redis-server");
    const READS: [&str; 18] = [
        "get a",
        "mget a b",
        "exists a c",
        "lcs a b",
        "zunion 2 a b withscores",
        "zdiff 9 a",
        "sintercard 2 b c limit 1",
        "xread count 1 streams a b 0 0",
        "sort_ro a",
        "pfcount a b",
        "object encoding a",
        "memory usage b",
        "ttl c",
        "keys a",
        "set d a",
        "multi; get a; strlen c; exec",
        "eval_ro return~redis.call('get',KEYS[1]) 1 b",
        "eval return~1 1 a",
    ];
    let (plain, server) = (Plain::start(), server());
    let proxies = [Running::before(&server), Running::before(&server)];
    let (mut ours, mut writer) = (tracking(&proxies[0], ""), proxies[1].client());
    let (mut theirs, mut their_writer) = (plain.client(), plain.client());
    theirs.ask("hello 3; client tracking on");
    for read in READS {
        assert_eq!(ours.ask(read), theirs.ask(read), "{read}");
        let write = "mset a 1 b 1 c 1 d 1; del a b c d";
        assert_eq!(writer.ask(write), their_writer.ask(write));
        assert_eq!(invalidated(&mut ours), invalidated(&mut theirs), "{read}");
    }
}

#[test]
fn every_kind_of_change_through_another_proxy_invalidates() {
    testing::needs!("redis-server");
    let server = server();
    let proxies = [Running::before(&server), Running::before(&server)];
    let mut readers = ["", "bcast prefix k"].map(|options| tracking(&proxies[0], options));
    let mut writer = proxies[1].client();
    for (change, keys) in [
        ("append k x", "*[k]"),
        ("rename k other", "*[k]"),
        ("move k 1", "*[k]"),
        ("pexpire k 100000", "*[k]"),
        ("eval redis.call('del','k') 0", "*[k]"),
        ("swapdb 0 1", "nil"),
        ("flushdb", "nil"),
        ("eval redis.call('flushall') 0", "nil"),
    ] {
        writer.ask("set k v");
        for reader in &mut readers {
            received(reader);
            assert_eq!(reader.ask("get k"), "v");
        }
        writer.ask(change);
        for reader in &mut readers {
            assert_eq!(reader.reply(), format!(">[invalidate {keys}]"), "{change}");
        }
    }
    // Nobody sends a command when the key expires.
    let [reader, _] = &mut readers;
    assert_eq!(reader.ask("multi; set k v px 20; exec"), "+OK; +QUEUED; *[+OK]");
    if reader.ask("get k") == "v" {
        assert_eq!(reader.reply(), ">[invalidate *[k]]");
    }
    // A script's undeclared keys are tracked too.
    assert_eq!(reader.ask("eval_ro return~redis.call('get','hidden') 0"), "nil");
    writer.ask("set hidden 1");
    assert_eq!(invalidated(reader), "hidden");
}

#[test]
fn optin_optout_and_noloop_select_the_invalidations() {
    testing::needs!("redis-server");
    let server = server();
    let proxy = Running::before(&server);
    let mut writer = proxy.client();
    let reads = "get a; client caching $; get b; get c; client caching $; multi; get d; get e; exec; \
        client caching $; nonsense; get f";
    for (options, word, keys) in [("optin", "yes", "b d e"), ("optout", "no", "a c f")] {
        let mut reader = tracking(&proxy, options);
        reader.ask(&reads.replace('$', word));
        writer.ask("mset a 1 b 1 c 1 d 1 e 1 f 1");
        assert_eq!(invalidated(&mut reader), keys);
    }
    for options in ["noloop", "noloop bcast"] {
        let mut reader = tracking(&proxy, options);
        assert_eq!(reader.ask("get a; set a 2; set a 1"), "1; +OK; +OK");
        assert_eq!(invalidated(&mut reader), "");
        // The client may have cached the value that it wrote.
        writer.ask("set a 1");
        assert_eq!(invalidated(&mut reader), "a");
    }
    let mut reader = tracking(&proxy, "");
    reader.ask("get a");
    reader.send("client reply off; set a 3");
    assert_eq!(reader.reply(), ">[invalidate *[a]]");
}

#[test]
fn redirected_invalidations_reach_a_subscriber_until_it_leaves() {
    testing::needs!("redis-server");
    let server = server();
    let proxy = Running::before(&server);
    let (mut target, mut writer) = (proxy.client(), proxy.client());
    let id = target.ask("client id").replace(':', "");
    target.ask("subscribe __redis__:invalidate");
    let mut reader = tracking(&proxy, &format!("redirect {id}"));
    assert_eq!(reader.ask("client getredir; mget a b"), format!(":{id}; *[nil nil]"));
    writer.ask("set a 1; flushall");
    assert_eq!(target.reply(), "*[message __redis__:invalidate *[a]]");
    assert_eq!(target.reply(), "*[message __redis__:invalidate nil]");
    assert_eq!(target.ask("quit"), "+OK");
    reader.ask("get a");
    writer.ask("set a 1");
    assert_eq!(reader.reply(), format!(">[tracking-redir-broken :{id}]"));
    assert_eq!(
        reader.ask("client trackinginfo"),
        format!("%[flags ~[on broken_redirect] redirect :{id} prefixes *[]]")
    );
    let refused = reader.ask(&format!("client tracking on redirect {id}; ping"));
    assert!(refused.ends_with("same proxy; +PONG"), "{refused}");
}

#[test]
fn wrong_options_change_nothing_and_a_client_that_leaves_is_forgotten() {
    testing::needs!("redis-server");
    let server = server();
    let proxy = Running::before(&server);
    let (mut client, mut other) = (tracking(&proxy, "bcast prefix ab"), tracking(&proxy, ""));
    for (wrong, error) in [
        ("tracking on", "CLIENT TRACKING OFF first"),
        ("tracking on bcast prefix a", "'a' overlaps with the prefix 'ab'"),
        ("tracking on bcast prefix x prefix xy", "'x' overlaps with the prefix 'xy'"),
        ("tracking on bcast optin", "only one of them"),
        ("tracking on prefix x", "requires BCAST"),
        ("tracking on bcast prefix", "syntax"),
        ("tracking on bcast redirect x", "not an integer"),
        ("tracking on bcast redirect -1", "does not exist"),
        ("tracking maybe", "syntax"),
        ("caching yes", "needs CLIENT TRACKING ON OPTIN"),
    ] {
        let reply = client.ask(&format!("client {wrong}"));
        assert!(reply.starts_with("-ERR") && reply.contains(error), "{wrong}: {reply}");
    }
    assert_eq!(
        client.ask("client trackinginfo"),
        "%[flags ~[on bcast] redirect :0 prefixes *[ab]]"
    );
    assert_eq!(client.ask("client tracking off; client tracking on; get k"), "+OK; +OK; nil");
    assert!(other.ask("info").contains("tracking_clients:2\r"));
    drop(client);
    assert_eq!(other.ask("reset; client getredir"), "+RESET; :-1");
    other.until("info", "tracking_clients:0\r");
    assert!(other.ask("info").contains("tracking_total_keys:0\r"));
}

/// The steps of a job. A command that starts with `tracking` is an internal step.
fn steps(commands: &str) -> Vec<u8> {
    let step = |one: &str| {
        [one.starts_with("tracking").then_some(b'!').as_slice(), &encoded(one)].concat()
    };
    commands.split("; ").flat_map(step).collect()
}

/// Executes a write on both nodes. Returns the one-letter keys that its reply invalidates.
fn on_both(log: &mut Log, nodes: &mut [Redis; 2], client: usize, commands: &str) -> String {
    let entry = log.entry(client, &steps(commands), false);
    let [one, other] = nodes.each_mut().map(|node| apply(node, &entry, false));
    assert_eq!(one, other);
    assert!(!log.read(client, &one).contains("-ERR"), "{commands}");
    let reply = String::from_utf8_lossy(&one);
    reply.split("invalidate\r\n*1\r\n$1\r\n").skip(1).map(|rest| &rest[..1]).collect()
}

#[test]
fn t2_the_table_is_bounded_and_survives_a_snapshot() {
    testing::needs!("redis-server");
    let (mut log, mut nodes) = Log::upgraded::<2>();
    on_both(&mut log, &mut nodes, 0, "sadd s a b c d e f g h");
    on_both(
        &mut log,
        &mut nodes,
        0,
        "config set tracking-table-max-keys 3; config set notify-keyspace-events KEA",
    );
    on_both(&mut log, &mut nodes, 1, "tracking on loop; tracking next 2; get z; mget y x; get w");
    let mut snapshot = nodes[0].snapshot();
    nodes[1].restore(&mut *snapshot).unwrap();
    let read = log.entry(1, &steps("tracking next 1; get v"), true);
    assert_eq!(log.read(1, &apply(&mut nodes[0], &read, true)), "AsWrite");
    assert_eq!(on_both(&mut log, &mut nodes, 1, "tracking next 1; get v"), "z");
    on_both(&mut log, &mut nodes, 0, "mset w 1 x 1 z 1");
    assert_eq!(on_both(&mut log, &mut nodes, 1, "ping"), "x");
    // Which keys this script reads depends on chance.
    let script =
        "for~i=1,3~do~redis.call('get',redis.call('srandmember','s')..math.random(99))~end";
    on_both(&mut log, &mut nodes, 1, &format!("tracking next 1; eval_ro {script} 0"));
    assert_eq!(state_hash(&nodes[0]), state_hash(&nodes[1]));
    // The state of a silent proxy is dropped.
    log.context.log_time_us = 31_000_000;
    assert!(log.write(&mut nodes[0], 0, "info").contains("tracking_clients:0\r"));
}

#[test]
fn m1_the_table_and_the_invalidations_are_equal_on_all_nodes() {
    testing::needs!("redis-server");
    const SETUP: &str = "tracking on loop|tracking on noloop|tracking on noloop k l|tracking on loop s0|tracking off|\
        config set tracking-table-max-keys #";
    for mut draw in Draw::seeds() {
        let ((mut log, mut nodes), mut invalidations) = (Log::upgraded::<2>(), 0);
        for round in 1..=600 {
            log.context.log_time_us += draw.below(3_000) as u64;
            let (client, command) = (draw.below(6), draw.command(&format!("{PLAIN}|{UNSTEADY}")));
            let setup = if round % 5 == 1 { draw.command(SETUP) } else { "ping".to_owned() };
            let commands = format!("{setup}; tracking next 1; {command}");
            let entry = log.entry(client, &steps(&commands), false);
            let [one, other] = nodes.each_mut().map(|node| apply(node, &entry, false));
            assert_eq!(
                one.escape_ascii().to_string(),
                other.escape_ascii().to_string(),
                "{commands}"
            );
            invalidations += String::from_utf8_lossy(&one).matches("invalidate").count();
            log.read(client, &one);
            if round % 200 == 0 {
                assert_eq!(state_hash(&nodes[0]), state_hash(&nodes[1]));
                let mut snapshot = nodes[0].snapshot();
                nodes[1].restore(&mut *snapshot).unwrap();
            }
        }
        assert!(invalidations > 50, "{invalidations}");
    }
}
