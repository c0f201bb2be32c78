//! The command lines of this crate's programs as clap has them, for whoever makes manuals and completions of them.

use clap::{Arg, ArgAction, Command, CommandFactory as _};

use crate::cli::NodeArgs;
use crate::{cli, ctl, doctor, switch};

/// `hovercraft-node`, `hovercraft-ctl` and `hovercraft-switch`, each with what stands before `--`.
#[must_use]
pub fn commands() -> Vec<Command> {
    let node = cli::described(NodeArgs::command(), "hovercraft-node", cli::USAGE, cli::BEHIND);
    let node = back_ends(node).subcommand(doctor::command("hovercraft-node"));
    let node = node.subcommand(crate::recovery::directories::command("hovercraft-node"));
    vec![node, ctl::command(), back_ends(switch::command())]
}

/// What is read apart from the rest; see `cli::split`.
fn back_ends(command: Command) -> Command {
    let back_end = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help);
    command.args([
        back_end("udp", "Before `--`: packets by kernel UDP, the default")
            .action(ArgAction::SetTrue),
        back_end("xdp", "Before `--`: beside it by the shared rings (AF_XDP) of this network card")
            .value_name("CARD")
            .num_args(0..=1),
        back_end("dpdk", "Before `--`: packets by DPDK, with the arguments of its EAL")
            .value_name("EAL")
            .num_args(0..),
    ])
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_command_is_sound() {
        super::commands().into_iter().for_each(clap::Command::debug_assert);
    }
}
