//! A cluster of one node on DPDK. Its host has eth0 and eth1 without addresses, on the switch's ports port1 and port2.

use std::fs;
use std::process::Command;

use super::*;

pub(super) const NODE: u8 = 1;
pub(super) const ADDRESS: &str = "10.77.0.1";
pub(super) const ETH0: &str = "net_af_packet0,iface=eth0";
pub(super) const ETH1: &str = "net_af_packet1,iface=eth1";

/// The argument that names a member of a bond. DPDK 23.11 renamed it.
pub(super) fn member() -> &'static str {
    let is_new = run(Command::new("pkg-config").args(["--atleast-version=23.11", "libdpdk"]));
    if is_new.is_success() { "member" } else { "slave" }
}

/// The program exits with this message, before it starts a port.
#[track_caller]
pub(super) fn is_refused(command: &mut Command, reason: &str) {
    let log = tempfile::NamedTempFile::new().unwrap();
    let code = Process::logged(command, &log).exit_code();
    let said = fs::read_to_string(&log).unwrap();
    assert!(code == Some(1) && said.contains(reason), "{code:?}, expected {reason:?}: {said}");
    assert!(!said.contains("the host loses"), "the port was started: {said}");
}

/// The arguments of the EAL for virtual devices, which are separated by spaces.
pub(super) fn eal(devices: &str) -> String {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let cores = status.lines().find_map(|it| it.strip_prefix("Cpus_allowed_list:")).unwrap().trim();
    let devices = devices.replace(' ', " --vdev=");
    format!(
        "--lcores 0@({cores}) --no-pci --no-huge -m 128 --no-shconf --no-telemetry --vdev={devices}"
    )
}

pub(super) struct Host {
    pub(super) cluster: TestCluster,
}

impl Host {
    pub(super) fn new() -> Self {
        let host = Self { cluster: nodes().nodes(1).namespaces().unwrap().create() };
        let network = host.cluster.network();
        // Without link-local addresses, no interface sends a frame by itself.
        let quiet = "cd /proc/sys/net/ipv6/conf; for it in *; do echo 0 >$it/accept_dad; echo 1 >$it/addr_gen_mode; done";
        for number in [SWITCH, NODE, CLIENT] {
            network.run(number, &format!("{quiet}; ip -6 address flush scope link"));
        }
        network.connect(NODE, "eth1", [10, 77, 0, 2].into(), "port2");
        host.links(NODE, "address flush dev eth0; address flush dev eth1");
        host.links(CLIENT, "address add fd00::9/64 dev eth0; route add 224.0.0.0/4 dev eth0");
        host.configure(ADDRESS, "");
        host
    }

    /// A host whose kernel has addresses and the default route on eth0.
    pub(super) fn using_eth0() -> Self {
        let host = Self::new();
        host.links(NODE, "address add 10.77.0.2/24 dev eth0; address add fd00::2/64 dev eth0");
        host.links(NODE, "route add default via 10.77.0.100");
        host
    }

    /// Runs commands of `ip`, which are separated by semicolons.
    #[track_caller]
    pub(super) fn links(&self, host: u8, commands: &str) {
        self.cluster.network().run(host, &format!("ip {}", commands.replace("; ", "; ip ")));
    }

    /// Runs a program on the node's host.
    pub(super) fn beside(&self, program: impl AsRef<std::ffi::OsStr>, line: &str) -> Output {
        run(&mut self.cluster.command_on(NODE, program, line))
    }

    /// Writes cluster.ron with this data address and these further fields.
    pub(super) fn configure(&self, address: &str, fields: &str) {
        let group = if address.contains(':') { "[ff15::1:1]" } else { "239.10.1.1" };
        let [heartbeat, min, max] = [20, 100, 200].map(|ms| ms * slowdown::factor());
        let text = format!(
            r#"(authentication: off, groups: [(
              durability: memory,
              multicast: "{group}:8000", fan_out: multicast, idle: sleep, stop_wait: "0s", {fields}
              members: [(id: 1, data: "{address}:8000", admin: "127.0.0.1:9000")],
              timing: (heartbeat: "{heartbeat}ms", election_min: "{min}ms", election_max: "{max}ms"),
              resources: (log_entries: 4096, in_system_max: 1024, unordered_max: 1024),
              limits: (plain_ids_max: 1024, sessions_max: 64),
            )])"#
        );
        fs::write(self.cluster.path("cluster.ron"), text).unwrap();
        self.links(CLIENT, "neighbour flush all");
    }

    /// One of our programs on these devices. `driver` names a stand-in, or is empty for the real drivers.
    pub(super) fn command(&self, name: &str, driver: &str, devices: &str) -> Command {
        let mut command = self.cluster.command_on(NODE, "env", "-u HOVERCRAFT_CONFIG");
        if !driver.is_empty() {
            command.args([format!("DRIVER={driver}"), "LD_PRELOAD=./stand-in.so".to_owned()]);
            let build = r#"[ -e stand-in.so ] || cc -shared -fPIC -Wall $(pkg-config --cflags libdpdk) "$0" -o stand-in.so"#;
            let source =
                concat!(env!("CARGO_MANIFEST_DIR"), "/tests/operations/drivers/stand-in.c");
            run(self.cluster.command("sh", "-c").args([build, source])).succeeds();
        }
        command.arg(program(name)).arg("--dpdk").args(eal(devices).split(' ')).arg("--");
        command
    }

    pub(super) fn node(&self, driver: &str, devices: &str) -> Command {
        let mut command = self.command("hovercraft-node", driver, devices);
        command.args(["--config", "cluster.ron"]);
        command
    }

    /// Starts the node with an empty log.
    #[track_caller]
    pub(super) fn start(&self, driver: &str, devices: &str) -> &Self {
        fs::write(self.cluster.path("1.log"), "").unwrap();
        self.cluster.adopt(NODE, self.cluster.spawn(NODE, &mut self.node(driver, devices)));
        self.will_log("thread runs", 1)
    }

    #[track_caller]
    pub(super) fn stop(&self) {
        self.cluster.stop(NODE);
    }

    #[track_caller]
    pub(super) fn refuses(&self, driver: &str, devices: &str, reason: &str) {
        is_refused(&mut self.node(driver, devices), reason);
    }

    pub(super) fn doctor(&self, devices: &str) -> Output {
        let line = "doctor --for dpdk --config cluster.ron --eal";
        run(self.cluster.command_on(NODE, program("hovercraft-node"), line).arg(eal(devices)))
    }

    /// How often the node has logged this text.
    pub(super) fn count(&self, text: &str) -> usize {
        self.cluster.log(NODE).matches(text).count()
    }

    #[track_caller]
    pub(super) fn logs(&self, text: &str) -> &Self {
        assert!(self.count(text) > 0, "the log lacks {text:?}");
        self
    }

    #[track_caller]
    pub(super) fn never_logs(&self, text: &str) -> &Self {
        assert!(self.count(text) == 0, "the log has {text:?}");
        self
    }

    #[track_caller]
    pub(super) fn will_log(&self, text: &str, times: usize) -> &Self {
        eventually(text, || self.count(text) >= times);
        self
    }

    /// The port was isolated for this reason, before it was started.
    #[track_caller]
    pub(super) fn is_isolated(&self, reason: &str) -> &Self {
        self.logs(&format!("isolated from the host's traffic: {reason}"))
            .never_logs("the host loses")
    }

    fn ctl(&self, line: &str) -> Output {
        self.beside(program("hovercraft-ctl"), &format!("--timeout 20s {line}"))
    }

    /// The number of datagrams that the node has received.
    pub(super) fn received(&self) -> u64 {
        let status = self.ctl("status --json").json();
        status[0]["counters"]["backend"]["received"].as_u64().unwrap()
    }

    #[track_caller]
    pub(super) fn will_have_members_down(&self, count: u8) -> &Self {
        let gauge = format!("\nhovercraft_bond_members_down {count}\n");
        let metrics = || self.beside("curl", "--silent http://127.0.0.1:9000/metrics").stdout;
        eventually(&gauge, || metrics().contains(&gauge));
        self
    }

    #[track_caller]
    pub(super) fn is_healthy(&self) {
        eventually("health", || self.ctl("health").is_success());
    }

    #[track_caller]
    pub(super) fn answers_ping(&self, address: &str) {
        let ping = format!("-c 1 -W 1 {address}");
        eventually(address, || run(&mut self.cluster.command("ping", &ping)).is_success());
    }

    /// A multicast request with a value of several frames.
    #[track_caller]
    pub(super) fn serves(&self) -> &Self {
        self.is_healthy();
        let kv = |line: &str| {
            let line = format!("--timeout 25s {line}");
            run(&mut self.cluster.command(program("kvctl"), &line)).succeeds()
        };
        // Each call writes another value.
        let first = self.received();
        let value = String::from_iter((first..first + 1_000).map(|number| format!("{number:06}")));
        kv(&format!("put key {value}"));
        assert_eq!(kv("get key").stdout.trim_end(), value);
        self
    }
}
