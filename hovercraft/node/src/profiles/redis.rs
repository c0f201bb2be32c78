//! Findings about the real memory of Redis servers, an import from another Redis, and the proxies.

use std::fs::File;
use std::io;
use std::path::Path;

use hovercraft_engine::admin_client::responses::{MemoryReport, RedisReport};
use hovercraft_engine::service::profile::Counts;
use hovercraft_health::check::Check;
use hovercraft_health::diagnosis::ServiceHealth;
use hovercraft_health::facts::Facts;
use hovercraft_health::noticed::Problem;

use super::{memory, redis_program};
use crate::redis_backup::RedisBackup;

/// What a server needs for itself and its buffers.
const OVERHEAD_BYTES: u64 = 32 << 20;

/// A follower sends several steps per second, also for an idle source.
const IDLE_SECONDS_MAX: u64 = 15;

pub(super) fn report(count: Counts<'_>) -> Option<RedisReport> {
    let mut report = RedisReport::default();
    report.resident_bytes = count("redis_resident_bytes")?;
    report.has_import_failed = count("redis_import_failed")? != 0;
    report.import_idle_seconds = count("redis_import_idle_seconds")?;
    Some(report)
}

pub(super) fn backup_users(file: &Path) -> io::Result<Vec<String>> {
    Ok(RedisBackup::read(&File::open(file)?)?.state.user_names())
}

pub(super) fn health(facts: &Facts, serves: bool) -> ServiceHealth {
    let metrics = if serves { facts.metrics.as_str() } else { "" };
    let of_servers = memory::finding(facts).into_iter().chain(findings(facts, serves));
    let mut health = ServiceHealth::default();
    health.problems = of_servers.chain(refusing_proxies(metrics)).collect();
    health.notes =
        Vec::from_iter(old_limit(metrics).into_iter().chain(redis_program::notes(facts)));
    health
}

fn findings(facts: &Facts, serves: bool) -> Vec<Problem> {
    let reports = facts.members.iter().filter_map(|member| {
        let noticed = member.noticed.as_ref()?;
        Some((member.status()?.applied, member.id, noticed.memory?, noticed.redis?))
    });
    // Without a majority no import makes progress, and other findings say why.
    let newest = reports.clone().max_by_key(|&(applied, ..)| applied).filter(|_| serves);
    let large =
        reports.filter_map(|(_, id, memory, redis)| resident(id, memory, redis.resident_bytes));
    large.chain(newest.and_then(|(.., redis)| import(redis))).collect()
}

fn resident(id: u8, MemoryReport { limit, used, .. }: MemoryReport, bytes: u64) -> Option<Problem> {
    let is_large = limit > 0 && bytes.saturating_sub(OVERHEAD_BYTES) / 3 * 2 > limit.max(used);
    is_large.then(|| {
        Problem::new(Check::Resident, format!(
                "the Redis server of node {id} occupies {bytes} bytes, although maxmemory is {limit} and the data \
                 counts as {used}"
            ),
            "Check that the machine has free memory. If `hovercraft-ctl settings show` reports version 1, run \
             `hovercraft-ctl upgrade`, and then set maxmemory again. To release fragmented memory, restart one node \
             at a time",
        )
    })
}

fn import(report: RedisReport) -> Option<Problem> {
    let idle = report.import_idle_seconds;
    let trouble = if report.has_import_failed {
        "has failed, so clients can neither read nor write".to_owned()
    } else if idle > IDLE_SECONDS_MAX {
        format!("has made no progress for {idle} s, and clients cannot write")
    } else {
        return None;
    };
    Some(Problem::new(
        Check::Import,
        format!("the import from another Redis server {trouble}"),
        "See `hovercraft-redis --follow-status` and the follower's output. Remove the cause, and run `--follow` again. \
         To end the import with the data copied so far, run `hovercraft-redis --stop-following`. If the copy is \
         incomplete, that needs `--allow-incomplete`",
    ))
}

/// A gauge of the service, unless it is 0.
fn gauge(metrics: &str, name: &str) -> Option<u64> {
    let name = format!("hovercraft_service_redis_{name}");
    let line = metrics.lines().find(|line| line.split([' ', '{']).next() == Some(&name))?;
    line.rsplit(' ').next()?.trim_end_matches(".0").parse().ok().filter(|&value| value > 0)
}

fn refusing_proxies(metrics: &str) -> Option<Problem> {
    let count = gauge(metrics, "refusing_proxies")?;
    Some(Problem::new(
        Check::Proxy,
        format!(
            "the cluster has lost its access rules, so clients get DENIED at {count} of the Redis proxies"
        ),
        "Write an ACL file that protects the user default. Run `hovercraft-redis --acl-file FILE --replace-users \
         --listen 127.0.0.1:0`, and stop it once it listens",
    ))
}

/// The last step of the upgrade to version 2 of the service.
fn old_limit(metrics: &str) -> Option<String> {
    let used = gauge(metrics, "pending_used_memory_bytes")?;
    let limit = gauge(metrics, "maxmemory_bytes")?;
    Some(format!(
        "maxmemory dates from version 1 of the service, so it ignores scripts and measured memory. With them, the \
         data counts as {used} of {limit} bytes. To count them and keep all keys, send a proxy `CONFIG SET maxmemory \
         {}`",
        limit.max(used.saturating_add(used / 10))
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_far_above_its_limit_and_its_data_is_a_finding() {
        let is_found = |[limit, used, bytes]: [u64; 3]| {
            let mut memory = MemoryReport::default();
            (memory.limit, memory.used) = (limit << 20, used << 20);
            resident(1, memory, bytes << 20).is_some()
        };
        let cases = [[100, 50, 183], [100, 50, 182], [100, 200, 300], [0, 0, 900]];
        assert_eq!(cases.map(is_found), [true, false, false, false]);
    }

    #[test]
    fn an_old_limit_gets_a_note_with_a_limit_that_keeps_all_keys() {
        let note = |used: u64| {
            old_limit(&format!(
                "hovercraft_service_redis_maxmemory_bytes 1000.0\n\
                 hovercraft_service_redis_pending_used_memory_bytes{{node=\"1\"}} {used}.0\n"
            ))
        };
        assert_eq!(note(0), None);
        assert!(note(500).unwrap().ends_with("maxmemory 1000`"));
        assert!(note(2_000).unwrap().ends_with("maxmemory 2200`"));
    }

    #[test]
    fn a_failed_or_abandoned_import_is_a_finding() {
        let trouble = |has_import_failed, import_idle_seconds| {
            let mut report = RedisReport::default();
            report.has_import_failed = has_import_failed;
            report.import_idle_seconds = import_idle_seconds;
            import(report).map(|finding| finding.trouble)
        };
        assert_eq!(trouble(false, 15), None);
        assert!(trouble(false, 16).unwrap().contains("no progress for 16 s"));
        assert!(trouble(true, 0).unwrap().contains("has failed"));
    }
}
