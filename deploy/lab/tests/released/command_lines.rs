//! Commands and options, as the help pages of the programs show them, and the layout of those pages.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use hovercraft_testkit::os::run;

use super::cases::{Cases, nodes};
use super::listing::{Facts, Listing};
use crate::support::program;

/// The installed programs, and those of their commands that no list of commands has.
const INSTALLED: [&str; 10] = [
    "hovercraft-ctl",
    "hovercraft-host",
    "hovercraft-node",
    "hovercraft-node doctor",
    "hovercraft-node recover",
    "hovercraft-proxy",
    "hovercraft-redis",
    "hovercraft-switch",
    "kvctl",
    "lancet",
];
const PROSE: [&str; 7] = ["a", "is", "on", "or", "otherwise", "the", "this"];
const LAB: &str = "hovercraft-lab";
const DPDK_SWITCH: &str = "hovercraft-switch --dpdk --";

/// The pages of these commands and of all their subcommands, as a wide terminal shows them.
fn pages(roots: &[&str], option: &str) -> BTreeMap<String, String> {
    let mut pending: Vec<String> = roots.iter().map(ToString::to_string).collect();
    let mut pages = BTreeMap::new();
    while let Some(path) = pending.pop() {
        let mut words = path.split(' ');
        let mut command = Command::new(program(words.next().unwrap()));
        command.args(words).arg(option).env("COLUMNS", "300").env("NO_COLOR", "1");
        let page = run(&mut command).succeeds().stdout;
        let names = subcommands(&page).into_iter().map(|entry| entry.syntax);
        pending.extend(names.filter(|name| name != "help").map(|name| format!("{path} {name}")));
        pages.insert(path, page);
    }
    pages
}

/// A command, an argument or an option in a page.
struct Entry {
    heading: String,
    syntax: String,
    description: String,
}

impl Entry {
    fn is_option(&self) -> bool {
        self.syntax.starts_with('-')
    }

    fn is_positional(&self) -> bool {
        self.syntax.starts_with(['<', '['])
    }

    /// The aliases, values and defaults that clap appends to the description.
    fn notes(&self, name: &str) -> Vec<String> {
        let labels = [
            ("[alias: ", "alias"),
            ("[aliases: ", "alias"),
            ("[possible values: ", "value"),
            ("[default: ", "default"),
        ];
        let mut notes = Vec::new();
        for (label, kind) in labels {
            if let Some((_, rest)) = self.description.split_once(label) {
                let items = rest.split(']').next().unwrap().split(", ");
                // Some defaults are described in a sentence, whose wording may change.
                let is_prose = |item: &&str| {
                    item.contains(' ') && item.split(' ').any(|word| PROSE.contains(&word))
                };
                notes.extend(
                    items
                        .filter(|item| !is_prose(item))
                        .map(|item| format!("{name} {kind} {item}")),
                );
            }
        }
        notes
    }
}

fn entries(page: &str) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut heading = "";
    for line in page.lines().skip_while(|line| !line.starts_with("Usage: ")) {
        let text = line.trim();
        match line.len() - line.trim_start().len() {
            0 if !text.is_empty() => heading = text,
            // clap indents an option without a short form by six, so this is the closing text.
            2 if text.starts_with("--") => break,
            2 | 6 => {
                let (syntax, description) = text.split_once("  ").unwrap_or((text, ""));
                entries.push(Entry {
                    heading: heading.into(),
                    syntax: syntax.into(),
                    description: description.into(),
                });
            }
            _ => {
                if let Some(entry) = entries.last_mut() {
                    entry.description.extend([" ", text]);
                }
            }
        }
    }
    entries
}

fn subcommands(page: &str) -> Vec<Entry> {
    entries(page)
        .into_iter()
        .take_while(|entry| !entry.is_option() && !entry.is_positional())
        .collect()
}

/// The options that the first form of the usage has outside square brackets.
fn required_options(page: &str) -> Vec<&str> {
    let mut lines = page.lines().skip_while(|line| !line.starts_with("Usage: "));
    let usage =
        lines.next().into_iter().chain(lines.take_while(|line| line.starts_with("        ")));
    let mut depth = 0;
    let mut required = Vec::new();
    for word in usage.flat_map(|line| line.split([' ', '<', '|'])) {
        depth += word.matches('[').count();
        if depth == 0 && word.starts_with("--") && word != "--" {
            required.push(word);
        }
        depth -= word.matches(']').count();
    }
    required.sort_unstable();
    required
}

/// The names of placeholders are wording, so an argument is known by its position.
fn facts(page: &str) -> Facts {
    let entries = entries(page);
    let repeats = |entry: &Entry| if entry.syntax.ends_with("...") { " or more" } else { "" };
    let mut facts: Facts =
        subcommands(page).iter().flat_map(|entry| entry.notes(&entry.syntax)).collect();
    let mut required: Vec<String> = required_options(page).into_iter().map(Into::into).collect();
    for (position, entry) in (1..).zip(entries.iter().filter(|entry| entry.is_positional())) {
        let name = format!("argument {position}");
        facts.insert(format!("{name} takes 1{}", repeats(entry)));
        facts.extend(entry.notes(&name));
        required.extend(entry.syntax.starts_with('<').then_some(name));
    }
    for entry in entries.iter().filter(|entry| entry.is_option()) {
        let mut names =
            entry.syntax.split([',', ' ', '[', '=']).filter(|word| word.starts_with('-'));
        let name = names.next_back().unwrap();
        facts.extend(names.map(|short| format!("{name} alias {short}")));
        let optional = if entry.syntax.contains("[<") { "up to " } else { "" };
        let count = entry.syntax.matches('<').count();
        facts.insert(format!("{name} takes {optional}{count}{}", repeats(entry)));
        facts.extend(entry.notes(name));
    }
    // One fact for all, so that a new required option is a change.
    facts.insert(format!("requires [{}]", required.join(", ")));
    facts
}

fn compare(name: &str, roots: &[&str]) {
    let mut listing = Listing::open(name);
    for (path, page) in pages(roots, "-h") {
        listing.add(&path, facts(&page));
    }
    listing.finish();
}

#[test]
fn options() {
    compare("options", &INSTALLED);
}

#[test]
fn options_of_the_lab() {
    compare("options-lab", &[LAB]);
}

#[test]
fn options_on_dpdk() {
    if !cfg!(feature = "dpdk") {
        return testing::skip("built without DPDK");
    }
    compare("options-dpdk", &[DPDK_SWITCH]);
}

#[test]
fn help_pages_are_wrapped_and_grouped() {
    let mut roots = [&INSTALLED[..], &[LAB]].concat();
    roots.extend(cfg!(feature = "dpdk").then_some(DPDK_SWITCH));
    for option in ["-h", "--help"] {
        for (path, page) in pages(&roots, option) {
            for line in page.lines() {
                assert!(line.chars().count() <= 100, "`{path} {option}` is too wide:\n{line}");
            }
            for Entry { heading, syntax, .. } in entries(&page) {
                let is_misplaced = match path.as_str() {
                    "hovercraft-ctl" | "kvctl" => heading.ends_with("ommands:") && syntax != "help",
                    "hovercraft-redis" => {
                        (heading == "Sentinel:")
                            != ["--sentinel-", "--announce-"]
                                .iter()
                                .any(|start| syntax.starts_with(start))
                    }
                    _ => false,
                };
                assert!(!is_misplaced, "{path}: move `{syntax}` from `{heading}` to its group");
            }
        }
    }
}

#[test]
fn usage() {
    let cluster = &nodes(1).create();
    let mut cases = Cases::new("usage", cluster);
    for name in INSTALLED {
        cases.once("usage error", &[&format!("{name} --no-such-option")]);
    }
    cases.once(
        "usage error",
        &[
            "hovercraft-ctl",
            "hovercraft-ctl --json drain",
            "kvctl --json get",
            "lancet",
            "hovercraft-proxy",
        ],
    );
    // A program parses the words before `-h`, as the last case shows.
    cases.once(
        "spelling",
        &[
            "hovercraft-node --udp -- -h",
            "hovercraft-node --xdp -- -h",
            "hovercraft-node --xdp eth0 -- -h",
            "hovercraft-node --rdma -- -h",
            "hovercraft-node --rdma mlx5_0 -- -h",
            "hovercraft-switch --udp -- -h",
            "hovercraft-switch --xdp eth0 -- -h",
            "lancet --xdp eth0 -- -h",
            "lancet --rdma mlx5_0 -- -h",
            "hovercraft-redis --unixsocket socket --unixsocketperm 600 -h",
            "hovercraft-redis --tls-min-version TLSv1.2 -h",
            "hovercraft-redis --tls-min-version TLSv1.3 -h",
            "kvctl compaction -h",
            "kvctl get --consistency linearizable -h",
            "kvctl get --consistency serializable -h",
            "kvctl get --consistency stale -h",
            "kvctl get --consistency no-such-value -h",
        ],
    );
    fs::write(cluster.path("invalid.ron"), "(groups: 1)").unwrap();
    fs::write(cluster.path("unusable.key"), "no key").unwrap();
    cluster.variant("missing-key.ron", &[("cluster.key", "missing.key")]);
    cluster.variant("unusable-key.ron", &[("cluster.key", "unusable.key")]);
    for line in [
        "hovercraft-ctl status --json",
        "hovercraft-node --id 1",
        "hovercraft-proxy --listen 127.0.0.1:0",
        "hovercraft-redis --listen 127.0.0.1:0",
        "hovercraft-switch",
        "kvctl get k --json",
        "lancet --rate 1 --duration 1s",
    ] {
        for file in ["missing.ron", "invalid.ron"] {
            cases.once("bad configuration", &[&format!("{line} --config {file}")]);
        }
    }
    for file in ["missing-key.ron", "unusable-key.ron"] {
        for line in ["hovercraft-ctl status --json", "hovercraft-node --id 1"] {
            cases.once("bad cluster key", &[&format!("{line} --config {file}")]);
        }
    }
    cases.once(
        "no cluster needed",
        &[
            "hovercraft-node --id 1 --check-config",
            "hovercraft-ctl init --json --directory new 127.0.0.1 127.0.0.2 127.0.0.3",
            "hovercraft-ctl snapshot show --json invalid.ron",
            "hovercraft-ctl storage verify --json missing",
            "hovercraft-redis --extract-rdb invalid.ron dump.rdb",
            "lancet report invalid.ron",
        ],
    );
    cases.once("the files exist", &["hovercraft-ctl init --json --directory new 127.0.0.4"]);
    fs::create_dir(cluster.path("empty")).unwrap();
    cases.once(
        "unprepared machine",
        &["hovercraft-node doctor --json --id 1 --for dpdk --root empty"],
    );
    cases.finish();
}
