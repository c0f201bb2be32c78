//! The BPF offloads of a lab's cluster.

use anyhow::ensure;
use clap::ValueEnum;
use hovercraft_config::GroupSettings;

use crate::network::Network;

/// A part of the protocol that can be offloaded to a BPF program.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
#[non_exhaustive]
pub enum Part {
    /// No offload: the same cluster without a key, for comparison.
    None,
    /// Copying requests to the members (`fan_out: tc`).
    Tc,
    /// The leader's wait for a quorum (`kernel_quorum`, experimental).
    Quorum,
    /// A follower's acknowledgement (`fast_ack`).
    #[value(name = "fast_ack", alias = "fast-ack")]
    FastAck,
    /// Aggregator and middlebox, in XDP.
    Switch,
}

/// Enables these offloads in a group's settings.
pub(crate) fn set(parts: &[Part], group: &mut GroupSettings) {
    group.kernel_quorum = parts.contains(&Part::Quorum);
    group.fast_ack = parts.contains(&Part::FastAck);
    if parts.contains(&Part::Tc) {
        group.fan_out = "tc".into();
    }
}

/// Rejects offloads without namespaces. A lab never attaches programs to the host's own interfaces.
pub(crate) fn check(parts: &[Part], network: Network) -> anyhow::Result<()> {
    ensure!(
        parts.iter().all(|&part| part == Part::None) || network.has_namespaces(),
        "--in-kernel needs network namespaces, and therefore root: BPF programs are attached only to the lab's own interfaces"
    );
    Ok(())
}
