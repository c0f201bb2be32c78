//! The switch's command line.
//!
//! `hovercraft-switch --dpdk EAL… -- --port PORT --port PORT …` bridges ports. `--config FILE` adds aggregation and
//! admission control. `hovercraft-switch --udp --` and `--xdp NIC --` do only those two.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Command, CommandFactory as _, Parser};
use hovercraft_config::Idle;
use hovercraft_engine::program::cli::{BackEnd, CliError, back_end, described, read, split};

use super::aggregate::AggregateArgs;

/// The switch's mode of operation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Operation {
    /// Forward frames between DPDK ports, with these EAL arguments.
    Forward(Vec<String>, SwitchArgs),
    /// Aggregate the groups' appends and acknowledgements, on kernel UDP.
    Aggregate(AggregateArgs),
}

/// The arguments of a switch on DPDK.
#[derive(Clone, Debug, Parser, PartialEq)]
#[command(version, about = "Run a learning switch between DPDK ports", max_term_width = stdio::help::WIDTH)]
pub(crate) struct SwitchArgs {
    /// A port: the number or name of one that the EAL found, or the arguments of a device to add, such as
    /// `net_vhost1,iface=/run/switch/1.sock`. Repeat for each port
    #[arg(long = "port", value_name = "PORT", required = true, help_heading = "Forwarding")]
    pub(crate) ports: Vec<String>,
    /// Also run aggregation and admission control for the groups in this cluster.ron that have a switch, at the
    /// configured addresses. One port is then enough
    #[arg(long, value_name = "FILE", help_heading = "Aggregation")]
    pub(crate) config: Option<PathBuf>,
    /// Position of this switch in each group's `switches`, from 1
    #[arg(long, value_name = "N", default_value_t = 1, requires = "config", value_parser = clap::value_parser!(u8).range(1..))]
    #[arg(help_heading = "Aggregation")]
    pub(crate) number: u8,
    /// Serve GET /metrics and /livez on this address
    #[arg(long, value_name = "ADDRESS", help_heading = "Monitoring")]
    pub(crate) admin: Option<SocketAddr>,
    /// What to do when idle: spin (poll again), yield, or sleep (20 microseconds). auto spins on a dedicated core
    #[arg(long, value_name = "POLICY", default_value = "auto", value_parser = ["spin", "yield", "sleep", "auto"])]
    #[arg(help_heading = "Forwarding")]
    idle: String,
    /// Enable fault injection for tests, with this random seed. POST /faults then cuts links and drops or delays frames
    #[arg(long, value_name = "SEED", requires = "admin", help_heading = "Forwarding")]
    pub(crate) faults: Option<u64>,
    /// Maximum IPv4 packet size, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 1_500, value_parser = clap::value_parser!(u16).range(68..=9_600))]
    #[arg(help_heading = "Forwarding")]
    pub(crate) mtu: u16,
    /// Log filter: a level, or a list of TARGET=LEVEL pairs
    #[arg(long, value_name = "FILTER", default_value = "info", help_heading = "Monitoring")]
    pub(crate) log: String,
    /// Log one JSON object per line
    #[arg(long, help_heading = "Monitoring")]
    pub(crate) log_json: bool,
}

const PROGRAM: &str = "hovercraft-switch";

const AFTER_HELP: &str = "\
Arguments before `--` go to DPDK's EAL. The switch runs on the first core. A frame for a known address goes to the port \
where that address was last seen. Other frames go to all ports. The switch reuses a socket that a killed switch left \
behind, and refuses to start if another process listens on it.

Examples:
  hovercraft-switch --dpdk -l 2 -- --port 0 --port 1              # bridge two ports
  hovercraft-switch --dpdk -l 2 -- --port 0 --config cluster.ron  # aggregate on one port

Exit codes: 0 stopped by SIGTERM or SIGINT; 1 failed to start or failed while running; 2 invalid command line.";

impl SwitchArgs {
    /// The idle policy.
    #[cfg_attr(
        not(feature = "dpdk"),
        expect(dead_code, reason = "without DPDK the switch is only refused")
    )]
    pub(crate) fn idle(&self) -> Idle {
        match self.idle.as_str() {
            "spin" => Idle::Spin,
            "yield" => Idle::Yield,
            "sleep" => Idle::Sleep,
            _ => Idle::Auto,
        }
    }
}

const USAGE_UDP: &str = "[--udp -- | --xdp NIC --] [--config <FILE>] [OPTIONS]";

const AFTER_HELP_UDP: &str = "\
On kernel UDP, the switch is an aggregator: a leader in mode hovercraft++ sends each append here once, and the switch \
forwards it to every member. With --xdp and an interface name, these packets use AF_XDP rings, for one group per NIC. \
With --dpdk, the switch bridges DPDK ports instead (`hovercraft-switch --dpdk -- --help`).

Examples:
  hovercraft-switch --config cluster.ron
  hovercraft-switch --xdp eth0 -- --number 2  # the second switch, on AF_XDP

Exit codes: 0 stopped by SIGTERM or SIGINT; 1 failed to start or failed while running; 2 invalid command line.";

/// The command line on kernel UDP.
pub(crate) fn command() -> Command {
    described(AggregateArgs::command(), PROGRAM, USAGE_UDP, AFTER_HELP_UDP)
}

/// Parses a command line that does not include the program name.
///
/// # Errors
///
/// [`CliError`] with the problem, or with the text of `--help` or `--version`.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Operation, CliError> {
    let args: Vec<OsString> = args.into_iter().collect();
    let (first, own) = split::<SwitchArgs>(PROGRAM, &args)?;
    let aggregate = |nic| -> Result<Operation, CliError> {
        let args: AggregateArgs = read(PROGRAM, USAGE_UDP, AFTER_HELP_UDP, own)?;
        Ok(Operation::Aggregate(AggregateArgs { nic, ..args }))
    };
    let eal = match back_end(first)? {
        BackEnd::Udp => return aggregate(None),
        BackEnd::Xdp(nic) => return aggregate(Some(nic.unwrap_or_default())),
        BackEnd::Dpdk(eal) => eal,
        _ => return Err(CliError::RdmaSwitch),
    };
    let usage = "--dpdk EAL… -- --port <PORT> --port <PORT> [OPTIONS]";
    let args: SwitchArgs = read(PROGRAM, usage, AFTER_HELP, own)?;
    match args.ports.len() {
        0 | 1 if args.config.is_none() => Err(CliError::OnePort),
        _ => Ok(Operation::Forward(eal, args)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Operation, String> {
        parse(line.split_whitespace().map(OsString::from)).map_err(|error| error.to_string())
    }

    #[test]
    fn the_command_line_is_sound() {
        SwitchArgs::command().debug_assert();
    }

    #[test]
    #[cfg(feature = "dpdk")]
    fn ports_stand_behind_and_the_eal_before() {
        let line = "--dpdk -l 0 --no-huge -- --port net_vhost1,iface=/run/1 --port 0 --idle sleep";
        let Ok(Operation::Forward(eal, args)) = parsed(line) else { panic!("{line}") };
        assert_eq!(eal, ["-l", "0", "--no-huge"]);
        assert_eq!(args.ports, ["net_vhost1,iface=/run/1", "0"]);
        assert_eq!((args.idle(), args.mtu, args.admin), (Idle::Sleep, 1_500, None));
        let wrong = |line: &str| parsed(line).unwrap_err();
        assert!(wrong("--dpdk -- --port 0").contains("two ports"));
        assert!(parsed("--dpdk -- --port 0 --config c.ron --number 2").is_ok());
        assert!(wrong("--dpdk -- --port 0 --port 1 --number 2").contains("--config"));
        assert!(wrong("--port 0 --dpdk -l 0").contains("before `--`"));
        assert!(wrong("--dpdk -- --port 0 --port 1 --idle slep").contains("slep"));
        assert!(wrong("--dpdk -- --port 0 --port 1 --faults 7").contains("--admin"));
    }

    #[test]
    fn on_udp_it_aggregates() {
        for line in ["--config c.ron --number 2", "--udp -- --config c.ron --number 2"] {
            let Ok(Operation::Aggregate(args)) = parsed(line) else { panic!("{line}") };
            assert_eq!((args.config, args.number), (Some(PathBuf::from("c.ron")), 2));
        }
        assert!(parsed("--udp -- --port 0").unwrap_err().contains("--port"));
        for (line, nic) in [("--xdp eth1 -- --config c", "eth1"), ("--xdp -- --config c", "")] {
            let Ok(Operation::Aggregate(args)) = parsed(line) else { panic!("{line}") };
            assert_eq!(args.nic.as_deref(), Some(nic));
        }
    }

    #[test]
    #[cfg(not(feature = "dpdk"))]
    fn without_dpdk_it_explains_itself() {
        let refused = parsed("--dpdk -l 0 -- --port 0 --port 1").unwrap_err();
        assert!(refused.contains("built without DPDK"), "{refused}");
    }
}
