//! Runs the Rust listings and the commands of docs/guide/typed.md, simulation.md and clients.md.
//!
//! The modules hold the listings in the format of the pages.

#[allow(unreachable_pub, reason = "it is a library")]
#[rustfmt::skip]
mod bank;
#[rustfmt::skip]
mod clients;
#[rustfmt::skip]
mod simulation;
#[allow(unused_qualifications, reason = "each listing has its own imports")]
#[rustfmt::skip]
mod typed;

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use hovercraft_sdk::client::{Cluster, Kind};
use hovercraft_sdk::node::Node;
use hovercraft_sdk::testing::{Encryption, Program, TestCluster};
use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::os::{built, run};
use hovercraft_testkit::processes::{patient, run_as_node};
use testing::Page;

use self::bank::{Bank, BankClient};
use super::ledger::{Hold, LedgerClient};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Marks the process of [`program`].
const IS_PROGRAM: &str = "HOVERCRAFT_TEST_LISTING";

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).unwrap()
}

/// Runs an ignored test of a submodule in its own process, where it finds the cluster file as a user's program does.
fn program(cluster: &TestCluster, test: &str) -> Command {
    let line = format!("--exact typed::guide::{test} --ignored --nocapture");
    let mut command = cluster.command(env::current_exe().unwrap(), &line);
    command.env(IS_PROGRAM, "1");
    command
}

/// The body of a test that [`program`] starts. It does nothing in another process.
fn run_as_program(main: impl FnOnce() -> Outcome) {
    if env::var_os(IS_PROGRAM).is_some() {
        main().unwrap();
    }
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn node() {
    run_as_node(|words| Node::of::<Bank>().args(words).run());
}

fn bank_program() -> Program {
    Program::test("typed::guide::node")
}

#[test]
fn the_listings_are_parts_of_compiled_files() {
    let unindented = |text: &str| Vec::from_iter(text.lines().map(str::trim)).join("\n");
    let files = ["bank", "clients", "simulation", "typed"];
    let files = files.map(|name| read(&format!("hovercraft/sdk/tests/sdk/typed/guide/{name}.rs")));
    let source = unindented(&files.concat());
    // A test binary cannot have another allocator, so this line of a listing is checked in a program.
    let allocator = "hovercraft_sdk::node::use_jemalloc!();\n\n";
    assert!(read("apps/counter/src/main.rs").contains(allocator));
    for name in ["clients", "simulation", "typed"] {
        for listing in Page::read(&format!("docs/guide/{name}.md")).listings("rust") {
            let listing = listing.trim_start_matches(allocator);
            assert!(
                source.contains(&unindented(listing)),
                "no test has this part of {name}.md:\n{listing}"
            );
        }
    }

    let page = Page::read("docs/guide/simulation.md");
    page.leave_out("Testing a service", 0, "the module `simulation` has the tests that it runs");
    page.assert_covered();
}

#[test]
fn the_commands_start_a_bank_that_the_clients_call() {
    let page = Page::read("docs/guide/typed.md");
    // This cluster never starts. It provides a directory and an unused address, and ends the shell's jobs.
    let site = TestCluster::processes(bank_program()).create();
    let block = page.commands("Writing a service", 0);
    let block = block.replace("127.0.0.1", &site.data(1).ip().to_string());
    let (init, start) =
        block.strip_prefix("cargo build --release\n").unwrap().split_once('\n').unwrap();
    // In place of that build, the program `bank` starts the test `node`. The nodes share a busy machine.
    let script = format!(
        r#"mkdir -p bank/target/release; cd bank
           printf '#!/bin/sh\nexport HOVERCRAFT_TEST_NODE="$(printf "%%s\\n" "$@")"
                   exec "%s" --exact typed::guide::node --ignored --nocapture' "$0" >target/release/bank
           chmod +x target/release/bank
           PATH=$1:$PATH
           {init}
           sed -i 's/durability:/idle: sleep, allow_tmpfs: true, timing: (election_min: "1500ms", election_max: "2s"), &/' \
               ../bank-cluster/cluster.ron
           {start}"#
    );
    let mut shell = site.command("sh", "-ec");
    shell
        .arg(script)
        .arg(env::current_exe().unwrap())
        .arg(built("hovercraft-ctl").with_file_name(""));
    assert_eq!(site.spawn("shell", &mut shell).exit_code(), Some(0));
    page.assert_covered();

    let file = site.path("bank-cluster/cluster.ron");
    run(program(&site, "typed::call").env("HOVERCRAFT_CONFIG", &file)).succeeds().prints("15 left");

    // A request of another language, from RFC 8949.
    let mut client = patient(&Cluster::load(&file).unwrap()).connect().unwrap();
    assert_eq!(*client.call(Kind::Write, b"\x83\x68withdraw\x63ann\x05").unwrap().body, [10]);
}

#[test]
fn an_application_runs_a_node() {
    let nodes = TestCluster::processes(bank_program()).service("bank").on_disk();
    let cluster = nodes.encryption(Encryption::Required).start();
    // The application takes the place of this node, in a cluster that has had its bootstrap.
    cluster.wait_until_ready(1);
    cluster.kill(1);
    run(&mut program(&cluster, "typed::embed")).succeeds().prints("1 passed");
    assert_eq!(BankClient::new(cluster.client()).balance("ann").wait(), Ok(Some(5)));
}

#[test]
fn a_listener_prints_an_earlier_event() {
    let cluster = TestCluster::processes(built("examples/ledger")).service("ledger").start();
    let mut ledger = LedgerClient::new(cluster.client());
    ledger.deposit(1, 10).wait().unwrap();
    ledger.deposit(2, 0).wait().unwrap();
    let hold = ledger.hold(Hold { from: 1, to: 2, amount: 3 }, PATIENCE).wait().unwrap();
    ledger.capture(hold).wait().unwrap();
    let _listener = cluster.spawn("listener", &mut program(&cluster, "typed::listen"));
    cluster.wait_for_log("listener", "Captured(Hold { from: 1, to: 2, amount: 3 })");
}

#[test]
fn the_rust_clients_call_a_counter() {
    let nodes = TestCluster::processes(built("counter")).service("counter").steady();
    let cluster = nodes.encryption(Encryption::Required).start();
    // A counter knows no orders, so it replies with its usage.
    let usage = "try `add 5` or `read`";
    let output = run(&mut program(&cluster, "clients::call")).succeeds().prints("5\nrequest ");
    let output =
        output.prints(&format!("request 1: {usage}")).prints(&format!("request 2: {usage}"));
    output.prints("read index: 5\n");
}
