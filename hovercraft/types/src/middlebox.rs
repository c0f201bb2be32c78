//! Settings of the middlebox, which admits and routes client requests.

use core::net::SocketAddr;
use core::time::Duration;

/// What it goes by.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settings {
    /// Where ordered requests go; none in a group without a log.
    pub group: Option<SocketAddr>,
    /// Requests in the system at most.
    pub limit: u32,
    /// How often a leader says how many there are.
    pub resync: Duration,
    /// What was not ordered for so long never is (HC8).
    pub expiry: Duration,
    /// Who serves, until a leader says so.
    pub servers: Vec<SocketAddr>,
    /// Who gets what any may answer.
    pub routing: Routing,
    /// Requests that one server has at a time, at most, by [`Routing::Jbsq`].
    pub slots: u32,
}

/// How a server is chosen.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Routing {
    /// The one with the fewest open requests, if it has a free slot.
    #[default]
    Jbsq,
    /// Any.
    Random,
    /// One after the other.
    Rotation,
}
