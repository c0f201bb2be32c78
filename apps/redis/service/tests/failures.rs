//! Failures that end a node or depend on its environment. Each test runs its node in a child process, and reads the log.
#![cfg(test)]

use std::os::unix::fs::PermissionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::sync::Arc;
use std::{env, fmt, fs, io, thread};

use r2p2::service::{Context, Reply, Service, SnapshotBytes, state_hash};
use redis_machine::extension::{self, RECORD_SERVER};
use redis_machine::wire::{Ask, Head, MAGIC, Said};
use redis_service::Redis;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

const IS_CHILD: &str = "HOVERCRAFT_TEST_CHILD";

/// Prints errors to standard error.
struct Errors;

impl Subscriber for Errors {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR
    }
    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn fmt::Debug| eprintln!("{value:?}"));
    }
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Runs the calling test again in a process with its own `TMPDIR`, where it executes `node`. Returns the exit status and the log.
fn in_child(node: impl FnOnce()) -> (Option<i32>, String) {
    if env::var_os(IS_CHILD).is_some() {
        tracing::subscriber::set_global_default(Errors).unwrap();
        node();
        std::process::exit(0);
    }
    let folder = tempfile::tempdir().unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", thread::current().name().unwrap(), "--nocapture"]);
    // A test can put its own `redis-server` there.
    child.env("PATH", format!("{}:{}", folder.path().display(), env::var("PATH").unwrap()));
    let output = child.env(IS_CHILD, "1").env("TMPDIR", folder.path()).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn r3_a_failed_snapshot_is_an_error_with_a_remedy() {
    testing::needs!("redis-server");
    let (status, log) = in_child(|| {
        let redis = Redis::start().unwrap();
        let mut snapshot = redis.snapshot();
        // The fork can create no file in a directory that is gone.
        fs::remove_dir_all(env::temp_dir()).unwrap();
        let failure = catch_unwind(AssertUnwindSafe(|| snapshot.read(&mut [0; 8]))).unwrap_err();
        assert!(failure.is::<io::Error>());
        fs::create_dir(env::temp_dir()).unwrap();
        assert_eq!(redis.snapshot().read(&mut [0; 8]), 8);
    });
    assert_eq!(status, Some(0), "{log}");
    assert!(log.contains("the Redis snapshot failed") && log.contains("set TMPDIR"), "{log}");
    assert!(!log.contains("panicked"), "{log}");
}

#[test]
fn r2_the_server_holds_no_file_of_the_node() {
    testing::needs!("redis-server");
    let (status, log) = in_child(|| {
        let (mut reader, writer) = io::pipe().unwrap();
        // As DPDK opens a device.
        rustix::io::fcntl_setfd(&writer, rustix::io::FdFlags::empty()).unwrap();
        rustix::io::ioctl_fionbio(&reader, true).unwrap();
        let _redis = Redis::start().unwrap();
        drop(writer);
        assert_eq!(io::Read::read(&mut reader, &mut [0]).ok(), Some(0), "the pipe has a writer");
    });
    assert_eq!(status, Some(0), "{log}");
}

/// The installed server, which claims this flavour and version.
fn server(flavour: &str, version: &str) -> Redis {
    let program = env::temp_dir().join(format!("{flavour}-{version}"));
    let script = format!(
        "#!/bin/sh\n[ $1 = --version ] && exec echo {flavour} server v={version}\nexec redis-server \"$@\"\n"
    );
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
    Redis::start_program(&program).unwrap()
}

fn execute(redis: &mut Redis, kind: u8, body: &[u8]) -> Vec<u8> {
    let (mut request, mut reply) = (Vec::new(), Vec::new());
    extension::put_request(&Head { door: 1, ..Head::default() }, kind, &mut request);
    request.extend_from_slice(body);
    redis.execute(&Context::default(), &request, &mut Reply::new(&mut reply, usize::MAX));
    reply
}

/// What a proxy sends first, when a node with Redis 7.0.1 answers it.
fn connect(redis: &mut Redis) {
    execute(redis, Ask::Hello as u8, &[0]);
    assert_eq!(execute(redis, RECORD_SERVER, b"Redis 7.0.1"), [Said::Done as u8]);
}

fn assert_refused((status, log): (Option<i32>, String), own: &str) {
    assert_eq!(status, Some(1), "{log}");
    let wanted = format!("is {own}, but this cluster's data belongs to Redis 7.0.1");
    assert!(log.contains(&wanted) && log.contains("Put Redis 7.0.1 first"), "{log}");
}

#[test]
fn r4_a_node_with_another_server_does_not_follow_the_log() {
    testing::needs!("redis-server");
    assert_refused(in_child(|| connect(&mut server("Valkey", "7.0.1"))), "Valkey 7.0.1");
}

#[test]
fn r4_a_node_with_another_server_does_not_take_a_snapshot() {
    testing::needs!("redis-server");
    let ended = in_child(|| {
        let [mut first, mut second] = [(); 2].map(|()| server("Redis", "7.0.1"));
        connect(&mut first);
        second.restore(&mut *first.snapshot()).unwrap();
        server("Redis", "7.0.2").restore(&mut *second.snapshot()).unwrap();
    });
    assert_refused(ended, "Redis 7.0.2");
}

#[test]
fn r4_the_record_is_in_no_digest_and_in_no_rdb_file() {
    testing::needs!("redis-server");
    let (status, log) = in_child(|| {
        let (mut old, mut new) = (server("Redis", "7.0.1"), server("Redis", "8.0.0"));
        assert_eq!(execute(&mut old, Ask::Hello as u8, &[0]), b"\0Redis 7.0.1");
        // As from release 0.1.0.
        new.restore(&mut *old.snapshot()).unwrap();
        connect(&mut old);
        assert_eq!(state_hash(&old), state_hash(&new));

        let mut bytes = vec![0; 1 << 16];
        let len = old.snapshot().read(&mut bytes);
        let (state_len, rest) =
            bytes[..len].strip_prefix(&MAGIC).unwrap().split_first_chunk().unwrap();
        let rdb = &rest[u64::from_be_bytes(*state_len).try_into().unwrap()..];
        new.restore(&mut SnapshotBytes::new(rdb.to_vec())).unwrap();
        // A proxy of the old cluster is still at work.
        assert_eq!(execute(&mut new, RECORD_SERVER, b"Redis 7.0.1"), [Said::Forgotten as u8]);
        assert_eq!(execute(&mut new, Ask::Hello as u8, &[0]), b"\0Redis 8.0.0");
    });
    assert_eq!(status, Some(0), "{log}");
}

#[test]
fn r5_a_spare_server_of_another_version_is_only_an_obstacle() {
    testing::needs!("redis-server");
    let (status, log) = in_child(|| {
        let (mut live, obstacle) = (server("Redis", "7.0.1"), Arc::default());
        connect(&mut live);
        let mut spare = Redis::start_spare(Arc::clone(&obstacle)).unwrap();
        spare.restore(&mut *live.snapshot()).unwrap_err();
        assert!(obstacle.get().unwrap().contains("belongs to Redis 7.0.1"));
    });
    assert_eq!(status, Some(0), "{log}");
}

#[test]
fn r5_a_failure_of_the_machine_is_an_obstacle_and_a_crash_is_not() {
    testing::needs!("redis-server");
    let (status, log) = in_child(|| {
        let (live, program) = (Redis::start().unwrap(), env::temp_dir().join("redis-server"));
        let install = |action: &str| {
            let real = "PATH=${PATH#*:} exec redis-server \"$@\"";
            fs::write(&program, format!("#!/bin/sh\n[ $1 = --version ] || {action}\n{real}\n"))
                .unwrap();
            fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
        };
        let obstacle_after = |change: &dyn Fn()| {
            install(":");
            let obstacle = Arc::default();
            let mut spare = Redis::start_spare(Arc::clone(&obstacle)).unwrap();
            change();
            spare.restore(&mut *live.snapshot()).unwrap_err();
            obstacle.get().cloned()
        };
        assert!(obstacle_after(&|| install("kill -9 $$")).unwrap().contains("SIGKILL"));
        let removed = obstacle_after(&|| fs::remove_file(&program).unwrap());
        assert!(removed.unwrap().contains("cannot be started"));
        assert_eq!(obstacle_after(&|| install("exit 1")), None);
    });
    assert_eq!(status, Some(0), "{log}");
}
