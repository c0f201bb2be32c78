//! Generates a script for Tofino's `bfshell` that applies a plan and prints its changes.

use core::fmt::Write as _;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use hovercraft::middlebox::Settings;
use serde::Deserialize;

use crate::constants::{FIRST_OF_CLIENTS, GROUPS};
use crate::plan::{Action, Fabric, GROUPS_SERVED, Host, NAMES, Plan, Table};

/// The clock resolution of the P4 program on Tofino.
pub const TICK: Duration = Duration::from_nanos(1 << 16);

/// For how many ticks a leader's order takes precedence over others: `PATIENCE` in `p4/tna/pipeline.p4`.
const PATIENCE: u128 = 305;

/// A device port is the pipe's number times 128, plus a port within the pipe.
const PIPE_STRIDE: u16 = 128;
/// The number of ports in a pipe of either chip.
const PIPE_PORTS: u16 = 72;

/// The fixed part of the script, which follows the planned entries.
const SCRIPT: &str = include_str!("tofino.py");

/// The script, for this compiled program.
#[must_use]
pub fn script(plan: &Plan, program: &str) -> String {
    let last = u32::from(FIRST_OF_CLIENTS) + GROUPS;
    let mut text = format!("PROGRAM = {program:?}\nLAST_GROUP = {last}\nTABLES = [\n");
    for (table, entries) in plan.in_write_order() {
        let Some((_, keys, actions)) = NAMES.iter().find(|names| names.0 == *table) else {
            continue;
        };
        let gress = if table.control == "leaving" { "Going" } else { "Coming" };
        let _ = writeln!(text, "    (\"pipe.{gress}.{table}\", [");
        for (key, action) in entries {
            let parameters =
                actions.iter().find(|one| one.0 == action.name).map_or(&[][..], |one| one.1);
            let pairs = |names: &[&str], values: &[u64]| {
                let pairs = names.iter().zip(values);
                pairs
                    .map(|(name, value)| format!("{name:?}: {value:#x}"))
                    .collect::<Vec<_>>()
                    .join(", ")
            };
            let (key, data) = (pairs(keys, key), pairs(parameters, &action.data));
            let _ = writeln!(text, "        ({{{key}}}, {:?}, {{{data}}}),", action.name);
        }
        text.push_str("    ]),\n");
    }
    text.push_str("]\nCOPIES = {\n");
    for (group, copies) in &plan.copies {
        let copies: Vec<String> =
            copies.iter().map(|(id, ports)| format!("{id}: {ports:?}")).collect();
        let copies = copies.join(", ").replace(": {", ": [").replace('}', "]");
        let _ = writeln!(text, "    {group}: {{{copies}}},");
    }
    text.push_str("}\n\n");
    text.push_str(SCRIPT);
    text
}

/// The value of `-DPATIENCE` for a middlebox with this `resync` period.
#[must_use]
pub fn patience(resync: Duration) -> u128 {
    (2 * resync).as_nanos() / TICK.as_nanos()
}

/// Warnings about groups whose `resync` differs from the P4 program's default.
#[must_use]
pub fn warnings(fabric: &Fabric) -> Vec<String> {
    let boxes =
        fabric.groups.iter().filter_map(|group| Some((group.switch, group.middlebox.as_ref()?)));
    let warning = |(switch, middlebox): (_, &Settings)| {
        let (resync, patience) = (middlebox.resync, patience(middlebox.resync));
        (patience != PATIENCE).then(|| {
            format!("{switch}: resync: {resync:?} differs from the P4 program's default of 10ms. Compile it with \
                     -DPATIENCE={patience}, which applies to all its groups")
        })
    };
    boxes.filter_map(warning).collect()
}

/// The part of the compiler's bfrt.json that matters.
#[derive(Debug, Deserialize)]
struct Program {
    tables: Vec<ProgramTable>,
}

impl Program {
    fn read(bfrt: &str) -> Result<Self> {
        serde_json::from_str(bfrt).context("not a bfrt.json file from the P4 compiler")
    }

    /// Whether the program has this part: `aggregator` or `admission`.
    fn has(&self, part: &str) -> bool {
        self.tables.iter().any(|table| table.name.contains(&format!(".core.{part}.")))
    }
}

/// The name of the source file that a bfrt.json belongs to, without `.p4`.
///
/// # Errors
///
/// The text is no bfrt.json.
pub fn program_name(bfrt: &str) -> Result<&'static str> {
    let program = Program::read(bfrt)?;
    let only_admits = program.has("admission") && !program.has("aggregator");
    Ok(if only_admits { "hovercraft_admission_tna" } else { "hovercraft_tna" })
}

/// Checks that a Tofino with this program can serve the hosts on their ports. A packet uses the registers of the pipe
/// that it enters, so all senders of a group must share one pipe.
///
/// # Errors
///
/// A port does not exist, or a group's members, or its members and its middlebox's clients, are on several pipes.
pub fn check_ports(fabric: &Fabric, bfrt: &str) -> Result<()> {
    for Host { address, port, .. } in &fabric.hosts {
        ensure!(
            port % PIPE_STRIDE < PIPE_PORTS,
            "fabric.hosts: {address} is on port {port}, which a Tofino does not have. Use its device port, which \
             `pm show` prints as D_P"
        );
    }
    let admits = Program::read(bfrt)?.has("admission");
    for group in &fabric.groups {
        let members = group.members.iter().map(|member| fabric.host(&member.1));
        let mut hosts = members.collect::<Result<Vec<_>, _>>()?;
        share_a_pipe(&hosts, &format!("the members of the group at {}", group.switch))?;
        if admits && group.middlebox.is_some() {
            hosts.extend(fabric.non_members());
            let who = format!("the members and the clients of the middlebox at {}", group.switch);
            share_a_pipe(&hosts, &who)?;
        }
    }
    Ok(())
}

fn share_a_pipe(hosts: &[&Host], who: &str) -> Result<()> {
    let mut pipes = BTreeMap::<u16, BTreeSet<u16>>::new();
    for host in hosts {
        pipes.entry(host.port / PIPE_STRIDE).or_default().insert(host.port);
    }
    let list = |(pipe, ports): (&u16, &BTreeSet<u16>)| {
        let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
        format!("pipe {pipe} has port {}", ports.join(", "))
    };
    ensure!(
        pipes.len() <= 1,
        "fabric.hosts: {who} are on several pipes, which share no registers: {}. Connect them to ports of one pipe",
        pipes.iter().map(list).collect::<Vec<_>>().join("; ")
    );
    Ok(())
}

#[derive(Debug, Deserialize)]
struct ProgramTable {
    name: String,
    #[serde(default)]
    key: Vec<Field>,
    #[serde(default)]
    action_specs: Vec<ProgramAction>,
}

#[derive(Debug, Deserialize)]
struct ProgramAction {
    name: String,
    #[serde(default)]
    data: Vec<Field>,
}

#[derive(Debug, Deserialize)]
struct Field {
    name: String,
    #[serde(rename = "type")]
    kind: FieldType,
}

#[derive(Debug, Deserialize)]
struct FieldType {
    width: Option<u32>,
}

/// Validates a plan against the program's bfrt.json: every key, action and parameter must exist, and every value must
/// fit. Returns the part of the plan for which the program has tables, and the other tables. The aggregator and the
/// middlebox may be separate programs.
///
/// # Errors
///
/// A name is missing, or a value is too wide.
pub fn fit(mut plan: Plan, bfrt: &str) -> Result<(Plan, Vec<Table>)> {
    let program = Program::read(bfrt)?;
    let find =
        |table: &Table| program.tables.iter().find(|one| one.name.ends_with(&format!(".{table}")));
    ensure!(
        find(&GROUPS_SERVED).is_some(),
        "the file belongs to a different P4 program: it has no table {GROUPS_SERVED}"
    );
    let all = core::mem::take(&mut plan.entries);
    let (here, others): (BTreeMap<_, _>, _) =
        all.into_iter().partition(|(table, _)| find(table).is_some());
    for (table, entries) in &here {
        if let Some(there) = find(table) {
            fits(table, entries, there)?;
        }
    }
    plan.entries = here;
    Ok((plan, others.into_keys().collect()))
}

fn fits(table: &Table, entries: &BTreeMap<Vec<u64>, Action>, there: &ProgramTable) -> Result<()> {
    let widths = |fields: &[Field], names: &[&str], of: &str| -> Result<Vec<u32>> {
        let widths: BTreeMap<_, _> = fields.iter().map(Field::width).collect();
        let width = |name: &&str| {
            widths.get(*name).copied().with_context(|| format!("{of} has no {name}: {widths:?}"))
        };
        names.iter().map(width).collect()
    };
    let names = NAMES.iter().find(|names| names.0 == *table);
    let (_, keys, actions) = names.context("a table without names")?;
    let key_widths = widths(&there.key, keys, &table.to_string())?;
    for (name, parameters) in *actions {
        let action = there.action_specs.iter().find(|one| one.name.ends_with(&format!(".{name}")));
        let action = action.with_context(|| format!("{table} has no action {name}"))?;
        let data_widths = widths(&action.data, parameters, name)?;
        for (key, wanted) in entries.iter().filter(|entry| entry.1.name == *name) {
            let all = key.iter().zip(&key_widths).chain(wanted.data.iter().zip(&data_widths));
            for (value, width) in all {
                let fits = *width >= 64 || value >> width == 0;
                ensure!(fits, "{table}: {value:#x} has more than {width} bits");
            }
        }
    }
    Ok(())
}

impl Field {
    fn width(&self) -> (&str, u32) {
        // A field without an explicit width has at most 32 bits.
        (&self.name, self.kind.width.unwrap_or(32))
    }
}
