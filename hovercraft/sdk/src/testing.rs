//! Tests a service, from single calls to whole clusters under faults.
//!
//! | use | to test | time |
//! |---|---|---|
//! | [`Harness`] | the service's logic and determinism, without a network | virtual |
//! | [`FaultSearch`] | seeded schedules of all faults, with requests that you draw | virtual |
//! | [`TestCluster::simulated`] | faults that you name | virtual |
//! | [`TestCluster::processes`] | your node program, with real sockets and files | real |
//!
//! # A search for faults
//!
//! Each seed runs a cluster through packet loss, partitions, crashes, power cuts, membership changes and a restore. A
//! failure names its seed, which replays it.
//!
//! ```
//! # mod example { include!("../doc/counter.rs"); }
//! # use example::Counter;
//! use hovercraft_sdk::testing::{FaultSearch, Request};
//!
//! # let seeds = 10;
//! FaultSearch::new(Counter::default, |_| Request::write("next"))
//!     .invariant(|counter| counter.0 < 1_000_000)
//!     .run(0..seeds)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Faults that you name
//!
//! ```
//! # mod example { include!("../doc/counter.rs"); }
//! # use example::Counter;
//! use hovercraft_sdk::testing::TestCluster;
//!
//! let cluster = TestCluster::simulated(Counter::default).start();
//! assert_eq!(cluster.write("next")?.body, b"1");
//!
//! cluster.cut_power(&[1, 2, 3])?;
//! (1..=3).for_each(|node| cluster.start(node));
//! assert_eq!(cluster.write("next")?.body, b"2");
//! cluster.assert_equal_states();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Real processes
//!
//! The same methods work on processes. In an integration test, `program` is `env!("CARGO_BIN_EXE_NAME")`. The nodes get
//! unused loopback addresses and a temporary directory. If the test fails, it prints the end of each log.
//! The type of such a cluster is `TestCluster`, and that of a simulated one is `TestCluster<Simulated>`.
//!
//! ```standalone_crate
//! # mod example { include!("../doc/counter.rs"); }
//! # use example::Counter;
//! use hovercraft_sdk::testing::TestCluster;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # if std::env::args().len() > 1 {
//! #     let _ = hovercraft_sdk::node::Node::new("counter", Counter::default).run();
//! #     return Ok(());
//! # }
//! # let program = std::env::current_exe()?;
//! let cluster = TestCluster::processes(program).service("counter").start();
//! assert_eq!(cluster.write("next")?.body, b"1");
//!
//! let leader = cluster.leader();
//! cluster.kill(leader);
//! assert_eq!(cluster.write("next")?.body, b"2");
//!
//! cluster.start(leader);
//! cluster.assert_equal_states();
//! # Ok(())
//! # }
//! ```

pub use hovercraft_config::Encryption;
pub use hovercraft_engine::report::NodeStatus;
pub use hovercraft_machine::harness::{Answer as HarnessAnswer, Failure as HarnessFailure};
pub use hovercraft_machine::harness::{Harness, Session};
pub use hovercraft_testkit::os::{Output, Process, Signal};
pub use hovercraft_testkit::processes::{Network, Processes};
pub use hovercraft_testkit::simulated::{Failure, FaultSearch, Random, Request, Simulated};
pub use hovercraft_testkit::simulated::{SimulatedBuilder, SimulatedQueue};
pub use hovercraft_testkit::{Backend, Builder, Events, Program, Status};
pub use hovercraft_testkit::{Error, Reply, TestCluster};
