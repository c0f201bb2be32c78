//! The registry of services, and the `main` function of a node program.

use core::net::SocketAddr;
use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use dataplane::udp::BufferSizes;
use hovercraft_config::{Cluster, Group, Resources, cluster_file};
use r2p2::service::Service;
use stdio::eprintln;
use tracing::{error, info, warn};

use crate::backup::Output;
use crate::cli::{self, BackEnd, CliError, NodeArgs};
use crate::control::{self, Ended};
use crate::ends::Make;
use crate::execution::{AnyService, Watched};
use crate::ffi::Signals;
use crate::node::{Node, Wire};
use crate::plan::{self, DpdkOptions, Plan, PlanError};
use crate::recovery::directories::{self, Recovery};
use crate::stepped::{AnyQueue, Attendant, StepError, Stepped};
use crate::threads::Started;
use crate::{allocator, features, logs, machine, notify, observer, starting, stepped, words};

/// The exit code when a node cannot start or continue.
const FAILED: u8 = 1;
/// The exit code for an invalid command line or configuration.
pub(crate) const WRONG: u8 = 2;

/// The services that a program can run, by the name that `service` has in cluster.ron.
#[derive(Default)]
pub struct Services {
    known: Vec<Known>,
}

/// The data directories in which a bundled service keeps files of its own.
#[cfg_attr(not(feature = "services"), expect(dead_code, reason = "only `server` has such files"))]
enum DataDirs {
    None,
    Own(PathBuf),
    /// Those of a recovery, which must not change.
    Recovered(Vec<PathBuf>),
}

type MakeService = dyn Fn(&Group, &DataDirs) -> AnyService + Send + Sync;

#[cfg(feature = "services")]
fn make_server(group: &Group, data_dirs: &DataDirs) -> AnyService {
    use hovercraft_storage::Name;
    use server_service::{Server, Storage};

    // `rm DIR/*` leaves the subdirectory, whose hashes would stop the next cluster at their index.
    let is_ignored =
        |it: std::fs::DirEntry| it.file_name().to_str().and_then(Name::parse).is_none();
    if let DataDirs::Own(path) = data_dirs
        && path.read_dir().is_ok_and(|mut all| all.all(|it| it.is_ok_and(is_ignored)))
    {
        Storage::clear(path);
    }
    let storage = match data_dirs {
        DataDirs::None => Storage::default(),
        DataDirs::Own(path) => Storage::new(path.clone(), |name| match Name::parse(name)? {
            Name::Snapshot(point) => Some(point.index.to_wire()),
            _ => None,
        }),
        DataDirs::Recovered(paths) => Storage::read_only(paths),
    };
    Box::new(hovercraft_machine::Runtime::new(Server::with_storage(group, storage)))
}

/// A registered service.
struct Known {
    name: &'static str,
    make: Arc<MakeService>,
}

impl Known {
    /// Creates instances of the service for the node of `plan`.
    fn factory(&self, plan: &Plan) -> Make<Watched> {
        let own = plan.cluster.data_dir(&plan.group, plan.member.id);
        self.factory_with(plan, own.map_or(DataDirs::None, DataDirs::Own))
    }

    fn factory_with(&self, plan: &Plan, data_dirs: DataDirs) -> Make<Watched> {
        let (make, group) = (Arc::clone(&self.make), plan.group.clone());
        Watched::factory(Arc::new(move || make(&group, &data_dirs)), &plan.execution)
    }
}

impl Services {
    /// An empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a service. `make` creates its empty state for a group.
    #[must_use]
    pub fn with<S: Service + Send + 'static>(
        mut self,
        name: &'static str,
        make: impl Fn(&Group) -> S + Send + Sync + 'static,
    ) -> Self {
        self.known.push(Known { name, make: Arc::new(move |group, _| Box::new(make(group))) });
        self
    }

    /// Adds the bundled services `kv`, `synthetic`, `redis` and `server`.
    #[cfg(feature = "services")]
    #[must_use]
    pub fn with_ours(self) -> Self {
        let mut all = self
            .with("kv", |_| hovercraft_machine::Runtime::<kv::Store>::default())
            .with("synthetic", |_| synthetic::Synthetic::new(synthetic::Pace::measure()))
            .with("redis", |_| redis_service::Redis::start_or_end().into_machine());
        all.known.push(Known { name: server_service::NAME, make: Arc::new(make_server) });
        all
    }

    /// Creates a node whose event loops the caller drives. The network half receives and sends on the first queue. The
    /// application half sends replies on the second.
    ///
    /// # Errors
    ///
    /// [`StepError`] if the plan's service is not registered, or if the admin address cannot be bound.
    pub fn step(
        &self,
        plan: Plan,
        queues: [AnyQueue; 2],
    ) -> Result<(Stepped, Attendant), StepError> {
        let service = self.find(&plan.cluster, &plan.group)?.factory(&plan);
        Ok(stepped::start(plan, service, queues)?)
    }

    /// Finds the group's service.
    fn find(&self, cluster: &Cluster, group: &Group) -> Result<&Known, PlanError> {
        let found = self.known.iter().find(|known| known.name == group.service);
        found.ok_or_else(|| {
            let names: Vec<&str> = self.known.iter().map(|known| known.name).collect();
            PlanError::Service {
                file: cluster.file.display().to_string(),
                group: group.name.clone(),
                service: group.service.clone(),
                known: names.join(", "),
            }
        })
    }
}

/// Runs a node with your own service. It parses the command line, and serves until a signal stops it.
///
/// `name` is the program's name, and must match `service` in cluster.ron. See the crate documentation for the
/// recommended allocator.
pub fn run<S: Service + Send + 'static>(
    name: &'static str,
    make: impl Fn() -> S + Send + Sync + 'static,
) -> ExitCode {
    main(name, &Services::new().with(name, move |_| make()))
}

/// Runs a node with the service that its configuration names among `services`.
#[must_use]
pub fn main(program: &'static str, services: &Services) -> ExitCode {
    stdio::end(follow(program, services, std::env::args_os().skip(1)))
}

/// Like [`main`], with these arguments instead of the process's.
#[must_use]
pub fn follow(
    program: &'static str,
    services: &Services,
    words: impl IntoIterator<Item = OsString>,
) -> ExitCode {
    let mut typed = words.into_iter().peekable();
    if typed.next_if(|word| word == "doctor").is_some() {
        #[cfg(feature = "tools")]
        return crate::doctor::main(program, typed);
        #[cfg(not(feature = "tools"))]
        return refuse(&*Box::<dyn Error>::from(format!(
            "doctor: {program} was built without the feature `tools` of hovercraft-node. Enable it, or run `hovercraft-node doctor`"
        )));
    }
    if typed.next_if(|word| word == "recover").is_some() {
        let words: Vec<OsString> = typed.collect();
        return match cli::read(program, directories::USAGE, directories::BEHIND, &words) {
            Ok(args) => recover(services, args),
            Err(error) => stdio::shown(&error, WRONG),
        };
    }
    let (back_end, args) = match cli::parse(program, typed) {
        Ok(read) => read,
        Err(error) => return not_followed(&error),
    };
    if let Err(error) = logs::init(&args.log, args.log_json) {
        return refuse(&error);
    }
    let outcome = if args.check_config {
        check_config(services, &args)
    } else if let Some(address) = args.observe {
        observe(services, &args, address)
    } else {
        plan(services, &args, back_end).map(|(known, plan)| serve(known, plan))
    };
    outcome.unwrap_or_else(|error| refuse(&*error))
}

/// `--observe`: runs an observer until it ends.
fn observe(
    services: &Services,
    args: &NodeArgs,
    address: SocketAddr,
) -> Result<ExitCode, Box<dyn Error>> {
    let cluster = Cluster::load(&cluster_file(args.config.as_deref())?)?;
    let (plan, options) = observer::plan(cluster, args, address)?;
    let data_dirs = options.data_dir.clone().map_or(DataDirs::None, DataDirs::Own);
    let service = services.find(&plan.cluster, &plan.group)?.factory_with(&plan, data_dirs);
    let ended = observer::run(plan, options, service);
    Ok(ended.map_or_else(|why| fail(&*Box::<dyn Error>::from(why)), |()| ExitCode::SUCCESS))
}

/// `recover`: writes a backup, and reports what it may lack.
fn recover(services: &Services, args: directories::Args) -> ExitCode {
    let run = || -> Result<String, (u8, String)> {
        logs::init("warn", false).map_err(|error| (WRONG, error.to_string()))?;
        let output = Output::hold(&args.output)?;
        let recovery = Recovery::new(args).map_err(|why| (FAILED, why))?;
        let plan = recovery.plan().map_err(|why| (WRONG, why))?;
        let known =
            services.find(&plan.cluster, &plan.group).map_err(|why| (WRONG, why.to_string()))?;
        let data_dirs = DataDirs::Recovered(recovery.paths());
        let make = || (known.make)(&plan.group, &data_dirs);
        let mut taken = recovery.execute(&plan, &make).map_err(|why| (FAILED, why))?;
        let caveats = recovery.caveats(&taken).join("\n");
        Ok(format!("{}{caveats}\n", output.write(&mut taken, recovery.has_skips())?))
    };
    match run() {
        Ok(report) => {
            stdio::print!("{report}");
            ExitCode::SUCCESS
        }
        Err((code, why)) => {
            eprintln!("nothing was saved: {why}");
            ExitCode::from(code)
        }
    }
}

/// Runs all of a node's configuration checks, and prints the effective configuration.
fn check_config(services: &Services, args: &NodeArgs) -> Result<ExitCode, Box<dyn Error>> {
    let cluster = Cluster::load(&cluster_file(args.config.as_deref())?)?;
    let mut warnings = plan::check(&cluster)?;
    for group in &cluster.groups {
        let known = services.find(&cluster, group)?;
        // Creating a service can start a process, so it is done only if there is something to check.
        if group.settings.is_some() || group.service == "server" {
            machine::check(&*(known.make)(group, &DataDirs::None), group)
                .map_err(|why| format!("{}: {why}", cluster.file.display()))?;
        }
        features::check_xdp(group, false)?;
    }
    if args.id.is_some() || args.group.is_some() {
        warnings = Plan::new(cluster.clone(), args.group.as_deref(), args.id)?.warnings;
    }
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
    stdio::print!("{}", cluster.to_ron());
    Ok(ExitCode::SUCCESS)
}

/// Builds the node's plan, and finds its service.
fn plan<'a>(
    services: &'a Services,
    args: &NodeArgs,
    back_end: BackEnd,
) -> Result<(&'a Known, Plan), Box<dyn Error>> {
    let cluster = Cluster::load(&cluster_file(args.config.as_deref())?)?;
    let plan = Plan::new(cluster, args.group.as_deref(), args.id)?;
    let plan = Plan {
        owns_process: true,
        ..plan.restoring(args.restore.clone()).restoring_open(args.restore_open)
    };
    let known = services.find(&plan.cluster, &plan.group)?;
    let plan = match back_end {
        BackEnd::Udp => plan,
        BackEnd::Xdp(card) => plan.on_xdp(card),
        BackEnd::Rdma(device) => plan.on_rdma(device),
        BackEnd::Dpdk(eal) => {
            let pcap = args.pcap.clone().map(|file| (file, args.pcap_max.0));
            plan.on_dpdk(DpdkOptions { eal, port: args.port.clone(), pcap })
        }
    };
    features::check_xdp(&plan.group, plan.card.is_some())?;
    Ok((known, plan))
}

/// Runs a node until it ends.
fn serve(known: &Known, plan: Plan) -> ExitCode {
    // Block signals before any thread starts, so that all threads inherit the mask.
    let signals = match Signals::block() {
        Ok(signals) => signals,
        Err(error) => return fail(&error),
    };
    for warning in &plan.warnings {
        warn!("{warning}");
    }
    if plan.dpdk.is_some() && !plan.group.node.cores.is_empty() {
        warn!(
            "`cores` in cluster.ron is ignored with --dpdk. Choose the cores with the EAL option -l or --lcores"
        );
    }
    logs::log_start(&plan);
    allocator::warn_if_unsuitable();
    let wanted = plan.group.node.resources;
    let execution = Arc::clone(&plan.execution);
    let service = known.factory(&plan);
    let (node, reload) =
        starting::watched(&execution, Some(&signals), || Node::start_watched(plan, service));
    let node = match node {
        Ok(node) => node,
        Err(error) => return fail(&error),
    };
    if reload {
        control::reload(&node.handle());
    }
    match node.wire() {
        Wire::Udp(buffers) => {
            log_buffers(*buffers, &wanted);
            node.card().into_iter().for_each(|card| info!("{card}"));
        }
        Wire::Dpdk(description) => info!("{description}"),
    }
    for Started { thread, core, idle } in node.started() {
        info!(thread, core, idle = words::idle(*idle), "thread runs");
    }
    notify::ready();
    match control::supervise(node, &signals) {
        Ended::Asked => ExitCode::SUCCESS,
        Ended::Broken => ExitCode::from(FAILED),
    }
}

fn log_buffers(BufferSizes { receive, send }: BufferSizes, wanted: &Resources) {
    info!(receive, send, "socket buffers granted, in bytes");
    if receive < wanted.receive_buffer || send < wanted.send_buffer {
        warn!(
            wanted_receive = wanted.receive_buffer,
            wanted_send = wanted.send_buffer,
            "the kernel granted smaller socket buffers than configured, so bursts may be dropped. To avoid that, \
             raise net.core.rmem_max and net.core.wmem_max, or run with CAP_NET_ADMIN"
        );
    }
}

/// Handles a command line that starts nothing: it is invalid, or asks for help or the version.
pub(crate) fn not_followed(error: &CliError) -> ExitCode {
    match error {
        CliError::Node(error) => stdio::shown(error, WRONG),
        error => refuse(error),
    }
}

/// Reports an invalid command line or configuration.
pub(crate) fn refuse(error: &dyn Error) -> ExitCode {
    eprintln!("{error}");
    ExitCode::from(WRONG)
}

pub(crate) fn fail(error: &dyn Error) -> ExitCode {
    error!("{error}");
    ExitCode::from(FAILED)
}
