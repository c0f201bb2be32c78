//! The finding that a replicated Redis is close to its `maxmemory`.

use hovercraft_engine::admin_client::responses::MemoryReport;
use hovercraft_engine::service::profile::Counts;
use hovercraft_health::check::Check;
use hovercraft_health::facts::Facts;
use hovercraft_health::noticed::Problem;

/// The share of the limit at which the finding appears, in percent.
const WARNING: u64 = 80;

pub(super) fn report(count: Counts<'_>) -> Option<MemoryReport> {
    let mut report = MemoryReport::default();
    report.limit = count("redis_maxmemory_bytes")?;
    report.used = count("redis_used_memory_bytes")?;
    report.evictable = count("redis_evictable_bytes")?;
    Some(report)
}

pub(super) fn finding(facts: &Facts) -> Option<Problem> {
    judge(facts.newest(|member| member.noticed.as_ref()?.memory)?)
}

/// A cache is meant to be full, so only the data that the policy cannot evict counts.
fn judge(MemoryReport { limit, used, evictable, .. }: MemoryReport) -> Option<Problem> {
    let kept = used.saturating_sub(evictable);
    let percent = kept.saturating_mul(100).checked_div(limit).filter(|&it| it >= WARNING)?;
    let when = if kept > limit { "now" } else { "above 100 %" };
    Some(Problem::new(
        Check::Memory,
        format!(
            "data that cannot be evicted uses {percent} % of maxmemory ({kept} of {limit} bytes). Commands that add \
             data get OOM {when}"
        ),
        "Delete keys or drain queues. If every node has the memory, raise the limit with `CONFIG SET maxmemory`. For \
         a cache, run `CONFIG SET maxmemory-policy allkeys-lru`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_data_that_cannot_be_evicted_is_a_finding() {
        let trouble = |limit, used, evictable| {
            let mut report = MemoryReport::default();
            (report.limit, report.used, report.evictable) = (limit, used, evictable);
            judge(report).map(|finding| finding.trouble)
        };
        assert_eq!(
            [trouble(0, 900, 0), trouble(1_000, 799, 0), trouble(1_000, 1_000, 900)],
            [None, None, None]
        );
        let near = trouble(1_000, 1_000, 200).unwrap();
        assert!(
            near.contains("80 % of maxmemory (800 of 1000 bytes)") && near.ends_with("above 100 %")
        );
        assert!(trouble(1_000, 1_001, 0).unwrap().ends_with("OOM now"));
    }
}
