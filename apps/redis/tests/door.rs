//! What clients see of a door.

use std::io::Write;
use std::net::Shutdown;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use hovercraft_redis::Settings;

use crate::support::{Running, eventually, server};

#[test]
fn queues_and_streams_wake_clients_of_another_door() {
    testing::needs!("redis-server");
    let server = server();
    let doors = [(); 2].map(|()| Running::before(&server));
    let [mut one, mut other] = [0, 1].map(|door| doors[door].client());
    for (waits, gives, gets) in [
        ("blpop a q 0", "rpush q x", "*[q x]"),
        ("blmove q r left left 0", "eval redis.call('rpush','q','y') 0", "y"),
        ("bzmpop 0 2 a z max", "zadd z 1 m 2 n", "*[z *[*[n 2]]]"),
        (
            "xread block 0 streams s $",
            "xadd s 1 f v; xgroup create s g $",
            "*[*[s *[*[1-0 *[f v]]]]]",
        ),
        ("xreadgroup group g c block 0 streams s >", "xadd s 2 f w", "*[*[s *[*[2-0 *[f w]]]]]"),
    ] {
        one.send(&format!("{waits}; ping"));
        other.until("info clients", "blocked_clients:1");
        other.ask(gives);
        assert_eq!([one.reply(), one.reply()], [gets, "+PONG"]);
    }
    assert_eq!(one.ask("brpop q 0.02; multi; brpop q 0; exec"), "nil; +OK; +QUEUED; *[nil]");
    one.send("blpop q 0");
    other.until("info clients", "blocked_clients:1");
    drop(one);
    other.until("info clients", "blocked_clients:0");
    assert_eq!(other.ask("rpush q z; llen q"), ":1; :1");
}

#[test]
fn messages_come_in_order_between_subscribe_and_unsubscribe() {
    testing::needs!("redis-server");
    let server = server();
    let doors = [(); 2].map(|()| Running::before(&server));
    let [mut two, mut three, mut sender] = [0, 1, 1].map(|door| doors[door].client());
    assert!(
        two.ask("subscribe c; ping; get k")
            .starts_with("*[subscribe c :1]; *[pong ]; -ERR Can't execute 'get'")
    );
    assert!(three.ask("hello 3; psubscribe *; get k").ends_with(">[psubscribe * :1]; nil"));
    assert_eq!(
        sender.ask("publish c 1; eval return~redis.call('publish','c',2) 0; pubsub numsub c"),
        ":2; :2; *[c :1]"
    );
    two.send("unsubscribe; get k");
    assert_eq!(
        [(); 4].map(|()| two.reply()),
        ["*[message c 1]", "*[message c 2]", "*[unsubscribe c :0]", "nil"]
    );
    sender.ask("config set notify-keyspace-events Ex; set k v px 1");
    assert_eq!(
        [(); 3].map(|()| three.reply()),
        [">[pmessage * c 1]", ">[pmessage * c 2]", ">[pmessage * __keyevent@0__:expired k]"]
    );
    assert_eq!(three.ask("reset; publish c 3"), "+RESET; :0");
}

#[test]
fn a_long_message_is_fetched_by_a_door_that_is_never_idle() {
    testing::needs!("redis-server");
    let server = server();
    let door = Running::before(&server);
    let [mut listener, mut sender, mut busy] = [(); 3].map(|()| door.client());
    listener.ask("subscribe c");
    let message = "m".repeat(100_000);
    std::thread::scope(|scope| {
        let heard = scope.spawn(|| listener.reply());
        sender.send(&format!("publish c {message}"));
        while !heard.is_finished() {
            for client in [&mut busy, &mut sender] {
                client.send("incr n");
                client.reply();
            }
        }
        assert!(heard.join().unwrap() == format!("*[message c {message}]"));
    });
}

#[test]
fn d2_writes_are_executed_once_and_in_order_though_packets_and_sessions_are_lost() {
    testing::needs!("redis-server");
    let (server, mut settings) = (server(), Settings::default());
    settings.options.retry_after = Duration::from_millis(2);
    let door = Running::with(&server, settings);
    let mut clients = [(); 4].map(|()| door.client());
    server.faults().lose_request_every.store(5, Relaxed);
    server.faults().lose_answer_every.store(3, Relaxed);
    for round in 1..=30 {
        (0..)
            .zip(&mut clients)
            .for_each(|(key, client)| client.send(&format!("incr {key}; get {key}")));
        for client in &mut clients {
            assert_eq!([client.reply(), client.reply()], [format!(":{round}"), round.to_string()]);
            server.faults().forget_sessions.store(round % 10 == 0, Relaxed);
        }
    }
}

#[test]
fn a_proxy_without_a_time_limit_serves() {
    testing::needs!("redis-server");
    let server = server();
    let settings = Settings { timeout: Duration::MAX, poll: Duration::MAX, ..Settings::default() };
    let proxy = Running::with(&server, settings);
    assert_eq!(proxy.client().ask("set k v; get k; blpop q 0.05"), "+OK; v; nil");
}

#[test]
fn d3_a_cluster_that_is_down_is_named_and_the_door_goes_on_when_it_is_back() {
    testing::needs!("redis-server");
    let server = server();
    // The timeout also applies while the cluster is up, where it has to outlast stalls of the machine.
    let door =
        Running::with(&server, Settings { timeout: Duration::from_secs(2), ..Settings::default() });
    let [mut writer, mut watcher, mut idle, mut reader, mut blocked] =
        [(); 5].map(|()| door.client());
    blocked.send("blpop q 0; ping");
    idle.until("info clients", "blocked_clients:1");
    assert_eq!([watcher.ask("watch k"), idle.ask("select 1; set k v")], ["+OK", "+OK; +OK"]);
    server.faults().silent.store(true, Relaxed);
    // Each command gets one error, so that no library sends it again. The last ones wait in the proxy's input.
    let commands =
        "incr n; multi; incr n; incr n; exec; multi; discard; nothing; get n; client id; incr n";
    reader.send("get k");
    for told in writer.ask(commands).split("; -") {
        let told = told.trim_start_matches('-');
        assert!(
            told.starts_with("INDOUBT ") && told.ends_with("may not have been executed"),
            "{told}"
        );
    }
    assert_eq!(writer.reply(), "closed");
    assert!(reader.reply().starts_with("-CLUSTERDOWN ") && reader.reply() == "closed");
    assert!(blocked.reply().starts_with("-INDOUBT ") && blocked.reply().starts_with("-INDOUBT "));
    assert_eq!(blocked.reply(), "closed");
    assert!(watcher.reply().ends_with("watches are lost") && watcher.reply() == "closed");
    server.faults().silent.store(false, Relaxed);
    eventually(|| (door.client().ask("ping") == "+PONG").then_some(()));
    assert_eq!(idle.ask("get k"), "v");
}

#[test]
fn values_longer_than_a_request_or_a_reply_of_the_cluster_go_in_parts() {
    testing::needs!("redis-server");
    let server = server();
    let door = Running::before(&server);
    let (mut client, value) = (door.client(), "0123456789abc".repeat(100_000));
    assert!(
        client.ask(&format!("set k {value}; strlen k")) == "+OK; :1300000"
            && client.ask("get k") == value
    );
}

#[test]
fn typed_lines_slow_senders_and_wrong_bytes() {
    testing::needs!("redis-server");
    let server = server();
    let door = Running::before(&server);
    for (sent, replies) in [
        ("\r\nset 'a b' \"\\x41\\n\"\n*0\r\n*2\r\n$3\r\nGET\r\n$3\r\na b\r\n", &["+OK", "A\n"][..]),
        ("ping\r\necho \"a\r\n", &["+PONG", "-ERR Protocol error: unbalanced"]),
        (
            "*1\r\n$999999999\r\n",
            &["-ERR Protocol error: invalid bulk length: a command is limited to 134217728 bytes"],
        ),
        (
            "client reply skip\nincr n\nincr n\nclient reply off\nincr n\nclient reply on\nget n\n",
            &[":2", "+OK", "3"],
        ),
        ("*1\r\nx\r\n", &["-ERR Protocol error: expected '$', got 'x'"]),
        (
            "bgsave\nclient setname me\nclient getname\nquit\n",
            &["-ERR 'bgsave' is not supported", "+OK", "me", "+OK"],
        ),
    ] {
        let mut client = door.client();
        sent.bytes().for_each(|byte| client.0.write_all(&[byte]).unwrap());
        client.0.shutdown(Shutdown::Write).unwrap();
        for wanted in replies.iter().chain(&["closed"]) {
            let reply = client.reply();
            assert!(reply.starts_with(wanted), "{sent:?}: {reply}");
        }
    }
}

#[test]
fn a_client_that_sends_after_the_proxy_has_closed_it_gets_all_replies() {
    testing::needs!("redis-server");
    let server = server();
    let proxy = Running::before(&server);
    // More than the client's receive window, so a part of the reply waits in the proxy's socket.
    let (mut admin, value) = (proxy.client(), "v".repeat(300_000));
    assert_eq!(admin.ask(&format!("set k {value}")), "+OK");
    for (last, reply) in [("quit\r\n", "+OK"), ("*1\r\nx\r\n", "-ERR Protocol error")] {
        let mut client = proxy.client();
        assert_eq!(client.ask("client setname slow"), "+OK");
        client.0.write_all(format!("get k\r\n{last}").as_bytes()).unwrap();
        eventually(|| (!admin.ask("client list").contains("name=slow")).then_some(()));
        client.send("del k");
        assert!(client.reply() == value && client.reply().starts_with(reply));
        assert_eq!([client.reply(), admin.ask("exists k")], ["closed", ":1"]);
    }
}

#[test]
fn a_password_is_asked_for() {
    testing::needs!("redis-server");
    let server = server();
    let door =
        Running::with(&server, Settings { password: Some("secret".into()), ..Settings::default() });
    let said = door
        .client()
        .ask("get k; hello 3; auth secre; auth secretsecret; auth secret; get k; reset; multi");
    let codes: Vec<&str> = said.split("; ").filter_map(|reply| reply.split(' ').next()).collect();
    assert_eq!(
        codes,
        ["-NOAUTH", "-NOAUTH", "-WRONGPASS", "-WRONGPASS", "+OK", "nil", "+RESET", "-NOAUTH"]
    );
    let (mut stranger, pings) = (door.client(), "ping\r\n".repeat(100_000));
    assert!((0..100).any(|_| stranger.0.write_all(pings.as_bytes()).is_err()), "60 MB were taken");
    assert!(door.client().ask("hello 3 auth default secret; ping").ends_with("+PONG"));
}
