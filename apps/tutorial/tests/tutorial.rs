//! Checks docs/guide/tutorial.md: its listings are this crate's files, and its commands print what the page shows.
//!
//! The page's `cargo` commands are not run. The workspace has already built the programs, including `hovercraft-ctl`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const CRATE: &str = env!("CARGO_MANIFEST_DIR");

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(Path::new(CRATE).join(path)).unwrap()
}

/// The fenced blocks of the page, in order: language and contents.
fn blocks() -> Vec<(String, String)> {
    let page = read("../../docs/guide/tutorial.md");
    let fenced = page.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap());
    fenced.map(|(language, text)| (language.to_owned(), text.to_owned())).collect()
}

fn listings(language: &str) -> Vec<String> {
    blocks().into_iter().filter(|block| block.0 == language).map(|block| block.1).collect()
}

#[test]
fn the_listings_are_the_files_of_this_crate() {
    assert_eq!(listings("rust"), [read("src/main.rs"), read("src/bin/tickets-client.rs")]);
    assert_eq!(listings("ron"), [read("cluster.ron")]);
}

#[test]
fn the_manifest_has_the_dependencies_of_this_crate() {
    let dependencies = |manifest: &str| -> Vec<String> {
        let lines = manifest.split_once("[dependencies]\n").unwrap().1.lines();
        lines.filter(|line| line.starts_with(char::is_alphabetic)).map(str::to_owned).collect()
    };
    let (shown, built) = (dependencies(&listings("toml")[0]), dependencies(&read("Cargo.toml")));
    assert_eq!(shown.len(), built.len(), "{shown:?} and {built:?}");
    for (shown, built) in shown.iter().zip(&built) {
        let name = built.split(['.', ' ']).next().unwrap();
        let path = shown.strip_prefix(&format!("{name} = {{ path = \"../HovercRaft/")).unwrap();
        let manifest = read(format!("../../{}/Cargo.toml", path.split('"').next().unwrap()));
        assert!(manifest.contains(&format!("\nname = \"{name}\"\n")), "{shown}");
    }
}

/// A loopback address on which the page's ports are free. The process ID keeps concurrent test runs apart.
fn free_address() -> Ipv4Addr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let is_free = |ip: &Ipv4Addr| {
        (1..=3).all(|id| {
            UdpSocket::bind((*ip, 8000 + id)).is_ok() && TcpListener::bind((*ip, 9000 + id)).is_ok()
        })
    };
    (200..250).map(|net| Ipv4Addr::new(127, net, high, low)).find(is_free).unwrap()
}

/// The reader's crate directory. Dropping it kills the processes that the commands left running.
struct Terminal {
    directory: PathBuf,
    process_group: Option<u32>,
}

impl Terminal {
    fn new() -> Self {
        let programs = Path::new(env!("CARGO_BIN_EXE_tickets")).parent().unwrap();
        assert!(
            programs.join("hovercraft-ctl").exists(),
            "hovercraft-ctl is not built: run `cargo build -p hovercraft-node` first"
        );
        let directory = std::env::temp_dir().join(format!("tutorial-{}", std::process::id()));
        fs::create_dir_all(directory.join("target")).unwrap();
        symlink(programs, directory.join("target/debug")).unwrap();
        let config = read("cluster.ron").replace("127.0.0.1", &free_address().to_string());
        fs::write(directory.join("cluster.ron"), config).unwrap();
        Self { directory, process_group: None }
    }

    /// Runs the blocks in one shell, and returns the standard output of each. Every command must succeed.
    fn run(&mut self, blocks: &[&str]) -> Vec<String> {
        const END: &str = "=== end of block";
        let script: Vec<String> = blocks.iter().map(|text| format!("{text}echo {END}\n")).collect();
        let output = self.directory.join("output");
        let mut shell = Command::new("timeout")
            .args(["120", "sh", "-e", "-c", &script.concat()])
            .current_dir(&self.directory)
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
        let log = |id| fs::read_to_string(self.directory.join(format!("node{id}.log")));
        (1..=3).filter_map(|id| log(id).ok()).collect()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Some(group) = self.process_group {
            let _ = Command::new("sh").args(["-c", &format!("kill -KILL -{group}")]).output();
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

#[test]
fn the_commands_print_what_the_page_shows() {
    let blocks = blocks();
    let (mut commands, mut expected) = (Vec::new(), Vec::new());
    for (language, text) in &blocks {
        match language.as_str() {
            "sh" if !text.starts_with("cargo ") => commands.push(text.as_str()),
            "text" => expected.push((commands.len() - 1, text)),
            _ => {}
        }
    }
    assert!(expected.len() >= 3, "the page shows only {} outputs", expected.len());

    let mut terminal = Terminal::new();
    let outputs = terminal.run(&commands);
    for (block, text) in expected {
        assert_eq!(&outputs[block], text, "{}{}", commands[block], terminal.logs());
    }
}
