//! Sends requests to a cluster, and receives the events of its service.
//!
//! [`Client::builder`] has all options. It opens a blocking [`Client`], an [`AsyncClient`] for any async runtime, or a
//! [`Listener`] for an event stream.
//!
//! A client has a session. It retries a request until it gets a reply or times out, and the cluster executes a write at
//! most once. After an error, [`CallError::may_have_been_executed`] says whether it is safe to send the request again.
//!
//! ```
//! # mod example { include!("../doc/counter.rs"); }
//! # use example::Counter;
//! # let [data, admin] = [std::net::UdpSocket::bind("127.0.0.1:0")?.local_addr()?, std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?];
//! # let directory = tempfile::tempdir()?;
//! # let path = directory.path().join("cluster.ron");
//! # std::fs::write(&path, format!("(authentication: off, groups: [(service: counter, durability: memory, mode: raft, idle: sleep, members: [(id: 1, data: \"{data}\", admin: \"{admin}\")])])"))?;
//! # let args = ["--config".into(), path.clone()];
//! # std::thread::spawn(|| hovercraft_sdk::node::Node::new("counter", Counter::default).args(args).run());
//! use std::time::Duration;
//!
//! use hovercraft_sdk::client::{Client, Cluster, Kind};
//!
//! let cluster = Cluster::load(&path)?;
//! let mut client = Client::builder(&cluster).connect_timeout(Duration::from_secs(60)).ordered().connect()?;
//!
//! // One request at a time:
//! assert_eq!(client.call(Kind::Write, b"next")?.body.text(), "1");
//!
//! // Many requests in flight. A tag identifies each completion.
//! for tag in 2..=50 {
//!     client.submit(Kind::Write, b"next", tag)?;
//! }
//! while client.open() > 0 {
//!     for completion in client.poll(Duration::from_secs(1)) {
//!         assert_eq!(completion.result?.body.text(), completion.tag.to_string());
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use dataplane::backend::{Arrival, ArrivedAt, BackendCounters, Instant, Queue};
pub use dataplane::clock::Clock;
#[cfg(feature = "dpdk")]
pub use dataplane::dpdk::Dpdk;
pub use dataplane::error::BackendError;
pub use dataplane::timestamps::{Timestamp, TimestampCounts, Timestamps};
pub use dataplane::udp::Udp;
#[cfg(feature = "xdp")]
pub use dataplane::xdp::Xdp;
pub use hovercraft_client::{
    Answer, AsyncClient, AsyncListener, CallError, Client, ClientBuilder, Completion, ConnectError,
    Cursor, Event, Kind, Listen, ListenError, Listener, Notification, Reader, Reason, Retry,
    SessionEnd, Sources, Start, SubmitError, UnknownGroup,
};
pub use hovercraft_client::{InvalidCursor, Options, ReadIndexCounters, SessionOptions};
pub use hovercraft_config::{Cluster, ConfigError, disable_core_dumps, usual_cluster_file};
pub use r2p2::buffer::Body;
pub use r2p2::client::{ClientCounters, ConfigError as OptionsError};
pub use r2p2::drops::{DropCounters, DropReason};
pub use r2p2::service::Outcome;

/// The parts of a [`Cluster`] and of a [`ConfigError`].
pub mod cluster_config {
    pub use hovercraft_config::{
        Clients, Durability, Encryption, Fabric, Group, KeyFile, Member, Mode, Named, Position,
        Problem, Warning,
    };
    pub use hovercraft_types::access::AccessList;
    pub use hovercraft_types::keys::ClusterKeys;
    pub use raft_core::ids::NodeId;
}
