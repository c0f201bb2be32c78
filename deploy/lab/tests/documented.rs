//! Runs some commands of the documentation as written, and checks that all documented options exist.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use hovercraft_testkit::os::run;
use testing::Page;

use crate::support::{self, alone, program};

const PROGRAMS: [&str; 9] = [
    "hovercraft-redis",
    "hovercraft-bench",
    "hovercraft-ctl",
    "hovercraft-lab",
    "hovercraft-node",
    "hovercraft-switch",
    "history-check",
    "kvctl",
    "lancet",
];

/// The lines of the commands of a page, block by block.
fn blocks(page: &str) -> Vec<Vec<String>> {
    Page::read(page).listings("sh").map(lines).collect()
}

fn lines(commands: &str) -> Vec<String> {
    commands.lines().map(str::to_owned).collect()
}

/// A private runtime directory, because the documented commands use the default lab name. Dropping it stops the lab.
///
/// It is in memory, and also holds the nodes' data, so that `health` finds no slow disk on a busy machine.
struct Apart(tempfile::TempDir);

impl Apart {
    fn new() -> Self {
        Self(tempfile::tempdir_in("/dev/shm").unwrap())
    }

    /// What a shell says to these lines, each followed by its exit code.
    fn shell(&self, lines: &[String]) -> Vec<(i32, String)> {
        const MARK: &str = "=== exit ";
        let marked = lines.iter().map(|line| format!("{line}\necho \"{MARK}$?\"\n"));
        let script = marked.collect::<Vec<String>>().concat();
        let programs = support::programs().to_str().unwrap().trim_end_matches('/').to_owned();
        let script = script.replace("target/release", &programs);
        let script = script.replace("$PWD/target/quickstart", &programs);
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec 2>&1\n{script}")]).env("XDG_RUNTIME_DIR", self.0.path());
        shell.env("TMPDIR", self.0.path());
        let text = run(shell.stdin(Stdio::null())).stdout;
        let mut said = vec![String::new()];
        let mut codes = Vec::new();
        for line in text.lines() {
            if let Some(code) = line.strip_prefix(MARK) {
                codes.push(code.parse().unwrap());
                said.push(String::new());
            } else {
                said.last_mut().unwrap().push_str(&format!("{line}\n"));
            }
        }
        codes.into_iter().zip(said).collect()
    }

    /// The same, each with its end, and all of it as a terminal shows it.
    fn run(&self, commands: &[String]) -> (Vec<(i32, String)>, String) {
        let said = self.shell(commands);
        let lines = commands.iter().zip(&said);
        let lines: Vec<String> =
            lines.map(|(line, (code, text))| format!("$ {line}\n{text}[{code}]\n")).collect();
        let all = lines.concat();
        println!("{all}");
        assert_eq!(said.len(), commands.len(), "{all}");
        (said, all)
    }
}

impl Drop for Apart {
    fn drop(&mut self) {
        let lab = program("hovercraft-lab");
        let _ = Command::new(lab).arg("down").env("XDG_RUNTIME_DIR", self.0.path()).output();
    }
}

#[test]
fn a_broken_node_is_replaced_as_readme_says() {
    let _alone = alone();
    let page = Page::read("docs/operations/operating.md");
    let commands = lines(page.commands("Replacing a broken node", 1));
    let (said, all) = Apart::new().run(&commands);
    let places = |words: &str| -> Vec<usize> {
        (0..said.len()).filter(|&place| commands[place].contains(words)).collect()
    };
    let (health, replace, list) =
        (places(" health"), places("members replace"), places("members list"));
    let (code, found) = &said[health[0]];
    // If node 2 was the leader, there may be no new leader yet.
    assert!([3, 4].contains(code) && found.contains("node 2 (voter): answers:"), "{all}");
    assert!(found.contains("members replace --id 2"), "{all}");
    for (place, (code, _)) in said.iter().enumerate() {
        assert!(*code == 0 || place == health[0], "{all}");
    }
    assert!(said[replace[0]].1.contains("node 2 has caught up and takes its old place"), "{all}");
    let node = said[list[0]].1.lines().find(|line| line.starts_with("   2"));
    // The first free host is the fourth.
    assert!(node.is_some_and(|node| node.contains("voter") && node.contains(".4:8000")), "{all}");
    assert_eq!(said[health[1]].1.matches("well").count(), 4, "{all}");
}

#[test]
fn an_upgrade_is_rehearsed() {
    let _alone = alone();
    let page = Page::read("docs/operations/upgrading.md");
    let (old, new) = (support::earlier_programs(), support::programs());
    let (old, new) = (old.display(), new.display());
    let variables = format!("OLD='{old}' NEW='{new}' PATH='{new}':$PATH");
    let commands = page.commands("Rehearsing an upgrade", 0);
    let (said, all) = Apart::new().run(&[format!("(set -e; {variables}\n{commands})")]);
    assert!(said[0].0 == 0 && said[0].1.matches("cluster: well").count() >= 3, "{all}");
}

#[test]
fn a_lab_starts_with_both_roles_of_a_switch() {
    let _alone = alone();
    let page = Page::read("docs/operations/switch.md");
    let mut commands = lines(page.commands("Run a middlebox", 1));
    let write = "target/release/hovercraft-lab exec -- kvctl put greeting hello";
    commands.insert(1, write.to_owned());
    let (said, all) = Apart::new().run(&commands);
    assert!(said.iter().all(|(code, _)| *code == 0), "{all}");
}

#[test]
fn the_labs_page_can_be_typed() {
    let _alone = alone();
    for block in blocks("docs/reference/lab.md") {
        let first = block.iter().position(|line| line.contains("hovercraft-lab up"));
        let Some(first) = first else { continue };
        let last = block.iter().position(|line| line.ends_with("hovercraft-lab down"));
        let commands = &block[first..last.map_or(block.len(), |last| last + 1)];
        if commands[0].contains("--faults") && !support::has_dpdk() {
            continue;
        }
        let (said, all) = Apart::new().run(commands);
        assert!(said.iter().all(|(code, _)| *code == 0), "{all}");
    }
}

#[test]
fn the_readme_session_reads_its_key_after_the_leader_is_killed() {
    let _alone = alone();
    let mut blocks = blocks("README.md").into_iter();
    let commands = blocks.find(|block| block.concat().contains("kill --node leader")).unwrap();
    let (said, all) = Apart::new().run(&commands);
    assert!(said.iter().all(|(code, _)| *code == 0), "{all}");
    let reads = commands.iter().zip(&said).filter(|(line, _)| line.contains(" get "));
    assert_eq!(Vec::from_iter(reads.map(|(_, (_, text))| text)), ["hello\n"; 2], "{all}");
}

#[test]
fn the_first_cluster_keeps_its_key_through_a_failover_and_a_power_cut() {
    let _alone = alone();
    let mut commands = blocks("docs/guide/first-cluster.md").concat();
    // The test's programs are already built.
    commands.retain(|line| !line.starts_with("deploy/quickstart.sh"));
    let (said, all) = Apart::new().run(&commands);
    let mut reads = 0;
    for (line, (code, text)) in commands.iter().zip(&said) {
        if line.contains("reports the dead node") {
            assert!([1, 3, 4].contains(code) && text.contains("answers:"), "{all}");
        } else if line.ends_with(" health") {
            // A busy machine can cause a finding, such as a slow disk.
            assert!([0, 1].contains(code) && text.contains("(voter)"), "{all}");
        } else {
            assert_eq!(*code, 0, "{all}");
        }
        if line.contains(" get ") {
            assert_eq!(text, "hello\n", "{all}");
            reads += 1;
        }
    }
    assert_eq!(reads, 3, "{all}");
}

/// What a program says of itself, or of one of its commands.
fn help(known: &mut BTreeMap<Vec<String>, String>, command: &[String]) -> String {
    let ask = || run(Command::new(program(&command[0])).args(&command[1..]).arg("--help")).stdout;
    known.entry(command.to_vec()).or_insert_with(ask).clone()
}

/// Whether a help text has a command of this name, or an option.
fn has(help: &str, word: &str) -> bool {
    let ends = |rest: &str| !rest.starts_with(|next: char| next.is_alphanumeric() || next == '-');
    if word.starts_with("--") {
        return help.match_indices(word).any(|(at, _)| ends(&help[at + word.len()..]));
    }
    let mut lines = help.lines().map(str::trim_start);
    lines.any(|line| line.strip_prefix(word).is_some_and(|rest| rest.starts_with("  ")))
        || ["alias", "aliases"].iter().any(|label| help.contains(&format!("[{label}: {word}]")))
        || help.contains(&format!("`{word}` as the first word"))
}

#[test]
fn every_documented_option_exists() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let mut pages = [
        "README.md",
        "CONTRIBUTING.md",
        "p4/README.md",
        "hovercraft/bench/README.md",
        "hovercraft/verify/README.md",
        "deploy/figures/README.md",
    ]
    .map(str::to_owned)
    .to_vec();
    for audience in ["guide", "operations", "reference", "internals"] {
        let names = fs::read_dir(docs.join(audience)).unwrap().map(|it| it.unwrap().file_name());
        pages.extend(names.map(|name| format!("docs/{audience}/{}", name.to_str().unwrap())));
    }
    let (mut known, mut options) = (BTreeMap::new(), 0);
    for page in
        pages.iter().filter(|page| Path::new(page).extension().is_some_and(|kind| kind == "md"))
    {
        for line in blocks(page).concat() {
            let line = line.split("  #").next().unwrap().split(" # ").next().unwrap();
            // A program, or one that another one starts.
            let (mut command, mut before) = (Vec::new(), "");
            for word in line.split([' ', '(', ')', '$']).filter(|word| !word.is_empty()) {
                let name = word.rsplit('/').next().unwrap();
                let is_package = core::mem::replace(&mut before, word) == "-p";
                if PROGRAMS.contains(&name) && !is_package {
                    command = vec![name.to_owned()];
                } else if word == "--"
                    && command.last().is_some_and(|it| it == "lock" || it == "try")
                {
                    // The user's own command follows.
                    command.clear();
                } else if word == "--vdev" && line.contains(" --dpdk ") {
                    // An option of the EAL, which no program's help lists.
                } else if command.is_empty() || word == "--" {
                } else if word.starts_with("--") {
                    let option = word.split('=').next().unwrap();
                    let text = help(&mut known, &command);
                    assert!(has(&text, option), "{page}: {line}: {option}");
                    options += 1;
                    if (command[0].as_str(), option) == ("hovercraft-switch", "--dpdk") {
                        if !cfg!(feature = "dpdk") {
                            testing::skip("the switch's DPDK options: built without DPDK");
                            break;
                        }
                        command.extend([option, "--"].map(str::to_owned));
                    }
                } else if word.starts_with(char::is_alphabetic)
                    && has(&help(&mut known, &command), word)
                {
                    command.push(word.to_owned());
                }
            }
        }
    }
    assert!(options > 50, "{options} options were looked for");
}
