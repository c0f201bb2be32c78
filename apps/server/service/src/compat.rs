//! The constructors that were released with the client's frozen [`Options`].

use hovercraft_client::Options;
use hovercraft_config::Cluster;

use crate::control::{Control, ControlError};
use crate::members::Members;

impl Control {
    /// [`Self::of`] with these options.
    ///
    /// # Errors
    ///
    /// The group runs another service.
    pub fn new(cluster: &Cluster, options: &Options) -> Result<Self, ControlError> {
        Self::of(&options.builder(cluster))
    }
}

impl Members {
    /// [`Self::of`] with these options.
    #[must_use]
    pub fn new(cluster: &Cluster, options: &Options) -> Self {
        Self::of(&options.builder(cluster))
    }
}
