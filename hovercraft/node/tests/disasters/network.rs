//! Network namespaces for three nodes, for the test as their client, and for the bridge between them.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::support::processes::Process;

/// The first three bytes of every address. The fourth is the node's id.
pub(super) const SUBNET: &str = "10.77.0";

/// The client's place among the namespaces, after the bridge and the nodes.
const CLIENT: u8 = 4;

/// Node N has the interface `eth0`, whose other end is the port `portN` of the bridge `switch`.
pub(super) struct Network {
    /// The processes that keep the namespaces alive.
    holders: Vec<Process>,
    original: File,
}

fn namespace() -> Process {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo; exec cat"]);
    let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    Process(holder)
}

fn enter(namespace: &File) {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
}

impl Network {
    /// Moves the calling thread into the client's namespace, until the value is dropped. Without root, reports a skip.
    pub(super) fn enter() -> Option<Self> {
        if !Command::new("unshare").args(["--net", "true"]).output().unwrap().status.success() {
            testing::skip("needs root with the right to create network namespaces");
            return None;
        }
        if !["ip", "nft"].into_iter().all(testing::has) {
            return None;
        }
        let network = Self {
            holders: (0..=CLIENT).map(|_| namespace()).collect(),
            original: File::open("/proc/thread-self/ns/net").unwrap(),
        };
        enter(&File::open(network.path(CLIENT)).unwrap());
        network.on_switch("ip link add switch up type bridge mcast_snooping 0");
        for id in 1..=CLIENT {
            network.connect(id, "eth0", &format!("{SUBNET}.{id}"), &format!("port{id}"));
        }
        Some(network)
    }

    /// Gives a node a second link, for its admin port. Returns its address there.
    pub(super) fn add_admin_link(&self, id: u8) -> String {
        let address = format!("10.77.1.{id}");
        self.connect(id, "eth1", &address, "admin");
        self.on_node(CLIENT, "ip address add 10.77.1.100/24 dev eth0");
        // Otherwise the node answers ARP requests on both links.
        self.on_node(id, "echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore");
        address
    }

    /// Gives a node an interface with this address, whose other end is a port of the bridge.
    fn connect(&self, id: u8, interface: &str, address: &str, port: &str) {
        let process = self.holders[usize::from(id)].0.id();
        self.on_switch(&format!(
            "ip link add {port} master switch up type veth peer name {interface} netns {process}"
        ));
        let up = format!("ip link set lo up; ip link set {interface} up");
        self.on_node(id, &format!("{up}; ip address add {address}/24 dev {interface}"));
    }

    fn path(&self, id: u8) -> String {
        format!("/proc/{}/ns/net", self.holders[usize::from(id)].0.id())
    }

    /// A shell in a node's namespace, or for 0 in the bridge's. Its own mount of `/sys` shows the interfaces there.
    pub(super) fn shell(&self, id: u8) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path(id)));
        command.args(["unshare", "--mount", "sh", "-ec"]);
        command.args([r#"mount -t sysfs sysfs /sys; exec sh "$@""#, "sh"]);
        command
    }

    pub(super) fn on_node(&self, id: u8, script: &str) {
        assert!(self.shell(id).args(["-ec", script]).status().unwrap().success(), "{script}");
    }

    pub(super) fn on_switch(&self, script: &str) {
        self.on_node(0, script);
    }

    /// Drops the UDP packets to a node that match an nftables expression. The admin port stays reachable.
    pub(super) fn drop_packets(&self, id: u8, expression: &str) {
        let chain = "type filter hook prerouting priority -500;";
        let rule = format!("meta l4proto udp {expression} drop;");
        self.on_node(id, &format!("nft 'table ip faults {{ chain in {{ {chain} {rule} }}; }}'"));
    }

    pub(super) fn stop_dropping(&self, id: u8) {
        self.on_node(id, "nft delete table ip faults");
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        enter(&self.original);
    }
}
