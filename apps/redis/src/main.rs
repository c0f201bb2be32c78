//! The `hovercraft-redis` binary. See the crate documentation.
#![forbid(unsafe_code)]

use std::fs;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use app_common::proxy::{self, find_group, stop_flag};
use clap::Parser;
use hovercraft_config::{Cluster, cluster_file};
use hovercraft_redis::arguments::Arguments;
use hovercraft_redis::{Door, Settings};
use stdio::eprintln;

const FAILED: u8 = 1;
const WRONG: u8 = 2;

fn main() -> ExitCode {
    stdio::run(Arguments::try_parse(), WRONG, |arguments| {
        let Err((error, status)) = follow(&arguments) else { return ExitCode::SUCCESS };
        eprintln!("hovercraft-redis: {error:#}");
        ExitCode::from(status)
    })
}

/// An error includes the exit status.
fn follow(arguments: &Arguments) -> Result<(), (anyhow::Error, u8)> {
    if let [snapshot, dump] = &arguments.extract_rdb[..] {
        return hovercraft_redis::rdb::extract(snapshot, dump).map_err(|error| (error, FAILED));
    }
    let (cluster, settings) = read(arguments).map_err(|error| (error, WRONG))?;
    serve(&arguments.listen, &cluster, settings).map_err(|error| (error, FAILED))
}

fn read(arguments: &Arguments) -> anyhow::Result<(Cluster, Settings)> {
    let cluster = Cluster::load(&cluster_file(arguments.config.as_deref())?)?;
    let group = find_group(&cluster, "redis", arguments.group.as_deref())?;
    let mut settings =
        Settings { timeout: arguments.timeout, poll: arguments.poll, ..Settings::default() };
    settings.options.group = group;
    if let Some(file) = &arguments.password_file {
        let text = fs::read_to_string(file)
            .with_context(|| format!("--password-file {}", file.display()))?;
        let password = text.trim_start_matches('\u{feff}').lines().next().unwrap_or_default();
        ensure!(
            !password.is_empty(),
            "--password-file {}: its first line is empty",
            file.display()
        );
        settings.password = Some(password.into());
    }
    Ok((cluster, settings))
}

fn serve(listen: &str, cluster: &Cluster, settings: Settings) -> anyhow::Result<()> {
    // Listen first, so that early clients wait instead of being refused.
    let listener = proxy::listen(listen)?;
    let address = listener.local_addr()?;
    let is_open = !address.ip().is_loopback() && settings.password.is_none();
    let door = Door::open(listener, cluster, settings)?;
    let stop = stop_flag()?;
    eprintln!("hovercraft-redis: listening at {address}");
    if is_open {
        eprintln!(
            "hovercraft-redis: warning: authentication is off, so any client that reaches this address can read \
             and write. See --password-file"
        );
    }
    Ok(door.run(&stop)?)
}
