//! The benchmarks that compare a service with other systems. This module belongs to the program, not to the library.

use std::process::ExitCode;

use anyhow::ensure;
use hovercraft_lab::cluster::Plan;
use hovercraft_lab::{bench, cli, ffi, memcached, redis};
use stdio::print;

use crate::plan::plan;

fn on_loopback(name: &str, service: &str, options: &cli::Cluster) -> anyhow::Result<Plan> {
    ffi::catch_signals()?;
    ensure!(
        options.preset != Some(cli::PresetName::Init),
        "--preset init: only with `up`, `run` and `chaos`. To measure that cluster, use --init of `bench` or `bench-server`"
    );
    let cluster = cli::Cluster { service: service.to_owned(), loopback: true, ..options.clone() };
    plan(name, &cluster, false, true)
}

pub(crate) fn bench_redis(name: &str, options: &bench::redis::Arguments) -> anyhow::Result<()> {
    let plan = on_loopback(name, redis::SERVICE, &options.cluster)?;
    print!("{}", bench::redis::run(options, &plan)?);
    Ok(())
}

pub(crate) fn bench_watch(
    name: &str,
    options: &bench::watch::Arguments,
) -> anyhow::Result<ExitCode> {
    print!("{}", bench::watch::run(options, &on_loopback(name, "kv", &options.cluster)?)?);
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn bench_server(
    name: &str,
    options: &bench::server::Arguments,
) -> anyhow::Result<ExitCode> {
    let plan = on_loopback(name, memcached::SERVICES[0], &options.cluster)?;
    print!("{}", bench::server::run(options, &plan)?);
    Ok(ExitCode::SUCCESS)
}
