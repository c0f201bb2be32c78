//! Command-line arguments.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use app_common::proxy::{parse_duration, read_password};
use clap::builder::ArgPredicate;
use clap::{Args, Parser};
use hovercraft_config::Cluster;

use crate::listener::{ListenOptions, NO_ADDRESS};
use crate::migration::MigrationOptions;
use crate::sentinel::SentinelOptions;
use crate::tls::TlsOptions;
use crate::users::UserOptions;

/// A client must get the proxy's error before it gives up and sends its command again. Of the common libraries that do
/// so, go-redis 9.7 has the shortest timeout: 3 s.
const COMMAND_TIMEOUT: Duration = Duration::from_millis(2_500);

/// No Redis client retries during the start or a migration, so these can wait longer.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);

const EXAMPLES: &str = "\
Examples:
  hovercraft-redis --listen 127.0.0.1:6379    # serve local clients
  hovercraft-redis --follow old-redis:6379    # copy a running Redis into the cluster
  hovercraft-redis --cut-over old-redis:6379  # end the copy, and make the cluster writable";

/// A proxy that connects Redis clients (RESP2 and RESP3) to a cluster with `service: redis`.
///
/// Run one proxy next to each application, or on the nodes. SIGHUP reloads the TLS certificates.
///
/// Exit status: 0 after SIGTERM or SIGINT, 1 if it cannot listen or reach the cluster, 2 for an invalid command line or
/// configuration.
#[derive(Clone, Debug, Parser)]
#[command(name = "hovercraft-redis", version, mut_arg("listen", |listen| {
    // A proxy that is set up for TLS or a Unix socket must not open a plain port by default.
    let others = ["tls_listen", "unix_socket"];
    listen.help_heading("Listeners").default_value_ifs(others.map(|other| (other, ArgPredicate::IsPresent, NO_ADDRESS)))
}))]
#[command(mut_arg("password_file", |file| file.help_heading("Authentication")))]
#[command(mut_arg("extract_rdb", |files| files.help_heading(crate::migration::HEADING)))]
#[command(after_help = EXAMPLES, max_term_width = stdio::help::WIDTH)]
#[non_exhaustive]
pub struct CommandLine {
    /// The basic options.
    #[command(flatten)]
    pub arguments: Arguments,
    /// All other options.
    #[command(flatten)]
    pub options: ProxyOptions,
}

/// The options of a proxy that are not in [`Arguments`].
#[derive(Clone, Debug, Default, Args)]
#[non_exhaustive]
pub struct ProxyOptions {
    /// Further addresses.
    #[command(flatten)]
    pub listen: ListenOptions,
    /// Certificates.
    #[command(flatten)]
    pub tls: TlsOptions,
    /// The ACL file.
    #[command(flatten)]
    pub users: UserOptions,
    /// Sentinel discovery.
    #[command(flatten)]
    pub sentinel: SentinelOptions,
    /// The modes that move data in and out.
    #[command(flatten)]
    pub migration: MigrationOptions,
}

impl CommandLine {
    /// The password files whose password begins or ends with white space. That is valid, but rarely intended.
    #[must_use]
    pub fn padded_password_files(&self) -> Vec<&PathBuf> {
        let files = [
            &self.arguments.password_file,
            &self.options.sentinel.sentinel_password_file,
            &self.options.migration.remote_password_file,
        ];
        // A pipe can be read only once.
        let is_padded = |file: &&PathBuf| {
            file.is_file() && read_password("", file).is_ok_and(|it| it.trim_ascii() != it)
        };
        files.into_iter().flatten().filter(is_padded).collect()
    }

    /// The password for `AUTH`: that of `--password-file`, or else that of the group's `redis.password_file`.
    ///
    /// # Errors
    ///
    /// The file cannot be read or is empty, or all users can read it.
    pub fn password(&self, cluster: &Cluster, group: usize) -> anyhow::Result<Option<Vec<u8>>> {
        if let Some(file) = &self.arguments.password_file {
            return read_password("--password-file", file).map(Some);
        }
        let name = cluster.groups[group].redis_password_file.as_ref();
        let Some(name) = name.filter(|_| !self.options.users.no_password) else { return Ok(None) };
        let file = cluster.file.with_file_name("").join(name);
        read_password("redis.password_file", &file).map(Some).context(
            "the proxy has no usable password. Copy the file from a node's host, or name another with --password-file",
        )
    }
}

/// The basic options of a proxy. [`CommandLine`] has all options.
#[derive(Clone, Debug, Parser)]
#[command(name = "hovercraft-redis", version)]
pub struct Arguments {
    /// Cluster configuration file. Default: the file named by HOVERCRAFT_CONFIG, else /etc/hovercraft/cluster.ron.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of the group. Default: the first group with the service redis.
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Address to listen on for plain TCP, or `none`. Port 0 selects a free port and prints it. With --tls-listen or
    /// --unix-socket, the default is `none`.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:6379")]
    pub listen: String,
    /// Require authentication. The first line of this file is the password for AUTH. Default: the file that
    /// redis.password_file names in the cluster's configuration file.
    #[arg(long, value_name = "FILE", conflicts_with = "no_password")]
    pub password_file: Option<PathBuf>,
    /// How long to wait for an unresponsive cluster. Keep it below the timeouts of the clients, which may otherwise
    /// send a command twice. Default: 2500ms for a client's command, and 10s at startup and in a migration.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub timeout: Option<Duration>,
    /// Maximum polling interval for subscribed and blocked clients. The proxy polls only while it cannot receive the
    /// cluster's events.
    #[arg(long, value_name = "TIME", default_value = "10ms", value_parser = parse_duration)]
    pub poll: Duration,
    /// Extract the RDB file from a snapshot written by `hovercraft-ctl snapshot save`, and exit.
    #[arg(long, num_args = 2, value_names = ["SNAPSHOT", "DUMP"], action = clap::ArgAction::Set)]
    pub extract_rdb: Vec<PathBuf>,
}

impl Arguments {
    /// How long a client's command waits for the cluster.
    #[must_use]
    pub fn command_timeout(&self) -> Duration {
        self.timeout.unwrap_or(COMMAND_TIMEOUT)
    }

    /// How long the start of the proxy, or a step of a migration, waits for the cluster.
    #[must_use]
    pub fn setup_timeout(&self) -> Duration {
        self.timeout.unwrap_or(SETUP_TIMEOUT)
    }
}
