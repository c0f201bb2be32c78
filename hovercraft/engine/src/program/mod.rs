//! A node as a program: its command line, its registry of services, and its `main` function.

mod admission;
pub mod cli;
pub mod embedded;
mod launch;
pub mod recover;
pub(crate) mod services;
pub(crate) mod starting;
pub mod writes;

use core::net::SocketAddr;
use std::error::Error;
use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;

use clap::error::ErrorKind;
use hovercraft_config::{Cluster, ConfigError, cluster_file};
use stdio::eprintln;
use tracing::error;

use self::cli::{BackEnd, CliError, NodeArgs};
use self::recover::Recovery;
use self::services::{DataDirs, Known, Services};
use crate::node::control::{self, Ended};
use crate::node::logs;
use crate::observer;
use crate::os::ffi::Signals;
use crate::os::notify;
use crate::plan::start_error::{StartError, StartFailure};
use crate::plan::{self, Plan, features};
use crate::service::Make;
use crate::service::machine;
use crate::service::steps::Steps;
use crate::storage::backup::{Output, Written};

/// The exit code when a node cannot start or continue.
const FAILED: u8 = 1;
/// The exit code for an invalid command line or configuration.
pub const WRONG: u8 = 2;

/// Runs a node with the service that its configuration names among `services`.
pub fn main(program: &'static str, services: &Services) -> ExitCode {
    stdio::end(follow(program, services, std::env::args_os().skip(1)))
}

/// Like [`main`], with these arguments instead of the process's.
pub fn follow(
    program: &'static str,
    services: &Services,
    words: impl IntoIterator<Item = OsString>,
) -> ExitCode {
    follow_with_version(program, None, services, words)
}

/// Like [`follow`]. `--version` prints the program's own `version` before HovercRaft's.
pub fn follow_with_version(
    program: &'static str,
    version: Option<&str>,
    services: &Services,
    words: impl IntoIterator<Item = OsString>,
) -> ExitCode {
    hovercraft_config::disable_core_dumps();
    let mut typed = words.into_iter().peekable();
    if typed.next_if(|word| word == "doctor").is_some() {
        return refuse(&*Box::<dyn Error>::from(format!(
            "doctor: {program} was built without this command. Run `hovercraft-node doctor`"
        )));
    }
    if typed.next_if(|word| word == "recover").is_some() {
        let words: Vec<OsString> = typed.collect();
        return match cli::read(program, recover::USAGE, recover::BEHIND, &words) {
            Ok(args) => recover(services, args),
            Err(error) => stdio::shown(&error, WRONG),
        };
    }
    let (back_end, args) = match (cli::parse(program, typed), version) {
        (Ok(read), _) => read,
        (Err(CliError::Node(asked)), Some(version))
            if asked.kind() == ErrorKind::DisplayVersion =>
        {
            stdio::println!("{program} {version} (HovercRaft {})", env!("CARGO_PKG_VERSION"));
            return ExitCode::SUCCESS;
        }
        (Err(error), _) => return not_followed(&error),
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
    let is_temporary = |error: &ConfigError| error.is_temporary() && !args.check_config;
    outcome.unwrap_or_else(|error| match error.downcast_ref().is_some_and(is_temporary) {
        true => fail(&*error),
        false => refuse(&*error),
    })
}

/// `--observe`: runs an observer until it ends.
fn observe(
    services: &Services,
    args: &NodeArgs,
    address: SocketAddr,
) -> Result<ExitCode, Box<dyn Error>> {
    let cluster = Cluster::load(&cluster_file(args.config.as_deref())?)?;
    let (from, data_dir) = (args.from.clone(), args.data_dir.clone());
    let retain_log = args.retain_log.map(|span| span.0);
    let options =
        observer::Options { address, advertise: args.advertise, from, data_dir, retain_log };
    let (plan, options) = observer::plan(cluster, args.group.as_deref(), options)?;
    let data_dirs = options.data_dir.clone().map_or(DataDirs::None, DataDirs::Own);
    let known = services.find(&plan.cluster, &plan.group)?;
    if retain_log.is_some() && known.profile.runs_a_server {
        let why = "--retain-log: a replay of this service needs files that the observer does not retain. Save backups \
                   instead";
        return Err(why.into());
    }
    let service = known.factory_with(&plan, data_dirs);
    let ended = observer::run(plan.with_profile(known.profile), options, service);
    Ok(ended.map_or_else(|why| fail(&*Box::<dyn Error>::from(why)), |()| ExitCode::SUCCESS))
}

/// `recover`: writes a backup, and reports what it may lack.
fn recover(services: &Services, args: recover::Args) -> ExitCode {
    let run = || -> Result<(Written, bool), (u8, String)> {
        logs::init("warn", false).map_err(|error| (WRONG, error.to_string()))?;
        let output = Output::hold(&args.output)?;
        let recovery = Recovery::new(args).map_err(|why| (FAILED, why))?;
        let plan = recovery.plan().map_err(|why| (WRONG, why))?;
        let known =
            services.find(&plan.cluster, &plan.group).map_err(|why| (WRONG, why.to_string()))?;
        let (make, group) = (Arc::clone(&known.make), plan.group.clone());
        let (data_dirs, steps) =
            (DataDirs::Recovered(recovery.paths()), Arc::clone(&plan.execution.steps));
        let make: Make<_> = Arc::new(move || make(&group, &data_dirs, Arc::clone(&steps) as _));
        let mut target = recovery.target().map_err(|why| (FAILED, why))?;
        let taken = recovery.execute(&plan, &make, &mut target).map_err(|why| (FAILED, why))?;
        let caveats = recovery.caveats(&taken, &target);
        let is_stale = caveats.may_lack_writes && !recovery.allows_stale();
        // This tells the trials how to create their instance.
        drop(known.factory_with(&plan, DataDirs::Recovered(recovery.paths())));
        let written = output.write(
            taken,
            recovery.has_skips(),
            &plan.with_profile(known.profile).trials(),
        )?;
        Ok((Written { text: format!("{}{}\n", written.text, caveats.text), ..written }, is_stale))
    };
    match run() {
        Ok((Written { text, unrestorable }, is_stale)) => {
            stdio::print!("{text}");
            if is_stale && unrestorable.is_none() {
                eprintln!("{}", crate::storage::recovery::SAVED_STALE);
                return ExitCode::from(FAILED);
            }
            let Some(file) = unrestorable else { return ExitCode::SUCCESS };
            eprintln!(
                "THE BACKUP DOES NOT RESTORE, so it was saved as {}. Keep the data directories. Correct the service, \
                 or recover an earlier state with --until",
                file.display()
            );
            ExitCode::from(FAILED)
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
    cluster.check_explicit()?;
    let mut warnings = plan::check(&cluster)?;
    for group in &cluster.groups {
        let known = services.find(&cluster, group)?;
        // Creating a service can start a process, so it is done only if there is something to check.
        if group.settings.is_some() || group.redis_program.is_some() || known.profile.runs_a_server
        {
            machine::check(&*(known.make)(group, &DataDirs::None, Arc::<Steps>::default()), group)
                .map_err(|why| format!("{}: {why}", cluster.file.display()))?;
        }
        group.load_settings()?;
        features::check_xdp(group, false)?;
    }
    if args.id.is_some() || args.group.is_some() {
        let plan = Plan::new(cluster.clone(), args.group.as_deref(), args.id)?;
        plan.credentials.check_certificate()?;
        match admission::check(&plan) {
            Ok(unchecked) => unchecked.iter().for_each(|warning| eprintln!("warning: {warning}")),
            Err(why) => {
                eprintln!("{why}");
                return Ok(ExitCode::from(FAILED));
            }
        }
        plan.outdated_key_file().inspect(|warning| eprintln!("warning: {warning}"));
        warnings = plan.warnings;
    }
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
    stdio::print!("{}", cluster.to_ron());
    Ok(ExitCode::SUCCESS)
}

/// Reads the key files and the certificate that the member with this ID needs to start.
///
/// # Errors
///
/// A text that names the file, the cause and the remedy.
#[doc(hidden)]
pub fn check_key_files(cluster: &Cluster, id: u8) -> Result<(), String> {
    cluster.load_keys().and(cluster.load_access()).map_err(|error| error.to_string())?;
    let Some([chain, key]) = cluster.certificate_files(&id.to_string()) else { return Ok(()) };
    let loaded = hovercraft_tls::Certificate::load(&chain, &key);
    loaded.map(drop).map_err(|why| format!("admin_tls: {why}"))
}

/// Builds the plan of a node that owns its process, and finds its service.
fn plan<'a>(
    services: &'a Services,
    args: &NodeArgs,
    back_end: BackEnd,
) -> Result<(&'a Known, Plan), Box<dyn Error>> {
    let cluster = Cluster::load(&cluster_file(args.config.as_deref())?)?;
    let options = launch::Options {
        group: args.group.clone(),
        id: args.id,
        restore: args.restore.clone(),
        restore_users: args.restore_users,
        restore_open: args.restore_open,
        restore_changed_clients: args.restore_changed_clients,
        restore_clients: args.restore_clients.clone(),
        back_end,
        port: args.port.clone(),
        pcap: args.pcap.clone().map(|file| (file, args.pcap_max.0)),
    };
    let (known, plan) = launch::plan(services, cluster, options)?;
    Ok((known, Plan { owns_process: true, ..plan }))
}

/// Runs a node until it ends.
fn serve(known: &Known, plan: Plan) -> ExitCode {
    // Block signals before any thread starts, so that all threads inherit the mask.
    let signals = match Signals::block() {
        Ok(signals) => signals,
        Err(error) => return fail(&error),
    };
    let mut node = match launch::start(known, plan, Some(&signals)) {
        Ok(node) => node,
        Err(error)
            if matches!(
                error.downcast_ref(),
                Some(StartFailure::Config(_) | StartFailure::Node(StartError::Contradiction(_)))
            ) =>
        {
            return refuse(&*error);
        }
        Err(error) => return fail(&*error),
    };
    notify::ready();
    let ended = control::supervise(&mut node, &signals);
    match control::stop(node, &signals, ended) {
        Ended::Asked => ExitCode::SUCCESS,
        Ended::Contradicted => ExitCode::from(WRONG),
        Ended::DiskFailed | Ended::Broken | Ended::Stuck => ExitCode::from(FAILED),
    }
}

/// Handles a command line that starts nothing: it is invalid, or asks for help or the version.
pub fn not_followed(error: &CliError) -> ExitCode {
    match error {
        CliError::Node(error) => stdio::shown(error, WRONG),
        error => refuse(error),
    }
}

/// Reports an invalid command line or configuration.
pub fn refuse(error: &dyn Error) -> ExitCode {
    eprintln!("{error}");
    ExitCode::from(WRONG)
}

pub fn fail(error: &dyn Error) -> ExitCode {
    error!("{error}");
    ExitCode::from(FAILED)
}
