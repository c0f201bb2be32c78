//! The metrics of a node's progress.

use core::fmt;

use hovercraft::replica::Role;
use hovercraft_health::progress::STALLS;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use crate::data_path::board::Numbers;
use crate::data_path::progress::published;
use crate::http::metrics::{describe, seconds};

pub(super) fn encode(board: &Numbers, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let progress = published(board);
    let (stall, lasts) = progress.stall.unzip();
    let help = "1 for the kind of the node's current stall: commit, behind or uncounted";
    let mut kinds = describe(encoder, "stalled", help, MetricType::Gauge)?;
    for (kind, name) in STALLS {
        kinds.encode_family(&[("kind", name)])?.encode_gauge(&u64::from(stall == Some(kind)))?;
    }
    seconds(encoder, "stall", "Duration of the node's current stall, or 0")?
        .encode_gauge(&lasts.unwrap_or_default().as_secs_f64())?;
    let counted = progress.counted.filter(|_| board.get("role") == Role::Leader as u64);
    let gauges = [
        ("voters", "Voters in the configuration in force", Some(i64::from(progress.voters.len()))),
        (
            "voters_counted",
            "On the leader: voters from which it has recent, durable acknowledgements",
            counted.map(|voters| voters.len().into()),
        ),
        (
            "tolerated_failures",
            "On the leader: how many more of the counted voters may fail, or -1 if they are no majority",
            counted.map(|_| progress.tolerated_failures.map_or(-1, i64::from)),
        ),
        (
            "narrow_paths",
            "Members that the node's long packets do not reach, and that get them in two halves",
            Some(progress.narrow_paths.len().into()),
        ),
        (
            "rerouted_hosts",
            "Client hosts that this leader has other nodes reply to, or whose requests this follower relays",
            Some(progress.rerouted_hosts.into()),
        ),
    ];
    for (name, help, value) in gauges {
        let mut gauge = describe(encoder, name, help, MetricType::Gauge)?;
        value.iter().try_for_each(|value| gauge.encode_gauge(value))?;
    }
    Ok(())
}
