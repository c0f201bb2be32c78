//! redis-py, ioredis and node-redis against three nodes, with TLS, client certificates and a user name. Meanwhile the test
//! kills the leader, replaces the certificate, and kills each of two proxies that answer as Sentinels.
//!
//! Each client in `deploy/tests/redis-clients` repeats a round with these checks:
//! - INCR through a proxy that stays up returns exactly the next number, without an error.
//! - A subscriber gets each number once and in order.
//! - A write through the Sentinels succeeds, after retries if its proxy has died.
//! - The client-side cache answers repeated reads, and that write invalidates it. ioredis has no such cache.

use std::fs::{self, File};

use super::*;

const CLIENTS: [&str; 3] = ["redis-py", "ioredis", "node-redis"];
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

fn openssl(cluster: &TestCluster, line: &str) {
    run(&mut cluster.command("openssl", line)).succeeds();
}

fn issue(cluster: &TestCluster, name: &str) {
    let extensions = "subjectAltName=IP:127.0.0.1\nauthorityKeyIdentifier=keyid\n";
    fs::write(cluster.path("extensions"), extensions).unwrap();
    openssl(cluster, &format!("req {NEW_KEY} -subj /CN={name} -keyout {name}.key -out request"));
    let authority = "-CA ca.crt -CAkey ca.key -CAcreateserial -extfile extensions";
    openssl(cluster, &format!("x509 -req -in request {authority} -out {name}.crt"));
}

/// Proxy 0 stays up. The others are also Sentinels, on the ports that follow those of the proxies.
fn start_proxy(cluster: &TestCluster, ports: [u16; 5], number: usize) -> Process {
    let tls = "--tls-cert-file proxy.crt --tls-key-file proxy.key --tls-ca-cert-file ca.crt";
    let mut line = format!("--timeout 1min {tls} --tls-listen 127.0.0.1:{}", ports[number]);
    if number > 0 {
        line += &format!(" --sentinel-listen 127.0.0.1:{}", ports[number + 2]);
    }
    let name = format!("proxy-{number}");
    fs::write(cluster.path(format!("{name}.log")), "").unwrap();
    let proxy = cluster.spawn(&name, &mut cluster.command(program("hovercraft-redis"), &line));
    cluster.wait_for_log(name, "listening at");
    proxy
}

fn start_client(cluster: &TestCluster, ports: [u16; 5], name: &str) -> Process {
    let tools = PathBuf::from(argument("TOOLS"));
    let mut command = match name {
        "redis-py" => cluster.command(tools.join("python/bin/python"), ""),
        _ => cluster.command("node", ""),
    };
    let script = if name == "redis-py" { "client.py" } else { "clients.js" };
    command
        .args([&format!("{}/../tests/redis-clients/{script}", env!("CARGO_MANIFEST_DIR")), name]);
    command.env("NODE_PATH", tools.join("node_modules")).env("DIRECT_PORT", ports[0].to_string());
    command.env("SENTINEL_PORTS", format!("{} {}", ports[3], ports[4]));
    let file = |kind| File::create(cluster.path(format!("{name}.{kind}"))).unwrap();
    Process::spawn(command.stdout(file("rounds")).stderr(file("log")))
}

#[test]
#[ignore = "deploy/tests/redis-clients.sh runs it"]
fn survive_each_fault() {
    let cluster = &nodes().service("redis").start();
    let authority = "-subj /CN=ca -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt";
    openssl(cluster, &format!("req -x509 {NEW_KEY} {authority}"));
    issue(cluster, "proxy");
    issue(cluster, "client");
    // A restarted proxy needs its old ports, so they are chosen here.
    let ports = [(); 5].map(|()| testing::reserve_port());
    let mut proxies = [0, 1, 2].map(|number| start_proxy(cluster, ports, number));
    let cli = |line: &str| {
        let tls = "--tls --cacert ca.crt --cert client.crt --key client.key";
        run(&mut cluster.command("redis-cli", &format!("-p {} {tls} {line}", ports[0]))).stdout
    };
    let user = "acl setuser app on >secret ~app:* &app:* +@all -@dangerous +info +role";
    wait_until("the user", || cli(user) == "OK\n");
    assert_eq!(cli("acl setuser default off"), "OK\n");

    let mut clients = CLIENTS.map(|name| start_client(cluster, ports, name));
    let rounds = |name: &str| {
        fs::read_to_string(cluster.path(format!("{name}.rounds"))).unwrap().lines().count()
    };
    let mut continue_after = |what: &str| {
        let goals = CLIENTS.map(|name| (name, rounds(name) + 50));
        for (client, (name, goal)) in clients.iter_mut().zip(goals) {
            wait_until(&format!("{name} after {what}"), || {
                assert!(!client.has_exited(), "{name} has failed after {what}");
                rounds(name) >= goal
            });
        }
    };
    continue_after("the start");
    let leader = cluster.leader();
    cluster.kill(leader);
    continue_after("the leader's death");
    cluster.start(leader);

    issue(cluster, "proxy");
    for (number, proxy) in proxies.iter().enumerate() {
        proxy.signal(Signal::HUP);
        cluster.wait_for_log(format!("proxy-{number}"), "reloaded the TLS certificates");
    }
    // Each client uses one of the two, so each one loses its proxy at least once.
    for number in [1, 2] {
        proxies[number].signal(Signal::KILL);
        assert_eq!(proxies[number].exit_code(), None);
        continue_after(&format!("the death of proxy {number}"));
        proxies[number] = start_proxy(cluster, ports, number);
        continue_after(&format!("the restart of proxy {number}"));
    }

    fs::write(cluster.path("stop"), "").unwrap();
    for (client, name) in clients.iter_mut().zip(CLIENTS) {
        assert_eq!(client.exit_code(), Some(0), "{name}");
        let count =
            cli(&format!("--user app --pass secret --no-auth-warning get app:{name}:count"));
        assert_eq!(count, format!("{}\n", rounds(name)), "the counter of {name}");
        println!("{name}: {} rounds", rounds(name));
    }
    cluster.ctl("compare").succeeds();
}
