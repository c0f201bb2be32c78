//! Failures that end a node or depend on its environment. Each test runs its node in a child process, and reads the log.
#![cfg(test)]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::{env, fmt, fs, io, thread};

use r2p2::service::Service;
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
    let folder =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("redis-{}", rand::random::<u64>()));
    fs::create_dir(&folder).unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", thread::current().name().unwrap(), "--nocapture"]);
    let output = child.env(IS_CHILD, "1").env("TMPDIR", &folder).output().unwrap();
    let _ = fs::remove_dir_all(folder);
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn r3_a_failed_snapshot_is_an_error_with_a_remedy() {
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
