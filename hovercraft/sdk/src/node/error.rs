//! The errors of a node inside an application.

use hovercraft_engine::program::embedded::Failure;
use thiserror::Error;

/// An error of a node inside an application. Each text has the cause and the remedy.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum NodeError {
    /// The cluster, its key files or the node's settings are invalid. Another attempt fails in the same way.
    #[error("{0}")]
    Config(String),
    /// The node could not start, for example because its address or its data directory is in use.
    #[error("{0}")]
    Start(String),
    /// The node did not become ready in time. It keeps running.
    #[error("the node is not ready: {0}. Wait longer, or run `hovercraft-ctl health`")]
    NotReady(String),
    /// The key file or the certificate was rejected. The node keeps running with the one that it had.
    #[error("{0}")]
    Reload(String),
    /// The node executes no more requests, for example after a panic of its service. Its admin port stays open until
    /// it is stopped, so that its state can be saved.
    #[error("the node has halted: {0}")]
    Halted(String),
    /// The node has stopped because of a failure, such as that of its disk.
    #[error("the node has failed: {0}")]
    Failed(String),
    /// The node was asked to stop, and has stopped.
    #[error("the node was shut down. Start it again with `Embedded::start`")]
    Stopped,
}

impl NodeError {
    pub(super) fn of(failure: Failure) -> Self {
        match failure {
            Failure::Config(why) => Self::Config(why),
            Failure::Start(why) => Self::Start(why),
            Failure::Run(why) => Self::Failed(why),
            other => Self::Failed(format!("{other:?}")),
        }
    }
}
