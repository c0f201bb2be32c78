//! The metrics of `maxmemory`, of an import and of the proxies. `hovercraft-ctl health` uses the gauges.

use r2p2::service::Metric;
use redis_machine::memory::STATUS;

use crate::server::Server;

#[expect(clippy::cast_precision_loss, reason = "Prometheus stores all values as floats")]
pub(crate) fn export(server: &mut Server, report: &mut dyn FnMut(Metric)) {
    let status = String::from_utf8_lossy(server.command(STATUS, b""));
    let mut numbers = status.split(' ').map(|number| number.parse::<u64>().unwrap_or(0));
    let mut next = || numbers.next().unwrap_or(0);
    for (name, help) in [
        ("redis_maxmemory_bytes", "The setting maxmemory, or 0 without a limit"),
        (
            "redis_used_memory_bytes",
            "Memory that counts toward maxmemory, or 0 if it is not tracked",
        ),
        ("redis_evictable_bytes", "The part of the used memory that maxmemory-policy may evict"),
    ] {
        report(Metric::gauge(name, help, next() as f64));
    }
    report(Metric::counter("redis_evicted_keys", "Keys evicted because of maxmemory", next()));
    for (name, help) in [
        ("redis_resident_bytes", "Anonymous resident memory of this node's server"),
        ("redis_import_failed", "1 if the import from another Redis server has failed"),
        (
            "redis_import_idle_seconds",
            "Time since an import last made progress, or 0 without an import",
        ),
        (
            "redis_pending_used_memory_bytes",
            "Memory that will count once a maxmemory from version 1 is set again, or 0 without such a limit",
        ),
        ("redis_refusing_proxies", "Proxies that refuse all clients because users were lost"),
    ] {
        report(Metric::gauge(name, help, next() as f64));
    }
}
