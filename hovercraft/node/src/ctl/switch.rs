//! `hovercraft-ctl switch`: configures the tables and multicast groups of a programmable switch (`p4/`) from
//! cluster.ron.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use hovercraft_config::Cluster;
use p4_control::bmv2::{self, Runtime};
use p4_control::plan::{Fabric, Plan};
use p4_control::{cluster, tofino};
use serde_json::json;
use stdio::eprintln;

use super::{REFUSED, say};

/// Subcommands of `switch`.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum SwitchCommand {
    /// Update the tables of a running `simple_switch` to match the file, and verify them. Correct entries are left
    /// alone
    Bmv2 {
        #[command(flatten)]
        which: Which,
        /// The port of its Thrift server on this machine
        #[arg(long, value_name = "PORT", default_value_t = 9_090)]
        thrift_port: u16,
        /// Only print the changes
        #[arg(long)]
        dry_run: bool,
        /// Print the program's packet counters for each group, and write nothing
        #[arg(long, conflicts_with = "dry_run")]
        counters: bool,
        /// Print one JSON object: changes, written. With --counters, it has the counters by switch address
        #[arg(long)]
        json: bool,
    },
    /// Print a script for `bfshell -b` that does the same on a Tofino (experimental)
    Tofino {
        #[command(flatten)]
        which: Which,
        /// The bfrt.json that the compiler wrote for the program. The script writes only entries that fit its tables
        #[arg(long, value_name = "FILE")]
        bfrt: PathBuf,
        /// The name of the program on the switch. By default that of the source file that --bfrt belongs to
        #[arg(long)]
        program: Option<String>,
    },
}

/// Selects one of several switches.
#[derive(Args, Clone, Debug)]
pub(super) struct Which {
    /// The position of the switch in each group's `switches`, starting at 1
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    number: u8,
}

/// Returns the exit code.
pub(super) fn run(cluster: &Cluster, command: &SwitchCommand) -> u8 {
    cluster::warnings(cluster).iter().for_each(|warning| eprintln!("{warning}"));
    match tell(cluster, command) {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("{error:#}");
            REFUSED
        }
    }
}

fn tell(cluster: &Cluster, command: &SwitchCommand) -> Result<()> {
    let (SwitchCommand::Bmv2 { which, .. } | SwitchCommand::Tofino { which, .. }) = command;
    let fabric = cluster::fabric(cluster, usize::from(which.number - 1))?;
    match command {
        SwitchCommand::Bmv2 { thrift_port, counters: true, json, .. } => {
            show_counters(&mut Runtime::connect(*thrift_port)?, &fabric, *json)?;
        }
        SwitchCommand::Bmv2 { thrift_port, dry_run, json, .. } => {
            let plan = Plan::of(&fabric, bmv2::TICK)?;
            let mut runtime = Runtime::connect(*thrift_port)?;
            let ports = runtime.ports()?;
            // A port can be added later, so its entries are written anyway.
            for host in fabric.hosts.iter().filter(|host| !ports.contains(&host.port)) {
                eprintln!(
                    "warning: {} is on port {}, which the switch lacks. It has {ports:?}",
                    host.address, host.port
                );
            }
            let changes =
                if *dry_run { runtime.differences(&plan)? } else { runtime.apply(&plan)? };
            let lines: Vec<String> = changes.iter().map(ToString::to_string).collect();
            if *json {
                say(&format!("{}\n", json!({"changes": lines, "written": !dry_run})));
                return Ok(());
            }
            say(&lines.iter().map(|line| format!("{line}\n")).collect::<String>());
            let (count, done) =
                (lines.len(), if *dry_run { "to be made" } else { "made, and read back" });
            say(&format!("{count} changes {done}\n"));
        }
        SwitchCommand::Tofino { bfrt, program, .. } => {
            tofino::warnings(&fabric).iter().for_each(|warning| eprintln!("{warning}"));
            let plan = Plan::of(&fabric, tofino::TICK)?;
            let text = fs::read_to_string(bfrt).with_context(|| bfrt.display().to_string())?;
            let fitted = tofino::fit(plan, &text).with_context(|| bfrt.display().to_string())?;
            let (plan, others) = fitted;
            tofino::check_ports(&fabric, &text)?;
            if !others.is_empty() {
                let names: Vec<String> = others.iter().map(ToString::to_string).collect();
                eprintln!(
                    "this program lacks the tables {}, which belong to another program",
                    names.join(", ")
                );
            }
            say(&tofino::script(&plan, program.as_deref().unwrap_or(tofino::program_name(&text)?)));
        }
    }
    Ok(())
}

fn show_counters(runtime: &mut Runtime, fabric: &Fabric, json: bool) -> Result<()> {
    let (mut all, mut text) = (BTreeMap::new(), String::new());
    for (number, group) in (1..).zip(&fabric.groups) {
        let counters = runtime.counters(number)?;
        text.extend(
            counters.iter().map(|(name, value)| format!("{} {name} {value}\n", group.switch)),
        );
        all.insert(group.switch.to_string(), BTreeMap::from_iter(counters));
    }
    say(&if json { format!("{}\n", json!(all)) } else { text });
    Ok(())
}
