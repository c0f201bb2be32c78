//! Users and ACL rules, through two proxies and across a restore.

use std::fs;
use std::io::Write;
use std::net::TcpStream;

use hovercraft_client::test_server::TestServer;
use hovercraft_redis::Settings;
use hovercraft_redis::arguments::ProxyOptions;
use r2p2::service::{Service, state_hash};
use redis_machine::resp;
use redis_service::Redis;

use crate::commands::Draw;
use crate::replicas::{Log, apply};
use crate::support::{Client, Running, encoded, eventually, new_file, server};

/// SHA-256 of `secret`.
const SECRET: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

const WRONG: &str = "-WRONGPASS invalid username-password pair or user is disabled.";
const NO_LOGIN: &str = "-NOAUTH Authentication required.";
const NO_KEY: &str =
    "-NOPERM this user has no permissions to access one of the keys used as arguments";
const ABORTED: &str = "-EXECABORT Transaction discarded because of previous errors.";

fn no_command(name: &str) -> String {
    format!("-NOPERM this user has no permissions to run the '{name}' command")
}

/// Here `~` stands for itself, and `_` for a space.
fn literal(command: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let words: Vec<String> = command.split(' ').map(|word| word.replace('_', " ")).collect();
    resp::put_strings(&mut bytes, &words);
    bytes
}

fn try_user(admin: &mut Client<TcpStream>, rules: &str) -> String {
    admin.0.write_all(&literal(&format!("acl setuser {rules}"))).unwrap();
    admin.reply()
}

fn set_user(admin: &mut Client<TcpStream>, rules: &str) {
    assert_eq!(try_user(admin, rules), "+OK");
}

fn login(proxy: &Running, credentials: &str) -> Client<TcpStream> {
    let mut client = proxy.client();
    assert_eq!(client.ask(&format!("auth {credentials}")), "+OK");
    client
}

/// Two proxies and a client of the first. Both proxies know that users are in use.
fn cluster(server: &TestServer) -> ([Running; 2], Client<TcpStream>) {
    let proxies = [(); 2].map(|()| Running::before(server));
    let mut admin = proxies[0].client();
    set_user(&mut admin, "gone on nopass");
    let mut witness = login(&proxies[1], "gone any");
    assert_eq!(admin.ask("acl deluser gone"), ":1");
    assert_eq!(witness.ask("ping"), "closed");
    (proxies, admin)
}

#[test]
fn rules_hold_at_every_proxy_also_for_the_commands_that_it_answers() {
    testing::needs!("redis-server");
    let server = server();
    let (proxies, mut admin) = cluster(&server);
    set_user(&mut admin, "ann on >secret ~a:* &news +@all -@admin -wait (+get %R~b:*)");
    let mut ann = proxies[1].client();
    assert_eq!(
        ann.ask("auth ann wrong; auth bob secret; acl whoami"),
        format!("{WRONG}; {WRONG}; default")
    );
    assert!(ann.ask("hello 3 auth ann secret setname n; acl whoami").ends_with("]; ann"));
    assert_eq!(ann.ask("set a:1 v; get b:1; set b:1 v; get a:1"), format!("+OK; nil; {NO_KEY}; v"));
    assert_eq!(
        ann.ask("client getname; client kill id 1; wait 0 0; acl list"),
        format!("n; {}", ["client|kill", "wait", "acl|list"].map(no_command).join("; "))
    );
    assert_eq!(
        ann.ask("replconf rdb-only 1; sync; slowlog get"),
        ["replconf", "sync", "slowlog|get"].map(no_command).join("; ")
    );
    assert!(ann.ask("publish news m; publish other m").starts_with(":0; -NOPERM"));
    assert_eq!(
        ann.ask("watch c; sort a:2 by w*"),
        format!(
            "{NO_KEY}; {}",
            "-ERR BY option of SORT denied due to insufficient ACL permissions."
        )
    );
    assert_eq!(ann.ask("reset; acl whoami"), "+RESET; default");
    assert_eq!(admin.ask("acl users; acl dryrun ann get a:1"), "*[ann default]; +OK");
    assert!(
        admin
            .ask("acl list")
            // Newer servers also list these defaults.
            .replace(" sanitize-payload", "")
            .replace(" alldbs", "")
            .starts_with(&format!("*[user ann on #{SECRET} ~a:* resetchannels &news +@all"))
    );
    assert!(
        admin
            .ask("acl list")
            .ends_with("(%R~b:* resetchannels -@all +get) user default on nopass ~* &* +@all]")
    );
    let log = admin.ask("acl log 1");
    assert!(
        log.starts_with("*[*[count :1 reason key context toplevel object c username ann"),
        "{log}"
    );
    assert!(admin.ask("acl log").contains("reason auth context toplevel object AUTH username bob"));
    let passwords =
        [admin.ask("acl genpass"), admin.ask("acl genpass"), admin.ask("acl genpass 5")];
    assert_ne!(passwords[0], passwords[1]);
    assert_eq!(passwords.map(|password| password.len()), [64, 64, 2]);
    let long = format!("ann {}", "> ".repeat(200_000));
    assert!(try_user(&mut admin, &long).contains("is limited to 1048576 bytes"));
    let value = "v".repeat(3 << 20);
    assert_eq!(ann.ask(&format!("watch k; reset; set k {value}")), "+OK; +RESET; +OK");
    for rule in [
        "%~",
        "%",
        "(%~)",
        "(+get %)",
        "(\"%~\")",
        "+select|0_+del",
        "+nothing",
        "(>secret)",
        "on_>my_secret",
    ] {
        let error = try_user(&mut admin, &format!("ann {rule}"));
        assert!(error.starts_with("-ERR") && !error.contains("secret"), "{error}");
    }
}

#[test]
fn transactions_and_scripts_are_checked_command_by_command() {
    testing::needs!("redis-server");
    let server = server();
    let (proxies, mut admin) = cluster(&server);
    set_user(&mut admin, "ann on nopass ~a:* +@all -del");
    let mut ann = login(&proxies[1], "ann any");
    let denied = format!("+OK; +QUEUED; {NO_KEY}; +QUEUED");
    assert_eq!(ann.ask("multi; incr a:n; incr b; incr a:n"), denied);
    assert_eq!(ann.ask("exec"), ABORTED);
    assert_eq!(ann.ask("multi; incr a:n; incr b; incr a:n; exec"), format!("{denied}; {ABORTED}"));
    assert_eq!(
        ann.ask("multi; incr b; discard; multi; incr a:n; exec"),
        format!("+OK; {NO_KEY}; +OK; +OK; +QUEUED; *[:1]")
    );
    assert_eq!(ann.ask("multi; incr a:n; get a:n"), "+OK; +QUEUED; +QUEUED");
    set_user(&mut admin, "ann -incr -multi");
    assert_eq!(ann.ask("exec"), format!("*[{} 1]", no_command("incr")));
    ann.until("multi; discard", &no_command("multi"));

    // The machine replaces `SPOP`, `SMEMBERS`, `PUBLISH` and `SORT` in scripts.
    admin.ask("sadd a:s m; sadd b m; rpush a:l 1");
    for call in ["'del','a:n'", "'get','b'", "'spop','b'", "'smembers','b'", "'publish','c','m'"] {
        let error = ann.ask(&format!("eval return~redis.call({call}) 0"));
        assert!(error.starts_with("-ERR The user executing the script can't"), "{call}: {error}");
    }
    assert!(admin.ask("acl log 1").contains("reason channel context lua object c"));
    assert!(
        ann.ask("eval return~redis.call('sort','a:l','get','*') 0").starts_with("-ERR GET option")
    );
    assert_eq!(ann.ask("eval return~redis.call('spop','a:s') 0"), "m");
    assert_eq!(
        ann.ask("eval return~{redis.acl_check_cmd('get','b'),redis.acl_check_cmd('get','a:n')} 0"),
        "*[nil :1]"
    );
    admin.ask(
        "function load #!lua~name=l\nredis.register_function{function_name='f',flags={'no-writes'},\
        callback=function(_,a)~return~redis.call('scard',a[1])~end}",
    );
    assert!(ann.ask("fcall_ro f 0 a:s; fcall_ro f 0 b").starts_with(":0; -ERR The user executing"));
    assert_eq!(admin.ask("fcall f 0 b"), ":1");
}

#[test]
fn a_change_reaches_idle_blocked_and_subscribed_clients_of_another_proxy() {
    testing::needs!("redis-server");
    let server = server();
    let (proxies, mut admin) = cluster(&server);
    set_user(&mut admin, "ann on nopass ~* &a &b &p* +@all");
    let [mut idle, mut blocked, mut kept, mut channel, mut pattern] =
        [(); 5].map(|()| login(&proxies[1], "ann any"));
    kept.ask("subscribe a");
    channel.ask("subscribe b");
    pattern.ask("psubscribe p*");
    // Enough obsolete entries to make the machine drop them.
    for _ in 0..80 {
        let mut passing = login(&proxies[0], "ann any");
        passing.ask("subscribe a; unsubscribe");
    }
    blocked.send("blpop q 0");
    admin.until("info clients", "blocked_clients:1");
    set_user(&mut admin, "ann resetchannels &a resetkeys ~r");
    assert_eq!(admin.ask("publish b m; publish a m; rpush q x; llen q"), ":0; :1; :1; :1");
    assert_eq!([channel.reply(), pattern.reply()], ["closed"; 2]);
    assert_eq!([kept.reply(), blocked.reply()], ["*[message a m]", NO_KEY]);
    blocked.send("blpop r 0");
    admin.until("info clients", "blocked_clients:1");
    assert_eq!(admin.ask("acl deluser ann; rpush r x; llen r"), ":1; :1; :1");
    assert_eq!([idle.reply(), blocked.reply(), kept.reply()], ["closed"; 3]);
}

#[test]
fn the_default_user_has_a_password_and_a_password_file_only_adds_a_check() {
    testing::needs!("redis-server");
    let server = server();
    let open = Running::before(&server);
    let guarded =
        Running::with(&server, Settings { password: Some(b"file".into()), ..Settings::default() });
    let mut admin = open.client();
    assert!(admin.ask("auth any").starts_with("-ERR AUTH <password> called without any password"));
    set_user(&mut admin, "ann on >secret +acl");
    let mut client = guarded.client();
    assert_eq!(
        client.ask("ping; auth other; auth ann file"),
        format!("{NO_LOGIN}; {WRONG}; {WRONG}")
    );
    assert_eq!(
        client.ask("auth ann secret; acl whoami; auth file; acl whoami"),
        "+OK; ann; +OK; default"
    );
    assert_eq!(admin.ask("config set slowlog-log-slower-than 0"), "+OK");
    assert!(admin.ask("config set requirepass secret nothing 1").starts_with("-ERR"));
    assert_eq!(open.client().ask("ping"), "+PONG");
    assert_eq!(admin.ask("config set requirepass secret; ping"), "+OK; +PONG");
    assert_eq!(
        open.client().ask("ping; auth file; auth secret; ping; reset; ping"),
        format!("{NO_LOGIN}; {WRONG}; +OK; +PONG; +RESET; {NO_LOGIN}")
    );
    set_user(&mut admin, "ann >secret");
    let slow = admin.ask("slowlog get");
    assert!(slow.contains("setuser") && slow.contains("requirepass"), "{slow}");
    assert!(!slow.contains("secret") && !slow.contains(SECRET), "{slow}");
    guarded.client().until("auth file", WRONG);
    assert_eq!(guarded.client().ask("ping; auth secret"), format!("{NO_LOGIN}; +OK"));
    // A pipeline may exceed the limits for unauthenticated clients while its `AUTH` is in flight.
    let value = "v".repeat(3 << 20);
    assert_eq!(open.client().ask(&format!("auth secret; set k {value}")), "+OK; +OK");
    // Replies that are postponed keep their user.
    set_user(&mut admin, "ann ~k +get");
    let replies = login(&open, "ann secret").ask("get k; get k; get other; acl whoami");
    assert!(replies == format!("{value}; {value}; {NO_KEY}; ann"));
    set_user(&mut admin, "default off -@all");
    assert_eq!(admin.ask("ping"), no_command("ping"));
    assert_eq!(login(&open, "ann secret").ask("acl whoami"), "ann");
}

#[test]
fn an_acl_file_seeds_a_cluster_and_is_loaded_again_only_on_request() {
    testing::needs!("redis-server");
    let (server, file) = (server(), new_file());
    let start = |text: &str, replaces| {
        fs::write(&file, text).unwrap();
        let mut options = ProxyOptions::default();
        (options.users.acl_file, options.users.replace_users) =
            (Some(file.to_path_buf()), replaces);
        Running::try_with(&server, Settings::default(), &options)
    };
    let error = start("user default on\n\nuser bob +nothing", false).err().unwrap();
    assert!(
        error.contains("line 3 of the ACL file: Error in ACL SETUSER modifier '+nothing'"),
        "{error}"
    );
    let first =
        start("# Users\r\nuser ann on >secret +@all (+get ~k)\r\nuser default off\r\n", false)
            .unwrap();
    assert_eq!(first.client().ask("ping"), NO_LOGIN);
    let second =
        start("user ann on nopass +@all\nuser bob on nopass\nuser bob\nuser default", false)
            .unwrap();
    let mut ann = login(&second, "ann secret");
    assert!(ann.ask("acl load").contains("line 3 of the ACL file: Duplicate user 'bob'"));
    assert_eq!(ann.ask("acl save; acl setuser bob on nopass; get k"), "+OK; +OK; nil");
    assert!(fs::read_to_string(&file).unwrap().contains(SECRET));
    let mut bob = login(&first, "bob any");
    assert_eq!(bob.ask("acl load; acl save"), ["acl|load", "acl|save"].map(no_command).join("; "));
    assert_eq!(ann.ask("acl load; acl users; get k"), "+OK; *[ann default]; nil");
    assert_eq!(bob.reply(), "closed");
    assert!(start("user default on nopass\nuser bob +nothing", true).is_err());
    let no_default = "does not define the user default";
    assert!(start("# Users\n\n", true).err().unwrap().contains(no_default));
    let error = start("user ann on nopass +@all", true).err().unwrap();
    assert!(error.contains(no_default) && ann.ask("acl load").contains(no_default));
    assert_eq!(first.client().ask("ping"), NO_LOGIN);
    assert_eq!(ann.ask("acl setuser ann -@all"), "+OK");
    let advised_line = error.split('`').nth(1).unwrap();
    drop(start(advised_line, true).unwrap());
    drop(start(advised_line, true).unwrap());
    eventually(|| (first.client().ask("acl users") == "*[default]").then_some(()));
    fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    assert!(start(advised_line, true).err().unwrap().contains("chmod o-rw"));
}

/// Applies steps to all servers, which must give the same reply.
fn run(log: &mut Log, all: &mut [Redis], client: usize, steps: &[u8]) -> String {
    let entry = log.entry(client, steps, false);
    let replies: Vec<Vec<u8>> = all.iter_mut().map(|redis| apply(redis, &entry, false)).collect();
    assert!(replies.iter().all(|reply| *reply == replies[0]), "{}", steps.escape_ascii());
    log.read(client, &replies[0])
}

fn as_user(user: &str, commands: &str) -> Vec<u8> {
    [b"!", &encoded(&format!("as {user}"))[..], &encoded(commands)].concat()
}

#[test]
fn a_restored_node_has_the_same_users_rules_and_digest() {
    testing::needs!("redis-server");
    const RULES: &str = "+@all -@all +@read -@write +@admin -@dangerous +client -client +client|id -client|kill -client|list \
        +config|get -config|set +xinfo -xinfo|stream +select|0 +get -get ~a* %R~b %W~c allkeys resetkeys &c allchannels \
        resetchannels on off nopass reset (+get_~s) (+@all_%R~*_&d) clearselectors";
    let (mut log, mut all) = Log::upgraded::<2>();
    let admin = |command: &str| [&as_user("default 0", "ping")[..], &literal(command)].concat();
    run(&mut log, &mut all, 0, &admin(&format!("acl setuser ann on #{SECRET} ~a &c +@all")));
    assert!(run(&mut log, &mut all, 0, &admin("acl setuser ann >secret")).contains("must hash"));
    let read = log.entry(1, &as_user("ann 1", "get b"), true);
    assert_eq!(log.read(1, &apply(&mut all[0], &read, true)), "AsWrite");
    assert!(run(&mut log, &mut all, 1, &as_user("ann 1", "get b")).starts_with(NO_KEY));
    run(&mut log, &mut all, 1, &as_user("ann 1", "subscribe c"));
    run(
        &mut log,
        &mut all,
        0,
        &admin("config set acl-pubsub-default allchannels acllog-max-len 7"),
    );
    let rules: Vec<&str> = RULES.split(' ').collect();
    for mut draw in Draw::seeds() {
        for round in 0..40 {
            // Reads advance the rehashing of one server's command tables.
            log.say(&mut all[0], 0, "client help; config help; xinfo help", true);
            let drawn = [(); 4].map(|()| rules[draw.below(rules.len())]).join(" ");
            run(&mut log, &mut all, 0, &admin(&format!("acl setuser u{} {drawn}", draw.below(3))));
            if round == 20 {
                let mut snapshot = all[0].snapshot();
                all[1].restore(&mut *snapshot).unwrap();
            }
            assert!(run(&mut log, &mut all, 0, &admin("acl list")).contains("user ann on"));
        }
    }
    run(&mut log, &mut all, 0, &admin(&format!("config set requirepass-sha256 {SECRET}")));
    assert_eq!(state_hash(&all[0]), state_hash(&all[1]));
    let mut snapshot = all[0].snapshot();
    all[1].restore(&mut *snapshot).unwrap();
    assert_eq!(state_hash(&all[0]), state_hash(&all[1]));
    assert!(run(&mut log, &mut all, 0, &admin("acl log")).contains("object b username ann"));
    assert!(run(&mut log, &mut all, 0, &admin("config get acllog-max-len")).contains("len 7"));
    // A proxy that names no user and has not registered is an older one.
    assert!(run(&mut log, &mut all, 0, &encoded("get a")).contains("upgrade the proxy"));
    let before = state_hash(&all[0]);
    run(&mut log, &mut all, 0, &admin("acl setuser ann resetchannels"));
    assert_ne!(state_hash(&all[0]), before);
    assert!(run(&mut log, &mut all, 0, &admin("publish c m")).starts_with("+PONG; :0"));
}

#[test]
fn acl_log_does_not_depend_on_what_may_differ_between_nodes() {
    testing::needs!("redis-server");
    let (mut log, mut all) = Log::upgraded::<1>();
    run(&mut log, &mut all, 0, &literal("acl setuser ann on ~a +@all"));
    run(&mut log, &mut all, 0, &encoded("setrange a 700000 v"));
    // A read-only script could name a random key.
    let script = "eval #!lua~flags=no-writes\nreturn~redis.call('get','b') 0";
    assert!(run(&mut log, &mut all, 0, &as_user("ann 1", script)).contains("can't access"));
    assert_eq!(run(&mut log, &mut all, 0, &encoded("acl log")), "*[]");
    // Nodes need not agree on where a long reply ends, so only permitted reads may be postponed.
    assert!(run(&mut log, &mut all, 0, &as_user("ann 1", "get a; get a")).ends_with("bytes left"));
    assert!(run(&mut log, &mut all, 0, &as_user("ann 1", "get a; get b")).ends_with(NO_KEY));
}
