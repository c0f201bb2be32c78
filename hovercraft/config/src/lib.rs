//! Reads, validates and prints the cluster configuration, cluster.ron.
//!
//! The file holds the settings that bootstrap a cluster and the addresses of its members (design 3). Nodes, clients and
//! tools read the same file. [`Settings`] is its content before validation. [`Cluster`] is a validated configuration,
//! and only [`Cluster::load`] and [`Cluster::from_str_at`] create one.
//!
//! ```text
//! text --ron--> File (private) --check--> Cluster --to_ron--> text with all defaults
//!    \__ Positions: path of a field -> line and column, for errors that ron does not find __/
//! ```
//!
//! Invariants:
//! 1. Every field is required or has its default in one `Default` impl. Unknown fields are errors. A node takes no
//!    default for authentication, encryption and durability ([`Cluster::check_explicit`]).
//! 2. An error names the file, line, column, field, value, valid range and remedy.
//! 3. Printing a cluster and reading it again gives the same cluster ([`Cluster::to_ron`]).
//! 4. [`Group`] holds the settings that must be equal on all nodes. [`NodeConfig`] holds those that may differ.
#![forbid(unsafe_code)]

mod admin_tls;
pub mod advice;
mod bounds;
mod check;
mod clients;
mod cluster;
mod compat;
mod core_dumps;
mod effective;
mod encryption;
mod error;
mod explicit;
mod fabric;
mod family;
mod fan_out;
mod file;
mod finder;
mod kernel;
mod key;
mod keywords;
mod location;
mod members;
mod mistakes;
mod names;
mod nic;
mod position;
mod quantity;
mod redis;
mod secret_file;
mod secrets;
mod server;
mod settings;
mod storage;
mod subnets;
#[cfg(test)]
mod tests;
pub mod text;

pub use clients::{Clients, KEY_VARIABLE};
pub use cluster::{
    Cluster, Dpdk, Durability, FanOut, Group, Idle, Member, Middlebox, Mode, NodeConfig,
    ReplierPolicy, Resources, Threads, Timing,
};
pub use compat::{DpdkSettings, GroupSettings, MemberSettings, Settings};
#[doc(hidden)]
pub use core_dumps::disable_core_dumps;
pub use error::{Bound, ConfigError, Problem, Warning};
pub use fabric::{Fabric, FabricSettings, Host, HostSettings};
pub use family::{Family, share_prefix};
pub use finder::{MemberFinder, Move};
pub use hovercraft_address::Subnets;
pub use hovercraft_types::VOTERS_MAX;
pub use hovercraft_types::keys::Encryption;
pub use hovercraft_types::middlebox::Routing;
pub use key::{ClusterKey, KeyError, KeyFile, StepError};
pub use location::{CLUSTER_FILE, CLUSTER_FILE_VARIABLE, cluster_file, usual_cluster_file};
pub use names::{Named, look_up, look_up_in};
pub use nic::Nic;
pub use position::{Position, Positions};
pub use quantity::{Quantity, QuantityError, Size, Span};
pub use secret_file::{ExposedSecret, check_secret_file};
pub use secrets::{HIDDEN, hide_arguments, hide_secrets};
pub use server::{OutputCheck, Server};
pub use settings::{
    LimitSettings, MiddleboxSettings, Name, ResourceSettings, TimingSettings, TraceSettings,
};
pub use storage::Storage;
pub use subnets::Peer;
