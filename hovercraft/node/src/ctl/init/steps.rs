//! The commands that start the cluster which `init` has written, or a node that joins a cluster.

use core::fmt;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use hovercraft_config::{CLUSTER_FILE, CLUSTER_FILE_VARIABLE, Cluster};
use hovercraft_engine::program::cli::shell_word;
use serde::Serialize;

use super::hosts::Host;
use super::server::{SERVER, ServerArgs};
use super::{CONFIG, InitArgs, KEY_FILES, REDIS_PASSWORD, Setup};

/// The services of `hovercraft-node`.
const BUNDLED: [&str; 4] = ["kv", "redis", SERVER, "synthetic"];

/// An instruction, and its shell commands.
#[derive(Debug, Serialize)]
pub(in crate::ctl) struct Step {
    text: String,
    commands: Vec<String>,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n{}", self.text)?;
        self.commands.iter().try_for_each(|command| writeln!(f, "  {command}"))
    }
}

fn step(text: impl Into<String>, commands: impl IntoIterator<Item = String>) -> Step {
    Step { text: text.into(), commands: commands.into_iter().collect() }
}

pub(super) fn after(setup: Setup, directory: &Path, hosts: &[Host], args: &InitArgs) -> Vec<Step> {
    let service = args.service.as_str();
    let (mut steps, program): (_, fn(&str) -> String) = match setup {
        Setup::Local => (vec![local(directory, hosts, service)], beside_this_program),
        _ => (units(setup, hosts, service, args.dpdk), |name| format!("sudo {name}")),
    };
    if !BUNDLED.contains(&service) {
        steps.insert(0, own_program(service, setup, args.dpdk));
    }
    if service == SERVER && setup != Setup::Local {
        steps.insert(1, server_drop_in(args.dpdk));
    }
    let requests = ["put greeting hello", "get greeting"].into_iter().filter(|_| service == "kv");
    let health = format!("{} health", program("hovercraft-ctl"));
    let place = if setup == Setup::Local { "" } else { " on one of the hosts" };
    let text = format!(
        "Begin the cluster{place}. Run this only once, and never as part of a node's start:"
    );
    steps.push(step(text, [format!("{} bootstrap", program("hovercraft-ctl"))]));
    if args.dpdk {
        steps.push(step("Check it there:", [health]));
        let requests = requests.map(|request| format!("kvctl --config {CONFIG} {request}"));
        let load =
            (service == "kv").then(|| format!("lancet --config {CONFIG} --open 4 --duration 5s"));
        steps.push(step(dpdk_clients(hosts, service), requests.chain(load)));
    } else {
        let requests = requests.map(|request| format!("{} {request}", program("kvctl")));
        steps.push(step("Try it:", requests.chain([health])));
    }
    if service == SERVER {
        steps.extend(start_server(&args.server, setup));
    }
    if service == "redis" {
        steps.extend(start_redis_proxy(setup, directory));
    }
    steps
}

fn start_redis_proxy(setup: Setup, directory: &Path) -> [Step; 2] {
    let (text, start, read, client) = match setup {
        Setup::Local => (
            "Start a proxy:".to_owned(),
            format!("{} --listen 127.0.0.1:6400 &", beside_this_program("hovercraft-redis")),
            format!("cat {}", quoted(&directory.join(REDIS_PASSWORD))),
            "redis-cli -p 6400",
        ),
        _ => (
            format!(
                "Start a proxy beside each application. Its host needs the package, and {CONFIG}, app.key and \
                 {REDIS_PASSWORD} in /etc/hovercraft:"
            ),
            "sudo systemctl enable --now hovercraft-redis".to_owned(),
            format!("sudo cat /etc/hovercraft/{REDIS_PASSWORD}"),
            "redis-cli",
        ),
    };
    let log_in = format!("REDISCLI_AUTH=\"$({read})\" {client} set greeting hello");
    [step(text, [start]), step("When it listens, log in with its password:", [log_in])]
}

fn server_drop_in(dpdk: bool) -> Step {
    let unit = if dpdk { "hovercraft-node-dpdk" } else { "hovercraft-node" };
    let file = format!("/etc/systemd/system/{unit}@.service.d/server.conf");
    let commands = [
        format!("sudo install -D -m 644 /usr/share/hovercraft/server.conf {file}"),
        "sudo systemctl daemon-reload".to_owned(),
    ];
    step("On each host, allow the node's unit to run a server:", commands)
}

fn start_server(server: &ServerArgs, setup: Setup) -> [Step; 2] {
    let program = |name: &str| match setup {
        Setup::Local => beside_this_program(name),
        _ => format!("{name} --config {CONFIG}"),
    };
    let (ctl, executable) = (program("hovercraft-ctl"), shell_word(&server.command[0]));
    let start = [
        format!("{ctl} server image --output server.image --program {executable}"),
        format!("{ctl} server start --image server.image"),
    ];
    let text = "Start the server from a machine that has its program, cluster.ron and operator.key. If it needs more \
                files or has data, see docs/guide/servers.md, or docs/guide/postgresql.md for PostgreSQL:";
    let proxy =
        |port| format!("{} --port {port} --listen 127.0.0.1:{port} &", program("hovercraft-proxy"));
    let proxies = server.ports.iter().map(proxy);
    [step(text, start), step("Start a proxy beside each application, with app.key:", proxies)]
}

/// Where clients can run. A node's own kernel often has no route to the DPDK port.
fn dpdk_clients(hosts: &[Host], service: &str) -> String {
    let is_routed = hosts.iter().filter_map(|host| host.network).all(|it| it.gateway.is_some());
    let place = match is_routed {
        true => "with a route to the data addresses",
        false => "in the subnet of the data addresses, because a node has no gateway",
    };
    match service {
        "kv" => format!("Run clients on another machine {place}. Copy {CONFIG} and app.key there."),
        _ => format!("Clients of {service} need {CONFIG}, app.key, and another machine {place}."),
    }
}

fn start_on_dpdk(id: u8, host: &Host) -> Step {
    let nic = match host.network {
        Some(_) => "the spare NIC",
        None => "the host's NIC, which must be a ConnectX,",
    };
    let text =
        format!("On {}, prepare {nic} and two cores for each boot, and start the node:", host.name);
    let prepare = format!("sudo hovercraft-host apply --persist --address {}", host.data_host());
    step(text, [format!("{prepare} && sudo systemctl enable --now hovercraft-node-dpdk@{id}")])
}

fn local(directory: &Path, hosts: &[Host], service: &str) -> Step {
    let is_bundled = BUNDLED.contains(&service);
    let program = if is_bundled { &beside_this_program("hovercraft-node") } else { "YOUR_PROGRAM" };
    let export = format!("export {CLUSTER_FILE_VARIABLE}={}", quoted(&directory.join(CONFIG)));
    let start = |id| {
        let log = quoted(&directory.join(format!("node{id}.log")));
        format!("{program} --udp -- --id {id} 2>>{log} &")
    };
    step("Start the nodes:", [export].into_iter().chain((1..=hosts.len()).map(start)))
}

const SPARE_NICS: &str = "Remove each host's spare NIC from its network configuration, and set its interface down. If a host \
                          has several, add --device with the PCI address of one to its command below.";

fn units(setup: Setup, hosts: &[Host], service: &str, dpdk: bool) -> Vec<Step> {
    let secrets = KEY_FILES.into_iter().chain((service == "redis").then_some(REDIS_PASSWORD));
    let install = if setup == Setup::UnitsInPlace {
        let keys = Vec::from_iter(secrets.map(|name| format!("/etc/hovercraft/{name}"))).join(" ");
        let text = "Copy these files with their modes to /etc/hovercraft on the other hosts. On each host, run:";
        let package = if dpdk { "Each host needs the package hovercraft-dpdk. " } else { "" };
        step(format!("{package}{text}"), [format!("sudo chown hovercraft:hovercraft {keys}")])
    } else {
        let keys = Vec::from_iter(secrets).join(" ");
        let packages = if dpdk { "packages hovercraft and hovercraft-dpdk" } else { "package" };
        let text = format!(
            "Install the {packages} on each host, and copy these files there. In their directory, run these \
             commands. They do nothing on a host that already has a cluster.ron:"
        );
        // cluster.ron comes last, because it ends the guard.
        let files = [format!("600 -o hovercraft -g hovercraft {keys}"), format!("644 {CONFIG}")];
        let guard = format!("sudo test ! -e {CLUSTER_FILE}");
        step(text, files.map(|files| format!("{guard} && sudo install -m {files} /etc/hovercraft")))
    };
    let ports = |of: fn(&Host) -> u16| {
        let ports = BTreeSet::from_iter(hosts.iter().map(of));
        Vec::from_iter(ports.iter().map(u16::to_string)).join(", ")
    };
    let (udp, tcp) = (ports(|host| host.port), ports(Host::admin_port));
    let firewall =
        step(format!("Firewalls must allow UDP to port {udp}, and TCP to port {tcp}."), []);
    let has_spare_nics = dpdk && hosts.iter().any(|host| host.network.is_some());
    let spare_nics = has_spare_nics.then(|| step(SPARE_NICS, []));
    let starts = (1..).zip(hosts).map(|(id, host)| start(id, host, dpdk));
    [install, firewall].into_iter().chain(spare_nics).chain(starts).collect()
}

fn start(id: u8, host: &Host, dpdk: bool) -> Step {
    if dpdk {
        return start_on_dpdk(id, host);
    }
    let command = format!("sudo systemctl enable --now hovercraft-node@{id}");
    step(format!("On {}:", host.name), [command])
}

fn own_program(service: &str, setup: Setup, dpdk: bool) -> Step {
    let remedy = match setup {
        Setup::Local => "Replace YOUR_PROGRAM with the program that has it",
        _ if dpdk => {
            "Build your own program with `--features hovercraft-sdk/dpdk`. Name it in ExecStart, with \
             `systemctl edit hovercraft-node-dpdk@`"
        }
        _ => "Name your own program in ExecStart, with `systemctl edit --full hovercraft-node@`",
    };
    step(format!("hovercraft-node has no service {service}. {remedy}."), [])
}

/// What a joining node needs for its service.
fn service_of(cluster: &Cluster, setup: Setup, dpdk: bool) -> Option<Step> {
    match cluster.groups[0].service.as_str() {
        SERVER => Some(step(
            "Copy any `secret_file` from the members. A server without an image also needs their packages \
             (docs/guide/servers.md).",
            [],
        )),
        "redis" => Some(step(
            format!(
                "If the host will run a proxy, copy any {REDIS_PASSWORD} from a member, with its owner and mode."
            ),
            [],
        )),
        service => (!BUNDLED.contains(&service)).then(|| own_program(service, setup, dpdk)),
    }
}

/// A command with this text as its standard input.
fn with_input(command: &str, text: &str) -> String {
    let mut end = "END_OF_FILE".to_owned();
    while text.contains(&end) {
        end.push('_');
    }
    format!("{command} <<'{end}'\n{}\n{end}", text.trim_end())
}

/// Starts a node on this machine. Its file goes beside `cluster`'s, so that relative paths hold.
pub(super) fn join_locally(cluster: &Cluster, text: &str, id: u8) -> Vec<Step> {
    let file = std::path::absolute(&cluster.file).unwrap_or_else(|_| cluster.file.clone());
    let [file, log] =
        ["ron", "log"].map(|it| quoted(&file.with_file_name(format!("node{id}.{it}"))));
    let service = cluster.groups[0].service.as_str();
    let is_bundled = BUNDLED.contains(&service);
    let program = if is_bundled { &beside_this_program("hovercraft-node") } else { "YOUR_PROGRAM" };
    let start = format!("{program} --udp -- --config {file} --id {id} 2>>{log} &");
    let commands = [with_input(&format!("cat >{file}"), text), start];
    let start = step("Write the node's file, and start it:", commands);
    service_of(cluster, Setup::Local, false).into_iter().chain([start]).collect()
}

/// Installs `text` as the cluster.ron of a host, and starts a node there.
pub(super) fn join(
    mut cluster: Cluster,
    text: &str,
    (id, host): (u8, &Host),
    dpdk: bool,
) -> Vec<Step> {
    cluster.file = CLUSTER_FILE.into();
    let keys = cluster.key_paths();
    let certificate =
        Vec::from_iter(cluster.certificate_files(&id.to_string()).into_iter().flatten());
    // Files with equal names keep their directories.
    let name = |path: &PathBuf| {
        let namesakes =
            keys.iter().chain(&certificate).filter(|it| it.file_name() == path.file_name());
        match namesakes.count() {
            1 => quoted(Path::new(path.file_name().unwrap_or_default())),
            _ => quoted(path.strip_prefix("/").unwrap_or(path)),
        }
    };
    let packages = if dpdk { "packages hovercraft and hovercraft-dpdk" } else { "package" };
    let mut what = format!("Install the {packages} on {}.", host.name);
    for (files, source) in [(&keys, "from a member"), (&certificate, "with its own certificate")] {
        if !files.is_empty() {
            let names = Vec::from_iter(files.iter().map(name)).join(", ");
            what += &format!(" Copy {names} {source} into a directory there.");
        }
    }
    if !keys.is_empty() {
        what += " After `keys rotate`, take the cluster key from the file that this command has written.";
    }
    what += &format!(
        " If it has a {CLUSTER_FILE} from earlier, delete that and move its data directory aside, because the \
         commands replace no file."
    );
    let guard = format!("sudo test ! -e {CLUSTER_FILE} && ");
    let install = |path: &PathBuf| {
        let owner = "-o hovercraft -g hovercraft";
        format!("{guard}sudo install -D -m 600 {owner} {} {}", name(path), quoted(path))
    };
    // cluster.ron comes last, because it ends the guard.
    let config = with_input(&format!("{guard}sudo install -m 644 /dev/stdin {CLUSTER_FILE}"), text);
    let commands = keys.iter().chain(&certificate).map(install).chain([config]);
    let install = step(format!("{what} Run these commands there:"), commands);
    let (udp, tcp) = (host.port, host.admin_port());
    let firewall = format!(
        "Firewalls must allow UDP to port {udp} and TCP to port {tcp}, and let this host reach the members."
    );
    let service = service_of(&cluster, Setup::Units, dpdk);
    [install]
        .into_iter()
        .chain(service)
        .chain([step(firewall, []), start(id, host, dpdk)])
        .collect()
}

/// A program's name. It has a directory if this program was called with one, as in a checkout.
fn beside_this_program(name: &str) -> String {
    quoted(&PathBuf::from(std::env::args_os().next().unwrap_or_default()).with_file_name(name))
}

/// A path as one word of a shell.
fn quoted(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}
