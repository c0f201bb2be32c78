//! The service as the engine sees it: boxed, so that the engine is compiled once for all services.

pub(crate) mod by_name;
mod call_metrics;
pub mod execution;
pub(crate) mod machine;
pub mod profile;
pub(crate) mod snapshot_faults;
pub(crate) mod steps;
pub(crate) mod trial;

use std::sync::Arc;

/// Creates a service with an empty state: once at startup, and once for each snapshot that the node restores.
pub(crate) type Make<S> = Arc<dyn Fn() -> S + Send + Sync>;
