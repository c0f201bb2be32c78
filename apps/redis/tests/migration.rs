//! Following a standalone Redis. Tests with real nodes are in `deploy/lab/tests/redis_migration.rs`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use crate::support::eventually;

mod metrics;
mod pinned;
mod refusals;
mod settings;
pub(crate) mod support;

use support::{Standalone, Target, contents};

/// Small and large values of each type. The large ones are copied in several parts.
const DATA: &str = "set text value; set 12 -70000; set -300 7 ex 9000; set aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaabcabcabc x; \
    rpush list a 1; sadd numbers 1 2; sadd set a b; hset hash f v; zadd zset 0.1 a inf b; pfadd count a b; \
    xadd stream 1 f v; xadd stream 2 f w; xgroup create stream g 0; xreadgroup group g c count 1 streams stream >; \
    function load #!lua~name=library\nredis.register_function('one',function()~return~1~end); \
    eval for~i=1,1500~do~local~v=''~for~j=1,5~do~v=v..redis.sha1hex(i..'-'..j)~end~redis.call('rpush','L',v)~\
    redis.call('sadd','S',v)~redis.call('hset','H',i,v)~redis.call('zadd','Z',i/7,v)~end 0; expire L 9000; \
    select 3; set other database; select 0";

const WRITES: &str = "spop set; hincrbyfloat hash n 1.5; \
    eval for~i=1,300~do~redis.call('xadd','stream','maxlen','\\126',150,'limit',100,'*','f',i)~end 0; \
    incrbyfloat float 0.1; expire hash 5000; multi; lpop list; select 3; append other s; exec; \
    select 0; xadd stream * f x; xreadgroup group g d streams stream >; eval redis.call('set','time',redis.call('time')[2]) 0";

#[test]
fn all_types_and_later_writes_arrive_from_disk_and_diskless_sources() {
    testing::needs!("redis-server");
    for (settings, options) in [
        ("repl-diskless-sync no\nrequirepass secret\nmaxmemory-policy allkeys-lfu", ""),
        (
            "repl-diskless-sync yes\nrequirepass secret\nmaxmemory-policy allkeys-lru\nrdbchecksum no\n\
             user mover on >other +psync +replconf +info +client|pause +client|unpause +pubsub|numsub",
            " --remote-user mover",
        ),
    ] {
        let (source, target) = (Standalone::start(settings), Target::start());
        let (mut old, mut new) = (source.client(), target.client());
        let said = old.ask(&format!("auth secret; {DATA}"));
        assert!(!said.contains("-ERR") && !said.contains("-NOAUTH"), "{said}");
        target.files.run(&format!("--follow {}", source.address), 1, "Check --remote-user and");
        target.files.write("password", if options.is_empty() { "secret\n" } else { "other" });
        // Only the source may evict.
        assert_eq!(new.ask("config set maxmemory 10000 maxmemory-policy allkeys-lru"), "+OK");
        let options = format!("{options} --remote-password-file password");
        let follower = target.follow(&source, &options);
        assert!(new.ask("set text changed").starts_with("-READONLY"));
        assert!(new.ask("eval return~redis.call('del','text') 0").starts_with("-READONLY"));
        let mut subscriber = target.client();
        subscriber.ask("subscribe news");
        assert!(old.ask(&format!("{WRITES}; publish news hello; wait 1 0")).ends_with(":1"));
        assert_eq!(subscriber.reply(), "*[message news hello]");
        assert_eq!(new.ask("config set maxmemory 1gb"), "+OK");
        target.files.run("--follow-status", 0, "following 127.0.0.1");
        target.files.run(&format!("--cut-over {}{options}", source.address), 0, "every write");
        follower.ends(0, "the import has ended");
        assert!(contents(&mut new) == contents(&mut old));
        assert_eq!(new.ask("fcall one 0; set text changed"), ":1; +OK");
    }
}

#[test]
fn a_source_with_tls_and_client_certificates_is_followed() {
    testing::needs!("redis-server", "openssl");
    let target = Target::start();
    let mut openssl = Command::new("sh");
    openssl.current_dir(target.files.path("")).args(["-ec", "
        new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        openssl req -x509 $new -subj /CN=ca -keyout ca.key -out ca.crt
        openssl req -x509 $new -subj /CN=other -keyout own.key -out own.crt -CA ca.crt -CAkey ca.key \\
            -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:other"]);
    assert!(openssl.output().unwrap().status.success());
    let [ca, own, key] = ["ca.crt", "own.crt", "own.key"].map(|name| target.files.path(name));
    let source = Standalone::start(&format!(
        "port 0\ntls-port PORT\ntls-ca-cert-file {ca:?}\ntls-cert-file {own:?}\ntls-key-file {key:?}"
    ));
    let (mut old, value) = (source.client(), "0123456789".repeat(50_000));
    old.ask("set before 1");
    let options =
        " --remote-ca-cert-file ca.crt --remote-cert-file own.crt --remote-key-file own.key";
    target.files.run(&format!("--follow {}", source.address), 1, "--remote-ca-cert-file");
    target.files.run(&format!("--follow {}{options}", source.address), 1, "not valid for name");
    let options = format!("{options} --remote-any-name");
    let _follower = target.follow(&source, &options);
    old.ask(&format!("set after {value}"));
    target.files.run(&format!("--cut-over {}{options}", source.address), 0, "every write");
    assert!(target.client().ask("mget before after") == format!("*[1 {value}]"));
}

#[test]
fn i1_i4_each_write_arrives_once_although_followers_links_and_packets_are_lost() {
    testing::needs!("redis-server");
    let (source, target) = (Standalone::start("repl-backlog-size 64mb"), Target::start());
    let (mut old, mut writer, acknowledged) = (source.client(), source.client(), AtomicU64::new(0));
    let mut follower = target.follow(&source, "");
    target.server.faults().lose_answer_every.store(7, Relaxed);
    let socket = writer.0.try_clone().unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            writer.ask("select 3");
            while writer.ask("multi; incr a; incr b; exec").ends_with(']') {
                acknowledged.fetch_add(1, Relaxed);
                thread::sleep(Duration::from_micros(200));
            }
        });
        // Ends the writer also if an assertion fails.
        struct Closing(std::os::unix::net::UnixStream);
        impl Drop for Closing {
            fn drop(&mut self) {
                self.0.shutdown(std::net::Shutdown::Read).unwrap();
            }
        }
        let _closing = Closing(socket);
        let mut new = target.client();
        new.ask("select 3");
        for round in 0..6 {
            let count = acknowledged.load(Relaxed) + 20;
            eventually(|| {
                let both = new.ask("mget a b");
                let (a, b) = both[2..both.len() - 1].split_once(' ').unwrap();
                assert_eq!(a, b, "a transaction is applied as a whole");
                (a.parse().unwrap_or(0) > count).then_some(())
            });
            match round % 3 {
                0 => drop(old.ask("client kill type replica")),
                1 => {
                    drop(std::mem::replace(&mut follower, target.files.spawn("--follow-status")));
                    follower = target.follow(&source, "");
                }
                _ => drop(
                    std::mem::replace(&mut follower, target.follow(&source, ""))
                        .ends(1, "taken over"),
                ),
            }
        }
        assert!(old.ask("info stats").contains("sync_full:1\r"));
        // The source cannot resume a stream that has left its backlog.
        drop(follower);
        old.until("info replication", "connected_slaves:0");
        old.ask("config set repl-backlog-size 16kb");
        (0..10).for_each(|_| drop(old.ask(&format!("set filler {}", "x".repeat(50_000)))));
        follower = target.follow(&source, "");
        follower.prints("copied");
        target.files.run(&format!("--cut-over {}", source.address), 0, "every write");
    });
    let count = acknowledged.load(Relaxed);
    assert_eq!(target.client().ask("select 3; mget a b"), format!("+OK; *[{count} {count}]"));
}

#[test]
fn i2_no_key_expires_while_the_stream_lags() {
    testing::needs!("redis-server");
    let (source, target) = (Standalone::start(""), Target::start());
    let (mut old, mut new) = (source.client(), target.client());
    old.ask("set session 1 ex 600");
    drop(target.follow(&source, ""));
    // One transaction, so that a stall cannot expire the key at the source.
    old.ask("multi; set counter 5 px 20; incr counter; persist counter; set brief 1 px 20; exec");
    old.until("exists brief", ":0");
    target.server.let_pass(Duration::from_secs(1));
    let follower = target.follow(&source, "");
    new.until("get counter", "6");
    new.until("exists brief", ":0");
    drop(follower);
    old.ask("persist session");
    target.server.let_pass(Duration::from_secs(700));
    eventually(|| (target.client().ask("publish c m; get session") == ":0; 1").then_some(()));
    let _follower = target.follow(&source, "");
    target.files.run(&format!("--cut-over {}", source.address), 0, "every write");
    assert_eq!(target.client().ask("ttl session; set k v ex 9; ttl k"), ":-1; +OK; :9");
}

#[test]
fn data_is_overwritten_only_on_request_and_a_cut_over_needs_a_complete_copy() {
    testing::needs!("redis-server");
    let (source, target) = (Standalone::start(""), Target::start());
    let (mut old, mut new, mut blocked) = (source.client(), target.client(), target.client());
    let [follow, cut_over] =
        ["--follow", "--cut-over"].map(|mode| format!("{mode} {}", source.address));
    old.ask("rpush queue job");
    new.ask("select 9; set own 1");
    blocked.send("blpop queue 0");
    new.until("info clients", "blocked_clients:1");
    target.files.run(&follow, 1, "add --overwrite");
    target.files.run(&cut_over, 1, "not following");
    assert_eq!(new.ask("incr own"), ":2");
    // This server has no admin port, so nothing can save a backup.
    target.files.run(&format!("{follow} --overwrite"), 1, "add --skip-save");
    assert_eq!(new.ask("get own"), "2");
    drop(target.follow(&source, " --overwrite --skip-save"));
    assert!(blocked.reply().starts_with("-UNBLOCKED"));
    assert_eq!(new.ask("get own; select 0; llen queue"), "nil; +OK; :1");
    old.ask("rpush queue late");
    target.files.run(&format!("{cut_over} --timeout 1s"), 1, "Check that --follow is running");
    assert_eq!(old.ask("flushall; debug change-repl-id"), "+OK; +OK");
    target.files.run(&follow, 1, "has lost all its keys");
    let mut sentinel = source.client();
    sentinel.ask("subscribe __sentinel__:hello");
    target.files.run(&cut_over, 1, "Sentinels monitor the source");
    target.files.run("--reset-import", 1, "still follows");
    target.files.run("--stop-following", 0, "accepts writes");
    target.files.run("--stop-following", 1, "stopped following");
    assert_eq!(new.ask("lpop queue"), "job");
    target.files.run(&format!("{follow} --overwrite"), 1, "run --reset-import");
    target.files.run("--reset-import", 0, "again");
    target.files.run("--reset-import", 0, "again");
    target.follow(&source, "");
}

#[test]
fn a_write_that_the_cluster_cannot_apply_prevents_the_cut_over_until_it_is_repaired() {
    testing::needs!("redis-server");
    let (source, target) = (Standalone::start("databases 32"), Target::start());
    let (mut old, follower) = (source.client(), target.follow(&source, ""));
    old.ask("select 20; set k v");
    follower.ends(1, "only the databases 0 to 15");
    target.files.run(&format!("--cut-over {}", source.address), 1, "failed");
    target.files.run("--follow-status", 1, "failed: ");
    assert!(target.client().ask("get k").starts_with("-LOADING"));
    target.files.run(&format!("--follow {}", source.address), 1, "only the databases 0 to 15");
    old.ask("move k 0");
    let _follower = target.follow(&source, "");
    assert_eq!(target.client().ask("get k"), "v");
}

/// A source that sends this RDB data and then this stream. Its clock stands in the year 2096.
fn scripted(rdb: &'static [u8], stream: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serve = move |mut socket: std::net::TcpStream| {
        let info = "role:master\r\nserver_time_usec:4000000000000000\r\nmaster_repl_offset:0\r\nmaster_replid:a\r\n";
        for line in BufReader::new(socket.try_clone().unwrap()).lines().map_while(Result::ok) {
            let reply = match line.as_str() {
                "info" => format!("${}\r\n{info}\r\n", info.len()).into(),
                "psync2" => b"+OK\r\n".to_vec(),
                "psync" => {
                    let front = format!("\n+FULLRESYNC a 0\r\n\n${}\r\n", rdb.len());
                    [front.as_bytes(), rdb, &crate::support::encoded(stream)].concat()
                }
                _ => Vec::new(),
            };
            let _ = socket.write_all(&reply);
        }
    };
    thread::spawn(move || {
        listener.incoming().for_each(|it| drop(thread::spawn(move || serve(it.unwrap()))))
    });
    address
}

#[test]
fn unsupported_and_corrupt_data_is_named_and_relative_times_count_from_the_sources_clock() {
    testing::needs!("redis-server");
    const EMPTY: &[u8] = b"REDIS0009\xff\0\0\0\0\0\0\0\0";
    let target = Target::start();
    // Only the release candidates of Redis 7.4 wrote this type of hash.
    let unsupported_hash =
        match target.client().ask("httl h fields 1 f").starts_with("-ERR unknown") {
            true => "\"h\": it is a hash with expiring fields",
            false => "\"h\": its RDB type 23 is not supported",
        };
    for (rdb, stream, error) in [
        (&b"REDIS0999\xff"[..], "ping", "cannot read the source's RDB version 999"),
        (
            b"REDIS0009\x07\x01j\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03",
            "ping",
            "\"j\": it belongs to the module type ReJSON-RL",
        ),
        (b"REDIS0009\x17\x01h", "ping", unsupported_hash),
        (b"REDIS0009\x00\x01s\x80\x08\0\0\x01", "ping", "more than 128 MiB"),
        (b"REDIS0009\x00\xc3\x02\x09\x20\x05", "ping", "corrupt"),
        (b"REDIS0009\x10\x01h\x03bad\xff\0\0\0\0\0\0\0\0", "ping", "`restore h` failed"),
        (b"REDIS0009\xff\x01\0\0\0\0\0\0\0", "ping", "checksum is wrong"),
        (EMPTY, "json.set j $ 1", "`json.set j` failed: ERR unknown command"),
    ] {
        target.files.run(&format!("--follow {}", scripted(rdb, stream)), 1, error);
    }
    let address = scripted(EMPTY, "set a 1 PX 1000000; set b 1; expire b 1000");
    let _follower = target.files.spawn(&format!("--follow {address}"));
    let mut new = target.client();
    new.until("expiretime b", ":40000010");
    assert!(new.ask("expiretime a").starts_with(":40000010"));
}

#[test]
fn sync_needs_a_login_and_is_only_for_rdb_files() {
    testing::needs!("redis-server");
    let target = Target::start();
    let mut admin = target.client();
    assert!(admin.ask("sync").contains("redis-cli --rdb"));
    assert!(admin.ask("psync ? -1").contains("not supported"));
    let said = admin.ask("acl setuser reader on >r +get; config set requirepass secret");
    assert_eq!(said, "+OK; +OK");
    eventually(|| target.client().ask("ping").starts_with("-NOAUTH").then_some(()));
    let mut client = target.client();
    let said = client.ask("replconf rdb-only 1; sync; auth reader r; replconf rdb-only 1; sync");
    let codes: Vec<&str> = said.split("; ").filter_map(|reply| reply.split(' ').next()).collect();
    assert_eq!(codes, ["-NOAUTH", "-NOAUTH", "+OK", "-NOPERM", "-NOPERM"]);
    // The test server has no admin port, so the backup fails.
    client.ask("auth secret; replconf capa eof; replconf rdb-only 1");
    client.send("sync");
    assert!(client.reply().contains("cannot export an RDB file"));
    assert_eq!([client.reply(), admin.ask("ping")], ["closed", "+PONG"]);
}
