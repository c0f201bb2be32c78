//! Reports a full neighbour table, a missing route, and another host that claims the node's address, in the log and in
//! `health`.

use core::net::IpAddr;
use core::time::Duration;
use std::fs;
use std::time::Instant;

use dataplane::net::MacAddress;
use hovercraft_health::check::Check;
use tracing::warn;

use super::unresolved::UnresolvedHops;
use super::unrouted::MissingRoutes;
use crate::admin_client::responses::Problem;
use crate::control_plane::handle::Handle;

/// How long a problem is reported after its last event. A host defends its address only every ten seconds.
pub(super) const REPORTED_FOR: Duration = Duration::from_secs(30);

/// The current problems, and the totals of the events behind them.
#[derive(Debug, Default)]
pub(super) struct Neighbours {
    found: Vec<Problem>,
    routes: MissingRoutes,
    hops: UnresolvedHops,
    conflicts: Recent,
    own_full: Recent,
    /// For ARP and for neighbour discovery.
    kernel_full: [Recent; 2],
}

/// A total, and the time of its last increase.
#[derive(Debug, Default)]
struct Recent(Option<u64>, Option<Instant>);

impl Recent {
    fn has_grown(&mut self, total: u64, now: Instant) -> bool {
        if self.0.replace(total).is_some_and(|before| total > before) {
            self.1 = Some(now);
        }
        self.1.is_some_and(|at| now < at + REPORTED_FOR)
    }
}

impl Neighbours {
    /// Returns the current problems, and logs the new ones.
    pub(super) fn poll(&mut self, handle: &Handle) -> Vec<Problem> {
        let (plan, now) = (handle.plan(), Instant::now());
        let found = if plan.dpdk.is_some() {
            let numbers = handle.boards().network.read();
            let totals = ["duplicate_address", "neighbours_full"].map(|name| numbers.get(name));
            let other = plan.duplicates.iter().find_map(|(own, other)| Some((*own, other.get()?)));
            [
                self.routes.poll(handle, now),
                self.hops.poll(handle, now),
                self.of_stack(totals, other, now),
            ]
            .concat()
        } else {
            // Only the host's first network namespace has these files.
            let read = |name| fs::read_to_string(format!("/proc/net/stat/{name}_cache"));
            self.of_kernel(["arp", "ndisc"].map(|name| read(name).unwrap_or_default()), now)
        };
        let before = core::mem::replace(&mut self.found, found.clone());
        for Problem { trouble, remedy, .. } in found.iter().filter(|new| !before.contains(new)) {
            warn!("{trouble}. {remedy}");
        }
        found
    }

    fn of_stack(
        &mut self,
        [conflicts, full]: [u64; 2],
        other: Option<(IpAddr, MacAddress)>,
        now: Instant,
    ) -> Vec<Problem> {
        // Unlike the kernel's, these totals start with the node.
        self.conflicts.0.get_or_insert(0);
        self.own_full.0.get_or_insert(0);
        let is_recent = self.conflicts.has_grown(conflicts, now);
        let conflict = other.filter(|_| is_recent).map(|(own, other)| {
            Problem::new(
                Check::DuplicateAddress,
                format!("the host with the MAC address {other} also claims {own}"),
                "Give that host another address, or stop an earlier node that still runs there.",
            )
        });
        let full = self.own_full.has_grown(full, now).then(|| Problem::new(Check::Neighbours, "the neighbour table is full, so clients displace each other and may have to retry"
                .to_owned(), "Put some clients behind a router or a proxy, or find the host that sends from changing addresses."));
        conflict.into_iter().chain(full).collect()
    }

    fn of_kernel(&mut self, statistics: [String; 2], now: Instant) -> Vec<Problem> {
        let tables = self.kernel_full.iter_mut().zip(statistics).zip(["ipv4", "ipv6"]);
        let problems = tables.filter_map(|((recent, text), family)| {
            recent.has_grown(table_fulls(&text)?, now).then(|| Problem::new(Check::Neighbours, "the kernel's neighbour table is full, so new clients cannot reach the node"
                        .to_owned(), &format!(
                    "Run `sysctl -w net.{family}.neigh.default.gc_thresh3=131072` on its machine."
                )))
        });
        problems.collect()
    }
}

/// Sums a column of hexadecimal numbers, which has a row for each CPU.
fn table_fulls(statistics: &str) -> Option<u64> {
    let mut rows = statistics.lines().map(str::split_whitespace);
    let column = rows.next()?.position(|name| name == "table_fulls")?;
    rows.map(|mut row| u64::from_str_radix(row.nth(column)?, 16).ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_and_a_full_table_are_reported_for_a_while() {
        let (mut watch, start) = (Neighbours::default(), Instant::now());
        let other = Some(([10, 0, 0, 1].into(), MacAddress([2, 0, 0, 0, 0, 9])));
        let mut look = |second, totals, other| {
            let found = watch.of_stack(totals, other, start + Duration::from_secs(second));
            found.into_iter().map(|problem| problem.check().name()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(look(0, [1, 0], None), "", "the other host left while the node started");
        assert_eq!(look(1, [2, 0], other), "duplicate-address");
        assert_eq!(look(20, [2, 5], other), "duplicate-address neighbours");
        assert_eq!(look(40, [2, 5], other), "neighbours");
        assert_eq!(look(50, [2, 5], other), "");
    }

    #[test]
    fn the_kernels_table_is_reported_if_it_overflows_while_the_node_runs() {
        let (mut watch, now) = (Neighbours::default(), Instant::now());
        let text = |fulls| format!("entries  table_fulls\n00000400 0000000a\n00000400 {fulls}\n");
        assert_eq!(watch.of_kernel([String::new(), text("00000009")], now), []);
        let found = watch.of_kernel([String::new(), text("0000000b")], now);
        assert!(matches!(&found[..], [one] if one.remedy.contains("net.ipv6.neigh")), "{found:?}");
    }
}
