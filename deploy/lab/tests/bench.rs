//! A short bench of real clusters: every cell is there, and its figures are possible.

use hovercraft_lab::network;
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
use serde_json::Value;
use testing::timely;

use crate::support::{self, Report, lab_command};

mod dpdk;
mod failures;

/// The figure of this name.
fn figure(row: &Value, name: &str) -> f64 {
    row[name].as_f64().unwrap_or_else(|| panic!("{name}: {row}"))
}

/// A stall can cover most of a round, or fall between a round and the reading of its CPU time.
fn check(row: &Value) {
    for name in [
        "rate",
        "p50_us",
        "p99_us",
        "cpu_us_per_op",
        "client_cpu_us_per_op",
        "floor_rate",
        "floor_p50_us",
        "floor_p99_us",
        "floor_cpu_us_per_op",
    ] {
        assert!(figure(row, name) > 0.0, "{name}: {row}");
    }
    assert!(figure(row, "p50_us") <= figure(row, "p99_us"), "{row}");
    assert!(figure(row, "floor_p50_us") <= figure(row, "floor_p99_us"), "{row}");
    assert_eq!(row["answered"], row["sent"], "{row}");
    timely!(figure(row, "answered") > 100.0, "{row}");
    // No cluster answers for less than an echo costs, unless requests share datagrams; and no core gives more than a second in a second.
    let shares = figure(row, "open") > 1.0;
    timely!(shares || figure(row, "cpu_us_per_op") > figure(row, "floor_cpu_us_per_op"), "{row}");
    let busy = figure(row, "cpu_us_per_op") * figure(row, "rate") / 1e6;
    timely!(busy < 1.5, "{busy} cores busy: {row}");
    // What is open, and how long half of it takes at least, bounds the rate (Little's law).
    let open = figure(row, "rate") * figure(row, "p50_us") / 1e6;
    timely!(open < 2.0 * figure(row, "open"), "{open} open: {row}");
}

#[test]
fn a_short_bench_measures_every_cell_beside_the_floor() {
    // In a virtual machine, waking another core can cost more than a request. CPU times are comparable only on one core.
    let mut core = CpuSet::new();
    core.set(sched_getcpu());
    sched_setaffinity(None, &core).unwrap();
    let name = support::lab_name("bench");
    let options =
        "--modes unreplicated,hovercraft --clients 4 --open 1,16 --rounds 1 --seconds 0.8";
    let (output, rows) = Report::of(&mut lab_command(&format!("--name {name} bench {options}")));
    let (output, rows) = (output.succeeds(), rows.as_array().unwrap());
    let cells: Vec<(&str, &str, u64)> = rows
        .iter()
        .map(|row| {
            let open = row["open"].as_u64().unwrap();
            (row["where"].as_str().unwrap(), row["mode"].as_str().unwrap(), open)
        })
        .collect();
    let of = |place| {
        [
            (place, "unreplicated", 1),
            (place, "unreplicated", 16),
            (place, "unreplicated, 4 clients", 4),
            (place, "hovercraft", 1),
            (place, "hovercraft", 16),
            (place, "hovercraft, 4 clients", 4),
        ]
    };
    match network::namespaces_possible() {
        Ok(()) => assert_eq!(cells, [of("namespaces"), of("loopback")].concat()),
        Err(_) => {
            assert_eq!(cells, of("loopback"));
            assert!(output.stderr.contains(": loopback only"));
        }
    }
    rows.iter().for_each(check);
    assert_eq!(output.stdout.lines().count(), rows.len() + 2);
    assert!(!support::directory(&name).exists(), "something is left");
}

#[test]
fn the_cluster_of_init_gets_rows_of_its_own() {
    let name = support::lab_name("bench-init");
    let options = "--init --where loopback --modes unreplicated --open 4 --rounds 1 --seconds 0.3";
    let directory = tempfile::tempdir().unwrap();
    let mut command = lab_command(&format!("--name {name} bench {options}"));
    let (output, rows) = Report::of(command.env("TMPDIR", directory.path()));
    output.succeeds();
    let row = &rows[1];
    assert_eq!((&row["mode"], &row["answered"]), (&Value::from("init"), &row["sent"]), "{rows}");
    assert!(figure(row, "rate") > 0.0 && figure(row, "cpu_us_per_op") > 0.0, "{row}");
    // The directory that all labs of a user share stays, and must be empty.
    let left = directory.path().read_dir().unwrap().map(|entry| entry.unwrap().path());
    let counts: Vec<_> = left.map(|path| path.read_dir().unwrap().count()).collect();
    assert_eq!(counts, [0], "something is left");
}
