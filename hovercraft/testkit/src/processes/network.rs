//! Network namespaces for the nodes, for the test as their client, and for the bridge between them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read as _;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::Error;
use crate::os::{Process, must, run};

/// The first three bytes of every address. The fourth is the host's number.
pub(super) const SUBNET: [u8; 3] = [10, 77, 0];

/// The network of a cluster with [namespaces](super::Builder::namespaces).
///
/// Each node is a host with its ID as the number. Host N has the address 10.77.0.N on the interface `eth0`, whose other
/// end is the port `portN` of the bridge `switch`.
pub struct Network {
    /// The processes that keep the hosts' namespaces alive.
    holders: BTreeMap<u8, Process>,
    original: File,
}

fn namespace() -> Process {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo; exec cat"]);
    let mut holder = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    if let Some(output) = &mut holder.stdout {
        must("create a network namespace", output.read_exact(&mut [0]));
    }
    holder
}

/// Fails unless the shell command `probe` succeeds.
pub(super) fn require(probe: &str, need: &str) -> Result<(), Error> {
    let has_it = run(Command::new("sh").args(["-c", probe])).is_success();
    if has_it { Ok(()) } else { Err(Error::Unsupported(format!("needs {need}"))) }
}

fn enter(namespace: &File) {
    let entered = move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network));
    must("enter a network namespace", entered);
}

impl Network {
    /// The host that has the bridge.
    pub const BRIDGE: u8 = 0;
    /// The host on which the test and its clients run.
    pub const CLIENT: u8 = 100;

    /// Moves the calling thread into the client's namespace, until the value is dropped.
    pub(super) fn enter(nodes: impl Iterator<Item = u8>) -> Result<Self, Error> {
        require("unshare --net true", "root with the right to create network namespaces")?;
        require("command -v ip", "the program ip")?;
        require("command -v nsenter", "the program nsenter")?;
        let hosts = [Self::BRIDGE, Self::CLIENT].into_iter().chain(nodes);
        let network = Self {
            holders: hosts.map(|host| (host, namespace())).collect(),
            original: must("open a namespace", File::open("/proc/thread-self/ns/net")),
        };
        enter(&must("open a namespace", File::open(network.path(Self::CLIENT))));
        network.run(Self::BRIDGE, "ip link add switch up type bridge mcast_snooping 0");
        for &host in network.holders.keys().skip(1) {
            network.connect(host, "eth0", address(host), &format!("port{host}"));
        }
        Ok(network)
    }

    /// Gives a host an interface with this address, whose other end is a port of the bridge.
    pub fn connect(&self, host: u8, interface: &str, address: Ipv4Addr, port: &str) {
        let peer = format!("peer name {interface} netns {}", self.holder(host));
        self.run(Self::BRIDGE, &format!("ip link add {port} master switch up type veth {peer}"));
        let up = format!("ip link set lo up; ip link set {interface} up");
        self.run(host, &format!("{up}; ip address add {address}/24 dev {interface}"));
    }

    fn holder(&self, host: u8) -> u32 {
        let holder = self.holders.get(&host).ok_or("it was not among the nodes at `namespaces`");
        must(format_args!("find the namespace of node {host}"), holder).id()
    }

    fn path(&self, host: u8) -> String {
        format!("/proc/{}/ns/net", self.holder(host))
    }

    /// A command that runs on a host. Its own mount of `/sys` shows the interfaces there.
    pub(super) fn command(&self, host: u8, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path(host)));
        command.args(["unshare", "--mount", "sh", "-ec"]);
        command.args([r#"mount -t sysfs sysfs /sys; exec "$@""#, "sh"]).arg(program);
        command
    }

    /// Runs a shell script on a host, and asserts that it succeeds.
    #[track_caller]
    pub fn run(&self, host: u8, script: &str) {
        run(self.command(host, "sh").args(["-ec", script])).succeeds();
    }

    /// Calls `open` in a host's namespace. The sockets that it opens stay there.
    pub fn on_host<T>(&self, host: u8, open: impl FnOnce() -> T) -> T {
        let own = must("open a namespace", File::open("/proc/thread-self/ns/net"));
        enter(&must("open a namespace", File::open(self.path(host))));
        let opened = open();
        enter(&own);
        opened
    }

    /// Drops the packets to a host that match an nftables expression, in place of those dropped so far.
    pub fn drop_packets(&self, host: u8, expression: &str) {
        self.filter(host, "faults", Some(expression));
    }

    /// Ends [`drop_packets`](Self::drop_packets).
    pub fn stop_dropping(&self, host: u8) {
        self.filter(host, "faults", None);
    }

    pub(super) fn partition(&self, side: &[u8]) {
        let is_node = |host: &u8| ![Self::BRIDGE, Self::CLIENT].contains(host);
        let nodes = Vec::from_iter(self.holders.keys().copied().filter(is_node));
        for &node in &nodes {
            let others = nodes.iter().filter(|other| side.contains(other) != side.contains(&node));
            let others = Vec::from_iter(others.map(|&other| address(other).to_string()));
            let expression = format!("ip saddr {{ {} }}", others.join(", "));
            self.filter(node, "partition", (!others.is_empty()).then_some(&expression));
        }
    }

    /// Replaces the rule of a table in one step.
    fn filter(&self, host: u8, table: &str, expression: Option<&str>) {
        let rule = expression.map(|it| format!("{it} drop;")).unwrap_or_default();
        let chain = format!("chain in {{ type filter hook prerouting priority -500; {rule} }}");
        let table = format!("table ip {table}");
        self.run(host, &format!("nft 'add {table}; flush {table}; {table} {{ {chain}; }}'"));
    }
}

fn address(host: u8) -> Ipv4Addr {
    super::ip(SUBNET, host)
}

impl Drop for Network {
    fn drop(&mut self) {
        enter(&self.original);
    }
}
