//! Status: read-only reports on a replica, for operators and for checkers. This module has no state of its own.
//!
//! | file | job |
//! |---|---|
//! | `summary.rs` | role, standing and [`Status`] |
//! | `gauges.rs`, `counters.rs` | metrics |
//! | `inspect.rs`, `protocol_state.rs` | views for the simulator and the model checker |

mod counters;
mod gauges;
mod inspect;
mod protocol_state;
mod summary;

pub use counters::Counters;
pub use gauges::Gauges;
pub use protocol_state::ProtocolState;
pub use summary::{Queue, Role, Standing, Status};
