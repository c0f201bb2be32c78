//! Findings about the real memory of Redis servers, and about an import from another Redis.

use hovercraft_config::Group;

use super::{Finding, Verdict};
use crate::admin_client::responses::{MemoryReport, RedisReport};

/// What a server needs for itself and its buffers.
const OVERHEAD_BYTES: u64 = 32 << 20;

/// A follower sends several steps per second, also for an idle source.
const IDLE_SECONDS_MAX: u64 = 15;

pub(super) fn findings(group: &Group, members: &[Verdict], serves: bool) -> Vec<Finding> {
    let reports = members.iter().filter(|_| group.service == "redis").filter_map(|member| {
        let noticed = member.noticed.as_ref()?;
        Some((member.status.as_ref()?.applied, member.id, noticed.memory?, noticed.redis?))
    });
    // Without a majority no import makes progress, and other findings say why.
    let newest = reports.clone().max_by_key(|&(applied, ..)| applied).filter(|_| serves);
    let large =
        reports.filter_map(|(_, id, memory, redis)| resident(id, memory, redis.resident_bytes));
    large.chain(newest.and_then(|(.., redis)| import(redis))).collect()
}

fn resident(id: u8, MemoryReport { limit, used, .. }: MemoryReport, bytes: u64) -> Option<Finding> {
    let is_large = limit > 0 && bytes.saturating_sub(OVERHEAD_BYTES) / 3 * 2 > limit.max(used);
    is_large.then(|| {
        Finding::new(
            "resident",
            &format!(
                "the Redis server of node {id} occupies {bytes} bytes, although maxmemory is {limit} and the data \
                 counts as {used}"
            ),
            "Check that the machine has free memory. If `hovercraft-ctl settings show` reports version 1, run \
             `hovercraft-ctl upgrade`. To release fragmented memory, restart one node at a time",
        )
    })
}

fn import(report: RedisReport) -> Option<Finding> {
    let idle = report.import_idle_seconds;
    let trouble = if report.has_import_failed {
        "has failed, so clients can neither read nor write".to_owned()
    } else if idle > IDLE_SECONDS_MAX {
        format!("has made no progress for {idle} s, and clients cannot write")
    } else {
        return None;
    };
    Some(Finding::new(
        "import",
        &format!("the import from another Redis server {trouble}"),
        "See `hovercraft-redis --follow-status` and the follower's output. Remove the cause, and run `--follow` again. \
         To end the import with the data copied so far, run `hovercraft-redis --stop-following`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_far_above_its_limit_and_its_data_is_a_finding() {
        let is_found = |[limit, used, bytes]: [u64; 3]| {
            let memory = MemoryReport { limit: limit << 20, used: used << 20, evictable: 0 };
            resident(1, memory, bytes << 20).is_some()
        };
        let cases = [[100, 50, 183], [100, 50, 182], [100, 200, 300], [0, 0, 900]];
        assert_eq!(cases.map(is_found), [true, false, false, false]);
    }

    #[test]
    fn a_failed_or_abandoned_import_is_a_finding() {
        let trouble = |has_import_failed, import_idle_seconds| {
            let report = RedisReport { has_import_failed, import_idle_seconds, resident_bytes: 0 };
            import(report).map(|finding| finding.trouble)
        };
        assert_eq!(trouble(false, 15), None);
        assert!(trouble(false, 16).unwrap().contains("no progress for 16 s"));
        assert!(trouble(true, 0).unwrap().contains("has failed"));
    }
}
