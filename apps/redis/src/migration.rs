//! The modes of `hovercraft-redis` that move data and settings into and out of a cluster. See
//! docs/guide/redis-migration.md.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::ArgGroup;
use hovercraft_config::Cluster;

mod apply;
mod backlog;
mod backup;
mod clock;
mod conf;
mod cut_over;
pub(crate) mod export;
mod follow;
mod session;
mod settings;
mod source;
mod translate;

use crate::rdb::Accepted;
use backup::Backups;
use session::Session;
use source::Source;

/// The headings of these options in the help.
pub(crate) const HEADING: &str = "Migration (these modes serve no clients)";
const REMOTE: &str = "Access to the other server of a migration";

/// The command-line options for migration.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(id = "migration")]
#[command(next_help_heading = HEADING)]
#[command(group = ArgGroup::new("mode")
    .args(["follow", "cut_over", "follow_status", "stop_following", "reset_import", "redis_conf", "extract_rdb"]))]
#[command(group = ArgGroup::new("partial").args(["stop_following", "extract_rdb"]))]
#[command(group = ArgGroup::new("remote").args(["follow", "cut_over", "apply_to"]))]
#[command(group = ArgGroup::new("evicting").args(["cut_over", "stop_following", "apply_to"]))]
#[command(group = ArgGroup::new("trust").args(["remote_ca_cert_file", "remote_pinned_cert_file"]))]
pub struct MigrationOptions {
    /// Copy this Redis server's data into the cluster, and apply its writes until --cut-over. Meanwhile the cluster
    /// is read-only.
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port)]
    follow: Option<String>,
    /// Allow --follow to delete the cluster's keys and functions. It first saves a backup in the working directory.
    #[arg(long, requires = "follow")]
    overwrite: bool,
    /// Do not save a backup before --overwrite deletes the cluster's data.
    #[arg(long, requires = "overwrite")]
    skip_save: bool,
    /// Pause the writes of the followed server, wait until the cluster has them all, and make the cluster writable.
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port)]
    cut_over: Option<String>,
    /// Allow --cut-over, --stop-following and --apply-to although the data exceeds maxmemory. The cluster then evicts
    /// keys or refuses writes, according to its maxmemory-policy.
    #[arg(long, requires = "evicting")]
    allow_eviction: bool,
    /// Print the state and the lag of the import. The exit status is 1 if the import has failed.
    #[arg(long)]
    follow_status: bool,
    /// Make the cluster writable without waiting for the followed server. Its latest writes can be lost.
    #[arg(long)]
    stop_following: bool,
    /// Allow --stop-following and --extract-rdb although the copy is incomplete or the import has failed. Any key may
    /// then be missing.
    #[arg(long, requires = "partial")]
    allow_incomplete: bool,
    /// Allow --extract-rdb for a backup that has users. A cluster that starts from the RDB file admits them.
    #[arg(long, requires = "extract_rdb")]
    with_users: bool,
    /// Allow --follow for the server whose import has ended.
    #[arg(long)]
    reset_import: bool,
    /// Read a redis.conf, and print what becomes of each setting. See also --apply-to and --prepare-rdb.
    #[arg(long, value_name = "FILE")]
    redis_conf: Option<PathBuf>,
    /// Send the settings and users of --redis-conf to the proxy at this address.
    #[arg(long, value_name = "HOST:PORT", requires = "redis_conf", value_parser = host_and_port)]
    apply_to: Option<String>,
    /// Copy an RDB file, and add the settings and users of --redis-conf for `hovercraft-node --restore`.
    #[arg(long, num_args = 2, value_names = ["DUMP", "PREPARED"], requires = "redis_conf", action = clap::ArgAction::Set)]
    prepare_rdb: Vec<PathBuf>,
    /// Write an RDB file without keys, with the settings and users of --redis-conf. In memory mode, always start the
    /// nodes with `--restore FILE`, so that each new bootstrap gets them.
    #[arg(long, value_name = "FILE", requires = "redis_conf", conflicts_with = "prepare_rdb")]
    settings_rdb: Option<PathBuf>,
    /// The user name at the server of --follow, --cut-over or --apply-to.
    #[arg(long, value_name = "NAME", requires = "remote_password_file", help_heading = REMOTE)]
    remote_user: Option<String>,
    /// The first line of this file is the password at that server.
    #[arg(long, value_name = "FILE", requires = "remote", help_heading = REMOTE)]
    pub(crate) remote_password_file: Option<PathBuf>,
    /// Connect to that server with TLS, and trust the authorities in this PEM file.
    #[arg(long, value_name = "FILE", requires = "remote", help_heading = REMOTE)]
    remote_ca_cert_file: Option<PathBuf>,
    /// Connect to that server with TLS, and accept only a certificate that is in this file. It may be self-signed or
    /// X.509 version 1. Its names and dates are not checked.
    #[arg(long, value_name = "FILE", requires = "remote", help_heading = REMOTE)]
    remote_pinned_cert_file: Option<PathBuf>,
    /// The client certificate for that server.
    #[arg(long, value_name = "FILE", requires_all = ["trust", "remote_key_file"])]
    #[arg(help_heading = REMOTE)]
    remote_cert_file: Option<PathBuf>,
    /// The private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "remote_cert_file", help_heading = REMOTE)]
    remote_key_file: Option<PathBuf>,
    /// Accept a certificate of those authorities for any host name, as the replicas of Redis do.
    #[arg(long, requires = "trust", help_heading = REMOTE)]
    remote_any_name: bool,
}

fn host_and_port(text: &str) -> Result<String, &'static str> {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let is_valid = !host.is_empty() && !host.contains(['/', '@']) && port.parse::<u16>().is_ok();
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a host and a port, such as redis.example.com:6379")
}

impl MigrationOptions {
    /// What `--extract-rdb` accepts in a backup.
    #[must_use]
    pub fn accepted(&self) -> Accepted {
        Accepted { users: self.with_users, incomplete_import: self.allow_incomplete }
    }

    /// Runs the mode that needs no cluster.ron, if it is selected.
    #[must_use]
    pub fn run_alone(&self) -> Option<Result<()>> {
        self.redis_conf.as_deref().map(|file| settings::run(file, self))
    }

    /// Runs the mode that works on a group of the cluster, if one is selected.
    #[must_use]
    pub fn run(&self, cluster: &Cluster, group: usize, timeout: Duration) -> Option<Result<()>> {
        let address = self.follow.as_ref().or(self.cut_over.as_ref());
        let is_selected =
            address.is_some() || self.follow_status || self.stop_following || self.reset_import;
        is_selected.then(|| {
            let source = address.map(|address| Source::new(address, self)).transpose()?;
            let mut session = Session::open(cluster, group, timeout)?;
            let result = match &source {
                Some(source) if self.follow.is_some() => {
                    let backups = (!self.skip_save).then(|| Backups::new(cluster, group));
                    follow::run(source, &mut session, self.overwrite, backups)
                }
                Some(source) => cut_over::run(source, &mut session, timeout, self.allow_eviction),
                None if self.stop_following => {
                    cut_over::stop(&mut session, self.allow_eviction, self.allow_incomplete)
                }
                None if self.reset_import => cut_over::reset(&mut session),
                None => cut_over::print_status(&mut session),
            };
            session.close();
            result
        })
    }
}
