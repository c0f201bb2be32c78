//! The constructor that was released with the client's frozen [`Options`].

use hovercraft_client::Options;
use hovercraft_config::Cluster;

use super::{Connection, Error};

impl Connection {
    /// [`Self::open`] with these options.
    ///
    /// # Errors
    ///
    /// [`Error::Connect`].
    pub fn connect(cluster: &Cluster, options: &Options) -> Result<Self, Error> {
        Self::open(&options.builder(cluster))
    }
}
