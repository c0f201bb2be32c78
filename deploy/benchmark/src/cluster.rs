//! Writes the cluster.ron and the commands for a benchmark on several machines. It starts no remote node.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use stdio::{eprintln, println};

use crate::Options;

/// Checks the options that describe the machines.
pub(crate) fn check(Options { hosts, admin, port, cores, .. }: &Options) -> Result<()> {
    let Some(port) = port else { return Ok(()) };
    let shape = port.replace(|c: char| c.is_ascii_hexdigit(), "0");
    let is_pci = shape == "0000:00:00.0" && port.ends_with(|c: char| c.is_digit(8));
    ensure!(is_pci, "--port: '{port}' is not a PCI address");
    let is_pair = cores.split(['-', ',']).map(|it| it.parse::<u32>().is_ok()).eq([true; 2]);
    ensure!(is_pair, "--cores: '{cores}' is not two cores");
    let count = hosts.len();
    ensure!([3, 5, 7, 9].contains(&count), "--hosts: {count} addresses, not 3, 5, 7 or 9");
    ensure!(admin.len() == count, "--hosts and --admin must list the same number of addresses");
    Ok(())
}

pub(crate) fn write(options: &Options, port: &str) -> Result<()> {
    ensure!(
        !Path::new("cluster.ron").exists(),
        "cluster.ron already exists, and was not overwritten"
    );
    let commands = commands(options, port);
    fs::write("cluster.ron", configuration(options))?;
    fs::write("cluster-commands.txt", format!("{commands}\n"))?;
    println!("{commands}");
    eprintln!("\nwritten: cluster.ron, cluster-commands.txt");
    Ok(())
}

fn configuration(Options { hosts, admin, .. }: &Options) -> String {
    // No two clusters may share a group, so its address follows from theirs.
    let sum = crc32fast::hash(format!("{hosts:?}").as_bytes());
    let group = format!("239.{}.{}.{}", 192 + sum % 4, sum / 4 % 256, sum / 1024 % 254 + 1);
    let members = (1..).zip(hosts.iter().zip(admin)).map(|(id, (data, admin))| {
        format!("      (id: {id}, data: \"{data}:8000\", admin: \"{admin}:9000\"),\n")
    });
    let (count, members) = (hosts.len(), String::from_iter(members));
    format!(
        r#"// Written by deploy/benchmark.sh: one node on each of {count} machines, with the data address on DPDK and the admin address on the kernel.
(
  name: "benchmark",
  // The paper's mode admits any client that reaches the nodes. The key protects only the nodes' messages and commands.
  authentication: off,
  // (umask 077; openssl rand -hex 32 > cluster.key), and copy it with that mode next to this file on every machine.
  key_file: "cluster.key",
  encryption: off,
  groups: [(
    mode: hovercraft,
    multicast: "{group}:8000",
    service: synthetic,
    durability: memory,
    // Each thread has a core of its own.
    idle: spin,
    members: [
{members}    ],
  )],
)
"#
    )
}

fn commands(Options { hosts, cores, .. }: &Options, port: &str) -> String {
    let nodes = String::from_iter((1..).zip(hosts).map(|(id, host)| {
        let node = format!("target/dist/hovercraft-node --dpdk -l {cores} -a {port}");
        format!("  {:16} {node} -- --config cluster.ron --id {id}\n", format!("{host}:"))
    }));
    let loads = [("open", 1), ("open", 16), ("open", 64), ("open", 256), ("rate", 100_000)];
    let lancets = String::from_iter(loads.map(|(kind, n)| {
        let rest = format!("--duration 30s --workload stss_0_0_0 --json {kind}-{n}.json");
        format!("  target/dist/lancet --config cluster.ron --{kind} {n} {rest}\n")
    }));
    let results = String::from_iter(loads.map(|(kind, n)| format!(" --add {kind}-{n}.json")));
    let list = cores.replace('-', ",");
    let first = list.split(',').next().unwrap_or_default();
    format!(
        "On every machine of the cluster, as root, in the same commit of this repository:

  deploy/host.sh apply --device {port} --cores {cores}          # omit `apply` for a preview
  cargo build --profile dist --locked --features hovercraft-node/dpdk -p hovercraft-node
  target/dist/hovercraft-node doctor --for dpdk --config cluster.ron --id N --cores {list}

Then one node on each (the first core polls the network, the second executes):

{nodes}
On another machine of the same network, on kernel UDP (the measured latency includes that machine's kernel):

  target/dist/hovercraft-ctl --config cluster.ron status
{lancets}
Do the same with mode raft, and unreplicated with the first member alone. Then, on one of the machines of the cluster:

  deploy/benchmark.sh{results}
  deploy/host.sh undo

Core {first} and the next must be on the NIC's NUMA node. `doctor` and `host.sh` warn if they are not.

To run the papers' experiments on these machines with one command, see `hovercraft-lab figures --hosts` in
docs/guide/benchmarking.md."
    )
}
