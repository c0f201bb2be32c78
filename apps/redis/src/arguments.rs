//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use hovercraft_config::Span;

/// The door for Redis clients (RESP2 and RESP3) to a cluster with `service: redis`.
///
/// Run one beside each application, or on the nodes. Exit status: 0 after SIGTERM or SIGINT, 1 when it cannot listen or reach the cluster,
/// 2 for a wrong command line or configuration.
#[derive(Clone, Debug, Parser)]
#[command(name = "hovercraft-redis", version)]
pub struct Arguments {
    /// The cluster's file; without it the one that HOVERCRAFT_CONFIG names, else /etc/hovercraft/cluster.ron.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of the group in it; the first one with the service redis if not given.
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Where clients connect; with port 0 a free one is taken, and printed.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:6379")]
    pub listen: String,
    /// Clients must say the first line of this file with AUTH.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// How long commands wait for a cluster that does not answer; then their clients get CLUSTERDOWN.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = span)]
    pub timeout: Duration,
    /// Longest time between two questions for what other doors have published or pushed, while a client waits for that.
    #[arg(long, value_name = "TIME", default_value = "10ms", value_parser = span)]
    pub poll: Duration,
    /// Serves nobody: takes Redis's own file out of what `hovercraft-ctl snapshot save` wrote.
    #[arg(long, num_args = 2, value_names = ["SNAPSHOT", "DUMP"], exclusive = true, action = clap::ArgAction::Set)]
    pub extract_rdb: Vec<PathBuf>,
}

fn span(text: &str) -> Result<Duration, String> {
    let Span(time) = Span::typed(text).map_err(|error| error.to_string())?;
    let fits = !time.is_zero() && time <= Duration::from_secs(86_400);
    fits.then_some(time).ok_or_else(|| "must be more than nothing, and a day at most".to_owned())
}
