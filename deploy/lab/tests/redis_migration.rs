//! Moving data into a cluster of real nodes, out of it, and on to a new cluster.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use hovercraft_lab::action::{Action, Target};
use hovercraft_lab::cluster::{Lab, Plan};
use hovercraft_lab::redis::{Client, DOOR, Door, SERVICE};
use hovercraft_testkit::os::{self, wait_within};

use crate::support::{Idle, Output, Process, alone, client, in_full, program, with_leader};

#[track_caller]
fn until<T>(look: impl FnMut() -> Option<T>) -> T {
    wait_within(Duration::from_secs(if in_full() { 900 } else { 60 }), "a condition", look)
}

fn attempt(directory: &Path, program: impl AsRef<Path>, words: &str) -> Output {
    os::run(Command::new(program.as_ref()).args(words.split(' ')).current_dir(directory))
}

#[track_caller]
fn run(directory: &Path, program: impl AsRef<Path>, words: &str) -> Output {
    attempt(directory, program, words).succeeds()
}

fn ctl(lab: &Lab, line: &str) -> Output {
    client(&lab.view, "hovercraft-ctl", line)
}

fn ask(client: &mut Client, words: &str) -> String {
    let reply = client.ask(&words.split(' ').collect::<Vec<_>>()).unwrap();
    String::from_utf8_lossy(reply.bytes()).into()
}

/// Starts three nodes with these additional arguments.
fn cluster(idle: &Idle, arguments: &str) -> Lab {
    idle.start_nodes_with(arguments);
    let plan = Plan {
        service: SERVICE.to_owned(),
        idle: "sleep".to_owned(),
        wire: None,
        ..idle.plan.clone()
    };
    with_leader(&plan).0
}

/// Starts a standalone server with this RDB file, and returns its digest once it has loaded the file.
fn standalone(directory: &Path, file: &str) -> (Process, SocketAddr, String) {
    let address = SocketAddr::from(([127, 0, 0, 1], testing::reserve_port()));
    let mut command = Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", ""]);
    command.args(["--dbfilename", file, "--enable-debug-command", "yes"]);
    command.args(["--repl-backlog-size", "64mb", "--repl-diskless-sync-delay", "0"]);
    let server = Process::spawn(command.current_dir(directory).stdout(Stdio::null()));
    // Unlike `DBSIZE`, `DEBUG DIGEST` also answers while the server loads.
    until(|| Client::to(address).and_then(|mut it| it.ask(&["dbsize"])).ok());
    (server, address, ask(&mut Client::to(address).unwrap(), "debug digest"))
}

/// Appends consecutive numbers to a list, and changes other keys, until the socket is closed.
fn write(mut socket: &TcpStream, keys: u64, acknowledged: &AtomicU64) {
    let mut replies = BufReader::new(socket).lines();
    for round in 0.. {
        let pair = |n: u64| format!("append key:{} {n}\r\nrpush numbers {n}\r\n", n * 7_919 % keys);
        let commands: String = (10 * round..10 * round + 10).map(pair).collect();
        if socket.write_all(commands.as_bytes()).is_err() {
            return;
        }
        for _ in 0..20 {
            let Some(Ok(reply)) = replies.next() else { return };
            assert!(reply.starts_with(':'), "{reply}");
            acknowledged.fetch_add(1, Relaxed);
        }
        sleep(Duration::from_millis(4));
    }
}

struct Closing<'a>(&'a TcpStream);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

/// Follows the source through the deaths of the leader and of the follower, and cuts over.
fn move_in(lab: &mut Lab, source: SocketAddr, acknowledged: &AtomicU64) {
    let (directory, began) = (lab.view.path.clone(), Instant::now());
    let follow = |log: &str| {
        let mut command = Command::new(program(DOOR));
        command.args(["--config", "cluster.ron", "--follow", &source.to_string()]);
        Process::logged(command.current_dir(&directory), directory.join(log))
    };
    let prints = |follower: &mut Process, log: &str, part: &str| {
        until(|| {
            let text = fs::read_to_string(directory.join(log)).unwrap();
            assert!(!follower.has_exited(), "{text}");
            text.contains(part).then_some(text)
        })
    };
    let mut follower = follow("first");
    prints(&mut follower, "first", if in_full() { "copying" } else { "preparing" });
    lab.act(&Action::Kill { node: Target::Leader }).unwrap();
    until(|| (lab.view.dead().len() == 1).then_some(()));
    lab.act(&Action::Restart { node: Target::Dead }).unwrap();
    let log = prints(&mut follower, "first", "in sync");
    let status = fs::read_to_string(format!("/proc/{}/status", follower.id())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let peak_kib: u64 = peak.trim_end_matches("kB").trim().parse().unwrap();
    println!("{log}in sync after {:.1?}, follower's peak memory {peak_kib} KiB", began.elapsed());
    assert!(peak_kib < 64 << 10);
    drop(follower);
    let mut follower = follow("second");
    assert!(prints(&mut follower, "second", "in sync").contains("resuming"));
    let before = acknowledged.load(Relaxed);
    until(|| (acknowledged.load(Relaxed) > before + 100).then_some(()));
    print!(
        "{}",
        run(&directory, program(DOOR), &format!("--config cluster.ron --cut-over {source}"))
    );
    assert!(follower.wait().unwrap().success());
}

/// With `--long`, the source has a million keys of 1 kB.
#[test]
fn a_live_redis_moves_in_without_losing_a_write_and_is_exported_again() {
    testing::needs!("redis-server");
    let (_alone, idle) = (alone(), Idle::new("redis-move", 3, true));
    let (mut lab, keys) = (cluster(&idle, ""), if in_full() { 1_000_000 } else { 2_000 });
    let directory = lab.view.path.clone();
    let (_server, source, _) = standalone(&directory, "none.rdb");
    let mut old = Client::to(source).unwrap();
    // The values must not shrink in the RDB file.
    ask(&mut old, "config set rdbcompression no");
    ask(&mut old, &format!("debug populate {keys} key 1000"));
    let (socket, acknowledged) = (TcpStream::connect(source).unwrap(), AtomicU64::new(0));
    thread::scope(|scope| {
        let _closing = Closing(&socket);
        scope.spawn(|| write(&socket, keys, &acknowledged));
        move_in(&mut lab, source, &acknowledged);
    });
    let proxy = Door::start(&program(DOOR), &directory.join("cluster.ron")).unwrap();
    let (mut new, writes) = (Client::to(proxy.address).unwrap(), acknowledged.load(Relaxed));
    assert!(ask(&mut new, "llen numbers").parse::<u64>().unwrap() >= writes / 2);
    let began = Instant::now();
    let export = format!("-p {} --rdb export.rdb", proxy.address.port());
    let longest = thread::scope(|scope| {
        let (export, mut longest) =
            (scope.spawn(|| run(&directory, "redis-cli", &export)), Duration::ZERO);
        while !export.is_finished() {
            let asked = Instant::now();
            ask(&mut new, "get key:0");
            longest = longest.max(asked.elapsed());
            sleep(Duration::from_millis(5));
        }
        longest
    });
    println!(
        "{writes} writes; export in {:.1?}, longest GET meanwhile {longest:.1?}",
        began.elapsed()
    );
    assert_eq!(standalone(&directory, "export.rdb").2, ask(&mut old, "debug digest"));
    // The status is 3 while the restarted node is too far behind for a comparison.
    let compared = until(|| Some(ctl(&lab, "compare")).filter(|it| it.code != Some(3))).succeeds();
    assert!(compared.stdout.ends_with("nodes 1, 2, 3\nequal\n"), "{compared}");
    drop(proxy);
    lab.down().unwrap();
}

#[test]
fn an_incomplete_import_is_not_exported_silently() {
    testing::needs!("redis-server");
    let (_alone, idle) = (alone(), Idle::new("redis-partial", 3, true));
    let lab = cluster(&idle, "");
    let directory = lab.view.path.clone();
    let fails = |program: &Path, words: &str, error: &str| {
        assert!(!attempt(&directory, program, words).warns(error).is_success(), "{words}");
    };
    let (_server, source, _) = standalone(&directory, "none.rdb");
    let mut old = Client::to(source).unwrap();
    ask(&mut old, "set small 1");
    // The import fails at a string of more than 128 MiB.
    ask(&mut old, "config set rdbcompression no");
    ask(&mut old, "setrange large 135000000 1");
    let follow = format!("60 {} --config cluster.ron --follow {source}", program(DOOR).display());
    fails("timeout".as_ref(), &follow, "128 MiB");
    let proxy = Door::start(&program(DOOR), &directory.join("cluster.ron")).unwrap();
    let export = format!("-p {} --rdb export.rdb", proxy.address.port());
    fails("redis-cli".as_ref(), &export, "is incomplete");
    assert!(!ctl(&lab, "snapshot save backup").warns("is incomplete").is_success());
    assert!(!directory.join("backup").exists());
    ctl(&lab, "snapshot save backup --allow-stale").succeeds();
    fails(&program(DOOR), "--extract-rdb backup dump.rdb", "add --allow-incomplete");
    run(&directory, program(DOOR), "--extract-rdb backup dump.rdb --allow-incomplete");
    let stop = "--config cluster.ron --stop-following";
    fails(&program(DOOR), stop, "the copy of");
    run(&directory, program(DOOR), &format!("{stop} --allow-incomplete"));
    run(&directory, "redis-cli", &export);
    drop(proxy);
    lab.down().unwrap();
}

#[test]
fn the_data_that_an_import_overwrites_can_be_restored() {
    testing::needs!("redis-server");
    let _alone = alone();
    let idle = Idle::new("redis-overwrite", 3, true);
    let lab = cluster(&idle, "");
    let directory = lab.view.path.clone();
    let (_server, source, _) = standalone(&directory, "none.rdb");
    ask(&mut Client::to(source).unwrap(), "set owner source");
    let proxy = Door::start(&program(DOOR), &directory.join("cluster.ron")).unwrap();
    let owner = || {
        let reply = Client::to(proxy.address).ok()?.ask(&["get", "owner"]).ok()?;
        Some(reply.bytes().to_vec())
    };
    ask(&mut Client::to(proxy.address).unwrap(), "set owner cluster");
    let log = directory.join("follower.log");
    let mut follow = Command::new(program(DOOR));
    follow.args(["--config", "cluster.ron", "--overwrite", "--follow", &source.to_string()]);
    let _follower = Process::logged(follow.current_dir(&directory), &log);
    let said = until(|| fs::read_to_string(&log).ok().filter(|said| said.contains("in sync")));
    run(&directory, program(DOOR), &format!("--config cluster.ron --cut-over {source}"));
    assert_eq!(owner().unwrap(), b"source");
    let backup = said.split([' ', ',']).find(|word| word.ends_with(".snapshot")).unwrap();
    ctl(&lab, &format!("snapshot restore {backup} --yes")).succeeds();
    assert_eq!(until(owner), b"cluster");
    drop(proxy);
    lab.down().unwrap();
}

/// The procedure of "Another minor version or flavor" in docs/reference/redis-servers.md.
#[test]
fn a_new_cluster_takes_over_keys_settings_users_and_scripts() {
    testing::needs!("redis-server");
    let (_alone, idle) = (alone(), Idle::new("redis-upgrade", 3, true));
    let (lab, dump) = (cluster(&idle, ""), idle.plan.node_program.with_extension("rdb"));
    let start_proxy =
        |lab: &Lab| Door::start(&program(DOOR), &lab.view.path.join("cluster.ron")).unwrap();
    let proxy = start_proxy(&lab);
    let mut client = Client::to(proxy.address).unwrap();
    ask(&mut client, "config set maxmemory 1gb slowlog-max-len 7");
    ask(&mut client, "set k v ex 1000");
    let script = ask(&mut client, "script load return(redis.call('get','k'))");
    ask(&mut client, "acl setuser worker on >job ~* +evalsha +get");
    ask(&mut client, "config set requirepass secret");
    drop(proxy);
    ctl(&lab, "snapshot save backup").succeeds();
    let extract = format!("--extract-rdb backup {}", dump.display());
    let refusal = attempt(&lab.view.path, program(DOOR), &extract).warns("[default, worker]");
    assert!(!refusal.is_success() && !dump.exists(), "{refusal}");
    run(&lab.view.path, program(DOOR), &format!("{extract} --with-users"));
    lab.down().unwrap();
    let lab = cluster(&idle, &format!("--restore {dump:?}"));
    let proxy = start_proxy(&lab);
    let mut client = Client::to(proxy.address).unwrap();
    assert!(client.ask(&["get", "k"]).unwrap_err().to_string().contains("NOAUTH"));
    let mut client = Client::to(proxy.address).unwrap();
    ask(&mut client, "auth secret");
    assert!((900..=1_000).contains(&ask(&mut client, "ttl k").parse().unwrap()));
    for (name, value) in [("maxmemory", "1073741824"), ("slowlog-max-len", "7")] {
        assert_eq!(client.ask(&["config", "get", name]).unwrap().at(1).bytes(), value.as_bytes());
    }
    ask(&mut client, "auth worker job");
    assert_eq!(ask(&mut client, &format!("evalsha {script} 0")), "v");
    drop(proxy);
    lab.down().unwrap();
}

/// "Keeping the settings in memory mode" in docs/reference/redis-import-export.md.
#[test]
fn a_restart_of_all_nodes_keeps_the_files_settings_and_health_reports_a_lost_password() {
    testing::needs!("redis-server");
    let (_alone, idle) = (alone(), Idle::new("redis-settings", 3, true));
    let [conf, rdb] = ["conf", "rdb"].map(|kind| idle.plan.node_program.with_extension(kind));
    fs::write(&conf, "maxmemory 1gb\nuser worker on >job").unwrap();
    let arguments = format!("--redis-conf {} --settings-rdb {}", conf.display(), rdb.display());
    run(Path::new("."), program(DOOR), &arguments);
    let mut lab = cluster(&idle, &format!("--restore {rdb:?}"));
    let config = lab.view.path.join("cluster.ron");
    let view = lab.view.clone();
    let health = |part: &str, is_present: bool| {
        until(|| {
            Some(client(&view, "hovercraft-ctl", "health").stdout)
                .filter(|it| it.contains(part) == is_present)
        })
    };
    let proxy = Door::start(&program(DOOR), &config).unwrap();
    let mut client = Client::to(proxy.address).unwrap();
    ask(&mut Client::to(proxy.address).unwrap(), "auth worker job");
    ask(&mut client, "config set maxmemory 2gb requirepass secret");
    ask(&mut client, "client list");
    lab.act(&Action::Kill { node: Target::All }).unwrap();
    until(|| (lab.view.dead().len() == 3).then_some(()));
    lab.act(&Action::Restart { node: Target::Node(1) }).unwrap();
    let said = health("born: ", true);
    assert!(!said.contains("upgrade"), "{said}");
    lab.act(&Action::Restart { node: Target::Dead }).unwrap();
    let said = health("DENIED at 1 of", true);
    assert!(!said.contains("version 1"), "{said}");
    let other = Door::start(&program(DOOR), &config).unwrap();
    health("DENIED at 2 of", true);
    let users = lab.view.path.join("users.acl");
    fs::write(&users, "user default on >secret +@all").unwrap();
    run(&lab.view.path, "chmod", "600 users.acl");
    let mut replace = Command::new(program(DOOR));
    replace.arg("--config").arg(&config).arg("--acl-file").arg(&users);
    let replace = Process::spawn(replace.args(["--replace-users", "--listen", "127.0.0.1:0"]));
    health("DENIED", false);
    let mut client = Client::to(other.address).unwrap();
    ask(&mut client, "auth secret");
    assert_eq!(client.ask(&["config", "get", "maxmemory"]).unwrap().at(1).bytes(), b"1073741824");
    drop((proxy, other, replace));
    lab.down().unwrap();
}
