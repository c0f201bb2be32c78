//! Servers that do not do, and a plain one to compare with.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use hovercraft_testkit::os::Process;
use r2p2::service::{Service, SnapshotBytes};
use redis_service::Redis;
use tempfile::TempDir;

use crate::commands::{Draw, PLAIN};
use crate::replicas::Log;
use crate::support::{Client, Running, eventually, server};

/// Redis alone, in a folder of its own.
pub(crate) struct Plain {
    _process: Process,
    pub(crate) directory: TempDir,
}

impl Plain {
    pub(crate) fn start() -> Self {
        let (directory, mut command) = (TempDir::new().unwrap(), Command::new("redis-server"));
        command
            .args(["--port", "0", "--unixsocket", "socket", "--save", ""])
            .current_dir(&directory);
        Self { _process: Process::spawn(command.stdout(Stdio::null())), directory }
    }

    pub(crate) fn client(&self) -> Client<UnixStream> {
        Client(
            eventually(|| UnixStream::connect(self.directory.path().join("socket")).ok()),
            Vec::new(),
        )
    }
}

#[test]
fn pipelines_and_transactions_of_three_clients_are_answered_as_by_redis_alone() {
    testing::needs!("redis-server");
    let all = format!("{PLAIN}{}|discard|flushdb|exec 1", "|multi|exec|exec|watch k@".repeat(3));
    for mut draw in Draw::seeds() {
        let (plain, server) = (Plain::start(), server());
        let door = Running::before(&server);
        let mut clients = [(); 3].map(|()| (door.client(), plain.client()));
        assert!(
            clients[0].0.ask("hello 3").starts_with("%[")
                && clients[0].1.ask("hello 3").starts_with("%[")
        );
        // Valkey 9.1 aborts a transaction that contains `WATCH` or `MULTI`. The proxy always behaves as Redis does.
        let aborts = plain.client().ask("multi; watch k; exec").contains("EXECABORT");
        let mut is_open = [false; 3];
        for _ in 0..500 {
            let mut commands: Vec<_> = (0..=draw.below(6)).map(|_| draw.command(&all)).collect();
            let client = draw.below(3);
            for command in &mut commands {
                match command.split(' ').next().unwrap() {
                    "multi" | "watch" if aborts && is_open[client] => *command = "ping".to_owned(),
                    "multi" => is_open[client] = true,
                    "exec" | "discard" => is_open[client] = false,
                    _ => {}
                }
            }
            let (pipeline, (ours, theirs)) = (commands.join("; "), &mut clients[client]);
            assert_eq!(ours.ask(&pipeline), theirs.ask(&pipeline), "{pipeline}");
        }
    }
}

#[test]
fn a_dump_of_redis_alone_is_a_beginning_and_a_damaged_one_is_refused() {
    testing::needs!("redis-server");
    let plain = Plain::start();
    plain.client().ask("set k v; set brief v exat 4000000000; save");
    let dump = fs::read(plain.directory.path().join("dump.rdb")).unwrap();
    let (mut log, [mut redis]) = Log::begin();
    for damaged in [&dump[..dump.len() - 12], b"nonsense", b""] {
        assert!(redis.restore(&mut SnapshotBytes::new(damaged.to_vec())).is_err());
    }
    redis.restore(&mut SnapshotBytes::new(dump)).unwrap();
    log.greet(&mut redis);
    assert_eq!(log.write(&mut redis, 0, "get k; ttl brief"), "v; :2300000000");
}

#[test]
fn what_fails_is_told_by_name() {
    testing::needs!("redis-server");
    let program = crate::support::new_file();
    for (version, life, told) in [
        ("6.2.7", "", "is too old: it is version 6.2.7"),
        ("7.0.0", "kill -9 $$", "was killed by signal 9 (SIGKILL)"),
        ("7.0.0", "echo '1:M # Out Of Memory allocating 9 bytes!'; exit 1", "is out of memory"),
        (
            "7.0.0",
            "LD_PRELOAD= exec redis-server \"$@\"",
            "clock does not follow the replicated log",
        ),
    ] {
        fs::write(
            &program,
            format!(
                "#!/bin/sh\n[ $1 = --version ] && exec echo Redis server v={version}\n{life}\n"
            ),
        )
        .unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
        // Another test's child may hold the new file open for a moment.
        let error = eventually(|| {
            Some(Redis::start_program(&program).unwrap_err().to_string())
                .filter(|error| !error.contains("busy"))
        });
        assert!(error.contains(told), "{error}");
    }
}
