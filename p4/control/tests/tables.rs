//! What a switch is told: from cluster.ron to tables, to BMv2 and to a Tofino's script.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hovercraft_config::Cluster;
use p4_control::bmv2::{self, Change, changes};
use p4_control::plan::{Fabric, Plan, PlanError};
use p4_control::{cluster, constants, tofino};

const FILE: &str = include_str!("cluster.ron");

fn fabric() -> Fabric {
    let cluster = Cluster::from_str_at(Path::new("cluster.ron"), FILE).unwrap();
    assert!(cluster::warnings(&cluster).is_empty());
    cluster::fabric(&cluster, 0).unwrap()
}

#[test]
fn the_constants_are_those_of_the_crates() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../common/constants.p4");
    let remedy =
        "write them anew: cargo run -p switch-conformance -- constants p4/common/constants.p4";
    assert!(fs::read_to_string(file).unwrap() == constants::text(), "{remedy}");
}

#[test]
fn a_plan_has_every_member_and_only_what_differs_is_changed() {
    let fabric = fabric();
    let plan = Plan::of(&fabric, bmv2::TICK).unwrap();
    let sizes: Vec<(&str, usize)> =
        plan.entries.iter().map(|(table, entries)| (table.name, entries.len())).collect();
    let wanted = [
        ("groups", 1),
        ("hosts", 4),
        ("own", 1),
        ("limits", 1),
        ("multicasts", 1),
        ("senders", 3),
        ("turns", 3),
        ("members", 3),
    ];
    assert_eq!(sizes, wanted);
    assert_eq!(plan.copies.len(), 3, "everywhere, members, their clients");
    assert_eq!(changes(&plan, &plan), []);

    let mut moved = fabric.clone();
    moved.hosts[3].port = 7;
    let found = changes(&plan, &Plan::of(&moved, bmv2::TICK).unwrap());
    let shown: Vec<String> = found.iter().map(ToString::to_string).collect();
    assert_eq!(found.len(), 5, "{shown:#?}");
    let change = "change core.hosts: mac 02:00:00:00:00:03 => leave_by port 7";
    assert!(shown.iter().any(|line| line == change), "{shown:#?}");
    assert!(
        changes(&Plan::default(), &plan).iter().all(|change| !matches!(change, Change::Delete(..)))
    );
    let emptied = changes(
        &plan,
        &Plan::of(&Fabric { groups: Vec::new(), ..fabric.clone() }, bmv2::TICK).unwrap(),
    );
    assert!(
        emptied
            .iter()
            .any(|change| change.to_string() == "delete core.groups: address 10.71.0.9, port 8000")
    );

    moved.hosts.pop();
    let unknown = PlanError::Unknown([10, 71, 0, 3].into());
    assert_eq!(Plan::of(&moved, Duration::from_millis(1)), Err(unknown));
}

#[test]
fn a_tofino_is_compiled_for_one_resync() {
    let mut fabric = fabric();
    assert_eq!(tofino::warnings(&fabric), [""; 0]);
    fabric.groups[0].middlebox.as_mut().unwrap().resync = Duration::from_millis(50);
    let wanted = "10.71.0.9:8000: resync: 50ms differs from the P4 program's default of 10ms. Compile it with -DPATIENCE=1525, which applies to all its groups";
    assert_eq!(tofino::warnings(&fabric), [wanted]);
    assert!(include_str!("../../tna/pipeline.p4").contains("\n#define PATIENCE 305\n"));
}

/// A `bfrt` as the script finds it, which remembers what it is told, and runs the script twice.
const FAKE: &str = include_str!("fake_bfrt.py");

#[test]
fn a_tofinos_script_writes_everything_once() {
    testing::needs!("python3");
    let directory = std::env::temp_dir().join(format!("hovercraft-tofino-{}", std::process::id()));
    fs::create_dir_all(&directory).unwrap();
    let [script, changed, fake] =
        ["script.py", "changed.py", "fake.py"].map(|name| directory.join(name));
    let mut fabric = fabric();
    let text = |fabric: &Fabric| {
        tofino::script(&Plan::of(fabric, tofino::TICK).unwrap(), "hovercraft_tna")
    };
    fs::write(&script, text(&fabric)).unwrap();
    // The second of three members goes.
    fabric.groups[0].members.remove(1);
    fs::write(&changed, text(&fabric)).unwrap();
    fs::write(&fake, FAKE).unwrap();
    let output = Command::new("python3").args([&fake, &script, &changed]).output().unwrap();
    fs::remove_dir_all(directory).unwrap();
    let (said, complained) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{said}\n{complained}");
    let sums: Vec<&str> = said.lines().filter(|line| line.contains("changes of tables")).collect();
    let wanted = [
        "17 changes of tables, 3 multicast groups written",
        "0 changes of tables, 3 multicast groups written",
        "1 changes of tables, 3 multicast groups written",
        "0 changes of tables, 3 multicast groups written",
    ];
    assert_eq!(sums, wanted, "{said}");
}

#[test]
fn a_plan_is_held_to_what_the_compiler_wrote() {
    let plan = Plan::of(&fabric(), tofino::TICK).unwrap();
    let error = tofino::fit(plan.clone(), r#"{"tables": []}"#).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the file belongs to a different P4 program: it has no table core.groups"
    );
    let with = |width: u32| {
        let field = |name: &str, width: u32| {
            format!(r#"{{"name": "{name}", "type": {{"type": "bytes", "width": {width}}}}}"#)
        };
        let (key, data) = (
            [field("address", 32), field("port", width)].join(","),
            [field("number", 8), field("members", 16)].join(","),
        );
        format!(
            r#"{{"tables": [{{"name": "pipe.Coming.core.groups", "key": [{key}], "action_specs": [{{"name": "Coming.core.is_for", "data": [{data}]}}]}}]}}"#
        )
    };
    let (kept, others) = tofino::fit(plan.clone(), &with(16)).unwrap();
    assert_eq!((kept.entries.len(), others.len()), (1, 7));
    let error = tofino::fit(plan, &with(8)).unwrap_err();
    assert_eq!(error.to_string(), "core.groups: 0x1f40 has more than 8 bits");
}
