//! What of a lab's cluster runs in the kernel.

use anyhow::ensure;
use clap::ValueEnum;
use hovercraft_config::GroupSettings;

use crate::network::Network;

/// A part that can.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
#[non_exhaustive]
pub enum Part {
    /// Nothing: the same cluster without a key, to compare with.
    None,
    /// Copies for the members (`fan_out: tc`).
    Tc,
    /// A leader's wait for the quorum (`kernel_quorum`).
    Quorum,
    /// A follower's acknowledgement (`fast_ack`).
    #[value(name = "fast_ack", alias = "fast-ack")]
    FastAck,
    /// Aggregator and middlebox, in XDP.
    Switch,
}

/// Writes the parts into a group.
pub(crate) fn set(parts: &[Part], group: &mut GroupSettings) {
    group.kernel_quorum = parts.contains(&Part::Quorum);
    group.fast_ack = parts.contains(&Part::FastAck);
    if parts.contains(&Part::Tc) {
        group.fan_out = "tc".into();
    }
}

/// A lab puts no program on an interface of the machine's own.
pub(crate) fn check(parts: &[Part], network: Network) -> anyhow::Result<()> {
    ensure!(
        parts.iter().all(|&part| part == Part::None) || network.has_namespaces(),
        "--in-kernel takes network namespaces, and so root: programs are put on the lab's own interfaces only"
    );
    Ok(())
}
