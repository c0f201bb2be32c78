//! Tables and multicast groups of a running `simple_switch`, through its runtime CLI.
//!
//! ```text
//!   read (table_dump, mc_dump) --> what differs from the plan --> write it --> read again: nothing may differ
//! ```
//!
//! Forwarding never pauses. Multicast groups change in place. An entry exists before another one refers to it, and
//! until none does.

#[cfg(test)]
mod tests;

use core::fmt;
use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{PipeReader, Read as _, Write as _};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dataplane::net::MacAddress;
use rustix::event::{PollFd, PollFlags, poll};

use crate::counters::COUNTERS;
use crate::plan::{Action, NAMES, Plan, TABLES, Table};
use crate::program::COMPILER;

/// BMv2's runtime CLI.
pub const CLI: &str = "simple_switch_CLI";
/// The clock resolution of the P4 program on BMv2.
pub const TICK: Duration = Duration::from_micros(1_024);

const PROMPT: &[u8] = b"RuntimeCmd: ";

/// The longest silence of the CLI, which has no timeout of its own. It needs seconds to start on a busy machine.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Checks that BMv2 and its compiler are on PATH.
///
/// # Errors
///
/// Names the first missing program.
pub fn present() -> Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_there = |name: &str| std::env::split_paths(&path).any(|at| at.join(name).is_file());
    for name in [COMPILER, "simple_switch", CLI] {
        ensure!(
            is_there(name),
            "{name} is not on PATH. Install p4c and BMv2, as p4/README.md describes"
        );
    }
    Ok(())
}

/// A runtime CLI that is connected to a switch.
#[derive(Debug)]
pub struct Runtime {
    cli: Child,
    to: ChildStdin,
    from: PipeReader,
    silence_max: Duration,
}

/// The switch's current contents, with the handles needed to change them.
#[derive(Clone, Debug, Default)]
struct Held {
    plan: Plan,
    entries: BTreeMap<(Table, Vec<u64>), u64>,
    /// The replication ID and handle of each node of a multicast group.
    copies: BTreeMap<u16, Vec<(u16, u64)>>,
}

/// Executes commands of the runtime CLI.
trait Cli {
    fn command(&mut self, command: &str) -> Result<String>;
}

/// A difference between the switch and the plan.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Change {
    /// A missing entry.
    Add(Table, Vec<u64>, Action),
    /// An entry with a different action.
    Modify(Table, Vec<u64>, Action),
    /// An entry that is not in the plan.
    Delete(Table, Vec<u64>),
    /// A multicast group that is missing or has different replicas. An empty map deletes the group.
    Copies(u16, BTreeMap<u16, BTreeSet<u16>>),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |table: &Table| NAMES.iter().find(|names| names.0 == *table);
        let keys = |table| names(table).map_or(&[][..], |names| names.1);
        let (verb, table, key, action) = match self {
            Self::Add(table, key, action) => ("add", table, key, Some(action)),
            Self::Modify(table, key, action) => ("change", table, key, Some(action)),
            Self::Delete(table, key) => ("delete", table, key, None),
            Self::Copies(group, copies) if copies.is_empty() => {
                return write!(f, "delete multicast group {group}");
            }
            Self::Copies(group, copies) => return write!(f, "multicast group {group}: {copies:?}"),
        };
        write!(f, "{verb} {table}: {}", shown(keys(table), key))?;
        let Some(Action { name, data }) = action else { return Ok(()) };
        let actions = names(table).map_or(&[][..], |names| names.2);
        let parameters = actions.iter().find(|one| one.0 == *name).map_or(&[][..], |one| one.1);
        write!(f, " => {name} {}", shown(parameters, data))
    }
}

/// Formats names and values, with addresses in their usual notation.
fn shown(names: &[&str], values: &[u64]) -> String {
    let one = |(&name, &value): (&&str, &u64)| match (name, u32::try_from(value)) {
        ("mac", _) => format!("{name} {}", MacAddress::from_bits(value)),
        ("address", Ok(value)) => format!("{name} {}", Ipv4Addr::from_bits(value)),
        _ => format!("{name} {value}"),
    };
    names.iter().zip(values).map(one).collect::<Vec<_>>().join(", ")
}

impl Runtime {
    /// Connects to the switch whose Thrift server listens on this local port.
    ///
    /// # Errors
    ///
    /// The CLI cannot be started, or finds no switch.
    pub fn connect(thrift_port: u16) -> Result<Self> {
        Self::start(Command::new(CLI), thrift_port, SILENCE_MAX)
    }

    fn start(mut command: Command, thrift_port: u16, silence_max: Duration) -> Result<Self> {
        // One pipe takes both outputs, so that an error of the CLI is part of its answer.
        let (from, output) = std::io::pipe()?;
        command.args(["--thrift-port", &thrift_port.to_string()]);
        command.stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output);
        let mut cli = command.spawn().with_context(|| {
            format!("cannot run {CLI}, which is part of BMv2. Check that it is on PATH")
        })?;
        // The command holds the pipe open.
        drop(command);
        let to = cli.stdin.take().context("no pipe")?;
        let mut new = Self { cli, to, from, silence_max };
        new.answer().with_context(|| {
            format!("cannot connect to the Thrift server of a simple_switch at port {thrift_port}")
        })?;
        Ok(new)
    }

    /// Reads the output up to the next prompt.
    fn answer(&mut self) -> Result<String> {
        let (mut text, mut byte) = (Vec::new(), [0]);
        let timeout = self.silence_max.try_into()?;
        while !text.ends_with(PROMPT) {
            let wait = || poll(&mut [PollFd::new(&self.from, PollFlags::IN)], Some(&timeout));
            ensure!(
                rustix::io::retry_on_intr(wait)? > 0,
                "the switch has not answered for {:?}. Check that simple_switch is running",
                self.silence_max
            );
            ensure!(
                self.from.read(&mut byte)? > 0,
                "{CLI} exited: {}",
                String::from_utf8_lossy(&text).trim()
            );
            text.push(byte[0]);
        }
        text.truncate(text.len() - PROMPT.len());
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// The differences between the switch and the plan.
    ///
    /// # Errors
    ///
    /// The switch cannot be queried, or runs a different P4 program.
    pub fn differences(&mut self, plan: &Plan) -> Result<Vec<Change>> {
        Ok(changes(&read(self)?.plan, plan))
    }

    /// Applies the plan and reads it back. Returns the changes made.
    ///
    /// # Errors
    ///
    /// As for [`Self::differences`], or the switch still differs afterwards.
    pub fn apply(&mut self, plan: &Plan) -> Result<Vec<Change>> {
        apply(self, plan)
    }

    /// The ports that have an interface.
    ///
    /// # Errors
    ///
    /// The switch cannot be queried.
    pub fn ports(&mut self) -> Result<BTreeSet<u16>> {
        ports(self)
    }

    /// The name and value of each of [`COUNTERS`] for a group. Groups are numbered from 1.
    ///
    /// # Errors
    ///
    /// The switch cannot be queried, or its program has no counters.
    pub fn counters(&mut self, group: u8) -> Result<Vec<(&'static str, u64)>> {
        counters(self, group)
    }
}

impl Cli for Runtime {
    fn command(&mut self, command: &str) -> Result<String> {
        writeln!(self.to, "{command}")?;
        let answer = self.answer()?;
        let refused = ["Error", "Invalid", "Unknown"];
        let bad = answer.lines().find(|line| refused.iter().any(|word| line.starts_with(word)));
        match bad {
            Some(line) => bail!("{command}: {line}"),
            None => Ok(answer),
        }
    }
}

fn apply(cli: &mut impl Cli, plan: &Plan) -> Result<Vec<Change>> {
    let held = read(cli)?;
    let made = changes(&held.plan, plan);
    for one in &made {
        change(cli, &held, one)?;
    }
    let left = changes(&read(cli)?.plan, plan);
    ensure!(left.is_empty(), "the switch did not apply {left:?}");
    Ok(made)
}

fn change(cli: &mut impl Cli, held: &Held, change: &Change) -> Result<()> {
    let handle = |table: &Table, key: &Vec<u64>| held.entries[&(*table, key.clone())];
    let command = match change {
        Change::Add(table, key, action) => {
            format!("table_add {table} {} {} => {}", action.name, words(key), words(&action.data))
        }
        Change::Modify(table, key, action) => {
            let (handle, data) = (handle(table, key), words(&action.data));
            format!("table_modify {table} {} {handle} {data}", action.name)
        }
        Change::Delete(table, key) => format!("table_delete {table} {}", handle(table, key)),
        Change::Copies(group, copies) => return change_copies(cli, held, *group, copies),
    };
    cli.command(&command).map(drop)
}

fn change_copies(
    cli: &mut impl Cli,
    held: &Held,
    group: u16,
    copies: &BTreeMap<u16, BTreeSet<u16>>,
) -> Result<()> {
    if !held.copies.contains_key(&group) {
        cli.command(&format!("mc_mgrp_create {group}"))?;
    }
    let mut unused = held.copies.get(&group).cloned().unwrap_or_default();
    for (id, ports) in copies {
        if let Some(place) = unused.iter().position(|node| node.0 == *id) {
            cli.command(&format!("mc_node_update {} {}", unused.remove(place).1, words(ports)))?;
        } else {
            let said = cli.command(&format!("mc_node_create {id} {}", words(ports)))?;
            let handle = said.rsplit("handle ").next().map(str::trim).unwrap_or_default();
            cli.command(&format!("mc_node_associate {group} {handle}"))?;
        }
    }
    // BMv2 cannot destroy a node after its group.
    for (_, handle) in unused {
        cli.command(&format!("mc_node_destroy {handle}"))?;
    }
    if copies.is_empty() {
        cli.command(&format!("mc_mgrp_destroy {group}"))?;
    }
    Ok(())
}

fn read(cli: &mut impl Cli) -> Result<Held> {
    let mut held = Held::default();
    for table in TABLES {
        held.plan.entries.insert(table, BTreeMap::new());
        let dump = cli.command(&format!("table_dump {table}"))?;
        ensure!(
            dump.contains("TABLE ENTRIES"),
            "the switch has no table {table}: it runs a different P4 program"
        );
        read_table(table, &dump, &mut held)
            .with_context(|| format!("table_dump {table}: {dump}"))?;
    }
    let dump = cli.command("mc_dump")?;
    read_copies(&dump, &mut held).with_context(|| format!("mc_dump: {dump}"))?;
    Ok(held)
}

/// Reads a table whose rows start with a port's number.
fn ports(cli: &mut impl Cli) -> Result<BTreeSet<u16>> {
    let table = cli.command("show_ports")?;
    Ok(table.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect())
}

/// Reads answers like `core.received.packets[258]= (1540 bytes, 10 packets)`.
fn counters(cli: &mut impl Cli, group: u8) -> Result<Vec<(&'static str, u64)>> {
    let mut values = Vec::new();
    for counter in COUNTERS {
        let said = cli.command(&format!("counter_read {} {}", counter.array, counter.index(group)));
        let said = said.context("cannot read the counters. Load this release's P4 program")?;
        let packets = said.split_whitespace().rev().nth(1).and_then(|word| word.parse().ok());
        values.push((counter.name, packets.with_context(|| format!("counter_read: {said}"))?));
    }
    Ok(values)
}

impl Drop for Runtime {
    fn drop(&mut self) {
        let _ = self.cli.kill();
        let _ = self.cli.wait();
    }
}

fn words(numbers: impl IntoIterator<Item: ToString>) -> String {
    numbers.into_iter().map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
}

/// The changes that turn `held` into `planned`, in an order that is safe under load.
#[must_use]
pub fn changes(held: &Plan, planned: &Plan) -> Vec<Change> {
    let (mut changes, mut modified, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
    let none = BTreeMap::new();
    for (group, copies) in &planned.copies {
        if held.copies.get(group) != Some(copies) {
            changes.push(Change::Copies(*group, copies.clone()));
        }
    }
    for (&table, wanted) in planned.in_write_order() {
        let has = held.entries.get(&table).unwrap_or(&none);
        for (key, action) in wanted {
            match has.get(key) {
                Some(there) if there == action => {}
                Some(_) => modified.push(Change::Modify(table, key.clone(), action.clone())),
                None => changes.push(Change::Add(table, key.clone(), action.clone())),
            }
        }
        let extra = has.keys().filter(|key| !wanted.contains_key(*key));
        deleted.extend(extra.map(|key| Change::Delete(table, key.clone())));
    }
    changes.extend(modified.into_iter().chain(deleted.into_iter().rev()));
    let extra = held.copies.keys().filter(|group| !planned.copies.contains_key(group));
    changes.extend(extra.map(|&group| Change::Copies(group, BTreeMap::new())));
    changes
}

/// Lines like `Dumping entry 0x1`, `* headers.udp.to : EXACT 1f40`, and `Action entry: switch.is_for - 01, 02`.
fn read_table(table: Table, dump: &str, held: &mut Held) -> Result<()> {
    let hex = |text: &str| u64::from_str_radix(text.trim().trim_start_matches("0x"), 16);
    let (mut handle, mut key) = (None, Vec::new());
    for line in dump.lines() {
        if let Some(number) = line.strip_prefix("Dumping entry ") {
            (handle, key) = (Some(hex(number)?), Vec::new());
        } else if line.starts_with("* ") {
            key.push(hex(line.rsplit(' ').next().unwrap_or_default())?);
        } else if let Some(said) = line.strip_prefix("Action entry: ")
            && let Some(number) = handle.take()
        {
            let (name, data) = said.split_once(" - ").unwrap_or((said, ""));
            let name = name.rsplit('.').next().unwrap_or_default().trim();
            let actions = NAMES.iter().flat_map(|names| names.2);
            let known = actions.map(|action| action.0).find(|one| *one == name);
            let name = known.with_context(|| name.to_owned())?;
            let data = data.split(',').filter(|one| !one.trim().is_empty());
            let data = data.map(hex).collect::<Result<_, _>>()?;
            held.entries.insert((table, key.clone()), number);
            held.plan.entries.entry(table).or_default().insert(key.clone(), Action { name, data });
        }
    }
    Ok(())
}

/// Lines like `mgrp(17)` and `  -> (L1h=0, rid=1) -> (ports=[1, 2], lags=[])`.
fn read_copies(dump: &str, held: &mut Held) -> Result<()> {
    let between = |line: &str, from: &str, to: &str| -> Option<String> {
        let (_, rest) = line.split_once(from)?;
        Some(rest.split_once(to)?.0.to_owned())
    };
    let mut group = 0;
    for line in dump.lines().take_while(|line| *line != "LAGS") {
        if let Some(number) = between(line, "mgrp(", ")") {
            group = number.parse()?;
            held.plan.copies.insert(group, BTreeMap::new());
            held.copies.insert(group, Vec::new());
        } else if let Some(id) = between(line, "rid=", ")") {
            let handle = between(line, "L1h=", ",").context("no handle")?;
            let ports = between(line, "ports=[", "]").context("no ports")?;
            let ports = ports.split(',').filter(|one| !one.trim().is_empty());
            let ports = ports.map(|port| port.trim().parse()).collect::<Result<_, _>>()?;
            // A second node with the same ID would duplicate packets. No plan has this port, so the group is rewritten.
            let copies = held.plan.copies.entry(group).or_default().entry(id.parse()?);
            copies.and_modify(|ports| ports.extend([u16::MAX])).or_insert(ports);
            held.copies.entry(group).or_default().push((id.parse()?, handle.parse()?));
        }
    }
    Ok(())
}
