//! What all proxies show alike: Sentinel discovery, clients, counters, the slow log and the date.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use hovercraft_client::{Kind, Options};
use hovercraft_redis::Settings;
use r2p2::service::{Service, state_hash};
use redis_machine::resp;
use redis_machine::statistics::{Record, split_trailer};
use redis_machine::wire::{Ask, Head, Said};
use redis_service::Redis;

use crate::connecting::{Proxy, Setup, TLS, connect};
use crate::replicas::{Log, apply};
use crate::support::{Client, Running, encoded, eventually, server};

type Plain = Client<TcpStream>;

const PORTS: &str = "--listen 127.0.0.1:0 --sentinel-listen 127.0.0.1:0";

fn client(address: &str) -> Plain {
    Client(connect(address), Vec::new())
}

/// A proxy with its address for commands and its Sentinel address.
fn start(setup: &Setup, options: &str) -> (Proxy, String, String) {
    let proxy = setup.start("", options);
    let master = proxy.next_address();
    let sentinel = proxy.next_address().trim_end_matches(" (Sentinel)").to_owned();
    (proxy, master, sentinel)
}

/// The master according to the first Sentinel that is up.
fn discover(sentinels: &[&str]) -> String {
    let up = sentinels.iter().find(|address| TcpStream::connect(address).is_ok()).unwrap();
    let reply = client(up).ask("sentinel get-master-addr-by-name mymaster");
    reply.trim_matches(['*', '[', ']']).replace(' ', ":")
}

fn field(info: &str, name: &str) -> String {
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("no {name} in {info}")).to_owned()
}

fn number(info: &str, name: &str) -> f64 {
    field(info, name).parse().unwrap()
}

/// The test server has no event stream, so a proxy sees messages at once only while it has a subscriber.
fn subscriber(proxy: &Running) -> Plain {
    let mut client = proxy.client();
    client.ask("client setname subscriber; subscribe a; psubscribe b; psubscribe c");
    client
}

#[test]
fn v2_a_sentinel_client_survives_the_death_of_its_proxy() {
    testing::needs!("redis-server");
    let setup = Setup::new();
    let options = format!("{PORTS} --sentinel-names-itself");
    let (first, first_master, seed) = start(&setup, &options);
    let (_second, second_master, second_sentinel) = start(&setup, &options);
    let second_port = second_sentinel.rsplit(':').next().unwrap();
    client(&seed)
        .until("sentinel sentinels mymaster", &format!("ip 127.0.0.1 port {second_port} "));
    let mut listener = client(&second_sentinel);
    listener.until("sentinel master mymaster", "num-other-sentinels 1 ");
    listener.ask("subscribe +switch-master; psubscribe [-+]sdown");
    let sentinels = [seed.as_str(), &second_sentinel];
    assert_eq!(discover(&sentinels), first_master);
    let mut before = client(&first_master);
    assert_eq!(before.ask("client setname lost; incr n; role"), "+OK; :1; *[master :0 *[]]");

    drop(first);
    assert_eq!([before.reply(), discover(&sentinels)], ["closed", &second_master]);
    let mut after = client(&second_master);
    let list = after.ask("incr n; client list");
    assert!(list.starts_with(":2; id=") && list.lines().count() == 1, "{list}");
    assert!(listener.reply().starts_with("*[pmessage [-+]sdown +sdown sentinel "));
    let switch = format!("*[message +switch-master mymaster {first_master} {second_master}]");
    assert_eq!(listener.reply(), switch.replace(':', " "));
    assert!(
        client(&second_sentinel).ask("sentinel sentinels mymaster").contains("s_down,sentinel")
    );
}

#[test]
fn v2_the_proxies_name_one_master_and_switch_only_when_it_is_lost() {
    testing::needs!("redis-server");
    let setup = Setup::new();
    let (first, master, first_sentinel) = start(&setup, PORTS);
    // This needs a job of the proxy itself, which follows the heartbeat with its epoch.
    client(&master).ask("client list");
    let (_second, successor, sentinel) = start(&setup, PORTS);
    let (third, _, third_sentinel) = start(&setup, PORTS);
    for address in [&first_sentinel, &sentinel, &third_sentinel] {
        client(address).until("sentinel master mymaster", "num-other-sentinels 2 ");
        assert_eq!(discover(&[address]), master);
    }
    let mut listener = client(&sentinel);
    listener.ask("psubscribe *");
    for proxy in [third, first] {
        assert_eq!(discover(&[&sentinel]), master);
        drop(proxy);
        assert!(listener.reply().starts_with("*[pmessage * +sdown sentinel "));
    }
    let switch = format!("*[pmessage * +switch-master mymaster {master} {successor}]");
    assert_eq!([listener.reply(), discover(&[&sentinel])], [switch.replace(':', " "), successor]);
    let told = client(&sentinel).ask("sentinel master mymaster; sentinel ckquorum mymaster");
    assert!(told.contains("num-other-sentinels 2 ") && told.contains("+OK 1 usable"), "{told}");
}

#[test]
fn v1_a_proxy_that_is_cut_off_names_no_master() {
    testing::needs!("redis-server");
    let setup = Setup::new();
    let (_proxy, master, sentinel) = start(&setup, PORTS);
    let mut listener = client(&sentinel);
    listener.ask("subscribe +switch-master");
    setup.server.faults().silent.store(true, Relaxed);
    assert_eq!(listener.reply(), "closed");
    for command in ["hello 3", "sentinel masters", "sentinel get-master-addr-by-name mymaster"] {
        assert_eq!(client(&sentinel).ask(command), "closed");
    }
    let told = client(&sentinel).ask("sentinel ckquorum mymaster; info sentinel");
    assert!(told.starts_with("-NOQUORUM") && told.contains("status=sdown"), "{told}");
    setup.server.faults().silent.store(false, Relaxed);
    eventually(|| (discover(&[&sentinel]) == master).then_some(()));
}

#[test]
fn the_sentinel_port_has_its_own_password_commands_and_addresses() {
    testing::needs!("redis-server");
    let setup = Setup::new();
    setup.run("umask 77; echo one > data; echo two > sentinel");
    let (_proxy, master, sentinel) = start(
        &setup,
        "--listen 0.0.0.0:0 --password-file data --sentinel-listen 0.0.0.0:0 --sentinel-name main \
         --sentinel-password-file sentinel",
    );
    let mut asker = client(&sentinel.replace("0.0.0.0", "127.0.0.2"));
    let address = master.replace("0.0.0.0:", "127.0.0.2 ");
    for (command, reply) in [
        ("sentinel masters", "-NOAUTH"),
        ("auth one", "-WRONGPASS"),
        ("hello 3 auth default two setname me", "proto :3 id"),
        ("hello", "mode sentinel modules"),
        ("hello three", "-ERR Protocol version is not an integer"),
        ("hello 3 setname", "-ERR Syntax error in HELLO option 'setname'"),
        ("sentinel get-master-addr-by-name main", &format!("*[{address}]")),
        ("sentinel get-master-addr-by-name mymaster", "nil"),
        ("sentinel master mymaster", "--sentinel-name is main"),
        ("sentinel masters", "*[%[name main ip 127.0.0.2 port "),
        ("sentinel replicas main; sentinel slaves main", "*[]; *[]"),
        ("sentinel ckquorum main", "+OK 1 usable"),
        ("sentinel master", "-ERR wrong number"),
        ("sentinel failover main", "-ERR unknown subcommand"),
        ("role; client getname", "*[sentinel *[main]]; me"),
        ("info server", "redis_mode:sentinel"),
        ("get k", "-ERR unknown command"),
        ("subscribe c; unsubscribe; punsubscribe", ">[unsubscribe c :0]; >[punsubscribe nil :0]"),
    ] {
        let got = asker.ask(command);
        assert!(got.contains(reply), "{command}: {got}");
    }
    assert_eq!(asker.ask("sentinel myid").len(), 40);
    let info = client(&master.replace("0.0.0.0", "127.0.0.1")).ask("auth one; info");
    // Valkey has another name for the field.
    let info = info.replace("server_mode:", "redis_mode:");
    assert_eq!(
        [field(&info, "redis_mode"), field(&info, "connected_clients")],
        ["standalone", "1"]
    );

    let mapped = "--sentinel-listen 127.0.0.1:0 --announce-host redis.example --announce-port 7";
    let (_secure, _, sentinel) =
        start(&setup, &format!("{TLS} --tls-ca-cert-file ca.crt {mapped}"));
    let mut asker = setup.client(&sentinel, "ca", Some("client"));
    assert_eq!(
        asker.ask("auth any; sentinel get-master-addr-by-name mymaster"),
        "+OK; *[redis.example 7]"
    );
    for (options, advice) in [
        ("--listen 127.0.0.1:0 --sentinel-listen 0.0.0.0:0", "give --announce-host"),
        (&format!("{PORTS} --announce-host host:1"), "--announce-port"),
        (&format!("{PORTS} --sentinel-name 'a b'"), "no spaces"),
    ] {
        let (_, message) = setup.refusal(options);
        assert!(message.contains(advice), "{message}");
    }
}

#[test]
fn clients_of_all_proxies_are_listed_unblocked_and_killed() {
    testing::needs!("redis-server");
    let server = server();
    let proxies = [(); 2].map(|()| Running::before(&server));
    let (mut admin, mut remote) = (proxies[0].client(), subscriber(&proxies[1]));
    // Their lines take several parts.
    let name = "w".repeat(4_000);
    let mut workers: Vec<Plain> = (0..100).map(|place| proxies[place % 2].client()).collect();
    workers.iter_mut().for_each(|worker| worker.send(&format!("client setname {name}; client id")));
    let ids: Vec<String> =
        workers.iter_mut().map(|it| [it.reply(), it.reply()][1][1..].to_owned()).collect();
    assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 100);
    let list = admin.ask("client list");
    assert_eq!((list.lines().count(), list.matches(&name).count()), (102, 100));
    let line = admin.ask("client list type pubsub");
    assert!(
        line.contains(" flags=P db=0 sub=1 psub=2 ssub=0 ") && line.lines().count() == 1,
        "{line}"
    );

    workers[1].send("blpop q 0");
    admin.until(&format!("client list id {}", ids[1]), " flags=b ");
    assert_eq!(admin.ask(&format!("client unblock {} error", ids[1])), ":1");
    assert!(workers[1].reply().starts_with("-UNBLOCKED"));
    let address = workers[3].0.local_addr().unwrap();
    let kills = format!("client kill id {}; client kill {address}; client kill {address}", ids[1]);
    assert_eq!(admin.ask(&kills), ":1; +OK; -ERR No such client");
    assert_eq!([workers[1].reply(), workers[3].reply()], ["closed"; 2]);
    admin.ask("acl setuser guest on nopass +ping");
    assert_eq!(workers[5].ask("auth guest any"), "+OK");
    assert_eq!([admin.ask("client kill user guest"), workers[5].reply()], [":1", "closed"]);
    assert_eq!(admin.ask("client kill type normal; ping"), ":97; +PONG");
    assert_eq!(admin.ask("client kill skipme no; ping"), ":2; closed");
    assert_eq!(remote.reply(), "closed");
}

#[test]
fn the_buffers_of_an_idle_client_shrink() {
    testing::needs!("redis-server");
    let server = server();
    let proxy = Running::before(&server);
    let (mut idle, mut admin) = (proxy.client(), proxy.client());
    let (id, value) = (idle.ask("client id"), "v".repeat(1 << 20));
    assert!(idle.ask(&format!("set k {value}; get k")) == format!("+OK; {value}"));
    eventually(|| {
        let line = admin.ask(&format!("client list id {}", &id[1..]));
        let bytes = line.split(' ').find_map(|field| field.strip_prefix("tot-mem=")).unwrap();
        (bytes.parse::<usize>().unwrap() < 140 << 10).then_some(())
    });
}

#[test]
fn a_proxy_that_is_cut_off_refuses_to_list_clients_and_recovers() {
    testing::needs!("redis-server");
    let server = server();
    let settings = Settings { timeout: Duration::from_secs(2), ..Settings::default() };
    let proxy = Running::with(&server, settings);
    let mut admin = proxy.client();
    server.faults().silent.store(true, Relaxed);
    let told = admin.ask("client list; client kill type pubsub; client list; client info");
    assert!(told.matches("-CLUSTERDOWN").count() == 3 && told.contains("; id="), "{told}");
    server.faults().silent.store(false, Relaxed);
    admin.until("client list; client list", "\n; id=");
}

#[test]
fn counters_count_the_commands_of_clients_and_outlast_a_proxy() {
    testing::needs!("redis-server");
    let server = server();
    let (first, second) = (Running::before(&server), Running::before(&server));
    let (mut one, mut other) = (first.client(), second.client());
    one.ask("set k v ex 100; get k; mget k a b; incr k; get; nothing; multi; watch k; ping; exec");
    one.ask("eval redis.call('get','k')~redis.call('exists','a','k') 0; set e v px 1");
    other.until("info stats", "expired_keys:1\r");
    let seen = one.ask("info everything");
    for (name, value) in
        [("keyspace_hits", 4.0), ("keyspace_misses", 3.0), ("total_error_replies", 4.0)]
    {
        assert_eq!(number(&seen, name), value, "{name}");
    }
    for (name, front, end) in [
        ("cmdstat_get", "calls=2,", "rejected_calls=1,failed_calls=0"),
        ("cmdstat_incr", "calls=1,", "rejected_calls=0,failed_calls=1"),
        ("cmdstat_eval", "calls=1,", ""),
        ("cmdstat_exec", "calls=1,", ""),
        ("cmdstat_ping", "calls=1,", ""),
        ("errorstat_ERR", "count=4", ""),
    ] {
        let value = field(&seen, name);
        assert!(value.starts_with(front) && value.ends_with(end), "{name}: {value}");
    }
    assert!(!seen.contains("hc.") && !seen.contains("cmdstat_script"), "{seen}");
    drop(first);
    let later = other.ask("info everything");
    for name in [
        "total_commands_processed",
        "total_net_input_bytes",
        "total_net_output_bytes",
        "used_cpu_user",
    ] {
        assert!(number(&later, name) >= number(&seen, name), "{name}");
    }
    assert_eq!(field(&later, "cmdstat_get"), field(&seen, "cmdstat_get"));
    assert_eq!(number(&later, "total_connections_received"), 2.0);
    assert!(number(&later, "used_cpu_user") + number(&later, "used_cpu_sys") > 0.0);
    other.ask("config set maxmemory 1; set k v; multi; set k v; exec; config set maxmemory 0");
    let full = other.ask("info everything");
    assert!(field(&full, "cmdstat_set").contains("rejected_calls=1,"), "{full}");
    assert_eq!(number(&full, "total_error_replies"), 6.0);
    let reset = other.ask("get k; config resetstat; info everything");
    assert_eq!(
        ["total_commands_processed", "keyspace_hits"].map(|it| number(&reset, it)),
        [1.0, 0.0]
    );
}

#[test]
fn the_slow_log_has_the_commands_of_all_proxies_without_secrets() {
    testing::needs!("redis-server");
    let server = server();
    let proxies = [(); 2].map(|()| Running::before(&server));
    let [mut one, mut other] = [0, 1].map(|place| proxies[place].client());
    // The reply to this read needs several fragments.
    one.ask("client setname slow; setrange k 2000000 v; config set slowlog-log-slower-than 0");
    one.ask("config set masterauth secret; get k");
    one.ask("config set slowlog-log-slower-than -1; slowlog len");
    let (log, address) = (other.ask("slowlog get 2"), one.0.local_addr().unwrap());
    let (newest, older) = log.split_once("] *[:").unwrap();
    assert!(newest.ends_with(&format!(" *[get k] {address} slow")), "{log}");
    assert!(older.contains(" *[config set masterauth (redacted)] "), "{log}");
    assert_eq!(other.ask("config set slowlog-max-len 1; slowlog len"), "+OK; :1");
    assert_eq!([other.ask("slowlog reset"), one.ask("slowlog get")], ["+OK", "*[]"]);
    assert!(
        one.ask("eval_ro return~redis.call('slowlog','get') 0").contains("not allowed in a script")
    );
}

#[test]
fn s1_measurements_reach_replicas_only_through_the_log_and_survive_a_snapshot() {
    testing::needs!("redis-server");
    let (mut log, [mut reader, mut other]) = Log::upgraded();
    let write = |log: &mut Log, all: [&mut Redis; 2], step: &[&[u8]], commands: &str| {
        let mut steps = b"!".to_vec();
        resp::put_strings(&mut steps, step);
        steps.extend(encoded(commands));
        let entry = log.entry(2, &steps, false);
        all.map(|redis| apply(redis, &entry, false))
    };
    let heartbeat: [&[u8]; 4] = [b"heartbeat", b"", b"", b""];
    write(&mut log, [&mut reader, &mut other], &heartbeat, "config set slowlog-log-slower-than 0");
    let read = apply(&mut reader, &log.entry(2, &encoded("get k; get k"), true), true);
    let (_, records) = split_trailer(&read);
    assert_eq!(Record::all(records).filter(|it| matches!(it, Record::Slow(_))).count(), 2);
    assert_eq!(state_hash(&reader), state_hash(&other));
    write(&mut log, [&mut reader, &mut other], &[b"report", records], "ping");
    assert_eq!(state_hash(&reader), state_hash(&other));
    other.restore(&mut *reader.snapshot()).unwrap();
    let commands = "slowlog get; info commandstats stats cpu";
    let shown = [&mut reader, &mut other].map(|redis| log.say(redis, 1, commands, true));
    assert!(shown[0] == shown[1] && shown[0].contains("cmdstat_get:calls=2,"), "{shown:?}");
    // A record that is cut short is ignored.
    for len in 0..records.len() {
        write(&mut log, [&mut reader, &mut other], &[b"report", &records[..len]], "ping");
    }
    assert_eq!(state_hash(&reader), state_hash(&other));
}

#[test]
fn a_date_that_a_wrong_clock_has_moved_is_reported_and_set_back() {
    testing::needs!("redis-server");
    let setup = Setup::new();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let wall_us = (now + Duration::from_secs(7_200)).as_micros().try_into().unwrap();
    let cluster = setup.server.cluster(&[]);
    let mut wrong = hovercraft_client::Client::connect(&cluster, &Options::default()).unwrap();
    for ask in [Ask::Hello, Ask::Goodbye] {
        let mut request = Vec::new();
        Head { door: 1, wall_us, reply_max: 1 << 16, ..Head::default() }.ask(ask, &mut request);
        request.push(0);
        assert_eq!(wrong.call(Kind::Write, &request).unwrap().body[0], Said::Done as u8);
    }
    let proxy = setup.start("", "--listen 127.0.0.1:0");
    let mut client = client(&proxy.next_address());
    let set = format!("set k v exat {}; get k", now.as_secs() + 3_600);
    assert_eq!(client.ask(&set), "+OK; nil");
    assert!(number(&client.ask("info server"), "hovercraft_clock_ahead_ms") > 7_100_000.0);
    let advice = proxy.logs("If the date is still ahead, send ");
    assert!(client.ask("config set hovercraft-clock 1").contains("only the value reset"));
    assert_eq!(client.ask(&advice), "+OK");
    assert_eq!(client.ask(&set), "+OK; v");
    assert!(number(&client.ask("info server"), "hovercraft_clock_ahead_ms").abs() < 30_000.0);
    proxy.logs("agrees with this machine's clock again");
}
