//! Packet loss and rate limits in the kernel, inside the namespaces of a lab. They last until the lab ends.

use std::process::Command;

use anyhow::Context as _;

use super::Namespaces;

/// The index of the clients' namespace in `descriptors`. The hosts of the nodes follow it.
const CLIENTS: usize = 1;

impl Namespaces {
    /// Drops this percentage of the packets that arrive at each host, including that of the clients.
    pub(crate) fn lose_packets(&self, percent: u8) -> anyhow::Result<()> {
        let rule = format!("iifname eth0 numgen random mod 100 < {percent} drop");
        (CLIENTS..self.descriptors.len())
            .try_for_each(|index| self.filter(index, &[("input", &rule)]))
    }

    /// Drops all IP packets to and from a host.
    pub(crate) fn isolate(&self, host: u8) -> anyhow::Result<()> {
        let rules = [("input", "iifname eth0 drop"), ("output", "oifname eth0 drop")];
        self.filter(CLIENTS + usize::from(host), &rules)
    }

    /// Limits the rate at which a host sends.
    pub(crate) fn limit_rate(&self, host: u8, megabits: u32) -> anyhow::Result<()> {
        let qdisc =
            format!("qdisc add dev eth0 root tbf rate {megabits}mbit burst 128k latency 50ms\n");
        self.run_in(CLIENTS + usize::from(host), Command::new("tc").args(["-batch", "-"]), &qdisc)
    }

    /// Installs a rule at each hook, all in one transaction.
    fn filter(&self, index: usize, rules: &[(&str, &str)]) -> anyhow::Result<()> {
        let chain = |(hook, rule): &(&str, &str)| {
            format!("chain {hook} {{ type filter hook {hook} priority 0; {rule}; }}\n")
        };
        let chains: String = rules.iter().map(chain).collect();
        let table = format!("table inet lab {{\n{chains}}}\n");
        self.run_in(index, Command::new("nft").args(["-f", "-"]), &table)
            .context("cannot drop packets with nftables")
    }
}
