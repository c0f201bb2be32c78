//! `hovercraft-ctl server put` and `server signal`.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use serde_json::json;

use super::{Context, Failure, REFUSED, Target, WRONG, confirm, succeed};

/// SIGINT, SIGQUIT and SIGTERM.
const STOP_SIGNALS: [u8; 3] = [2, 3, 15];

#[derive(Clone, Debug, clap::Args)]
pub(in crate::ctl) struct PutArgs {
    /// The new content, or `-` for standard input
    file: PathBuf,
    /// The server's file, relative to its data directory or absolute. Its directory must exist
    path: String,
    /// The permissions. Default: those of the old file, or 600
    #[arg(long, value_name = "OCTAL", value_parser = mode)]
    mode: Option<u32>,
}

fn mode(text: &str) -> Result<u32, &'static str> {
    u32::from_str_radix(text, 8)
        .ok()
        .filter(|&mode| mode <= 0o777)
        .ok_or("write an octal number up to 777")
}

fn read(file: &Path, max: u64) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(file)?) };
    let mut content = Vec::new();
    source.take(max).read_to_end(&mut content).map(|_| content)
}

pub(super) fn put(cli: &Context<'_>, target: &Target, args: &PutArgs) -> Result<u8, Failure> {
    let PutArgs { file, path, mode } = args;
    // A file that is cut here does not fit in a request, and is refused.
    let content = read(file, target.cluster.groups[target.group].limits.request_max.into());
    let content =
        content.map_err(|error| (WRONG, format!("cannot read {}: {error}", file.display())))?;
    let put = target.operator(cli)?.put(path, *mode, &content);
    let (existed, len) = (put.map_err(|error| (REFUSED, error.to_string()))?, content.len());
    let text = format!("{} {path} with {len} bytes", if existed { "replaced" } else { "created" });
    Ok(succeed(
        cli.json,
        json!({"path": path, "replaced": existed, "bytes": len}),
        &text,
        Vec::new(),
    ))
}

pub(super) fn signal(
    cli: &Context<'_>,
    target: &Target,
    signal: u8,
    has_yes: bool,
) -> Result<u8, Failure> {
    let mut control = target.operator(cli)?;
    if STOP_SIGNALS.contains(&signal) {
        let loss = "this signal stops most servers, which discards the data that they have only in memory. \
                    `hovercraft-ctl server restart` saves a backup first";
        confirm(has_yes, loss, "the signal was not sent")?;
    }
    control.signal(signal).map_err(|error| (REFUSED, error.to_string()))?;
    Ok(succeed(cli.json, json!({"signal": signal}), "the server has got the signal", Vec::new()))
}
