//! The commands of docs/guide/clients.md, and the C and Python listings of that page and of docs/guide/kv.md.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use hovercraft_testkit::TestCluster;
use hovercraft_testkit::os::{Output, built, run};
use testing::Page;

use super::library;

const CLIENTS: &str = "docs/guide/clients.md";

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn first_listing(page: &str, language: &str) -> String {
    Page::read(page).listings(language).next().unwrap().to_owned()
}

/// Starts the cluster of `init`. The directory `client` has a client's files, and links that make it a built checkout.
fn start(program: &str, service: &str) -> TestCluster {
    let cluster = TestCluster::processes(built(program)).create();
    for name in ["cluster.ron", "cluster.key"] {
        fs::remove_file(cluster.path(name)).unwrap();
    }
    let hosts = [1, 2, 3].map(|node| cluster.data(node).to_string()).join(" ");
    cluster.ctl(&format!("init --service {service} {hosts}")).succeeds();
    // The nodes share a busy machine.
    let timing = r#"timing: (heartbeat: "50ms", election_min: "1500ms", election_max: "2s")"#;
    cluster.edit("durability:", &format!("{timing}, idle: sleep, durability:"));
    cluster.start_all();

    let client = cluster.path("client");
    fs::create_dir_all(client.join("target")).unwrap();
    for name in ["cluster.ron", "app.key"] {
        fs::copy(cluster.path(name), client.join(name)).unwrap();
    }
    symlink(checkout().join("hovercraft"), client.join("hovercraft")).unwrap();
    symlink(library().with_file_name(""), client.join("target/release")).unwrap();
    (1..=3).for_each(|node| cluster.wait_until_ready(node));
    cluster
}

/// Runs a script in the client's directory.
#[track_caller]
fn shell(cluster: &TestCluster, script: &str) -> Output {
    let mut shell = cluster.command("sh", "-ec");
    shell.arg(script).current_dir(cluster.path("client")).env_remove("HOVERCRAFT_CONFIG");
    shell.env("PYTHONPATH", checkout().join("hovercraft/client/python"));
    run(shell.env("HOVERCRAFT_LIBRARY", library())).succeeds()
}

#[test]
fn the_clients_in_c_and_python_call_a_counter() {
    testing::needs!("python3");
    let page = Page::read(CLIENTS);
    let cluster = start("counter", "counter");
    let export = page.commands("Writing a client", 0);
    let output = |script: &str| shell(&cluster, &format!("{export}{script}")).stdout;

    page.leave_out("Connect from Python", 0, "the long step `wheel` builds and installs the wheel");
    fs::write(cluster.path("client/add.py"), first_listing(CLIENTS, "python")).unwrap();
    assert_eq!(output("python3 -B add.py"), "b'5'\n");

    // The workspace has already built the library.
    let (_cargo, example) = page.commands("Connect from C", 0).split_once('\n').unwrap();
    let body = first_listing(CLIENTS, "c");
    let source =
        format!("#include <stdio.h>\n#include <hovercraft.h>\nint main(void) {{\n{body}}}\n");
    fs::write(cluster.path("client/add.c"), source).unwrap();
    let listing = example.replace("hovercraft/client/c/examples/count.c", "-Wall -Werror add.c");
    assert_eq!(output(&listing), "10\n");
    assert_eq!(output(example), "half\n10010\n");
    page.assert_covered();
}

#[test]
fn the_python_program_claims_a_job_and_watches_it() {
    testing::needs!("python3");
    let cluster = start("hovercraft-node", "kv");
    fs::write(cluster.path("client/jobs.py"), first_listing("docs/guide/kv.md", "python")).unwrap();
    let output = shell(&cluster, "python3 -B jobs.py").without_warning();
    let [claim, put, deletion] = Vec::from_iter(output.stdout.lines())[..] else {
        panic!("{output}")
    };
    assert!(claim.starts_with("claimed with token "), "{output}");
    assert!(put.contains("b'jobs/1'") && put.contains("b'mine'"), "{output}");
    assert!(deletion.ends_with("b'jobs/1' None True"), "{output}");
}
