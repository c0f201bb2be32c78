//! Starts an observer, and handles its signals.

use core::net::SocketAddr;
use core::time::Duration;
use std::error::Error;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use crossbeam_channel as channel;
use hovercraft::access::{AccessList, ClientKey, KeyGrant, Right};
use hovercraft_config::{Cluster, MemberFinder, Mode};
use r2p2::service::Service;
use tracing::{info, warn};

use super::executor::Executor;
use super::receiver::Receiver;
use super::routes::ObserverRoutes;
use super::store::Directory;
use super::{Observer, Query, sources};
use crate::access::Publishing;
use crate::credentials::Credentials;
use crate::http::Admin;
use crate::keyring;
use crate::os::ffi::{Signal, Signals};
use crate::os::notify;
use crate::plan::{KeysIn, Plan, WithoutClientKeys};
use crate::service::{Make, machine};
use crate::shipping::Shipping;

/// The capacity of the executor's mailbox.
const QUERIES_MAX: usize = 1_024;

/// How often the main thread checks the other threads.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The command line of an observer.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) address: SocketAddr,
    /// The address at which tools reach it, if that is another one.
    pub(crate) advertise: Option<SocketAddr>,
    /// The sources to use instead of the members.
    pub(crate) from: Vec<SocketAddr>,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) retain_log: Option<Duration>,
}

/// The settings of an observer. The file supplies the data directory if `args` has none.
pub(crate) fn plan(
    cluster: Cluster,
    group: Option<&str>,
    args: Options,
) -> Result<(Plan, Options), Box<dyn Error>> {
    cluster.check_explicit()?;
    let address = args.address;
    let group = match (group, cluster.groups.as_slice()) {
        (Some(name), _) => cluster.group_named(name),
        (None, [group]) => Some(group),
        (None, _) => None,
    };
    let Some(group) = group else {
        let known: Vec<&str> = cluster.groups.iter().map(|group| group.name.as_str()).collect();
        return Err(format!("choose a group with --group: {}", known.join(", ")).into());
    };
    if group.mode == Mode::Unreplicated {
        return Err("--observe: mode unreplicated has no log to follow. Use another mode".into());
    }
    if group.members.iter().any(|member| member.admin == address) || args.from.contains(&address) {
        return Err(format!(
            "--observe {address}: this is the address of a source. Give the observer an address of its own"
        )
        .into());
    }
    let beside = cluster.file.parent().unwrap_or(Path::new(""));
    let of_file = group.node.storage.data_dir.as_ref();
    let of_file = of_file.map(|written| beside.join(written.replace("{id}", "observer")));
    let data_dir = args.data_dir.clone().or(of_file);
    if args.retain_log.is_some() && data_dir.is_none() {
        return Err("--retain-log needs a data directory. Give --data-dir".into());
    }
    let (name, id) = (group.name.clone(), group.members.first().map(|first| first.id.number()));
    let (clients, keys) =
        (WithoutClientKeys::Use(closed_list()), KeysIn::Other(data_dir.as_deref()));
    let mut plan = Plan::create(cluster, Some(&name), id, clients, keys)?;
    let certificate = plan.cluster.certificate_files("observer");
    plan.credentials =
        Credentials::new(plan.replica.keys.clone(), plan.access.clone(), certificate);
    plan.credentials.load_certificate()?;
    Ok((plan, Options { data_dir, ..args }))
}

/// An access list that admits no client. An observer takes the client keys from the log, and so needs none of their
/// files. Those that it has only let clients probe it over TLS before that.
#[expect(clippy::expect_used, reason = "one key is within every limit")]
pub(crate) fn closed_list() -> AccessList {
    let nobody = KeyGrant {
        name: "nobody".to_owned(),
        key: ClientKey::new(rand::random()),
        may: Right::Read,
    };
    AccessList::new(vec![nobody], Vec::new()).expect("one key fits")
}

/// Runs an observer until a signal ends it.
pub(crate) fn run<S: Service + Send + 'static>(
    plan: Plan,
    options: Options,
    make: Make<S>,
) -> Result<(), String> {
    // Block signals before any thread starts, so that all threads inherit the mask.
    let signals = Signals::block().map_err(|error| error.to_string())?;
    plan.warnings.iter().for_each(|warning| warn!("{warning}"));
    plan.outdated_key_file().inspect(|warning| warn!("{warning}"));
    let (service, address) = (make(), options.address);
    machine::check(&service, &plan.group)?;
    let lock = |path| Directory::lock(path, &plan, options.retain_log);
    let directory = options.data_dir.as_deref().map(lock).transpose()?;
    let listener = TcpListener::bind(address).map_err(|error| {
        format!("--observe {address}: {error}. Use a free port at an address of this machine")
    })?;
    let (queries, mailbox) = channel::bounded(QUERIES_MAX);
    let access = Publishing::default();
    plan.credentials.follow(&access.in_force);
    let admin_addresses = plan.group.members.iter().map(|member| member.admin);
    let observer = Arc::new(Observer {
        access: Arc::clone(&access.in_force),
        state: Mutex::default(),
        finder: Mutex::new(MemberFinder::new(&plan.cluster, admin_addresses)),
        saving: Mutex::new(()),
        hashing: Mutex::new(()),
        queries,
        options,
        plan,
    });
    observer.state().problem =
        directory.is_some().then(|| "it is loading its data directory".to_owned());
    let mut executor = Executor::new(Arc::clone(&observer), service, access);
    let shipping = Shipping::new(Arc::clone(&observer));
    let routes = ObserverRoutes::new(Arc::clone(&observer), Arc::clone(&shipping));
    let _admin = Admin::serve(listener, routes)
        .map_err(|error| format!("cannot serve {address}: {error}"))?;
    info!(%address, group = observer.plan.group.name, "observer starts");
    let shared = Arc::clone(&observer);
    let executing = spawn("hc-executor", move || {
        directory.map_or(Ok(()), |directory| executor.load(&directory, &*make))?;
        shared.state().problem = None;
        let (receiver, inputs) = Receiver::new(Arc::clone(&shared), make);
        spawn("hc-receiver", move || receiver.run())?;
        let (watched, reported) = (Arc::clone(&shared), Arc::clone(&shared));
        spawn("hc-monitor", move || super::staleness::watch(&watched))?;
        spawn("hc-reporter", move || super::staleness::report(&reported))?;
        let announced = Arc::clone(&shared);
        spawn("hc-announcer", move || super::presence::announce(&announced, &shipping))?;
        spawn("hc-standby", move || sources::keep_standby(&shared))?;
        notify::ready();
        executor.run(&inputs, &mailbox);
        Err("the thread that receives the log has failed".to_owned())
    })?;
    while !executing.is_finished() {
        match signals.wait(CHECK_EVERY) {
            // Everything that was executed is durable already (V3).
            Some(Signal::End) => {
                info!(applied = observer.state().applied, "observer ends");
                return Ok(());
            }
            Some(Signal::Reload) => reload(&observer),
            None => observer.plan.credentials.warn_if_overruled(),
        }
        observer.plan.credentials.warn_if_expiring();
    }
    executing
        .join()
        .unwrap_or_else(|_| Err("the thread that executes the log has failed".to_owned()))
}

pub(super) fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, String> {
    let started = thread::Builder::new().name(name.to_owned()).spawn(work);
    started.map_err(|error| format!("cannot start a thread: {error}"))
}

fn reload(observer: &Observer) {
    let has_certificate = observer.plan.credentials.reload_certificate() != Ok(false);
    if has_certificate && observer.keys().is_none() {
        return;
    }
    match reload_keys(observer) {
        Ok(()) => info!("cluster keys reloaded"),
        Err(why) => warn!("cannot reload the key file: {why}"),
    }
}

/// Unlike a member, an observer accepts any new keys. It may have missed the steps of a rotation.
fn reload_keys(observer: &Observer) -> Result<(), String> {
    let (plan, no_file) = (&observer.plan, "cluster.ron has no key_file");
    let store = plan.key_store.as_ref().ok_or(no_file)?;
    let mut keyring = store.lock();
    if let Some(why) = keyring::outdated(&plan.cluster, &keyring).map_err(|it| it.to_string())? {
        return Err(why);
    }
    let file = plan.cluster.load_keys().map_err(|error| error.to_string())?.ok_or(no_file)?;
    observer.query(|to| Query::Keys(file.keys(), to))?;
    plan.credentials.set_keys(file.keys());
    store
        .take(&mut keyring, &file.keys())
        .map_err(|error| format!("cannot store the keys: {error}"))
}
