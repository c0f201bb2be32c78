//! Reports whether the service's snapshots work, in the log, `hovercraft-ctl health` and `/metrics`.

use core::cell::Cell;
use core::fmt;
use core::ops::Deref;
use std::sync::Arc;

use hovercraft_integrity::snapshot_faults::{Change, FaultRecord};
pub(crate) use hovercraft_integrity::snapshot_faults::{caught, read};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use tracing::{error, info};

use crate::admin_client::remedies::{SNAPSHOT as REMEDY, SNAPSHOT_FAULT};
use crate::http::metrics::{count, describe};

thread_local! {
    /// Whether this thread loads a received snapshot, and has read past the bytes that arrived. A failed restore is then
    /// the fault of the transfer, and not of the service.
    pub(crate) static INPUT_HAS_ENDED: Cell<bool> = const { Cell::new(false) };
}

/// Shared by all instances of a node's service.
#[derive(Debug)]
pub(crate) struct SnapshotFaults(Arc<FaultRecord>);

impl Default for SnapshotFaults {
    fn default() -> Self {
        Self(FaultRecord::new(|change| match change {
            Change::CannotWrite => error!("the service cannot write a snapshot. {REMEDY}"),
            Change::WritesAgain => info!("the service writes snapshots again"),
            Change::CannotRestore(why) => {
                error!("the service cannot restore a snapshot: {why}. {REMEDY}")
            }
            _ => {}
        }))
    }
}

impl Deref for SnapshotFaults {
    type Target = Arc<FaultRecord>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl SnapshotFaults {
    /// Describes the open fault, if there is one.
    pub(crate) fn open(&self) -> Option<String> {
        self.inability().map(|what| format!("{SNAPSHOT_FAULT} {what}"))
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "1 while the service's snapshots fail";
        describe(encoder, "snapshot_failing", help, MetricType::Gauge)?
            .encode_gauge(&u64::from(self.open().is_some()))?;
        let (help, failures) = ("Snapshots on which the service failed", self.failures());
        count(&mut describe(encoder, "snapshot_failures", help, MetricType::Counter)?, failures)
    }
}
