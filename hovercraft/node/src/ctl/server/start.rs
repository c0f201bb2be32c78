//! `hovercraft-ctl server start` and `server restart`.

use core::time::Duration;
use std::path::{Path, PathBuf};

use hovercraft_engine::admin_client::get_json;
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::storage::backup::destination::Destination;
use serde_json::json;
use server_service::wire::RestartOptions;

use super::{Context, Failure, REFUSED, Target, absolute, confirm, grace, signal, succeed};
use crate::ctl::no_leader;
use crate::ctl::snapshot::save_any;
use crate::report::NodeStatus;

const NOT_RESTARTED: &str = "the server was not restarted";

const LOSS: &str = "a restart closes all connections, and discards the data that the server has only in memory or \
                    outside its data directory";

#[derive(Clone, Debug, clap::Args)]
pub(in crate::ctl) struct RestartArgs {
    /// Upload this image, and restart on it. Default: the server's image, or else the members' installed packages
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// How long the old server may take to exit after the signal, before it is killed
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = grace)]
    grace: Duration,
    /// The signal that asks the old server to exit. PostgreSQL needs INT while clients are connected
    #[arg(long, value_name = "NAME", default_value = "TERM", value_parser = signal)]
    signal: u8,
    /// Allow the loss of the server's files at or below this path, outside its data directory. Can be repeated
    #[arg(long, value_name = "PATH", value_parser = absolute)]
    discard: Vec<String>,
    /// Do not ask for a confirmation
    #[arg(long)]
    yes: bool,
    /// Save the backup in this directory
    #[arg(long, value_name = "DIR", default_value = ".")]
    save_dir: PathBuf,
    /// Do not save a backup. The server's memory cannot be restored then
    #[arg(long, conflicts_with = "save_dir")]
    skip_save: bool,
}

pub(super) fn first(
    cli: &Context<'_>,
    target: &Target,
    image: &Path,
    data: Option<&Path>,
    allows_broken_links: bool,
) -> Result<u8, Failure> {
    let started = target.operator(cli)?.start_on(image, data, allows_broken_links);
    let warnings = started.map_err(|error| (REFUSED, error.to_string()))?;
    let content =
        data.map_or("an empty `data`".to_owned(), |it| format!("a copy of {}", it.display()));
    let text = format!("the server was started with {content}, and listens");
    Ok(succeed(cli.json, json!({"started": true}), &text, warnings))
}

pub(super) fn again(cli: &Context<'_>, target: &Target, args: &RestartArgs) -> Result<u8, Failure> {
    let mut control = target.operator(cli)?;
    if !args.skip_save {
        // An upload and a trial can take long, so a wrong directory must fail first.
        Destination::hold(&args.save_dir.join("before-restart.snapshot"))
            .map_err(|(code, why)| (code, not_saved(&why)))?;
    }
    let backup = if args.skip_save { "No backup is saved" } else { "A backup is saved first" };
    confirm(args.yes, &format!("{LOSS}. {backup}"), NOT_RESTARTED)?;
    let mut options = RestartOptions::default();
    options.signal = args.signal;
    options.discard.clone_from(&args.discard);
    let mut saved = None;
    let prepare = || {
        if !args.skip_save {
            saved = Some(save(cli, &args.save_dir).map_err(|why| not_saved(&why))?);
        }
        Ok(())
    };
    let restarted = match &args.image {
        Some(image) => control.restart_on(image, args.grace, &options, prepare),
        None => control.restart_with(args.grace, &options, prepare),
    };
    let undo = saved.as_ref().map_or_default(|file| {
        format!(
            "\nto return to the state before the restart: hovercraft-ctl snapshot restore {file}"
        )
    });
    let warnings = restarted.map_err(|error| (REFUSED, format!("{error}{undo}")))?;
    let text = format!("the server was restarted, and listens{undo}");
    Ok(succeed(cli.json, json!({"restarted": true, "saved_as": saved}), &text, warnings))
}

fn not_saved(why: &str) -> String {
    format!(
        "{NOT_RESTARTED}, because its state cannot be saved: {why}. Name another directory with --save-dir, or \
         restart without a backup with --skip-save"
    )
}

/// Returns the backup's path. Its name has a log index, so it never replaces the backup of an earlier restart.
fn save(cli: &Context<'_>, directory: &Path) -> Result<String, String> {
    let seen = survey(cli.group, cli.timeout);
    let (leader, _) = seen.leader().ok_or_else(|| no_leader(&seen).1)?;
    let status: NodeStatus =
        get_json(leader, "/status", cli.timeout).map_err(|error| format!("the leader: {error}"))?;
    let file =
        directory.join(format!("before-restart-{}-{}.snapshot", status.cluster_id, status.last));
    match save_any(cli, &file, "Run `hovercraft-ctl health`").map_err(|(_, why)| why)? {
        (_, Some(missing_writes)) => Err(missing_writes),
        (_, None) => Ok(file.display().to_string()),
    }
}
