//! `hovercraft-ctl server export`. From a cluster, it saves a backup and exports that.

use core::time::Duration;
use std::fs::{self, File};
use std::io::{self, BufReader, Read as _};
use std::path::{Path, PathBuf};

use hovercraft::snapshot::{Beginning, Summary};
use hovercraft_engine::storage::backup::{read, unreadable};
use r2p2::service::Snapshot;
use serde_json::json;
use server_service::export::{Export, ExportOptions};

use super::{Context, Failure, REFUSED, WRONG, absolute, fail, grace, signal, succeed};
use crate::ctl::snapshot::save_any;

#[derive(Clone, Debug, clap::Args)]
pub(in crate::ctl) struct ExportArgs {
    /// The new directory
    directory: PathBuf,
    /// Export from this backup. That needs no cluster
    #[arg(long, value_name = "FILE")]
    pub(in crate::ctl) from: Option<PathBuf>,
    /// First shut down a copy of the server with this signal. Without it, the files are as after a crash
    #[arg(long, value_name = "NAME", value_parser = signal)]
    signal: Option<u8>,
    /// How long that copy may take to exit, on its own clock
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = grace, requires = "signal")]
    grace: Duration,
    /// Allow an export without the server's files at or below this path, outside its data directory. Can be repeated
    #[arg(long, value_name = "PATH", value_parser = absolute)]
    omit: Vec<String>,
}

/// A file, and the error that ended it.
struct Backup(BufReader<File>, Option<io::Error>);

impl Snapshot for Backup {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        self.0.read(buffer).map_err(|error| self.1 = Some(error)).unwrap_or(0)
    }
}

fn refused(why: impl core::fmt::Display) -> Failure {
    (REFUSED, format!("nothing was exported: {why}"))
}

fn begin(args: &ExportArgs) -> Result<Export, Failure> {
    let mut options = ExportOptions::default();
    (options.stop, options.omit) = (args.signal.map(|it| (it, args.grace)), args.omit.clone());
    Export::begin(&args.directory, options).map_err(refused)
}

/// Returns the exit code.
pub(in crate::ctl) fn from_backup(file: &Path, args: &ExportArgs, is_json: bool) -> u8 {
    let run = || {
        let open = || File::open(file).map_err(|error| unreadable(file, error));
        // It is verified before anything in it runs, so it is read twice.
        if !fs::metadata(file).map_err(|error| unreadable(file, error))?.is_file() {
            return Err((WRONG, format!("{}: not a regular file", file.display())));
        }
        let (export, summary) = (begin(args)?, read(open()?, file)?);
        finish(export, (open()?, &summary), None, args, is_json)
    };
    run().unwrap_or_else(fail)
}

pub(super) fn from_cluster(cli: &Context<'_>, args: &ExportArgs) -> Result<u8, Failure> {
    let export = begin(args)?;
    let file = export.staging().join("backup");
    let if_stale = "To accept that, run `snapshot save FILE --allow-stale`, and give --from FILE";
    let (summary, caveat) = save_any(cli, &file, if_stale)?;
    let backup = File::open(&file).and_then(|open| fs::remove_file(&file).map(|()| open));
    finish(export, (backup.map_err(refused)?, &summary), caveat, args, cli.json)
}

fn finish(
    export: Export,
    (backup, summary): (File, &Summary),
    caveat: Option<String>,
    args: &ExportArgs,
    is_json: bool,
) -> Result<u8, Failure> {
    if !summary.whole {
        return Err(refused("the backup is corrupt, because its hash is wrong. Use another file"));
    }
    let mut backup = Backup(BufReader::with_capacity(1 << 20, backup), None);
    // The file is verified, so only the service's part can fail. `Export::finish` names that cause.
    let _ = Beginning::read(export.reader(), &mut backup);
    backup.1.map_or(Ok(()), |error| Err(refused(error)))?;
    drop(backup.0);
    let mut warnings = export.finish(summary.head.stamp_us).map_err(refused)?;
    warnings.extend(caveat);
    let (directory, index) = (args.directory.to_string_lossy(), summary.head.point.index.to_wire());
    let text = format!("exported the server's data at index {index} to {directory}");
    Ok(succeed(is_json, json!({"directory": directory, "index": index}), &text, warnings))
}
