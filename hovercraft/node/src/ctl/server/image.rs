//! `hovercraft-ctl server image`: makes or lists the file that a server runs from. It needs no cluster.

use std::io;
use std::path::{Path, PathBuf};

use clap::ArgGroup;
use serde_json::{Value, json};
use server_host::image::{Entry, Image, Recipe};

use super::{REFUSED, absolute, fail, printable, succeed};
use crate::ctl::say;

pub(super) const EXAMPLES: &str = "\
Examples:
  hovercraft-ctl server image --output memcached.image --program memcached
  hovercraft-ctl server image --output nginx.image --package nginx --add /etc/nginx
  hovercraft-ctl server image --output app.image --from exported-container
  hovercraft-ctl server image --list app.image";

#[derive(Clone, Debug, clap::Args)]
#[command(group(ArgGroup::new("action").args(["output", "list"]).required(true)))]
#[command(group(ArgGroup::new("content").args(["package", "program", "add", "from"]).multiple(true)))]
pub(in crate::ctl) struct ImageArgs {
    /// The new image. The file must not exist
    #[arg(long, value_name = "FILE", requires = "content")]
    output: Option<PathBuf>,
    /// Include an installed Debian package and its dependencies. Can be repeated
    #[arg(long, value_name = "NAME")]
    package: Vec<String>,
    /// Do not include this package as a dependency. Can be repeated
    #[arg(long, value_name = "NAME", requires = "package")]
    without: Vec<String>,
    /// Include a program and its shared libraries. Can be repeated
    #[arg(long, value_name = "PATH")]
    program: Vec<PathBuf>,
    /// Include a file or a whole directory. A key or another secret must be named itself. Can be repeated
    #[arg(long, value_name = "PATH", value_parser = absolute)]
    add: Vec<String>,
    /// Leave out a file or a whole directory. Can be repeated
    #[arg(long, value_name = "PATH", value_parser = absolute)]
    exclude: Vec<String>,
    /// Make the image of this root directory, such as an exported container. --add and --exclude are then within it
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["package", "program"])]
    from: Option<PathBuf>,
    /// Check an image, and print the mode, the size and the path of each file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["content", "without", "exclude"])]
    list: Option<PathBuf>,
}

/// Returns the exit code.
pub(in crate::ctl) fn run(args: &ImageArgs, is_json: bool) -> u8 {
    let done = match (&args.output, &args.list) {
        (Some(output), _) => make(args, output, is_json),
        (None, Some(file)) => list(file, is_json).map_err(|error| error.to_string()),
        (None, None) => unreachable!("the group `action` is required"),
    };
    done.unwrap_or_else(|why| fail((REFUSED, why)))
}

fn make(args: &ImageArgs, output: &Path, is_json: bool) -> Result<u8, String> {
    let paths = |texts: &[String]| texts.iter().map(PathBuf::from).collect();
    let mut recipe = Recipe::default();
    (recipe.packages, recipe.without) = (args.package.clone(), args.without.clone());
    (recipe.from, recipe.programs) = (args.from.clone(), args.program.clone());
    (recipe.add, recipe.exclude) = (paths(&args.add), paths(&args.exclude));
    let (image, warnings) = recipe.write(output).map_err(|error| {
        let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
        let remedy =
            if is_denied { ". Run as a user with access, or name other paths" } else { "" };
        format!("no image was made: {error}{remedy}")
    })?;
    let (report, text) = summary(&image);
    Ok(succeed(is_json, report, &format!("wrote {}: {text}", output.display()), warnings))
}

fn summary(image: &Image) -> (Value, String) {
    let hash = hex::encode(image.hash());
    let (bytes, files) = (image.size(), image.entries().filter(|it| kind(it) != 'd').count());
    let text = format!("{files} files, {:.1} MB, SHA-256 {hash}", bytes as f64 / 1e6);
    (json!({"hash": hash, "bytes": bytes, "files": files}), text)
}

/// The letter of `ls -l`.
fn kind(entry: &Entry<'_>) -> char {
    match entry.mode & 0o170_000 {
        0o040_000 => 'd',
        0o120_000 => 'l',
        _ => '-',
    }
}

fn list(file: &Path, is_json: bool) -> io::Result<u8> {
    let image = Image::open(file)?;
    let (mut report, text) = summary(&image);
    let shown = |path: &Path| printable(&path.to_string_lossy());
    let mode = |entry: &Entry<'_>| format!("{}{:04o}", kind(entry), entry.mode & 0o7_777);
    if is_json {
        let entries = image.entries().map(|it| {
            json!({"path": shown(it.path), "mode": mode(&it), "bytes": it.size, "target": it.target.map(shown)})
        });
        report["entries"] = entries.collect();
        say(&format!("{report}\n"));
    } else {
        let lines = image.entries().map(|it| {
            let target = it.target.map(|it| format!(" -> {}", shown(it))).unwrap_or_default();
            format!("{} {:>10} {}{target}\n", mode(&it), it.size, shown(it.path))
        });
        say(&format!("{}{text}\n", lines.collect::<String>()));
    }
    Ok(0)
}
