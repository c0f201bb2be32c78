//! Limits that all back ends share.

/// The maximum number of multicast groups that one node can join.
pub const GROUPS_MAX: usize = 32;
