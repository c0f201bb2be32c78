//! The node's command line: `hovercraft-node [BACK_END --] --config cluster.ron [--id 1] …`.
//!
//! Arguments before `--` belong to the back end, like EAL arguments in other DPDK programs. Arguments after it belong
//! to the node. Without `--`, all arguments belong to the node, and it uses kernel UDP.

use core::net::SocketAddr;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Command, CommandFactory, FromArgMatches, Parser};
use hovercraft_config::{Size, Span};
use thiserror::Error;

/// The node's own arguments.
#[derive(Clone, Debug, Parser, PartialEq)]
#[command(version, about = "Run one node of a replicated service", max_term_width = stdio::help::WIDTH)]
pub struct NodeArgs {
    /// Path of cluster.ron. Defaults to $HOVERCRAFT_CONFIG, then /etc/hovercraft/cluster.ron
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Member ID of this node. Defaults to the member whose data address, or else admin address, is on this machine
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
    pub(crate) id: Option<u8>,
    /// Group of this node. Needed only if several groups have a matching member
    #[arg(long, value_name = "NAME")]
    pub(crate) group: Option<String>,
    /// Bootstrap a new cluster from this snapshot, written by `hovercraft-ctl snapshot save`. Give every initial member
    /// the same file. Ignored when joining an existing cluster
    #[arg(long, value_name = "FILE", help_heading = "Restoring a backup")]
    pub(crate) restore: Option<PathBuf>,
    /// Admit the Redis users of the backup, with the passwords and permissions that they had then
    #[arg(long, requires = "restore", help_heading = "Restoring a backup")]
    pub(crate) restore_users: bool,
    /// Restore a backup that had a client access list although cluster.ron has none. Every client is then admitted
    #[arg(long, requires = "restore", help_heading = "Restoring a backup")]
    pub(crate) restore_open: bool,
    /// Restore a backup although cluster.ron has client keys, addresses or permissions that the backup lacks
    #[arg(long, requires = "restore", help_heading = "Restoring a backup")]
    pub(crate) restore_changed_clients: bool,
    /// Admit only these client keys, of cluster.ron or of the backup. Omit those that were revoked after the backup
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', requires = "restore")]
    #[arg(help_heading = "Restoring a backup")]
    pub(crate) restore_clients: Vec<String>,
    /// Run an observer instead of a member, with this admin address. An observer follows the log over TCP, and does not
    /// vote
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["id", "restore"])]
    #[arg(help_heading = "Observer")]
    pub(crate) observe: Option<SocketAddr>,
    /// The address at which tools reach the observer, if NAT makes it differ from --observe
    #[arg(long, value_name = "ADDRESS", requires = "observe", help_heading = "Observer")]
    pub(crate) advertise: Option<SocketAddr>,
    /// The admin addresses of the members or observers to follow. Defaults to all members
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',', requires = "observe")]
    #[arg(help_heading = "Observer")]
    pub(crate) from: Vec<SocketAddr>,
    /// Store the state in this directory. With `durability: disk`, defaults to `data_dir` with
    /// `observer` as the ID
    #[arg(long, value_name = "DIR", requires = "observe", help_heading = "Observer")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Keep the log for this long, such as 72h, so that `recover --until` can return to an earlier state
    #[arg(long, value_name = "DURATION", requires = "observe", help_heading = "Observer")]
    pub(crate) retain_log: Option<Span>,
    /// Print the effective configuration or its errors, then exit. With --id, in memory mode, also
    /// check that the running members would accept this node's key and encryption
    #[arg(long)]
    pub(crate) check_config: bool,
    /// Log filter: a level, or a list of TARGET=LEVEL pairs
    #[arg(long, value_name = "FILTER", default_value = "info", help_heading = "Logging")]
    pub(crate) log: String,
    /// Log one JSON object per line
    #[arg(long, help_heading = "Logging")]
    pub(crate) log_json: bool,
    /// The Ethernet port, by number or device name. `auto` prefers a bond to its members, and a NIC that is
    /// bound to DPDK to one that the kernel keeps
    #[arg(long, value_name = "PORT", default_value = dataplane::nic::AUTO, help_heading = "With --dpdk")]
    pub(crate) port: String,
    /// Capture received and sent frames to this file (pcapng)
    #[arg(long, value_name = "FILE", help_heading = "With --dpdk")]
    pub(crate) pcap: Option<PathBuf>,
    /// Maximum size of the capture file
    #[arg(
        long,
        value_name = "SIZE",
        default_value = "256MiB",
        requires = "pcap",
        help_heading = "With --dpdk"
    )]
    pub(crate) pcap_max: Size,
}

/// The packet I/O back end. Each back end has its own arguments.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum BackEnd {
    /// Kernel UDP.
    Udp,
    /// Kernel UDP plus AF_XDP, on the named NIC or else on the NIC that has the member's address.
    Xdp(Option<String>),
    /// DPDK, with the EAL's arguments.
    Dpdk(Vec<String>),
    /// Kernel UDP plus RDMA, on the named device. An empty name selects the first one.
    Rdma(String),
}

/// An invalid command line.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CliError {
    /// An error in the node's own arguments. clap also reports `--help` and `--version` this way.
    #[error(transparent)]
    Node(#[from] clap::Error),
    /// A back end that this build does not have.
    #[error(
        "--dpdk: this program was built without DPDK. For the bundled programs, install the package hovercraft-dpdk, \
         or build them with `--features dpdk`. Build your own service with `--features hovercraft-sdk/dpdk`. On \
         Debian, a build needs `apt-get install dpdk libdpdk-dev libclang-dev clang`. --udp works without DPDK"
    )]
    NoDpdk,
    /// A switch with one port.
    #[error(
        "a switch needs at least two ports: give --port for each of them, or one --port and --config"
    )]
    OnePort,
    /// An option that needs DPDK was used with another back end.
    #[error("{0} requires --dpdk. With kernel UDP, {1}")]
    DpdkOnly(&'static str, &'static str),
    /// An observer has no data plane.
    #[error("--observe uses only kernel TCP. Remove the back end's arguments before `--`")]
    ObserverBackEnd,
    /// An unknown argument before `--`.
    #[error("{0}: unknown back end. Use --udp, --xdp, --dpdk or --rdma")]
    NoSuchBackEnd(String),
    /// The UDP back end takes no arguments.
    #[error("{0}: the back end --udp takes no arguments. Put the node's arguments after `--`")]
    UdpArgument(String),
    /// AF_XDP uses one NIC.
    #[error(
        "{0}: the back end --xdp takes one interface name. Put the node's arguments after `--`"
    )]
    XdpArgument(String),
    /// RDMA uses one device.
    #[error("{0}: the back end --rdma takes one device name. Put the node's arguments after `--`")]
    RdmaArgument(String),
    /// The switch has no RDMA back end.
    #[error("--rdma: only nodes use RDMA. Run the switch with --udp, --xdp or --dpdk")]
    RdmaSwitch,
    /// The command line starts with a back end, and has no `--`. This holds the corrected command.
    #[error("`--` is missing after the back end's arguments. Use {0} -- --config FILE")]
    MissingSeparator(String),
    /// A back end among the program's own arguments.
    #[error("{0}: back end arguments must come before `--`. Use {1} {0} -- --config FILE")]
    NoSeparator(String, String),
}

/// The usage line, without the program name.
pub const USAGE: &str = "[BACK_END --] [--config <FILE>] [OPTIONS]";

pub const BEHIND: &str = "\
Back ends, before `--`:
  --udp        Kernel UDP (the default).
  --xdp NIC    AF_XDP on a network interface, such as eth0. This node's packets use shared rings,
               and the kernel keeps all other traffic.
  --dpdk EAL…  DPDK with these EAL arguments, such as -l 2-3. The first core runs the network
               thread, and the second runs the application thread.
  --rdma DEVICE
               RDMA to the other members (experimental), on InfiniBand or RoCE, such as mlx5_0.
               DEVICE:PORT and DEVICE:PORT:GID_INDEX select a port and a GID. All other traffic
               uses kernel UDP.

Examples of arguments:
  --config cluster.ron --id 1              member 1 on kernel UDP
  --dpdk -l 2-3 -- --config cluster.ron    this machine's member on DPDK, with cores 2 and 3

`doctor` as the first word checks whether this machine is ready to run a node (`doctor --help`).
`recover` as the first word writes a backup from the data of stopped nodes (`recover --help`).

Exit codes: 0 stopped by a signal, or the configuration is valid; 1 failed to start or failed while running; \
2 invalid command line or configuration.

On SIGTERM or SIGINT, the node stops when the cluster can safely continue without it, or after `stop_wait` in \
cluster.ron (default 8 s). A second signal stops it immediately.";

/// Parses a command line that does not include the program name. `program` appears in the help.
///
/// # Errors
///
/// [`CliError`] with the problem, or with the text of `--help` or `--version`.
pub(crate) fn parse(
    program: &'static str,
    args: impl IntoIterator<Item = OsString>,
) -> Result<(BackEnd, NodeArgs), CliError> {
    let args: Vec<OsString> = args.into_iter().collect();
    let (first, own) = split::<NodeArgs>(program, &args)?;
    let back_end = back_end(first)?;
    let args: NodeArgs = read(program, USAGE, BEHIND, own)?;
    if !matches!(back_end, BackEnd::Dpdk(_)) && args.pcap.is_some() {
        return Err(CliError::DpdkOnly("--pcap", "use `tcpdump -i any udp`"));
    }
    if back_end != BackEnd::Udp && args.observe.is_some() {
        return Err(CliError::ObserverBackEnd);
    }
    Ok((back_end, args))
}

/// Parses the arguments after `--` as `A`. `usage` and `behind` appear in the help.
pub fn read<A: CommandFactory + FromArgMatches>(
    program: &'static str,
    usage: &str,
    behind: &'static str,
    own: &[OsString],
) -> Result<A, clap::Error> {
    let command = described(A::command(), program, usage, behind).no_binary_name(true);
    A::from_arg_matches(&command.try_get_matches_from(own)?)
}

/// Adds the program name, the usage line and the closing help text to a command.
pub fn described(
    command: Command,
    program: &'static str,
    usage: &str,
    behind: &'static str,
) -> Command {
    command.name(program).override_usage(format!("{program} {usage}")).after_help(behind)
}

/// Splits the arguments at `--`, which a request for help may omit. `A` has the program's own options on DPDK.
pub fn split<'a, A: CommandFactory>(
    program: &str,
    args: &'a [OsString],
) -> Result<(&'a [OsString], &'a [OsString]), CliError> {
    let is_back_end =
        |arg: &OsString| ["--udp", "--xdp", "--dpdk", "--rdma"].iter().any(|name| arg == name);
    let (first, own) = match args.iter().position(|arg| arg == "--") {
        Some(place) => (&args[..place], &args[place + 1..]),
        None if args.first().is_some_and(is_back_end) => {
            let help = args.iter().position(|arg| arg == "--help" || arg == "-h");
            let help = help.ok_or_else(|| missing_separator(program, &A::command(), args))?;
            // A build without this back end prints its general help.
            let first = if back_end(&args[..1]).is_ok() { &args[..1] } else { &[] };
            (first, &args[help..=help])
        }
        None => (&[][..], args),
    };
    match own.iter().find(|arg| is_back_end(arg)) {
        Some(stray) => {
            let stray = stray.to_string_lossy().into_owned();
            Err(CliError::NoSeparator(stray, program.to_owned()))
        }
        None => Ok((first, own)),
    }
}

/// Suggests `--` before the first of the program's own options. `args` starts with a back end.
fn missing_separator(program: &str, own: &Command, args: &[OsString]) -> CliError {
    let is_own = |word: &str| {
        let name = word.strip_prefix("--").and_then(|rest| rest.split('=').next());
        name.is_some()
            && (args[0] != "--dpdk" || own.get_arguments().any(|it| it.get_long() == name))
    };
    let words = args[1..].iter().map(|arg| arg.to_string_lossy()).take_while(|word| !is_own(word));
    let words: String = words.map(|word| format!(" {}", shell_word(&word))).collect();
    CliError::MissingSeparator(format!("{program} {}{words}", args[0].to_string_lossy()))
}

/// Quotes text, if necessary, so that a shell reads it as one word.
#[must_use]
#[expect(clippy::expect_used, reason = "the quoter refuses only NUL")]
pub fn shell_word(text: &str) -> String {
    let quoter = shlex::Quoter::new().allow_nul(true);
    quoter.quote(text).expect("only NUL is an error, and it is allowed").into_owned()
}

/// Parses the arguments before `--`.
pub fn back_end(args: &[OsString]) -> Result<BackEnd, CliError> {
    let words: Vec<String> = args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
    match words.as_slice() {
        [] => Ok(BackEnd::Udp),
        [name] if name == "--udp" => Ok(BackEnd::Udp),
        [name, argument, ..] if name == "--udp" => Err(CliError::UdpArgument(argument.clone())),
        [name] if name == "--xdp" => Ok(BackEnd::Xdp(None)),
        [name, card] if name == "--xdp" => Ok(BackEnd::Xdp(Some(card.clone()))),
        [name, _, more, ..] if name == "--xdp" => Err(CliError::XdpArgument(more.clone())),
        [name] if name == "--rdma" => Ok(BackEnd::Rdma(String::new())),
        [name, device] if name == "--rdma" => Ok(BackEnd::Rdma(device.clone())),
        [name, _, more, ..] if name == "--rdma" => Err(CliError::RdmaArgument(more.clone())),
        [name, ..] if name == "--dpdk" && !cfg!(feature = "dpdk") => Err(CliError::NoDpdk),
        [name, eal @ ..] if name == "--dpdk" => Ok(BackEnd::Dpdk(eal.to_vec())),
        [name, ..] => Err(CliError::NoSuchBackEnd(name.clone())),
    }
}

#[cfg(test)]
mod tests;
