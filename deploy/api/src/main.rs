//! Compares the public API of the library crates with the released API. `deploy/api.sh` runs it.
//!
//! ```text
//! api-check check   JSON_DIRECTORY LISTING_DIRECTORY
//! api-check release JSON_DIRECTORY LISTING_DIRECTORY
//! ```
//!
//! `check` fails when a released item is gone or has changed, or when a new type is exhaustive. `release` does the same, and
//! then adds the new items to the listings.
#![forbid(unsafe_code)]

mod listing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};

use self::listing::Listing;

/// The listing of each crate.
type Api = BTreeMap<String, Listing>;

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (is_release, json, listings) = match arguments.as_slice() {
        [command, json, listings] if command == "check" || command == "release" => {
            (command == "release", Path::new(json), Path::new(listings))
        }
        _ => bail!("usage: api-check check|release JSON_DIRECTORY LISTING_DIRECTORY"),
    };
    let current = read_all(json, "json", listing::of_crate)?;
    let released = read_released(listings)?;
    // The first release has nothing to be compatible with.
    let is_first = is_release && released.is_empty();
    let problems = if is_first { Vec::new() } else { problems(&released, &current) };
    if !problems.is_empty() {
        eprintln!("{}", problems.join("\n"));
        eprintln!(
            "\nThe released API must not change. See docs/guide/compatibility.md for ways to extend it."
        );
        return Ok(ExitCode::FAILURE);
    }
    if is_release {
        record(listings, &released, &current)?;
    }
    let count: usize = released.values().map(|listing| listing.lines.len()).sum();
    println!("{count} released items of {} crates are unchanged", released.len());
    Ok(ExitCode::SUCCESS)
}

fn read_released(listings: &Path) -> Result<Api> {
    read_all(listings, "txt", |file| Ok(listing::from_text(&fs::read_to_string(file)?)))
}

/// Adds the current lines to the listings. Released lines stay: only they describe a moved item under its old path.
fn record(listings: &Path, released: &Api, current: &Api) -> Result<()> {
    for (name, Listing { lines, .. }) in current {
        let before = released.get(name).into_iter().flat_map(|listing| &listing.lines);
        let all = before.chain(lines).cloned().collect();
        fs::write(listings.join(name).with_extension("txt"), listing::to_text(&all))?;
    }
    Ok(())
}

fn read_all(
    directory: &Path,
    extension: &str,
    read: impl Fn(&Path) -> Result<Listing>,
) -> Result<Api> {
    let mut api = Api::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let file = entry?.path();
        if let Some(name) =
            file.file_stem().filter(|_| file.extension() == Some(extension.as_ref()))
        {
            api.insert(name.to_string_lossy().into_owned(), read(&file)?);
        }
    }
    Ok(api)
}

/// Every change that can break a user's program now, and every new type that could not be extended later.
fn problems(released: &Api, current: &Api) -> Vec<String> {
    let none = BTreeSet::new();
    let mut found = Vec::new();
    for name in released.keys().filter(|name| !current.contains_key(*name)) {
        found.push(format!("{name}: the crate is gone"));
    }
    for (name, Listing { lines: now, reexports }) in current {
        let before = released.get(name).map_or(&none, |listing| &listing.lines);
        for line in before.difference(now) {
            let has_moved = reexports.iter().any(|paths| is_reexported(line, paths, current));
            if !has_moved && !has(now, line) {
                found.push(format!("{name}: removed or changed: {line}"));
            }
        }
        for line in now.difference(before) {
            let Some((head, _)) = line.split_once(listing::EXHAUSTIVE) else { continue };
            let prefix = format!("{head}{}", listing::EXHAUSTIVE);
            found.push(if before.iter().any(|old| old.starts_with(&prefix)) {
                format!("{name}: it is now: {line}")
            } else {
                format!(
                    "{name}: a new type must be #[non_exhaustive] or have a private field: {head}"
                )
            });
        }
    }
    found
}

/// A function may become `const`.
fn has(lines: &BTreeSet<String>, line: &str) -> bool {
    lines.contains(line) || lines.contains(&line.replacen("pub fn ", "pub const fn ", 1))
}

/// Whether the line holds for an item that has moved to another crate, and is re-exported under its old path.
fn is_reexported(line: &str, (here, there): &(String, String), current: &Api) -> bool {
    let other = there.split("::").next().and_then(|name| current.get(name));
    // Implementations name their type without a path.
    let is_about_it = line.starts_with("impl") || line.contains(here);
    is_about_it && other.is_some_and(|other| has(&other.lines, &line.replacen(here, there, 1)))
}
