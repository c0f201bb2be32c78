//! Features that Redis 7.0 lacks. The gate's steps `redis-8` and `valkey-9` put such a server first on `PATH` as
//! `redis-server`, and run these tests.

use std::fs;

use r2p2::service::{Service, SnapshotBytes};
use redis_service::Redis;

use crate::replicas::Log;
use crate::servers::Plain;

mod fields;
mod redis_8;

/// Servers with this version of the service.
fn begin<const N: usize>(version: u16) -> (Log, [Redis; N]) {
    let (log, mut all) = Log::begin();
    all.iter_mut().for_each(|redis| redis.upgrade_to(version));
    (log, all)
}

/// The RDB file of a standalone server after these commands.
fn rdb_file(commands: &str) -> SnapshotBytes {
    let plain = Plain::start();
    let replies = plain.client().ask(&format!("{commands}; save"));
    assert!(!replies.contains("-ERR"), "{replies}");
    SnapshotBytes::new(fs::read(plain.directory.path().join("dump.rdb")).unwrap())
}

fn used_memory(log: &mut Log, redis: &mut impl Service) -> u64 {
    let info = log.write(redis, 0, "info memory");
    info.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap().parse().unwrap()
}

#[test]
#[ignore = "needs Redis 8 or Valkey 9"]
fn p1_a_script_does_not_scan_past_keys_that_msetex_has_stored_expired() {
    let (mut log, [mut redis]) = begin(3);
    let script = "for~i=1,500~do~redis.call('set',i,i)~redis.call('msetex',2,'a'..i,1,'b'..i,1,'pxat',5)~end~\
        redis.call('scan',0)~return~redis.call('dbsize')";
    assert_eq!(log.write(&mut redis, 0, &format!("eval {script} 0")), ":500");
}

/// Checks the account, which has followed each command, against a new measurement of all keys.
#[track_caller]
fn assert_account_is_exact(log: &mut Log, redis: &mut impl Service) {
    let followed = used_memory(log, redis);
    let restart = "config set maxmemory 0 maxmemory-policy noeviction; config set maxmemory 1gb";
    assert_eq!(log.write(redis, 0, restart), "+OK; +OK");
    assert_eq!(followed, used_memory(log, redis));
}
