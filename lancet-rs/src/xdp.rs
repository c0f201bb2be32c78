//! Sends the load through `AF_XDP`.

use crate::connections::{Connections, ConnectionsError};
use crate::run::Opening;

/// Opens the single connection of a single-threaded run. An empty name selects the NIC that routes to the cluster.
///
/// # Errors
///
/// [`ConnectionsError`] if the kernel refuses, with a remedy, or if no node responds.
#[cfg(feature = "xdp")]
pub(crate) fn connect(card: &str, opening: Opening<'_>) -> Result<Connections, ConnectionsError> {
    let Opening { plan, tick, .. } = opening;
    let told = |error: &dyn core::fmt::Display| ConnectionsError::Xdp(error.to_string());
    let group = &plan.cluster.groups[plan.group];
    let from = match plan.from {
        Some(from) => from,
        None => group.source_address(plan.plain).map_err(|error| told(&error))?,
    };
    let queue = hovercraft_client::queues::open_xdp(group, from, card, opening.clock())
        .map_err(|error| told(&error))?;
    let own = queue.own();
    Connections::on_queue(Box::new(queue), own, &opening.builder(), tick)
}

#[cfg(not(feature = "xdp"))]
pub(crate) fn connect(_: &str, _: Opening<'_>) -> Result<Connections, ConnectionsError> {
    Err(ConnectionsError::Xdp("this program was built without the Cargo feature `xdp`".to_owned()))
}
