//! The settings of a node inside an application.

use std::path::PathBuf;

use hovercraft_config::Cluster;
use hovercraft_engine::program::cli::BackEnd;
use hovercraft_engine::program::embedded::Options;

use super::{Node, NodeError, NodeHandle};

/// The settings of a node that runs inside an application, from [`Node::embedded`].
///
/// The node has the checks, the supervision and the graceful shutdown of [`Node::run`]. It leaves signals, arguments,
/// the logger and the service manager to the application, and never ends the process. It logs through `tracing`.
///
/// ```no_run
/// # mod example { include!("../../doc/counter.rs"); }
/// # use example::Counter;
/// use std::time::Duration;
///
/// use hovercraft_sdk::client::Cluster;
/// use hovercraft_sdk::node::Node;
///
/// let cluster = Cluster::load("cluster.ron".as_ref())?;
/// let node = Node::new("counter", Counter::default).embedded(&cluster).id(1).start()?;
/// node.wait_ready(Duration::from_secs(30))?;
/// println!("the leader is {:?}", node.leadership().leader);
/// node.shutdown()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use]
pub struct Embedded {
    node: Node,
    cluster: Cluster,
    options: Options,
}

impl Node {
    /// Prepares to run this node inside the application, as a member of `cluster`. [`Self::args`] has no effect on it.
    pub fn embedded(self, cluster: &Cluster) -> Embedded {
        Embedded { node: self, cluster: cluster.clone(), options: Options::default() }
    }
}

impl Embedded {
    /// Selects the member. The default is the one whose data address, or else admin address, is on this machine.
    pub fn id(mut self, id: u8) -> Self {
        self.options.id = Some(id);
        self
    }

    /// Selects the group by its name. It is needed only if several groups have a matching member.
    pub fn group(mut self, name: impl Into<String>) -> Self {
        self.options.group = Some(name.into());
        self
    }

    /// Uses DPDK with these EAL arguments, such as `["-l", "2-3"]`. It needs the Cargo feature `dpdk`.
    ///
    /// The EAL starts once, and runs until the process ends. All nodes and clients of the process must give the same
    /// arguments.
    pub fn dpdk(mut self, eal_arguments: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.back_end = BackEnd::Dpdk(eal_arguments.into_iter().map(Into::into).collect());
        self
    }

    /// Selects one of the EAL's Ethernet ports, by number or device name. The default is that of `--port`.
    pub fn dpdk_port(mut self, port: impl Into<String>) -> Self {
        self.options.port = port.into();
        self
    }

    /// Uses AF_XDP on this network interface. It needs the Cargo feature `xdp`.
    pub fn xdp(mut self, interface: impl Into<String>) -> Self {
        self.options.back_end = BackEnd::Xdp(Some(interface.into()));
        self
    }

    /// Bootstraps a new cluster from this file of `hovercraft-ctl snapshot save`. Give every initial member the same
    /// file. A node that joins an existing cluster ignores it.
    pub fn restore(mut self, file: impl Into<PathBuf>) -> Self {
        self.options.restore = Some(file.into());
        self
    }

    /// Restores a backup that had a client access list although the cluster has none. Every client is then admitted.
    pub fn restore_open(mut self) -> Self {
        self.options.restore_open = true;
        self
    }

    /// Restores a backup although the cluster has client keys, addresses or permissions that the backup lacks.
    pub fn restore_changed_clients(mut self) -> Self {
        self.options.restore_changed_clients = true;
        self
    }

    /// Admits only these client keys, of the cluster or of the backup. Omit those that were revoked after the backup.
    /// A restore with client keys needs this.
    pub fn restore_clients(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.restore_clients = names.into_iter().map(Into::into).collect();
        self
    }

    /// Starts the node on threads of its own. It blocks until the node has opened its ports and replayed its log, but
    /// does not wait for a leader.
    ///
    /// # Errors
    ///
    /// [`NodeError::Config`] or [`NodeError::Start`].
    pub fn start(self) -> Result<NodeHandle, NodeError> {
        NodeHandle::start(self.node.services, self.cluster, self.options)
    }
}
