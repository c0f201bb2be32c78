//! Generates the parts of the pages between `<!-- results: NAME -->` and `<!-- end -->`.

use std::fs;

use anyhow::{Context as _, Result};
use serde_json::json;

use super::results::{IN_FLIGHT, REDIS, Results, Row};

const END: &str = "<!-- end -->";

/// The length of a line of prose.
const COLUMNS: usize = 120;

/// The lab's own bound. A polling server with a smaller share of its core has competed for it.
const UNDISTURBED: f64 = 0.9;

/// A part's name, and the function that generates it.
type Part = (&'static str, fn(&Results) -> Result<String>);

const PAGES: [(&str, &[Part]); 2] = [
    ("README.md", &[("machine", short_machine)]),
    (
        "docs/guide/performance.md",
        &[
            ("machine", machine),
            ("memory", |it| closed_loops(it, "memory", &["raft", "hovercraft"])),
            ("disk", |it| closed_loops(it, "disk", &["raft", "hovercraft", "init"])),
            ("dpdk", dpdk),
            ("failures", failures),
            ("watches", watches),
            ("redis", redis),
            ("servers", servers),
        ],
    ),
];

/// The path and the new contents of each page.
pub(super) fn all(results: &Results) -> Result<Vec<(&'static str, String)>> {
    fill(|(_, generate)| generate(results))
}

pub(super) fn check_markers() -> Result<()> {
    fill(|_| Ok(String::new())).map(drop)
}

fn fill(text_of: impl Fn(&Part) -> Result<String>) -> Result<Vec<(&'static str, String)>> {
    let mut pages = Vec::new();
    for (path, parts) in PAGES {
        let mut page = fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
        for part in parts {
            let begin = format!("<!-- results: {} -->", part.0);
            let split = page.split_once(&begin).and_then(|(before, rest)| {
                let (old, after) = rest.split_once(END)?;
                (!old.contains("<!--")).then_some((before, after))
            });
            let (before, after) =
                split.with_context(|| format!("{path} needs the markers {begin} and {END}"))?;
            page = format!("{before}{begin}\n\n{}\n{END}{after}", text_of(part)?);
        }
        pages.push((path, page));
    }
    Ok(pages)
}

/// Three significant digits, with separators between thousands.
fn number(value: f64) -> String {
    let rounded: f64 = format!("{value:.2e}").parse().unwrap_or(value);
    let decimals = [100.0, 10.0, 1.0].into_iter().filter(|&bound| rounded < bound).count();
    let mut text = format!("{rounded:.decimals$}");
    if decimals == 0 {
        for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
            text.insert(at, ',');
        }
    }
    text
}

/// A field of a row, divided by `unit`.
fn figure(row: Row<'_>, field: &str, unit: f64) -> Result<String> {
    Ok(number(row.number(field)? / unit))
}

/// Thousands of requests/s, then p50 and p99 in microseconds.
fn cell(row: Row<'_>) -> Result<String> {
    Ok(format!("{} · {}", figure(row, "rate", 1e3)?, latencies(row)?))
}

fn latencies(row: Row<'_>) -> Result<String> {
    Ok(format!("{} · {}", figure(row, "p50_us", 1.0)?, figure(row, "p99_us", 1.0)?))
}

/// A table whose first column has labels, followed by the commands of the measurements `names`.
fn table(results: &Results, names: &str, headings: &str, rows: &[Vec<String>]) -> Result<String> {
    let rule = "---:|".repeat(headings.matches('|').count());
    let line = |row: &Vec<String>| format!("| {} |\n", row.join(" | ")).replace("|  |", "| |");
    let rows = Vec::from_iter(rows.iter().map(line)).concat();
    let command = |name| results.text(&format!("measurements/{name}/command"));
    let commands = names.split(' ').map(command).collect::<Result<Vec<_>>>()?.join("\n");
    Ok(format!("| {headings} |\n|---|{rule}\n{rows}\n```sh\n{commands}\n```\n"))
}

fn labelled(label: &str, cells: impl IntoIterator<Item = Result<String>>) -> Result<Vec<String>> {
    [Ok(label.to_owned())].into_iter().chain(cells).collect()
}

/// A wrapped paragraph about the run. It ends with a warning if the machine was busy.
fn paragraph(results: &Results, text: &str) -> Result<String> {
    let mut warning = "";
    for row in results.rows("dpdk", &json!({})) {
        if row.number("core_share")? < UNDISTURBED {
            warning = "**Other work ran on the machine, so these figures are unreliable.**";
        }
    }
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace().chain(warning.split_whitespace()) {
        match lines.last_mut().filter(|line| line.len() + word.len() < COLUMNS) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    Ok(lines.join("\n") + "\n")
}

fn hardware(results: &Results) -> Result<String> {
    let processor = results.text("processor")?.replace("(R)", "").replace("(TM)", "");
    Ok(format!("All processes share {} cores ({processor}).", results.text("cores")?))
}

fn short_machine(results: &Results) -> Result<String> {
    paragraph(results, &hardware(results)?)
}

fn machine(results: &Results) -> Result<String> {
    let (text, version) = (|it| results.text(it), |it| results.text(&format!("versions/{it}")));
    let commit = text("commit")?;
    let commit = match commit.split_at_checked(40) {
        Some((hash, changes)) => format!("{hash:.8}{changes}"),
        None => commit,
    };
    let sentences = format!(
        "The figures are for the `{}` build of HovercRaft {} (commit {commit}), on {}. {} \
         The other systems are etcd {}, Redis {}, memcached {} and PostgreSQL {}.",
        text("profile")?,
        text("release")?,
        text("kernel")?,
        hardware(results)?,
        version("etcd")?,
        version("redis")?,
        version("memcached")?,
        version("postgresql")?,
    );
    paragraph(results, &sentences)
}

fn closed_loops(results: &Results, name: &str, ours: &[&str]) -> Result<String> {
    let modes = || ours.iter().copied().chain([REDIS, "etcd"]);
    let mut rows = Vec::new();
    let single = IN_FLIGHT.map(|open| (open.to_string(), open, ""));
    for (label, open, suffix) in
        single.into_iter().chain([("64 clients".into(), 64, ", 64 clients")])
    {
        let of = |mode| cell(results.load(name, &format!("{mode}{suffix}"), open)?);
        rows.push(labelled(&label, modes().map(of))?);
    }
    let cpu = |mode| figure(results.load(name, mode, 256)?, "cpu_us_per_op", 1.0);
    rows.push(labelled("CPU µs", modes().map(cpu))?);
    table(results, name, &format!("in flight | `{}` | Redis | etcd", ours.join("` | `")), &rows)
}

fn dpdk(results: &Results) -> Result<String> {
    let mut rows = Vec::new();
    for mode in ["echo", "unreplicated", "raft", "hovercraft"] {
        let alone = results.load("dpdk", mode, 1)?;
        let mut best = alone;
        for row in results.rows("dpdk", &json!({"mode": mode})) {
            if row.number("rate")? > best.number("rate")? {
                best = row;
            }
        }
        let cells = [
            figure(alone, "p50_us", 1.0).map(|it| it + " µs"),
            figure(best, "rate", 1.0),
            best.number("busy_share").map(|it| format!("{:.0} %", 100.0 * it)),
            figure(best, "busy_ns_per_op", 1e3).map(|it| it + " µs"),
        ];
        let label = if mode == "echo" { "DPDK echo".to_owned() } else { format!("`{mode}`") };
        rows.push(labelled(&label, cells)?);
    }
    let headings = "server | p50, 1 in flight | highest requests/s | core busy | busy per request";
    table(results, "dpdk", headings, &rows)
}

/// A unit in the table, and its size in the lab's unit.
type Unit = (&'static str, f64);

const MS: Unit = (" ms", 1.0);
const US_AS_MS: Unit = (" ms", 1e3);

/// Each row's label, the lab's case and ids, the unit, and whether etcd has the figure too.
const FAILURES: [(&str, &str, &[&str], Unit, bool); 11] = [
    ("leader killed: write gap", "kill", &["hovercraft"], MS, true),
    ("the same in mode `raft`", "kill", &["raft"], MS, false),
    ("the same with encryption", "kill", &["encrypted"], MS, false),
    ("leader's host silent: write gap", "silent", &["default"], MS, true),
    ("the same with a 1 ms heartbeat", "silent", &["preset"], MS, false),
    ("leader cannot reach the client: recovery", "unreachable", &["hovercraft"], MS, false),
    ("followers lose long packets: recovery", "mtu", &["hovercraft"], MS, false),
    ("3,000 requests/s without loss: p50", "loss", &["p50"], US_AS_MS, false),
    ("with 1 % loss at every host: p99 · p99.9", "loss", &["p99", "p999"], US_AS_MS, false),
    ("fivefold overload: throughput over capacity", "overload", &["throughput"], ("", 1.0), false),
    ("after the overload: recovery", "overload", &["recovery"], (" s", 1.0), false),
];

fn failures(results: &Results) -> Result<String> {
    let mut rows = Vec::new();
    for (label, case, ids, (unit, size), has_etcd) in FAILURES {
        let of = |field| {
            let one = |id| {
                figure(results.row("failures", &json!({"case": case, "id": id}))?, field, size)
            };
            Ok(ids.iter().map(one).collect::<Result<Vec<_>>>()?.join(" · ") + unit)
        };
        let etcd = if has_etcd { of("beside/etcd/value") } else { Ok(String::new()) };
        rows.push(labelled(label, [of("value"), etcd])?);
    }
    table(results, "failures", "case | HovercRaft | etcd", &rows)
}

fn watches(results: &Results) -> Result<String> {
    let row = |label, workload: &str, show: fn(Row<'_>) -> Result<String>| {
        let of = |system| {
            show(results.row("watches", &json!({"workload": workload, "system": system}))?)
        };
        labelled(label, ["hovercraft", "etcd"].map(of))
    };
    let rows = [
        row("write to a watcher on a follower", "write to a watcher on a follower", latencies)?,
        row(
            "write to the last of 1,000 watchers",
            "write to the last of 1000 watchers",
            latencies,
        )?,
        row("lock hand-overs/s, four clients", "lock hand-over, 4 clients", |it| {
            figure(it, "rate", 1.0)
        })?,
    ];
    table(results, "watches", "workload | `kv` | etcd", &rows)
}

fn redis(results: &Results) -> Result<String> {
    let mut rows = Vec::new();
    for (connections, pipeline) in [(1, 1), (64, 1), (1, 16), (64, 16)] {
        let of = |system| {
            let key = json!({"system": system, "connections": connections, "pipeline": pipeline});
            cell(results.row("redis", &key)?)
        };
        let label = format!("{connections} × {pipeline}");
        rows.push(labelled(&label, ["alone", "WAIT 1", "hovercraft"].map(of))?);
    }
    table(results, "redis", "connections × pipeline | Redis alone | `WAIT 1` | three nodes", &rows)
}

fn servers(results: &Results) -> Result<String> {
    let mut rows = Vec::new();
    for workload in ["memcached set", "memcached get", "pgbench TPC-B", "pgbench select"] {
        let name = if workload.starts_with("pgbench") { "postgresql" } else { "memcached" };
        let of = |connections| {
            let row =
                results.row(name, &json!({"workload": workload, "connections": connections}))?;
            let [rate, plain] = [figure(row, "rate", 1e3)?, figure(row, "plain_rate", 1e3)?];
            let plain_us = row.number("plain_us")?;
            let [member, server] =
                [figure(row, "ratio", 1.0)?, figure(row, "server_us", plain_us)?];
            Ok(format!("**{member}** ({server}) · {rate} · {plain}"))
        };
        rows.push(labelled(workload, [1, 8, 64].map(of))?);
    }
    table(results, "memcached postgresql", "workload | 1 connection | 8 | 64", &rows)
}
