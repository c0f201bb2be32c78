//! The control plane against a fake CLI that has the output format and the rules of BMv2 1.15.

use core::fmt::Write as _;
use std::path::Path;

use hovercraft_config::Cluster;

use super::*;
use crate::plan::{Fabric, Host};

/// A multicast node.
struct Node {
    id: u16,
    ports: BTreeSet<u16>,
    group: Option<u16>,
}

#[derive(Default)]
struct Fake {
    entries: BTreeMap<u64, (Table, Vec<u64>, Action)>,
    groups: BTreeSet<u16>,
    nodes: BTreeMap<u64, Node>,
    handles: u64,
    /// What a packet would have found after each command.
    history: Vec<Plan>,
}

fn numbers<T: core::str::FromStr<Err: fmt::Debug>, C: FromIterator<T>>(words: &[&str]) -> C {
    words.iter().map(|word| word.parse().unwrap()).collect()
}

fn table(name: &str) -> Table {
    TABLES.into_iter().find(|table| table.to_string() == name).unwrap()
}

fn action(name: &str, data: &[&str]) -> Action {
    let name = NAMES.iter().flat_map(|names| names.2).find(|action| action.0 == name).unwrap().0;
    Action { name, data: numbers(data) }
}

impl Fake {
    fn members(&self, group: u16) -> impl Iterator<Item = (&u64, &Node)> {
        self.nodes.iter().filter(move |(_, node)| node.group == Some(group))
    }

    fn dump(&self, of: Table) -> String {
        let mut text = "TABLE ENTRIES\n".to_owned();
        for (handle, (_, key, action)) in self.entries.iter().filter(|entry| entry.1.0 == of) {
            writeln!(text, "Dumping entry {handle:#x}").unwrap();
            key.iter().for_each(|value| writeln!(text, "* field : EXACT {value:02x}").unwrap());
            let data: Vec<_> = action.data.iter().map(|value| format!("{value:02x}")).collect();
            writeln!(text, "Action entry: Coming.{} - {}", action.name, data.join(", ")).unwrap();
        }
        text
    }

    fn dump_groups(&self) -> String {
        let mut text = String::new();
        for &group in &self.groups {
            writeln!(text, "mgrp({group})").unwrap();
            for (handle, Node { id, ports, .. }) in self.members(group) {
                let ports = Vec::from_iter(ports);
                writeln!(text, "  -> (L1h={handle}, rid={id}) -> (ports={ports:?}, lags=[])")
                    .unwrap();
            }
        }
        text
    }

    fn record(&mut self) {
        let mut plan = Plan::default();
        for (table, key, action) in self.entries.values() {
            plan.entries.entry(*table).or_default().insert(key.clone(), action.clone());
        }
        for &group in &self.groups {
            let copies = self.members(group).map(|(_, node)| (node.id, node.ports.clone()));
            plan.copies.insert(group, copies.collect());
        }
        self.history.push(plan);
    }
}

impl Cli for Fake {
    fn command(&mut self, command: &str) -> Result<String> {
        self.handles += 1;
        match command.split_whitespace().collect::<Vec<_>>()[..] {
            ["table_dump", name] => return Ok(self.dump(table(name))),
            ["mc_dump"] => return Ok(self.dump_groups()),
            ["show_ports"] => {
                return Ok(
                    "  port #  iface name\n=====\n    1    s1    UP\n    12    s2    DOWN\n"
                        .to_owned(),
                );
            }
            ["counter_read", name, index] => {
                return Ok(format!("{name}[{index}]= (0 bytes, {index} packets)\n"));
            }
            ["table_add", name, does, ref rest @ ..] => {
                let (key, data) =
                    rest.split_at(rest.iter().position(|word| *word == "=>").unwrap());
                let entry = (table(name), numbers(key), action(does, &data[1..]));
                self.entries.insert(self.handles, entry);
            }
            ["table_modify", _, does, handle, ref data @ ..] => {
                self.entries.get_mut(&handle.parse()?).unwrap().2 = action(does, data);
            }
            ["table_delete", _, handle] => _ = self.entries.remove(&handle.parse()?).unwrap(),
            ["mc_mgrp_create", group] => _ = self.groups.insert(group.parse()?),
            ["mc_mgrp_destroy", group] => _ = self.groups.remove(&group.parse()?),
            ["mc_node_create", id, ref ports @ ..] => {
                let node = Node { id: id.parse()?, ports: numbers(ports), group: None };
                self.nodes.insert(self.handles, node);
            }
            ["mc_node_associate", group, handle] => {
                ensure!(self.groups.contains(&group.parse()?), "INVALID_MGRP_HANDLE");
                self.nodes.get_mut(&handle.parse()?).unwrap().group = Some(group.parse()?);
            }
            ["mc_node_update", handle, ref ports @ ..] if !ports.is_empty() => {
                self.nodes.get_mut(&handle.parse()?).unwrap().ports = numbers(ports);
            }
            ["mc_node_destroy", handle] => {
                // BMv2 looks up the node's group, and throws an exception if that is gone.
                let group = self.nodes.remove(&handle.parse()?).unwrap().group;
                ensure!(group.is_none_or(|group| self.groups.contains(&group)), "{CLI} exited");
            }
            _ => bail!("unknown command: {command}"),
        }
        self.record();
        Ok(format!("node was created with handle {}\n", self.handles))
    }
}

/// The plan for a middlebox and members with these IDs and ports.
fn plan(members: &[(u8, u16)]) -> Plan {
    let file = include_str!("../../tests/cluster.ron");
    let cluster = Cluster::from_str_at(Path::new("cluster.ron"), file).unwrap();
    let mut fabric: Fabric = crate::cluster::fabric(&cluster, 0).unwrap();
    let address = |id| Ipv4Addr::new(10, 71, 0, id);
    fabric.hosts.truncate(1);
    for &(id, port) in members {
        fabric.hosts.push(Host {
            address: address(id),
            mac: MacAddress([2, 0, 0, 0, 0, id]),
            port,
        });
    }
    let group = &mut fabric.groups[0];
    let socket = |id| core::net::SocketAddrV4::new(address(id), 8_000);
    group.members = members.iter().map(|&(id, _)| (id, socket(id))).collect();
    let servers = members.iter().map(|&(id, _)| socket(id).into());
    group.middlebox.as_mut().unwrap().servers = servers.collect();
    if members.is_empty() {
        fabric.groups.clear();
    }
    Plan::of(&fabric, TICK).unwrap()
}

/// Each replica and the key of each entry.
fn parts(plan: &Plan) -> BTreeSet<String> {
    let mut parts = BTreeSet::new();
    for (group, nodes) in &plan.copies {
        for (id, ports) in nodes {
            parts.extend(ports.iter().map(|port| format!("group {group}, id {id}, port {port}")));
        }
    }
    for (table, entries) in &plan.entries {
        parts.extend(entries.keys().map(|key| format!("{table} {key:?}")));
    }
    parts
}

#[test]
fn members_are_added_moved_and_removed_without_a_pause() {
    let plans = [
        plan(&[(1, 1), (2, 2), (3, 3)]),
        plan(&[(1, 1), (2, 2), (3, 3), (4, 4)]),
        plan(&[(1, 1), (2, 7), (3, 3), (4, 4)]),
        plan(&[(1, 1), (3, 3), (4, 4)]),
        plan(&[]),
        plan(&[(1, 1), (2, 2), (3, 3)]),
    ];
    let mut switch = Fake::default();
    apply(&mut switch, &plans[0]).unwrap();
    for [old, new] in plans.array_windows() {
        switch.history.clear();
        assert_ne!(apply(&mut switch, new).unwrap(), []);
        let kept = &parts(old) & &parts(new);
        for state in &switch.history {
            assert_eq!(&kept - &parts(state), BTreeSet::new(), "missing for a moment");
            let entries = |name| state.entries.get(&table(name)).into_iter().flatten();
            if entries("core.groups").count() > 0 {
                let highest = entries("core.admission.limits").next().unwrap().1.data[4];
                let turns = entries("core.admission.turns").count() as u64;
                assert!(highest < turns, "the rotation has a server without an entry");
            }
        }
        assert_eq!(switch.nodes.len(), new.copies.values().map(BTreeMap::len).sum::<usize>());
        assert_eq!(apply(&mut switch, new).unwrap(), []);
    }
}

#[test]
fn a_second_node_with_the_same_id_is_removed() {
    let (mut switch, plan) = (Fake::default(), plan(&[(1, 1), (2, 2)]));
    apply(&mut switch, &plan).unwrap();
    let (before, first) = (switch.nodes.len(), switch.nodes.values().next().unwrap());
    switch.nodes.insert(u64::MAX, Node { ports: first.ports.clone(), ..*first });
    assert_eq!((apply(&mut switch, &plan).unwrap().len(), switch.nodes.len()), (1, before));
}

#[test]
fn ports_are_listed() {
    assert_eq!(ports(&mut Fake::default()).unwrap(), BTreeSet::from([1, 12]));
}

#[test]
fn a_silent_switch_is_an_error() {
    let mut command = Command::new("sh");
    command.args(["-c", "read line"]);
    let error =
        format!("{:#}", Runtime::start(command, 9_090, Duration::from_millis(20)).unwrap_err());
    assert!(error.contains("the switch has not answered for 20ms"), "{error}");
}

#[test]
fn counters_are_read_by_group() {
    let read = counters(&mut Fake::default(), 2).unwrap();
    assert_eq!((read.len(), read[2]), (COUNTERS.len(), ("appends", 2 * 256 + 2)));
}

#[test]
fn the_error_of_a_cli_that_cannot_start_is_shown() {
    let mut command = Command::new("sh");
    command.args(["-c", "echo \"No module named 'thrift'\" >&2"]);
    let error = format!("{:#}", Runtime::start(command, 9_090, SILENCE_MAX).unwrap_err());
    assert!(error.ends_with("simple_switch_CLI exited: No module named 'thrift'"), "{error}");
}
