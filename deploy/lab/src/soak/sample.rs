//! One measurement of one node. The field names are the keys of the JSON report.

use serde::{Serialize, Serializer};

use crate::cluster::View;

/// A phase of the soak test.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Phase {
    RestBefore,
    AllAlive,
    OneDead,
    RestAfter,
}

impl Phase {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::RestBefore => "rest-before",
            Self::AllAlive => "all-alive",
            Self::OneDead => "one-dead",
            Self::RestAfter => "rest-after",
        }
    }
}

impl Serialize for Phase {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// A value for each metric that must not grow.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct PerMetric<T> {
    pub(super) resident_bytes: T,
    pub(super) body_bytes: T,
    pub(super) unordered: T,
    pub(super) receive_buffers: T,
    pub(super) transmit_buffers: T,
}

/// A metric that must not grow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Metric {
    ResidentBytes,
    BodyBytes,
    Unordered,
    ReceiveBuffers,
    TransmitBuffers,
}

impl Metric {
    pub(super) const ALL: [Self; 5] = [
        Self::ResidentBytes,
        Self::BodyBytes,
        Self::Unordered,
        Self::ReceiveBuffers,
        Self::TransmitBuffers,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::ResidentBytes => "resident_bytes",
            Self::BodyBytes => "body_bytes",
            Self::Unordered => "unordered",
            Self::ReceiveBuffers => "receive_buffers",
            Self::TransmitBuffers => "transmit_buffers",
        }
    }

    pub(super) const fn is_memory(self) -> bool {
        matches!(self, Self::ResidentBytes | Self::BodyBytes)
    }

    pub(super) const fn of<T: Copy>(self, values: &PerMetric<T>) -> T {
        match self {
            Self::ResidentBytes => values.resident_bytes,
            Self::BodyBytes => values.body_bytes,
            Self::Unordered => values.unordered,
            Self::ReceiveBuffers => values.receive_buffers,
            Self::TransmitBuffers => values.transmit_buffers,
        }
    }
}

impl Serialize for Metric {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// Free buffers in the node's pools. A node on kernel UDP has no pools.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct FreeBuffers {
    pub(super) receive_buffers: Option<u64>,
    pub(super) transmit_buffers: Option<u64>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Sample {
    #[serde(rename = "era")]
    pub(super) phase: Phase,
    /// Seconds since the first sample of the test.
    #[serde(rename = "t")]
    pub(super) seconds: u32,
    pub(super) node: u8,
    pub(super) applied: u64,
    #[serde(rename = "numbers")]
    pub(super) values: PerMetric<Option<u64>>,
    pub(super) free: FreeBuffers,
}

impl Sample {
    /// Reads the node's resident memory and its `/metrics`. Returns `None` if the node does not answer.
    pub(super) fn take(view: &View, node: u8, phase: Phase, seconds: u32) -> Option<Self> {
        let resident_bytes = view.process(node).ok()?.resident_bytes()?;
        let metrics = String::from_utf8(view.ask(node, "GET", "/metrics").ok()?.body).ok()?;
        let gauge = |name: &str| {
            let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            value?.parse().ok()
        };
        let values = PerMetric {
            resident_bytes: Some(resident_bytes),
            body_bytes: gauge("hovercraft_body_bytes"),
            unordered: gauge("hovercraft_unordered_requests"),
            receive_buffers: gauge("hovercraft_receive_buffers_in_use"),
            transmit_buffers: gauge("hovercraft_transmit_buffers_in_use"),
        };
        let free = FreeBuffers {
            receive_buffers: gauge("hovercraft_receive_buffers_free"),
            transmit_buffers: gauge("hovercraft_transmit_buffers_free"),
        };
        let applied = gauge("hovercraft_applied_index")?;
        Some(Self { phase, seconds, node, applied, values, free })
    }
}
