//! A proxy that outlives its cluster's users (D4).

use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::{fs, thread};

use hovercraft_client::test_server::TestServer;
use hovercraft_redis::Settings;
use hovercraft_redis::arguments::ProxyOptions;
use hovercraft_redis::listener::Listeners;
use r2p2::service::{Service, state_hash};
use redis_machine::wire::INTERNAL;
use redis_service::Redis;

use crate::replicas::{Log, apply};
use crate::support::{Client, Running, SharedRedis, encoded, eventually, metric, new_file};

const NO_LOGIN: &str = "-NOAUTH Authentication required.";
const DENIED: &str = "-DENIED the cluster has lost its access rules";

/// Several anonymous clients try to write until the reply starts with `expected`. None may succeed.
fn stays_closed(proxy: &Running, expected: &str) {
    let attempt = || {
        let reply = proxy.client().ask("set anonymous 1");
        assert!(reply.starts_with('-') || reply == "closed", "{reply}");
        reply.starts_with(expected).then_some(())
    };
    thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(|| eventually(attempt)))));
}

/// `CLIENT LIST` needs a job of the proxy itself, which follows its query about the change.
fn change(admin: &mut Client<TcpStream>, command: &str) {
    assert_eq!(admin.ask(command), "+OK");
    assert!(admin.ask("client list").contains("id="));
}

#[test]
fn the_acl_file_is_loaded_again_before_any_client_is_served() {
    testing::needs!("redis-server");
    let (redis, server) = SharedRedis::serve();
    redis.lock().upgrade();
    let file = new_file();
    let users = "user default off\nuser app on >secret ~* +@all\n";
    fs::write(&file, users).unwrap();
    let mut options = ProxyOptions::default();
    options.users.acl_file = Some(file.to_path_buf());
    let proxy = Running::try_with(&server, Settings::default(), &options).unwrap();
    let mut idle = proxy.client();
    assert_eq!(idle.ask("auth app secret; set k v"), "+OK; +OK");
    redis.restart();
    stays_closed(&proxy, NO_LOGIN);
    assert_eq!(idle.reply(), "closed");
    assert_eq!(proxy.client().ask("auth app secret; dbsize"), "+OK; :0");

    for damaged in [None, Some(""), Some("user default off\nuser app +nothing")] {
        damaged.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text)).unwrap();
        redis.restart();
        stays_closed(&proxy, DENIED);
        fs::write(&file, users).unwrap();
        fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
        stays_closed(&proxy, NO_LOGIN);
        assert_eq!(proxy.client().ask("auth app secret; dbsize"), "+OK; :0");
    }
}

#[test]
fn without_a_file_clients_are_refused_until_the_rules_are_back() {
    testing::needs!("redis-server");
    for (rule, error) in
        [("config set requirepass secret", NO_LOGIN), ("acl setuser default -set", "-NOPERM")]
    {
        let (redis, server) = SharedRedis::serve();
        redis.lock().upgrade();
        let proxy = Running::before(&server);
        change(&mut proxy.client(), rule);
        redis.restart();
        stays_closed(&proxy, DENIED);
        let temporary = Running::before(&server);
        assert_eq!(temporary.client().ask(&format!("dbsize; {rule}")), ":0; +OK");
        stays_closed(&proxy, error);
    }
}

#[test]
fn a_backup_from_before_the_password_does_not_open_the_proxy() {
    testing::needs!("redis-server");
    let (mut redis, server) = SharedRedis::serve();
    redis.lock().upgrade();
    let proxy = Running::before(&server);
    change(&mut proxy.client(), "acl setuser app on >secret");
    let mut backup = redis.snapshot();
    change(&mut proxy.client(), "config set requirepass secret");
    redis.restore(&mut *backup).unwrap();
    stays_closed(&proxy, DENIED);
}

#[test]
fn a_file_that_requires_a_login_outweighs_a_backup_with_an_open_default_user() {
    testing::needs!("redis-server");
    let (mut redis, server) = SharedRedis::serve();
    redis.lock().upgrade();
    change(&mut Running::before(&server).client(), "acl setuser old on >secret");
    let mut backup = redis.snapshot();
    let file = new_file();
    let start = |rules: &str, replaces| {
        fs::write(&file, format!("user app on >secret\nuser default {rules}\n")).unwrap();
        let mut options = ProxyOptions::default();
        (options.users.acl_file, options.users.replace_users) =
            (Some(file.to_path_buf()), replaces);
        Running::try_with(&server, Settings::default(), &options)
    };
    let running = start("off >secret ON nopass", false).unwrap();
    for rules in
        ["", "on", "on nopass OFF", "on nopass >a", "on nopass resetpass", "on nopass reset"]
    {
        assert!(start(rules, false).err().unwrap().contains("requires a login"), "{rules}");
    }
    assert_eq!(running.client().ask("acl users"), "*[default old]");
    // This proxy has never seen a cluster that requires a login, but its file now does.
    redis.restore(&mut *backup).unwrap();
    stays_closed(&running, DENIED);
    stays_closed(&start("off", true).unwrap(), NO_LOGIN);
    stays_closed(&running, NO_LOGIN);
}

#[test]
fn a_password_that_was_removed_is_not_expected_after_a_restart() {
    testing::needs!("redis-server");
    let (redis, server) = SharedRedis::serve();
    redis.lock().upgrade();
    let proxy = Running::before(&server);
    let mut admin = proxy.client();
    change(&mut admin, "config set requirepass secret");
    change(&mut admin, "acl setuser default nopass");
    assert_eq!(admin.ask("set k v"), "+OK");
    redis.restart();
    eventually(|| (proxy.client().ask("dbsize") == ":0").then_some(()));
}

#[test]
fn the_sentinel_port_does_not_name_a_proxy_that_refuses_clients() {
    testing::needs!("redis-server");
    let (redis, server) = SharedRedis::serve();
    redis.lock().upgrade();
    let mut listeners = Listeners::from(TcpListener::bind("127.0.0.1:0").unwrap());
    let address = listeners.add_sentinel("127.0.0.1:0", None).unwrap();
    let proxy =
        Running::on(listeners, &server, Settings::default(), &ProxyOptions::default()).unwrap();
    let mut sentinel = Client(TcpStream::connect(address).unwrap(), Vec::new());
    change(&mut proxy.client(), "config set requirepass secret");
    redis.restart();
    stays_closed(&proxy, DENIED);
    sentinel.until("info", "status=sdown");
    let refusing = || metric(&redis.lock(), "redis_refusing_proxies");
    eventually(|| (refusing() == 1).then_some(()));
    assert_eq!(Running::before(&server).client().ask("config set requirepass secret"), "+OK");
    sentinel.until("info", "status=ok");
    eventually(|| (refusing() == 0).then_some(()));
}

/// Starts a proxy whose ACL file gives the user `default` these rules.
fn with_file(server: &TestServer, rules: &str, replaces: bool) -> Running {
    let file = new_file();
    fs::write(&file, format!("user default ~* +@all {rules}\n")).unwrap();
    let mut options = ProxyOptions::default();
    (options.users.acl_file, options.users.replace_users) = (Some(file.to_path_buf()), replaces);
    let proxy = Running::try_with(server, Settings::default(), &options);
    proxy.unwrap()
}

#[test]
fn u4_a_proxy_that_starts_after_the_loss_refuses_clients_too() {
    testing::needs!("redis-server");
    for (rules, error, replaces) in
        [("on >secret", NO_LOGIN, false), ("on nopass -set", "-NOPERM", true)]
    {
        let (redis, server) = SharedRedis::serve();
        redis.lock().upgrade_to(2);
        let witness = Running::before(&server);
        change(&mut witness.client(), &format!("acl setuser default {rules}"));
        redis.restart_with(2);
        stays_closed(&witness, DENIED);
        drop(witness);
        let late = Running::before(&server);
        stays_closed(&late, DENIED);
        // It has learned what is missing, and tells the next empty cluster.
        redis.restart_with(2);
        eventually(|| (metric(&redis.lock(), "redis_refusing_proxies") == 1).then_some(()));
        let later = Running::before(&server);
        stays_closed(&later, DENIED);
        stays_closed(&with_file(&server, rules, replaces), error);
        for proxy in [&late, &later] {
            stays_closed(proxy, error);
        }
    }
}

#[test]
fn u4_only_replace_users_accepts_an_unprotected_default_user() {
    testing::needs!("redis-server");
    let (redis, server) = SharedRedis::serve();
    redis.lock().upgrade_to(2);
    let witness = Running::before(&server);
    change(&mut witness.client(), "config set requirepass secret");
    redis.restart_with(2);
    stays_closed(&witness, DENIED);
    drop(witness);
    stays_closed(&with_file(&server, "on nopass", false), DENIED);
    drop(with_file(&server, "on nopass", true));
    assert_eq!(Running::before(&server).client().ask("set k v"), "+OK");
}

#[test]
fn u4_the_nodes_deny_the_clients_of_an_uninformed_proxy_also_after_a_snapshot() {
    testing::needs!("redis-server");
    let (mut log, [mut redis, mut restored]) = Log::upgraded();
    let step = [&[INTERNAL][..], &encoded("users-expect 2")].concat();
    let expect = |log: &mut Log, redis: &mut Redis| {
        let entry = log.entry(2, &step, false);
        log.read(2, &apply(redis, &entry, false))
    };
    assert_eq!(expect(&mut log, &mut redis), "-ERR unknown internal command");
    assert_eq!(log.write(&mut redis, 1, "set k v"), "+OK");
    redis.upgrade_to(2);
    assert!(expect(&mut log, &mut redis).starts_with(":2"));
    restored.restore(&mut *redis.snapshot()).unwrap();
    assert_eq!(state_hash(&restored), state_hash(&redis));
    for (command, is_read) in [("get k", true), ("acl setuser default >mine", false)] {
        let reply = log.say(&mut restored, 1, command, is_read);
        assert!(reply.starts_with(DENIED), "{reply}");
    }
}
