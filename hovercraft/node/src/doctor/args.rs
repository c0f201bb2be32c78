//! The command line of `hovercraft-node doctor`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory as _, FromArgMatches as _, Parser};
use hovercraft_config::{Cluster, ConfigError, cluster_file};
use hovercraft_engine::os::threads;
use hovercraft_engine::program::cli;
use hovercraft_host::Root;
use thiserror::Error;

use super::eal::Eal;
use super::{BackEnd, Machine, Subject};

/// Check whether this machine is ready to run a node, and suggest fixes. Changes nothing.
#[derive(Clone, Debug, Parser)]
struct DoctorArgs {
    /// The node's cluster.ron, for its cores, idle policy, multicast group and buffers. Defaults to $HOVERCRAFT_CONFIG,
    /// then /etc/hovercraft/cluster.ron if it exists
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Member ID of the node. Without it, the node's network interface is not checked
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
    id: Option<u8>,
    /// Group of the node. Needed only if several groups have a member with this ID
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Cores of the node's threads, network thread first, such as 2,3. On DPDK, give the cores before `--`. Defaults to
    /// the cores in --eal, then those in cluster.ron
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    cores: Vec<String>,
    /// EAL arguments of a node on DPDK, such as --eal '-l 2-3 --in-memory'. By default the checks require a PCI NIC and
    /// a hugetlbfs mount
    #[arg(
        long,
        value_name = "ARGUMENTS",
        allow_hyphen_values = true,
        default_value = "",
        hide_default_value = true
    )]
    eal: String,
    /// The argument of `--port` of a node on DPDK
    #[arg(long, value_name = "PORT")]
    port: Option<String>,
    /// The argument of `--rdma`, such as mlx5_0. Defaults to the device that a node would select
    #[arg(long, value_name = "DEVICE", default_value = "", hide_default_value = true)]
    rdma: String,
    /// Run only the checks for this back end. By default all checks but those of RDMA run, and only failures for kernel
    /// UDP affect the exit code
    #[arg(long = "for", value_enum, value_name = "BACK END")]
    back_end: Option<BackEnd>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Read /proc, /sys, /etc and /usr below this directory
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
}

const AFTER_HELP: &str = "\
Exit codes: 0 no check failed for the selected back end (warnings do not count); 1 a check failed; \
2 invalid command line or configuration.";

/// The parsed command line.
#[derive(Debug)]
pub(super) struct Options {
    pub(super) machine: Machine,
    pub(super) only: Option<BackEnd>,
    pub(super) json: bool,
}

/// Why the checks cannot run.
#[derive(Debug, Error)]
pub(super) enum ArgsError {
    /// Invalid arguments. clap also reports `--help` this way.
    #[error(transparent)]
    Arguments(#[from] clap::Error),
    /// The configuration file is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The file has no such group or member.
    #[error("{0}: not found in the configuration file")]
    NoSuch(String),
    /// An invalid core list.
    #[error("--cores {0}: must be a list of core numbers, such as 2,3")]
    Cores(String),
}

/// The `doctor` subcommand of `program`.
pub(crate) fn command(program: &'static str) -> Command {
    DoctorArgs::command()
        .name("doctor")
        .max_term_width(stdio::help::WIDTH)
        .override_usage(format!("{program} doctor [OPTIONS]"))
        .after_help(AFTER_HELP)
}

/// Parses the arguments after `doctor`.
///
/// # Errors
///
/// [`ArgsError`] with the problem, or with the text of `--help`.
pub(super) fn read(
    program: &'static str,
    args: impl IntoIterator<Item = OsString>,
) -> Result<Options, ArgsError> {
    let command = command(program).no_binary_name(true);
    let args = DoctorArgs::from_arg_matches(&command.try_get_matches_from(args)?)?;
    let root = Root::new(args.root.clone());
    // Another machine has its own programs.
    let lacks_dpdk = root.is_live() && !has_dpdk(program);
    let machine = Machine { root, subject: Subject { lacks_dpdk, ..subject(&args)? } };
    Ok(Options {
        machine,
        only: args.back_end.or((!args.rdma.is_empty()).then_some(BackEnd::Rdma)),
        json: args.json,
    })
}

/// Whether this program accepts `--dpdk`. Only the bundled node executes a DPDK build that is installed beside it.
fn has_dpdk(program: &str) -> bool {
    let has_sibling = |mut path: PathBuf| {
        path.as_mut_os_string().push("-dpdk");
        path.is_file()
    };
    cli::back_end(&["--dpdk".into()]).is_ok()
        || (program == "hovercraft-node" && std::env::current_exe().is_ok_and(has_sibling))
}

/// The configuration file. It is required if a member or group is given. Otherwise it is used if it exists.
fn file(args: &DoctorArgs) -> Result<Option<PathBuf>, ConfigError> {
    let is_needed = args.config.is_some() || args.id.is_some() || args.group.is_some();
    match cluster_file(args.config.as_deref()) {
        Ok(file) if is_needed || args.root == Path::new("/") => Ok(Some(file)),
        Err(error) if is_needed => Err(error),
        _ => Ok(None),
    }
}

fn subject(args: &DoctorArgs) -> Result<Subject, ArgsError> {
    let mut subject =
        Subject { eal: Eal::read(&args.eal), rdma_device: args.rdma.clone(), ..Subject::default() };
    subject.port.clone_from(&args.port);
    if let Some(file) = file(args)? {
        let cluster = Cluster::load(&file)?;
        subject.omissions = Some(cluster.check_explicit().map_err(|error| error.to_string()));
        let has_files = cluster.key_path().is_some() || cluster.certificate_files("").is_some();
        let id = args.id.filter(|_| has_files);
        subject.key_files = id.map(|id| hovercraft_engine::program::check_key_files(&cluster, id));
        let named = |name: &String| args.group.as_ref().is_none_or(|wanted| wanted == name);
        let mut groups = cluster.groups.into_iter().filter(|group| named(&group.name));
        let of = |group: &hovercraft_config::Group, id| {
            group.members.iter().find(|member| member.id.number() == id).copied()
        };
        let group = groups.find(|group| args.id.is_none_or(|id| of(group, id).is_some()));
        let asked = |(option, value)| format!("{option} {value}");
        let group = group.ok_or_else(|| {
            let group = args.group.iter().map(|name| ("--group", name.clone()));
            let id = args.id.iter().map(|id| ("--id", id.to_string()));
            ArgsError::NoSuch(group.chain(id).map(asked).collect::<Vec<_>>().join(" "))
        })?;
        subject.member = args.id.and_then(|id| of(&group, id));
        subject.cores.clone_from(&group.node.cores);
        subject.group = Some(group);
        subject.clients = cluster.clients;
    }
    let cores = if args.cores.is_empty() { subject.eal.cores.as_slice() } else { &args.cores };
    if !cores.is_empty() {
        let all = |text: &String| threads::parse_cores(text).filter(|cores| !cores.is_empty());
        let read = cores.iter().map(|text| all(text).ok_or(text));
        let read: Result<Vec<_>, _> = read.collect();
        let read = read.map_err(|text| ArgsError::Cores(text.clone()))?;
        subject.cores = read.into_iter().flatten().collect();
    }
    Ok(subject)
}
