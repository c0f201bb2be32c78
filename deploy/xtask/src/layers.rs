//! `cargo xtask layers`: checks that crates, and the parts of the engine, depend on each other in one direction.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{fs, io};

/// The directories of services, tools and tests.
const TOP: &str = "apps/ deploy/ lancet-rs/ p4/ hovercraft/node/";

/// A crate with its Cargo options, and what it must not build: crates, and directories, which end with a slash.
const RULES: [(&str, &[&str]); 11] = [
    ("hovercraft --all-features", &[TOP, "dataplane hovercraft-config"]),
    ("hovercraft-config --all-features", &[TOP, "dataplane hovercraft"]),
    ("hovercraft-health", &[TOP, "dataplane hovercraft-config hovercraft-http hovercraft-storage"]),
    ("hovercraft-sim-core", &[TOP, "hovercraft-engine"]),
    ("hovercraft-client", &[TOP, "hovercraft"]),
    ("hovercraft-engine --all-features", &[TOP, "hovercraft-client hovercraft-machine"]),
    ("hovercraft-sdk --all-features", &[TOP]),
    ("lancet-rs", &["hovercraft hovercraft-engine"]),
    ("kv", &[NETWORK]),
    ("redis-service", &[NETWORK]),
    ("server-service --no-default-features", &[NETWORK]),
];

/// A replicated state machine has no use for these.
const NETWORK: &str = "dataplane hovercraft-client hovercraft-engine";

const ENGINE: &str = "hovercraft/engine/src";

pub(crate) fn main() -> ExitCode {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let problems = root
        .canonicalize()
        .and_then(|root| Ok([between_crates(&root)?, within_engine(&root.join(ENGINE))?].concat()));
    let problems = problems.unwrap_or_else(|error| vec![error.to_string()]);
    problems.iter().for_each(|problem| eprintln!("layers: {problem}"));
    ExitCode::from(u8::from(!problems.is_empty()))
}

fn between_crates(root: &Path) -> io::Result<Vec<String>> {
    let mut problems = Vec::new();
    for (selection, forbidden) in RULES {
        let options = format!("--locked --edges normal,build --package {selection}");
        let mut cargo = Command::new("cargo");
        cargo.current_dir(root).args(["tree", "--prefix", "none"]).args(options.split(' '));
        let tree = cargo.output()?;
        if !tree.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&tree.stderr)));
        }
        let tree = String::from_utf8_lossy(&tree.stdout);
        let forbidden = forbidden.join(" ");
        problems.extend(forbidden_in(&tree, root, &forbidden).map(|name| {
            format!("{selection} must not depend on {name}. `cargo tree {options} -i {name}` shows why it does")
        }));
    }
    problems.dedup();
    Ok(problems)
}

/// The dependencies in the output of `cargo tree` that `forbidden` names.
fn forbidden_in<'a>(
    tree: &'a str,
    root: &'a Path,
    forbidden: &'a str,
) -> impl Iterator<Item = &'a str> {
    tree.lines().skip(1).filter(|line| !line.ends_with("(*)")).filter_map(move |line| {
        let (name, rest) = line.split_once(' ')?;
        let directory =
            Path::new(rest.rsplit_once(" (")?.1.strip_suffix(')')?).strip_prefix(root).ok()?;
        let matches =
            |rule: &str| rule == name || rule.ends_with('/') && directory.starts_with(rule);
        forbidden.split(' ').any(matches).then_some(name)
    })
}

fn within_engine(source: &Path) -> io::Result<Vec<String>> {
    let documentation = fs::read_to_string(source.join("lib.rs"))?;
    let rows =
        documentation.lines().filter_map(|line| line.strip_prefix("//! | `")?.split_once('`'));
    let parts: Vec<&str> = rows.map(|(part, _)| part).collect();
    let mut problems = Vec::new();
    for file in rust_files(source)? {
        let name = file.strip_prefix(source).unwrap_or(&file).to_string_lossy().replace(".rs", "");
        let part = name.split('/').next().unwrap_or_default();
        if part == "lib" || name.split('/').any(|module| module.starts_with("test")) {
            continue;
        }
        let Some(rank) = parts.iter().position(|known| *known == part) else {
            problems.push(format!("{ENGINE}/lib.rs: add `{part}` to the table of parts"));
            continue;
        };
        let text = fs::read_to_string(&file)?;
        if text.contains(".service == \"") && name != "service/by_name" {
            problems.push(format!("{ENGINE}/{name}.rs names a service. Add a field to `Profile`"));
        }
        problems.extend(upward_imports(&text, &parts[..=rank]).map(|used| {
            format!("{ENGINE}/{name}.rs imports `crate::{used}`. `{part}` may use only earlier parts of the table in lib.rs")
        }));
    }
    Ok(problems)
}

/// What a file names after `crate::`, apart from the `allowed` parts. Comments and tests may name anything.
fn upward_imports<'a>(text: &'a str, allowed: &'a [&str]) -> impl Iterator<Item = &'a str> {
    let code = text.split("\nmod tests {").next().unwrap_or_default().lines();
    let code = code.filter(|line| !line.trim_start().starts_with("//"));
    let paths = code.flat_map(|line| line.split("crate::").skip(1));
    let used =
        paths.filter_map(|path| path.split(|it: char| it != '_' && !it.is_alphanumeric()).next());
    // The crate's root re-exports these two from its first parts.
    used.filter(|used| !allowed.contains(used) && !["report", "Jemalloc"].contains(used))
}

fn rust_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(rust_files(&path)?);
        } else if path.extension().is_some_and(|it| it == "rs") {
            files.push(path);
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forbidden_crate_is_found_by_name_or_directory() {
        let tree = "own v1 (/w/apps/own)\nkv v1 (/w/apps/kv)\nhovercraft-types v1 (/w/hovercraft/types)\n\
                    hovercraft v1 (/w/hovercraft)\nserde v1\nkv v1 (/w/apps/kv) (*)\n";
        let found: Vec<_> = forbidden_in(tree, Path::new("/w"), "apps/ hovercraft serde").collect();
        assert_eq!(found, ["kv", "hovercraft"]);
    }

    #[test]
    fn an_import_from_a_later_part_is_found() {
        let text = "//! [`crate::node`]\nuse crate::os::ffi;\nuse crate::admin::Routes;\n\
                    fn f() { crate::Node::start() }\nmod tests {\n    use crate::program;\n}\n";
        assert_eq!(
            upward_imports(text, &["os", "admin_client"]).collect::<Vec<_>>(),
            ["admin", "Node"]
        );
    }
}
