//! Settings of the middlebox, which admits and routes client requests.

use core::net::SocketAddr;
use core::time::Duration;

/// The settings of a middlebox.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settings {
    /// The destination of ordered requests. `None` in a group without a log.
    pub group: Option<SocketAddr>,
    /// The maximum number of requests in the system.
    pub limit: u32,
    /// How often the leader reports that number.
    pub resync: Duration,
    /// A request that is not ordered within this time is dropped (HC8).
    pub expiry: Duration,
    /// The servers to use until a leader reports them.
    pub servers: Vec<SocketAddr>,
    /// How a server is chosen for a request that needs no ordering.
    pub routing: Routing,
    /// The maximum number of requests in flight at one server, with [`Routing::Jbsq`].
    pub slots: u32,
}

/// How a server is chosen.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Routing {
    /// Join-bounded-shortest-queue: the server with the fewest requests in flight, if it has a free slot.
    #[default]
    Jbsq,
    /// A random server.
    Random,
    /// Round robin.
    Rotation,
}
