//! Runs a typed service as a node.

use super::{Runtime, TypedService};
use crate::node::Node;

impl Node {
    /// A node for a typed service. Its `--version` names the version of the crate that defines the service.
    pub fn of<S: TypedService>() -> Self {
        let node = Self::new(S::NAME, Runtime::<S>::default);
        S::CRATE_VERSION.into_iter().fold(node, Self::version)
    }
}
