//! Checks docs/guide/tutorial.md: its listings are those of this crate and of apps/order-book, and its commands print
//! what the page shows. Also runs the examples of docs/reference/byte-level-services.md.
//!
//! The page's `cargo` commands are not run. The workspace has already built the programs.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod pages;
#[path = "../examples/socket/remote.rs"]
mod remote;

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use hovercraft_sdk::testing::Harness;
use hovercraft_testkit::os::reserve_network;
use tempfile::TempDir;

const CRATE: &str = env!("CARGO_MANIFEST_DIR");
const PAGE: &str = "tutorial.md";

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(Path::new(CRATE).join(path)).unwrap()
}

/// The fenced blocks of a page of the guide, in order: language and contents.
fn blocks(page: &str) -> Vec<(String, String)> {
    let page = read(format!("../../docs/guide/{page}"));
    let fenced = page.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap());
    fenced.map(|(language, text)| (language.to_owned(), text.to_owned())).collect()
}

fn listings(page: &str, language: &str) -> Vec<String> {
    blocks(page).into_iter().filter(|block| block.0 == language).map(|block| block.1).collect()
}

#[test]
fn the_listings_are_the_files_of_this_crate() {
    let rust = listings(PAGE, "rust");
    assert_eq!(rust[..3], ["src/lib.rs", "src/main.rs", "src/bin/tickets-client.rs"].map(read));
}

#[test]
fn the_other_listings_are_parts_of_the_order_book() {
    let unindented = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let files = ["lib.rs", "bin/order-book-client/main.rs"];
    let source = unindented(&files.map(|file| read(format!("../order-book/src/{file}"))).concat());
    for listing in &listings(PAGE, "rust")[3..] {
        assert!(source.contains(&unindented(listing)), "{listing}");
    }
}

#[test]
fn a_python_program_is_a_deterministic_service() {
    testing::needs!("python3");
    let program = Path::new(CRATE).join("examples/socket/tickets.py");
    let mut cluster = Harness::new(move || remote::Remote::start(Command::new(&program)), 1);
    let session = cluster.open_session().unwrap();
    for n in 1..=20 {
        assert_eq!(cluster.write(session, b"take").unwrap().body, format!("ticket {n}").as_bytes());
    }
    assert_eq!(cluster.read(session, b"count").unwrap().body, b"20 taken");
    assert_eq!(cluster.read(session, b"take").unwrap().outcome, None);
    assert!(cluster.write(session, b"refund").unwrap().is_failed());
}

#[test]
fn the_manifest_has_the_dependencies_of_this_crate() {
    let dependencies = |manifest: &str| -> Vec<String> {
        let lines = manifest.split_once("[dependencies]\n").unwrap().1.lines();
        lines.take_while(|line| !line.is_empty()).map(str::to_owned).collect()
    };
    let (shown, built) =
        (dependencies(&listings(PAGE, "toml")[0]), dependencies(&read("Cargo.toml")));
    assert_eq!(shown.len(), built.len(), "{shown:?} and {built:?}");
    for (shown, built) in shown.iter().zip(&built) {
        let name = built.split(['.', ' ']).next().unwrap();
        let path = shown.strip_prefix(&format!("{name} = {{ path = \"../HovercRaft/")).unwrap();
        let manifest = read(format!("../../{}/Cargo.toml", path.split('"').next().unwrap()));
        assert!(manifest.contains(&format!("\nname = \"{name}\"\n")), "{shown}");
    }
}

/// The reader's crate directory. Dropping it kills the processes that the commands left running.
struct Terminal {
    directory: TempDir,
    process_group: Option<u32>,
}

impl Terminal {
    fn new() -> Self {
        let programs = Path::new(env!("CARGO_BIN_EXE_tickets")).parent().unwrap();
        for program in ["hovercraft-ctl", "hovercraft-lab", "order-book", "order-book-client"] {
            assert!(
                programs.join(program).exists(),
                "{program} is not built: run `cargo build` first"
            );
        }
        let directory = TempDir::new().unwrap();
        fs::create_dir_all(directory.path().join("target")).unwrap();
        symlink(programs, directory.path().join("target/debug")).unwrap();
        symlink(programs, directory.path().join("target/bin")).unwrap();
        Self { directory, process_group: None }
    }

    /// Runs the blocks in one shell, and returns the standard output of each. Every command must succeed.
    fn run(&mut self, blocks: &[String]) -> Vec<String> {
        const END: &str = "=== end of block";
        let script: Vec<String> = blocks.iter().map(|text| format!("{text}echo {END}\n")).collect();
        let output = self.directory.path().join("output");
        let mut shell = Command::new("timeout")
            .args(["120", "sh", "-e", "-c", &script.concat()])
            .current_dir(&self.directory)
            // The page uses the default name of a lab, so the lab gets a runtime directory of its own.
            .env("XDG_RUNTIME_DIR", self.directory.path())
            .stdin(Stdio::null())
            .stdout(File::create(&output).unwrap())
            .process_group(0)
            .spawn()
            .unwrap();
        self.process_group = Some(shell.id());
        let status = shell.wait().unwrap();
        let output = read(output);
        println!("{output}");
        assert!(status.success(), "{status}\n{}", self.logs());
        output.split_terminator(&format!("{END}\n")).map(str::to_owned).collect()
    }

    fn logs(&self) -> String {
        let log = |id| fs::read_to_string(self.directory.path().join(format!("node{id}.log")));
        (1..=3).filter_map(|id| log(id).ok()).collect()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Some(group) = self.process_group {
            let _ = Command::new("sh").args(["-c", &format!("kill -KILL -{group}")]).output();
        }
        let mut lab = Command::new(self.directory.path().join("target/debug/hovercraft-lab"));
        let _ = lab.arg("down").env("XDG_RUNTIME_DIR", self.directory.path()).output();
    }
}

/// Whether `output` is `shown`, in which `…` stands for any text.
fn is_shown(output: &str, shown: &str) -> bool {
    let Some((first, rest)) = shown.split_once('…') else { return output == shown };
    let Some(output) = output.strip_prefix(first) else { return false };
    output.char_indices().any(|(at, _)| is_shown(&output[at..], rest))
}

/// Adapts a block to a machine that other tests use too.
fn on_a_shared_machine(block: &str) -> String {
    if !block.contains("hovercraft-ctl init") {
        return block.to_owned();
    }
    let [second, third] = reserve_network();
    let init = block.replace("127.0.0.1", &format!("127.{second}.{third}.1"));
    // The page's commands expect no election but the ones that they cause, even if this machine stalls.
    let timing = r#"timing: (election_min: "1500ms", election_max: "2s")"#;
    format!(
        "{init}sed -i 's/durability:/{timing}, idle: sleep, allow_tmpfs: true, &/' cluster.ron\n"
    )
}

#[test]
fn the_commands_print_what_the_page_shows() {
    let blocks = blocks(PAGE);
    let (mut commands, mut expected) = (Vec::new(), Vec::new());
    for (language, text) in &blocks {
        match language.as_str() {
            "sh" if !text.contains("cargo ") => commands.push(on_a_shared_machine(text)),
            "text" => expected.push((commands.len() - 1, text)),
            _ => {}
        }
    }
    assert!(expected.len() >= 3, "the page shows only {} outputs", expected.len());

    let mut terminal = Terminal::new();
    let outputs = terminal.run(&commands);
    for (block, text) in expected {
        let output = &outputs[block];
        assert!(is_shown(output, text), "{}{output}{}", commands[block], terminal.logs());
    }
}
