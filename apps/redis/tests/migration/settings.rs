//! Settings from a redis.conf, in an RDB file, and in a snapshot.

use std::fs;
use std::process::Command;

use r2p2::service::{Service, SnapshotBytes};
use redis_service::Redis;

use super::support::{Scratch, Standalone, Target};
use crate::replicas::{Log, apply};
use crate::support::{encoded, eventually};

const CONF: &str = "\u{feff}# A comment with an 'open quote\r\n\
    bind 10.1.2.3 -::1\r\n\
    port 7000\r\n\
    tls-port 7001\n\
    unixsocket \"/run/my redis.sock\"\n\
    maxmemory 1mb\n\
    \tMAXMEMORY   2GB\n\
    notify-keyspace-events \"Ex\"\n\
    include conf.d/*.conf\n\
    appendonly yes\n\
    rename-command flushall ''\n\
    requirepass \"se\\x63ret\"\n\
    user worker on >job ~job:* +get (+set ~log)\n";

#[test]
fn a_redis_conf_is_explained_and_applied() {
    testing::needs!("redis-server");
    let target = Target::start();
    target.files.write("redis.conf", CONF);
    target.files.write("conf.d/a.conf", "hash-max-ziplist-entries 5\nslowlog-max-len 7");
    target
        .files
        .write("conf.d/b.conf", "hash-max-listpack-entries 1k\nmaxmemory-policy allkeys-lru");
    let mut client = target.client();
    let address = client.0.peer_addr().unwrap();
    let said = target.files.run(&format!("--redis-conf redis.conf --apply-to {address}"), 0, "");
    let expected = "command: config set maxmemory 2147483648
command: config set notify-keyspace-events Ex
command: config set slowlog-max-len 7
command: config set hash-max-listpack-entries 1000
command: config set maxmemory-policy allkeys-lru
command: acl setuser worker reset on >(hidden) '~job:*' +get '(+set' '~log)'
command: acl setuser default resetpass >(hidden)
proxy option: --listen 10.1.2.3:7000
proxy option: --tls-listen 10.1.2.3:7001
proxy option: --unix-socket '/run/my redis.sock'
ignored: appendonly (redis.conf:10): `durability` in cluster.ron decides about persistence
ignored: rename-command (redis.conf:11): WARNING: the command is available under its own name. Deny it with an ACL rule
ignored: bind (redis.conf:2): a proxy has one address, so only the first one is used
hovercraft-redis: warning: small keys count several times as much toward maxmemory as in Redis
applied 7 commands
";
    assert_eq!(said, expected);
    assert_eq!(client.ask("auth secret; config get maxmemory"), "+OK; *[maxmemory 2147483648]");
    assert!(client.ask("auth worker job; set log 1; set job:1 1").starts_with("+OK; +OK; -NOPERM"));
    eventually(|| target.client().ask("ping").starts_with("-NOAUTH").then_some(()));
    target.files.write("password", "secret");
    let arguments =
        format!("--redis-conf redis.conf --apply-to {address} --remote-password-file password");
    target.files.run(&arguments, 0, "applied 7 commands");
    for wrong in ["maxmemory-policy newest", "acllog-max-len 1m", "user b +nothing", "user b (+get"]
    {
        target.files.write("redis.conf", format!("slowlog-max-len 8\nuser a on\n{wrong}"));
        target.files.run(&arguments, 1, "nothing was applied: redis.conf:3: ");
        let said = client.ask("auth secret; config get slowlog-max-len; acl users");
        assert_eq!(said, "+OK; *[slowlog-max-len 7]; *[default worker]");
    }
}

#[test]
fn an_applied_limit_evicts_keys_only_on_request() {
    testing::needs!("redis-server");
    let target = Target::start();
    let mut client = target.client();
    client.ask("setrange a 900000 x; setrange b 900000 x");
    let command = format!("--redis-conf redis.conf --apply-to {}", client.0.peer_addr().unwrap());
    let advice = |text: &str, status, part| {
        target.files.write("redis.conf", text);
        target.files.run(&command, status, part).split('`').nth(1).unwrap_or("").to_owned()
    };
    let tight = "maxmemory 2mb\nmaxmemory-policy allkeys-lru";
    assert_eq!(client.ask(&advice(tight, 1, "not measured")), "+OK");
    advice(&format!("{tight}\n{}", advice(tight, 1, "would evict")), 0, "applied 2");
    // The new limit must not meet the old policy.
    advice("maxmemory 2mb\nmaxmemory-policy noeviction", 0, "applied 2");
    advice("maxmemory-policy allkeys-lru", 1, "would evict");
    assert_eq!(client.ask("dbsize"), ":2");
    target.files.run(&format!("{command} --allow-eviction"), 0, "applied 1");
    assert_eq!(client.ask("dbsize"), ":1");
}

#[test]
fn mistakes_in_a_redis_conf_are_reported_with_their_line() {
    let files = Scratch::new();
    files.write("users.acl", "user default on >\"a\nuser other off");
    for (text, status, part) in [
        ("port 1\nmaxmemory 1.5gb", 1, "redis.conf:2: maxmemory is \"1.5gb\""),
        ("maxmemory 1gb # cache", 1, "redis.conf:1: maxmemory takes one value"),
        ("maxmemory=1gb", 1, "redis.conf:1: the line must start with"),
        ("requirepass \"a", 1, "redis.conf:1: a quote is not closed"),
        (
            "requirepass a\nsentinel monitor m 127.0.0.1 1 2",
            1,
            "redis.conf:2: this is the file of a Sentinel",
        ),
        ("list-max-ziplist-value 64", 0, "ignored: list-max-ziplist-value"),
        ("list-max-ziplist-size -2", 0, "config set list-max-listpack-size -2"),
        ("tracking-table-max-keys 9", 0, "config set tracking-table-max-keys 9"),
        ("# nothing", 1, "has no directives"),
        ("tls-protocols TLSv1.3", 0, "--tls-min-version 1.3"),
        ("include redis.conf", 1, "the includes form a cycle"),
        ("include absent.conf", 1, "cannot read absent.conf"),
        ("p\0o\0r\0t\0", 1, "Save it as UTF-8"),
        (
            "aclfile users.acl",
            0,
            "other reset off\ncommand: acl setuser default reset on >(hidden)\n",
        ),
    ] {
        files.write("redis.conf", text);
        files.run("--redis-conf redis.conf", status, part);
    }
}

#[test]
fn values_keep_their_encoding_through_a_prepared_rdb_file_and_a_snapshot() {
    testing::needs!("redis-server");
    let plain = Standalone::start("hash-max-listpack-value 500");
    plain.client().ask(&format!("hset h f {}; save", "v".repeat(400)));
    let files = &plain.files;
    files.run("--redis-conf redis.conf --prepare-rdb dump.rdb first.rdb", 0, "listpack-value 500");
    files.write("more.conf", "maxmemory 1gb\nuser worker on >job");
    files.run("--redis-conf more.conf --prepare-rdb first.rdb second.rdb", 0, "");
    let checked = Command::new("redis-check-rdb").arg(files.path("second.rdb")).output().unwrap();
    assert!(String::from_utf8_lossy(&checked.stdout).contains("Checksum OK"), "{checked:?}");
    let prepared = fs::read(files.path("second.rdb")).unwrap();
    files.write("cut.rdb", &prepared[..prepared.len() - 1]);
    files.run("--redis-conf more.conf --prepare-rdb cut.rdb third.rdb", 1, "no complete RDB file");
    assert!(!files.path("third.rdb").exists());

    let (mut log, [mut first, mut second]) = Log::begin();
    first.restore(&mut SnapshotBytes::new(prepared)).unwrap();
    log.greet(&mut first);
    second.restore(&mut *first.snapshot()).unwrap();
    for redis in [&mut first, &mut second] {
        let said = log.write(redis, 0, "object encoding h; config get maxmemory; acl users");
        assert_eq!(said, "listpack; *[maxmemory 1073741824]; *[default worker]");
        log.heads[0].number -= 1;
    }
    files.write("wrong.conf", "maxmemory-policy newest");
    files.run("--redis-conf wrong.conf --prepare-rdb dump.rdb wrong.rdb", 0, "");
    let wrong = fs::read(files.path("wrong.rdb")).unwrap();
    assert!(Redis::start().unwrap().restore(&mut SnapshotBytes::new(wrong)).is_err());
}

#[test]
fn a_prepared_rdb_file_is_refused_if_its_limit_would_evict_keys() {
    testing::needs!("redis-server");
    let plain = Standalone::start("maxmemory 2mb\nmaxmemory-policy allkeys-lru");
    assert_eq!(plain.client().ask("debug populate 7000; save; dbsize"), "+OK; +OK; :7000");
    let (files, (mut log, [mut redis])) = (&plain.files, Log::begin());
    let read = |name| SnapshotBytes::new(fs::read(files.path(name)).unwrap());
    files.run("--redis-conf redis.conf --prepare-rdb dump.rdb tight.rdb", 0, "");
    assert!(redis.restore(&mut read("tight.rdb")).is_err());
    for (name, line) in [("a.rdb", "maxmemory 3mb"), ("b.rdb", "maxmemory-policy noeviction")] {
        files.write("limit.conf", line);
        files.run(&format!("--redis-conf limit.conf --prepare-rdb tight.rdb {name}"), 0, "");
        redis.restore(&mut read(name)).unwrap();
        redis.upgrade_to(2);
        log.greet(&mut redis);
        let reply = apply(&mut redis, &log.entry(0, &encoded("dbsize"), false), false);
        assert!(String::from_utf8_lossy(&reply).contains(":7000\r\n"), "{line}");
    }
}

#[test]
fn an_append_only_file_is_not_restored_without_its_commands() {
    testing::needs!("redis-server");
    let plain = Standalone::start("");
    assert_eq!(plain.client().ask("set a 1; save"), "+OK; +OK");
    let (preamble, (_log, [mut redis])) =
        (fs::read(plain.files.path("dump.rdb")).unwrap(), Log::begin());
    let whole = [&preamble[..], b"*2\r\n$3\r\nDEL\r\n$1\r\na\r\n"].concat();
    assert!(redis.restore(&mut SnapshotBytes::new(whole)).is_err());
    redis.restore(&mut SnapshotBytes::new(preamble)).unwrap();
}

#[test]
fn only_a_redis_conf_that_admits_everybody_gets_no_password() {
    let files = Scratch::new();
    for (lines, is_open) in [
        ("", false),
        ("protected-mode yes", false),
        ("protected-mode no\nrequirepass secret", false),
        ("protected-mode no\nuser default on nopass >secret", false),
        ("protected-mode no\nuser default off", false),
        ("protected-mode no\nuser app on >secret", true),
        ("protected-mode no", true),
    ] {
        files.write("redis.conf", format!("bind 0.0.0.0\n{lines}"));
        let said = files.run("--redis-conf redis.conf", 0, "proxy option: --listen 0.0.0.0:6379");
        assert_eq!(said.contains("proxy option: --no-password"), is_open, "{lines}");
        assert!(!said.contains("ignored"), "{said}");
    }
}
