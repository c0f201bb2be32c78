//! The `hovercraft-redis` binary. See the crate documentation.
#![forbid(unsafe_code)]

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::thread;

use app_common::proxy::{RETRY_MAX, find_group, is_temporary, stop_flag};
use clap::Parser;
use hovercraft_client::{Client, ClientBuilder};
use hovercraft_config::{Cluster, cluster_file};
use hovercraft_redis::Door;
use hovercraft_redis::arguments::{Arguments, CommandLine};
use hovercraft_redis::listener::{Listeners, raise_open_files_limit};
use hovercraft_redis::tls::Tls;
use signal_hook::consts::SIGHUP;
use stdio::eprintln;

const FAILED: u8 = 1;
const WRONG: u8 = 2;

fn main() -> ExitCode {
    hovercraft_config::disable_core_dumps();
    stdio::run(CommandLine::try_parse(), WRONG, |line| {
        let Err((error, status)) = follow(&line) else { return ExitCode::SUCCESS };
        eprintln!("hovercraft-redis: {error:#}");
        ExitCode::from(status)
    })
}

/// An error includes the exit status.
fn follow(line: &CommandLine) -> Result<(), (anyhow::Error, u8)> {
    let CommandLine { arguments, options, .. } = line;
    if let [snapshot, dump] = &arguments.extract_rdb[..] {
        return hovercraft_redis::rdb::extract(snapshot, dump, options.migration.accepted())
            .map_err(|error| (error, FAILED));
    }
    for file in line.padded_password_files() {
        eprintln!(
            "hovercraft-redis: warning: the first line of {} begins or ends with white space, which is part of the \
             password. Remove it unless that is intended",
            file.display()
        );
    }
    if let Some(result) = options.migration.run_alone() {
        return result.map_err(|error| (error, FAILED));
    }
    let builder = read(arguments).map_err(|error| {
        let status = if is_temporary(&error) { FAILED } else { WRONG };
        (error, status)
    })?;
    if let Some(result) =
        options.migration.run(builder.get_cluster(), builder.get_group(), arguments.setup_timeout())
    {
        return result.map_err(|error| (error, FAILED));
    }
    let password = line
        .password(builder.get_cluster(), builder.get_group())
        .map_err(|error| (error, WRONG))?;
    options.sentinel.check().map_err(|error| (error, WRONG))?;
    let tls = options.listen.tls_listen.as_ref().map(|_| Tls::load(&options.tls));
    let tls = tls.transpose().map_err(|error| (error, WRONG))?;
    serve(line, &builder, password, tls.as_ref()).map_err(|error| (error, FAILED))
}

/// Returns the settings of the cluster's clients.
fn read(arguments: &Arguments) -> anyhow::Result<ClientBuilder> {
    let cluster = Cluster::load(&cluster_file(arguments.config.as_deref())?)?;
    let group = find_group(&cluster, "redis", arguments.group.as_deref())?;
    Ok(Client::builder(&cluster).group(group).retry_max(RETRY_MAX))
}

fn serve(
    line: &CommandLine,
    builder: &ClientBuilder,
    password: Option<Vec<u8>>,
    tls: Option<&Tls>,
) -> anyhow::Result<()> {
    if let Err(error) = raise_open_files_limit() {
        eprintln!(
            "hovercraft-redis: warning: cannot raise the limit of open files: {error}. Each client \
             needs one. See `ulimit -n`"
        );
    }
    reload_at_sighup(tls.cloned())?;
    // Listen first, so that early clients wait instead of being refused.
    let mut listeners = Listeners::open(&line.arguments.listen, &line.options.listen, tls)?;
    let sentinel = line.options.sentinel.sentinel_listen.as_ref();
    let sentinel = sentinel.map(|address| listeners.add_sentinel(address, tls)).transpose()?;
    let (plain, secure) = (listeners.plain_address(), listeners.tls_address());
    let Arguments { poll, .. } = line.arguments;
    let timeout = line.arguments.setup_timeout();
    let mut door = Door::connect(listeners, builder, password, timeout, poll, &line.options)?;
    door.set_timeout(line.arguments.command_timeout());
    let stop = stop_flag()?;
    let addresses = [
        plain.map(|address| address.to_string()),
        secure.map(|address| format!("{address} (TLS)")),
        line.options.listen.unix_socket.as_ref().map(|path| path.display().to_string()),
        sentinel.map(|address| format!("{address} (Sentinel)")),
    ];
    for address in addresses.iter().flatten() {
        eprintln!("hovercraft-redis: listening at {address}");
    }
    Ok(door.run(&stop)?)
}

/// A separate thread reads the files, so that a slow file system delays no client.
fn reload_at_sighup(tls: Option<Tls>) -> io::Result<()> {
    let (mut signals, sender) = UnixStream::pair()?;
    signal_hook::low_level::pipe::register(SIGHUP, sender)?;
    thread::Builder::new().name("hc-redis-reload".into()).spawn(move || {
        while signals.read_exact(&mut [0]).is_ok() {
            match tls.as_ref().map(Tls::reload) {
                None => eprintln!("hovercraft-redis: nothing to reload, because TLS is off"),
                Some(Ok(())) => eprintln!("hovercraft-redis: reloaded the TLS certificates"),
                Some(Err(error)) => eprintln!(
                    "hovercraft-redis: the reload failed, so the previous TLS certificates stay in \
                     use: {error:#}"
                ),
            }
        }
    })?;
    Ok(())
}
