//! `hovercraft-ctl redis switch` on the cluster that `init` writes.
//!
//! The releases are copies of the installed server with another version number. Each write stores the version that
//! executes it, so the states differ if two versions ever execute the same entry.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use hovercraft_engine::admin_client::auth;
use hovercraft_testkit::processes::OBSERVER;

use crate::support::*;

const WRITE: &str = "eval \"redis.call('sadd', 'versions', redis.REDIS_VERSION) \
                     redis.call('hincrby', 'counts', redis.REDIS_VERSION, 1) \
                     return redis.call('incr', 'writes')\" 0";
const VERSION: &str = "eval \"return redis.REDIS_VERSION\" 0";

/// A busy machine makes the check slow.
const SWITCH: &str = "--timeout 20s redis switch --max-pause 1h";

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn send(&mut self, command: &str) {
        self.0.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
    }

    /// The values of the next reply, with spaces between them.
    fn reply(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.0.read_line(&mut line).unwrap(), 0, "the proxy has closed the connection");
        match line.trim_end().split_at(1) {
            ("$" | "*", "-1") => "nil".to_owned(),
            ("$", _) => {
                line.clear();
                self.0.read_line(&mut line).unwrap();
                line.trim_end().to_owned()
            }
            ("*", count) => {
                Vec::from_iter((0..count.parse().unwrap()).map(|_: u8| self.reply())).join(" ")
            }
            (_, text) => text.to_owned(),
        }
    }

    fn ask(&mut self, command: &str) -> String {
        self.send(command);
        self.reply()
    }
}

struct Site {
    _proxy: Process,
    cluster: TestCluster,
    /// The installed version, and another patch release.
    old: String,
    new: String,
}

/// Replaces a host's program as a package manager does.
fn put_program(cluster: &TestCluster, id: u8, bytes: &[u8]) {
    let [part, path] = ["part", "our-redis"].map(|name| cluster.path(format!("host{id}/{name}")));
    fs::create_dir_all(part.parent().unwrap()).unwrap();
    fs::write(&part, bytes).unwrap();
    fs::set_permissions(&part, fs::Permissions::from_mode(0o755)).unwrap();
    fs::rename(part, path).unwrap();
}

fn installed_server() -> Vec<u8> {
    fs::read(run(Command::new("sh").args(["-c", "command -v redis-server"])).stdout.trim()).unwrap()
}

/// The version with another digit at this position.
pub(crate) fn other(version: &str, at: usize) -> String {
    let digit = if version.as_bytes()[at] == b'9' { "8" } else { "9" };
    [&version[..at], digit, &version[at + 1..]].concat()
}

/// Replaces each occurrence of `from` by `to`, which has the same length.
pub(crate) fn replace_bytes(bytes: &mut [u8], from: &str, to: &str) {
    let places = bytes.windows(from.len()).enumerate().filter(|(_, it)| *it == from.as_bytes());
    for at in Vec::from_iter(places.map(|(at, _)| at)) {
        bytes[at..at + to.len()].copy_from_slice(to.as_bytes());
    }
}

impl Site {
    fn start(count: u8, durability: &str) -> Self {
        let cluster = nodes(count).create();
        let hosts =
            Vec::from_iter((1..=count).map(|id| cluster.data(id).ip().to_string())).join(" ");
        cluster.ctl(&format!("init {hosts} --service redis --directory new")).succeeds();
        run(cluster.command("sh", "-c").arg("mv new/* .")).succeeds();
        cluster.edit("redis: (", r#"redis: (program: "our-redis", "#);
        let fields = r#"idle: sleep,
            timing: (heartbeat: "100ms", election_min: "1500ms", election_max: "3s"), service:"#;
        cluster.edit("service:", fields);
        if durability == "memory" {
            cluster.edit("durability: disk,\n    data_dir: \"data/{id}\",", "durability: memory,");
        }
        for id in (1..=count).chain([OBSERVER]) {
            put_program(&cluster, id, &installed_server());
            let path = format!(
                "{}:{}",
                cluster.path(format!("host{id}")).display(),
                std::env::var("PATH").unwrap()
            );
            cluster.set_program(id, Program::from(NODE).env("PATH", &path));
        }
        cluster.start_all();
        all_vote(&cluster, "", &Vec::from_iter(1..=count));
        let said = run(Command::new("redis-server").arg("--version")).stdout;
        let old = said.split(' ').find_map(|word| word.strip_prefix("v=")).unwrap().to_owned();
        let line = format!("--listen {} --timeout 60s --no-password", Self::address(&cluster));
        let mut proxy = cluster.command(hovercraft_testkit::os::built("hovercraft-redis"), &line);
        let proxy = cluster.spawn("proxy", proxy.env("HOVERCRAFT_KEY", "app"));
        let site = Self { _proxy: proxy, cluster, new: other(&old, old.len() - 1), old };
        assert_eq!(site.connect().ask(WRITE), "1");
        site.assert_equal();
        site
    }

    fn address(cluster: &TestCluster) -> SocketAddr {
        (cluster.data(1).ip(), 6_379).into()
    }

    fn connect(&self) -> Connection {
        let socket =
            wait_for("the proxy", || TcpStream::connect(Self::address(&self.cluster)).ok());
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Connection(BufReader::new(socket))
    }

    /// Uses a new connection, which may fail. A restore ends the proxy's connections.
    fn eval(&self, script: &str) -> String {
        let host = Self::address(&self.cluster).ip();
        let mut command = self.cluster.command("redis-cli", &format!("-h {host} eval"));
        run(command.args([script, "0"])).stdout.trim().to_owned()
    }

    /// Installs the server with each occurrence of `from` replaced by `to`, which has the same length.
    fn install_with(&self, ids: &[u8], from: &str, to: &str) {
        let mut bytes = installed_server();
        replace_bytes(&mut bytes, from, to);
        ids.iter().for_each(|&id| put_program(&self.cluster, id, &bytes));
    }

    fn install(&self, ids: &[u8], version: &str) {
        self.install_with(ids, &self.old, version);
    }

    /// Installs a new release that starts, and fails to load any data.
    fn install_broken(&self, id: u8) {
        let script = format!(
            "#!/bin/sh\n[ $1 = --version ] && exec echo Redis server v={}\n\
             [ -e dump.rdb ] && echo Bad file format && exit 1\nexec redis-server \"$@\"\n",
            self.new
        );
        put_program(&self.cluster, id, script.as_bytes());
    }

    fn switch(&self, options: &str) -> Output {
        self.cluster.ctl(&format!("{SWITCH} {options}"))
    }

    /// Returns the index at which the members' states are equal.
    fn assert_equal(&self) -> f64 {
        let is_final = |it: &Output| it.is_success() || it.stderr.contains("differ");
        let compared = self.cluster.ctl_until("--timeout 20s compare --json", is_final);
        compared.succeeds().json()["index"].as_f64().unwrap()
    }

    /// Waits until a node that has just started is a voter with the same state as the others.
    fn await_node(&self, id: u8) {
        self.cluster.wait_until_ready(id);
        all_vote(&self.cluster, "", &ALL);
        self.assert_equal();
    }

    fn await_observer(&self) {
        let index = self.assert_equal();
        self.cluster.wait_for_metric(OBSERVER, "observer_applied_index", |it| it >= index);
    }
}

#[test]
fn s1_clients_and_their_state_survive_a_switch_under_load() {
    testing::needs!("redis-server");
    let site = Site::start(3, "disk");
    let Site { cluster, old, new, .. } = &site;
    cluster.start_with(OBSERVER, "--data-dir observed");
    let [mut client, mut writer, mut blocked, mut subscriber, mut watcher] =
        [(); 5].map(|()| site.connect());
    let script = client.ask("script load \"return 7\"");
    for command in
        ["set brief v ex 9999", "config set maxmemory 64mb", "acl setuser ann on >pw ~* +get"]
    {
        assert_eq!(client.ask(command), "OK");
    }
    assert_eq!(subscriber.ask("subscribe news"), "subscribe news 1");
    assert_eq!(watcher.ask("watch guarded"), "OK");
    assert_eq!(client.ask("set guarded 1"), "OK");
    blocked.send("blpop jobs 0");
    site.await_observer();

    let writes = AtomicU64::new(1);
    let write = || {
        assert_eq!(writer.ask(WRITE), (writes.load(Relaxed) + 1).to_string());
        writes.fetch_add(1, Relaxed);
        thread::sleep(Duration::from_millis(5));
    };
    meanwhile(write, || {
        site.install(&[1, 2], new);
        health_says(
            cluster,
            &format!(
                "on nodes 1, 2, Redis {new} is installed, and the server still runs Redis {old}"
            ),
        );
        site.switch("")
            .exits(1)
            .warns(&format!("node 3 has Redis {old}"))
            .warns("Nothing was changed");
        // The node replays its log with its copy, and its spare servers use that too.
        cluster.kill(1);
        cluster.start(1);
        site.await_node(1);
        site.install(&[3, OBSERVER], new);
        cluster.kill(OBSERVER);
        cluster.start_with(OBSERVER, "--data-dir observed");
        cluster.ctl_until("--timeout 20s snapshot save backup", |it| {
            it.stdout.contains("restores       yes")
        });
        site.switch("--check").succeeds().prints("can switch");
        assert_eq!(client.ask(VERSION), *old);
        site.switch("")
            .succeeds()
            .prints(&format!("now runs Redis {new}"))
            .warns("observers are not checked");
        let before = writes.load(Relaxed);
        wait_until("more writes", || writes.load(Relaxed) > before + 5);
    });

    assert_eq!(client.ask("scard versions"), "2");
    assert_eq!(client.ask(&format!("evalsha {script} 0")), "7");
    assert_eq!(client.ask("config get maxmemory"), "maxmemory 67108864");
    assert!(client.ask("ttl brief").starts_with('9'));
    assert_eq!(client.ask("publish news n") + &subscriber.reply(), "1message news n");
    assert_eq!(client.ask("rpush jobs j") + &blocked.reply(), "1jobs j");
    assert_eq!(
        ["multi", "incr guarded", "exec"].map(|it| watcher.ask(it)),
        ["OK", "QUEUED", "nil"]
    );
    assert_eq!(site.connect().ask("auth ann pw"), "OK");
    site.assert_equal();
    site.await_observer();
    cluster.wait_for_log(OBSERVER, &format!("stored a copy of Redis {new}"));
    site.switch("").succeeds().prints("nothing to do");
    let health = cluster.ctl("health").text();
    assert!(
        !health.contains("is installed") && !health.contains("settings in force differ"),
        "{health}"
    );

    // The way back needs only the copies.
    site.switch(&format!("--to {old}")).succeeds();
    assert_eq!(client.ask(VERSION), *old);
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(client.ask(WRITE), (writes.load(Relaxed) + 1).to_string());
    assert_eq!(client.ask(VERSION), *old);
    site.assert_equal();
}

#[test]
fn s2_s3_failed_and_new_nodes_follow_and_an_older_backup_needs_no_old_program() {
    testing::needs!("redis-server");
    let site = Site::start(3, "disk");
    let (Site { cluster, new, .. }, mut client) = (&site, site.connect());
    // The backup's timer is due when it is restored.
    assert_eq!(client.ask("set brief v px 3000"), "OK");
    cluster.ctl("--timeout 20s snapshot save backup").succeeds();
    cluster.ctl("transfer --to 1").succeeds();
    site.install(&[1, 2], new);
    site.install_broken(3);
    site.switch("").exits(1).warns("node 3").warns("Bad file format").warns("Nothing was changed");
    site.switch("--without 2 --without 3").exits(1).warns("must leave a majority");

    site.switch("--without 3").succeeds();
    assert_eq!(cluster.exit_code(3), Some(1));
    cluster.wait_for_log(3, &format!("cannot switch to Redis {new}"));
    assert_eq!(client.ask(WRITE), "2");
    site.switch("").exits(3).warns("add --without 3");
    site.install(&[3], new);
    // Its directory has the log up to the switch, and only a copy of the old program.
    let mut recover = cluster.command(NODE, "recover --output recovered --allow-stale data/3");
    run(recover.env("PATH", cluster.path("host3"))).succeeds();
    cluster.start(3);
    site.await_node(3);
    cluster.wait_for_log(3, &format!("switched to Redis {new}"));

    // The next leader must not offer the old entries after its restart either.
    cluster.kill_all();
    fs::remove_dir_all(cluster.path("data/2")).unwrap();
    cluster.start_all();
    site.await_node(2);

    wait_until("the expiry", || client.ask("exists brief") == "0");
    cluster.ctl("--timeout 20s settings apply").succeeds();
    cluster.ctl("--timeout 20s settings show").succeeds().prints("checked at index");
    // That command of release 0.3.0 empties the settings, so the restore must not rely on them.
    let keys = cluster.config().load_keys().unwrap().map(|file| file.keys());
    let path = "/service/apply?version=0&settings=&skip-trial";
    let empties =
        |&id: &u8| auth::command(cluster.admin(id), PATIENCE, keys.as_ref(), path).is_ok();
    wait_until("empty settings", || ALL.iter().any(empties));
    cluster.ctl("transfer --to 2").succeeds();
    cluster.ctl("--timeout 20s snapshot restore backup --yes").succeeds();
    let state = "return redis.REDIS_VERSION .. ' ' .. redis.call('get', 'writes') .. redis.call('exists', 'brief')";
    wait_until("the backup's data", || site.eval(state) == format!("{new} 10"));
    site.assert_equal();
}

#[test]
fn only_a_patch_release_is_accepted_and_memory_mode_needs_no_copy() {
    testing::needs!("redis-server");
    let site = Site::start(1, "memory");
    let (Site { cluster, old, new, .. }, mut client) = (&site, site.connect());
    site.install(&[1], &other(old, 2));
    site.switch("").exits(1).warns(&format!("is not a patch release of Redis {old}"));
    health_says(cluster, "That change needs a new cluster");
    site.switch(&format!("--to {new}")).exits(1).warns(&format!("has no copy of Redis {new}"));
    site.switch("--to ../1").exits(2).warns("is no version");
    cluster.ctl_until("--timeout 20s snapshot save backup", |it| {
        it.stdout.contains("restores       yes")
    });

    // A distribution's fix keeps the version.
    site.install_with(&[1], "malloc=", "MALLOC=");
    cluster.ctl("redis status").succeeds().prints(&format!("Redis {old}, another build"));
    site.switch("").succeeds().prints("now runs");
    site.switch("").succeeds().prints("nothing to do");

    site.install(&[1], new);
    cluster.ctl("--timeout 20s redis switch --max-pause 1ms").exits(1).warns("raise --max-pause");
    assert_eq!(client.ask(VERSION), *old);
    assert_eq!(site.switch("--json").succeeds().json()["changed"], true);
    assert_eq!([VERSION, WRITE].map(|it| client.ask(it)), [new, "2"]);

    cluster.ctl_until("--timeout 20s snapshot save switched", Output::is_success);
    let proxy = hovercraft_testkit::os::built("hovercraft-redis");
    run(&mut cluster.command(proxy, "--extract-rdb switched dump.rdb")).succeeds();
    assert!(fs::read(cluster.path("dump.rdb")).unwrap().starts_with(b"REDIS"));
}

#[test]
fn health_notes_that_the_copy_of_a_script_lacks_the_server() {
    testing::needs!("redis-server");
    let site = Site::start(1, "disk");
    put_program(&site.cluster, 1, b"#!/bin/sh\nexec redis-server \"$@\"\n");
    site.cluster.restart(1);
    health_says(&site.cluster, "our-redis is a script, so the copy lacks the server");
}

#[test]
fn check_config_starts_the_named_program() {
    testing::needs!("redis-server");
    let cluster = nodes(1).service("redis").config(r#"redis: (program: "redis-server")"#).create();
    let check = || run(&mut cluster.command(NODE, "--check-config"));
    check().succeeds().prints(r#"program: "redis-server""#);
    cluster.edit("\"redis-server", "\"no-such-server");
    check().exits(1).warns("no-such-server is not on PATH");
}
