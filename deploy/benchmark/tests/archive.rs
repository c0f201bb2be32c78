//! Runs the program with mocks of Cargo and the benchmarks, on the mock machine of `deploy/testing/tree.sh`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod publish;

use std::fs;
use std::process::Command;

use hovercraft_testkit::os::{Output, run};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A machine that has names and addresses everywhere.
const FILES: [(&str, &str); 7] = [
    (
        "proc/cmdline",
        "quiet root=UUID=1234 ip=10.1.2.3::10.1.2.1:bastion isolcpus=2-3 nohz_full=2-3",
    ),
    ("proc/sys/kernel/hostname", "bastion.example.org"),
    ("proc/cpuinfo", "model name\t: A Processor @ 3.00GHz"),
    ("etc/os-release", r#"PRETTY_NAME="Debian GNU/Linux 12""#),
    ("sys/devices/system/node/node0/meminfo", "Node 0 MemTotal:       500 kB"),
    ("sys/class/net/enp5s0np0/address", "02:4a:be:ef:00:17"),
    ("sys/class/net/enp5s0np0/speed", "25000"),
];

struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(TempDir::new().unwrap());
        let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        let tree = r#". "$0/testing/tree.sh"; tree .; card . 0000:05:00.0 mlx5_core enp5s0np0 13; mkdir dist"#;
        machine.run("bash", &["-ec", tree, deploy]).succeeds();
        for (path, text) in FILES {
            machine.write(path, text);
        }
        let tools = ["cargo", "rustc", "ethtool", "lspci", "ip", "pkg-config", "valgrind"];
        let ours = ["bench", "lab", "node"].map(|name| format!("dist/hovercraft-{name}"));
        for program in tools.map(|name| format!("bin/{name}")).iter().chain(&ours) {
            let mock = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mock.sh");
            std::os::unix::fs::symlink(mock, machine.0.path().join(program)).unwrap();
        }
        machine
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Output {
        run(Command::new(program).args(arguments).current_dir(&self.0))
    }

    fn write(&self, path: &str, text: &str) {
        fs::write(self.0.path().join(path), text).unwrap();
    }

    fn has_archive(&self) -> bool {
        self.0.path().join("out.tar.gz").exists()
    }

    /// The program. `fault` selects a behavior of mock.sh.
    fn command(&self, fault: &str) -> Command {
        let (root, path) = (self.0.path(), std::env::var("PATH").unwrap());
        let mut command = Command::new(env!("CARGO_BIN_EXE_benchmark-archive"));
        command.env("CHECKOUT", concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
        command.envs([("HOME", "/home/jane"), ("HOSTNAME", "bastion"), ("FAULT", fault)]);
        command.env("PATH", format!("{}/bin:{path}", root.display())).env("CARGO_TARGET_DIR", root);
        command.env_remove("HOVERCRAFT_PROGRAMS").current_dir(root).args(["--root", "."]);
        command
    }

    fn benchmark(&self, fault: &str, line: &str) -> Output {
        let _ = fs::remove_file(self.0.path().join("out.tar.gz"));
        run(self.command(fault).args(["--output", "out.tar.gz"]).args(line.split(' ')))
    }

    /// The contents of a file in the archive, or of all files if the name is empty.
    fn packed(&self, name: &str) -> String {
        let name = format!("hovercraft-benchmark/{name}");
        self.run("tar", &["-xOzf", "out.tar.gz", &name]).succeeds().stdout
    }

    fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.packed(name)).unwrap()
    }

    /// One field of all steps.
    fn steps(&self, field: &str) -> Vec<String> {
        let steps = self.json("steps.json");
        steps.as_array().unwrap().iter().map(|it| it[field].as_str().unwrap().to_owned()).collect()
    }
}

#[test]
fn the_archive_describes_the_run_and_the_machine() {
    let machine = Machine::new();
    machine.write("open-1.json", r#"{"from": "10.20.30.41", "p50_us": 7.5}"#);
    machine.benchmark("", "--add open-1.json").succeeds();
    assert_eq!(machine.steps("status").join(" "), "ran ran ran ran ran ran ran added");
    let (commands, results) = (machine.steps("command"), "RESULTS/hovercraft-benchmark/results");
    assert_eq!(
        commands[0],
        format!("cargo bench --locked -p raft-core -- --json {results}/raft-core.json")
    );
    assert_eq!(
        commands[1],
        format!("TARGET/dist/hovercraft-bench --split --json {results}/operations.json")
    );
    for name in ["raft-core", "operations", "hand-over", "snapshot", "end-to-end"] {
        assert_eq!(machine.json(&format!("results/{name}.json"))["rows"][0]["ns"], 1.5);
    }
    let described = machine.json("machine.json");
    for (pointer, expected) in [
        ("/boot_arguments", json!({"known": ["isolcpus=2-3", "nohz_full=2-3"], "left_out": 3})),
        ("/governors", json!({"powersave": 4})),
        ("/numa_nodes/0/memory_kib", json!("500")),
        ("/cpu", json!("A Processor @ 3.00GHz")),
        ("/os", json!("Debian GNU/Linux 12")),
        ("/network_cards/2/name", json!("Ethernet controller: Mellanox ConnectX-5")),
        (
            "/network_cards/2/interfaces/0/ethtool/firmware-version",
            json!("16.35.2000 (MT_0000000080)"),
        ),
        ("/network_cards/2/interfaces/0/speed_mbit", json!("25000")),
    ] {
        assert_eq!(described.pointer(pointer), Some(&expected), "{pointer}");
    }
    assert_eq!(described["network_cards"].as_array().unwrap().len(), 3);
    let build = machine.json("build.json");
    assert_eq!(build["dpdk"], "22.11.11");
    assert!(build["profile"].as_str().unwrap().starts_with("[profile.release]\n"));
    assert!(build["commit"].as_str().unwrap().len() >= 10);
    assert_eq!(machine.json("added/1-open-1.json"), json!({"from": "ADDRESS", "p50_us": 7.5}));
    let row =
        "\n| end-to-end | clusters of processes on kernel UDP, compared with a UDP echo | ran";
    assert!(machine.packed("README.md").contains(row));
}

#[test]
fn c1_the_archive_has_no_names_or_addresses() {
    let machine = Machine::new();
    machine.benchmark("", "--quick").succeeds();
    let all = machine.packed("").to_lowercase();
    for text in
        "bastion jane example.org 10.20. 10.1.2 2001:db8 fe80:: 4a:be beff: ef0017 uuid enp5s0"
            .split(' ')
    {
        assert!(!all.contains(text), "{text} is in {all}");
    }
    assert_eq!(machine.json("doctor.json")["checks"][0]["found"], "INTERFACE on HOST");
    assert_eq!(
        machine.packed("results/packets.txt"),
        "   Compiling x (HOME/src/x) on HOST for SOMEBODY, 127.0.0.1 and 127.0.0.2\n\
         peer ADDRESS:8000, MAC, [ADDRESS]:80, ADDRESS%eth0, std::fs::read 0000:05:00.0\n"
    );
    let listing = machine.run("tar", &["-tvzf", "out.tar.gz"]).succeeds();
    assert!(listing.stdout.lines().all(|line| line.contains(" 0/0 ")), "{listing}");
}

#[test]
fn c2_an_address_of_an_unknown_form_prevents_the_archive() {
    let machine = Machine::new();
    machine.write("new.txt", "on ADDRESS-OF-A-NEW-KIND:77");
    let output = machine.benchmark("", "--steps packets --add new.txt").exits(1);
    output.warns("no archive written: these names or addresses of this machine remain");
    assert!(!machine.has_archive());
}

#[test]
fn a_failed_step_is_packed_and_a_failed_build_is_not() {
    let machine = Machine::new();
    let output = machine.benchmark("hand_over", "--steps hand-over,packets-dpdk").exits(1);
    output.warns("1 steps failed. Their output is in the archive");
    assert_eq!(machine.steps("status")[2..6], ["failed", "skipped", "skipped", "ran"]);
    assert_eq!(machine.steps("reason")[2], "exit status 101");
    assert!(machine.packed("results/hand-over.txt").contains("it broke at ADDRESS"));
    machine.benchmark("build", "--quick").exits(1).warns("the build failed");
    assert!(!machine.has_archive());
}

#[test]
fn a_skipped_step_has_its_reason() {
    let machine = Machine::new();
    machine.benchmark("no-dpdk", "--steps packets-dpdk,raft-core").succeeds();
    assert_eq!(machine.steps("status").join(" "), format!("ran{}", " skipped".repeat(7)));
    let reasons = machine.steps("reason");
    assert_eq!(reasons[1], "not selected");
    assert!(
        reasons[5].starts_with("no DPDK 22.11") && reasons[7].starts_with("needs several machines")
    );
    machine.benchmark("", "--quick --steps packets-dpdk,end-to-end").succeeds();
    assert_eq!(machine.steps("reason")[5], "it has no quick variant");
    assert!(
        machine.steps("command")[6].contains("--where loopback --open 1,16 --modes hovercraft")
    );
    assert!(machine.packed("README.md").contains("Quick run"));
}

#[test]
fn several_machines_get_a_file_and_commands() {
    let machine = Machine::new();
    let hosts =
        "--hosts 10.0.0.1,10.0.0.2,10.0.0.3 --admin 10.1.0.1,10.1.0.2,10.1.0.3 --port 0000:05:00.0";
    machine
        .benchmark("", &format!("{hosts} --cores 4-5"))
        .succeeds()
        .prints("10.0.0.3:        target/dist/hovercraft-node --dpdk -l 4-5 -a 0000:05:00.0 -- --config cluster.ron --id 3")
        .prints("deploy/host.sh apply --device 0000:05:00.0 --cores 4-5")
        .prints("hovercraft-lab figures --hosts");
    machine
        .run("cat", &["cluster.ron"])
        .prints("authentication: off,")
        .prints("encryption: off,")
        .prints("durability: memory,")
        .prints(r#"(id: 2, data: "10.0.0.2:8000", admin: "10.1.0.2:9000"),"#);
    machine.benchmark("", hosts).exits(1).warns("cluster.ron already exists");
    for (right, wrong) in [("10.0.0.1", "a"), ("10.0.0.1,", ""), ("10.1.0.1,", ""), ("0000:", "")] {
        machine.benchmark("", &hosts.replace(right, wrong)).exits(2);
    }
    for line in ["--hosts 10.0.0.1", "--steps all", "--add /none", "--output", "now"] {
        machine.benchmark("", line).exits(2);
    }
}
