//! PostgreSQL's own regression suite, through the proxy, while leaders are killed.
//!
//! The suite comes from Debian's source package of the installed version. `SUITE_TESTS` names tests to run instead of
//! the schedule, such as `test_setup copy`. The differences of a failed run stay in the build's temporary directory.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use hovercraft_testkit::TestCluster;
use hovercraft_testkit::os::{Process, run, wait_within};

use crate::cluster::{assert_equal, builder, start_nodes, start_proxies};
use crate::servers::POSTGRESQL;
use crate::site::{self, Server, Site, postgresql_directory};

/// The tests that fail, each with a line of its differences. docs/reference/server-testing.md explains them.
const EXPECTED: [(&str, &str); 1] =
    [("largeobject", r#"/results/lotest.txt": No such file or directory"#)];

/// The leader is killed each time this many more tests have ended.
const TESTS_PER_KILL: usize = 50;

/// The longest wait for a group of tests, or for a restarted node.
const PATIENCE: Duration = Duration::from_secs(1_800);

static SERVER: Server = Server {
    prepare: "@PG/initdb --no-sync --no-locale --encoding=UTF8 --auth=trust --username=test .",
    command: "@PG/postgres -D . -h 127.0.0.1 -p @PORT -k @DATA -c shared_buffers=32MB -c max_wal_size=64MB \
              -c max_prepared_transactions=2 -c jit=off",
    ..POSTGRESQL
};

/// Runs a command without a shell, and returns its output.
fn output(directory: &Path, words: &[&str]) -> String {
    run(Command::new(words[0]).args(&words[1..]).current_dir(directory)).succeeds().stdout
}

fn file_with(directory: &Path, part: &str) -> String {
    let mut names =
        fs::read_dir(directory).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    names.find(|name| name.contains(part)).unwrap()
}

/// Downloads the source package from the machine's Debian mirrors, without changing the machine's own apt.
fn download_source(directory: &Path, package: &str) {
    let targets = output(
        directory,
        &["apt-get", "indextargets", "--format", "$(ORIGIN) $(REPO_URI) $(RELEASE)"],
    );
    let key = "[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]";
    let mirrors = targets.lines().filter_map(|line| line.strip_prefix("Debian "));
    let sources: BTreeSet<String> =
        mirrors.map(|mirror| format!("deb-src {key} {mirror} main\n")).collect();
    assert!(!sources.is_empty(), "apt knows no Debian mirror. Run `apt-get update`");
    fs::write(directory.join("sources.list"), String::from_iter(sources)).unwrap();
    fs::create_dir_all(directory.join("lists/partial")).unwrap();
    let settings = [
        ("Etc::SourceList", "sources.list"),
        ("Etc::SourceParts", "none"),
        ("State::Lists", "lists"),
        ("Cache", ""),
    ];
    let settings =
        settings.map(|(name, path)| format!("-oDir::{name}={}", directory.join(path).display()));
    for words in [&["update"][..], &["source", "--download-only", package]] {
        run(Command::new("apt-get").args(&settings).args(words).current_dir(directory)).succeeds();
    }
}

/// The directory of the suite, with the modules that it loads. It is built once for each version.
fn suite(installed: &Path) -> PathBuf {
    let major = installed.file_name().unwrap().to_str().unwrap();
    let version =
        output(installed, &["dpkg-query", "-Wf", "${Version}", &format!("postgresql-{major}")]);
    let directory = &Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("postgresql-{version}"));
    let suite = directory.join("src/test/regress");
    if suite.join("regress.so").exists() {
        return suite;
    }
    fs::create_dir_all(directory).unwrap();
    download_source(directory, &format!("postgresql-{major}={version}"));
    let archive = file_with(directory, ".orig.tar.bz2");
    output(
        directory,
        &["tar", "-xf", &archive, "--strip-components=1", "--wildcards", "*/src/test/regress"],
    );
    // Installing the headers would install LLVM too.
    output(
        directory,
        &["apt-get", "download", &format!("postgresql-server-dev-{major}={version}")],
    );
    output(directory, &["dpkg-deb", "-x", &file_with(directory, "_amd64.deb"), "."]);
    for module in ["autoinc.so", "refint.so"] {
        fs::copy(installed.join("lib").join(module), suite.join(module)).unwrap();
    }
    let headers = format!("-I{}/usr/include/postgresql/{major}/server", directory.display());
    output(
        &suite,
        &["cc", "-shared", "-fPIC", "-D_GNU_SOURCE", &headers, "regress.c", "-o", "regress.so"],
    );
    suite
}

/// The name of each test that has ended, and whether it has passed.
fn verdicts(log: &str) -> Vec<(&str, bool)> {
    let lines = log.lines().filter_map(|line| line.split_once(" ... "));
    let ended = lines.filter(|(_, verdict)| verdict.ends_with(" ms"));
    ended
        .map(|(name, verdict)| (name.split_whitespace().last().unwrap(), verdict.starts_with("ok")))
        .collect()
}

/// Returns the number of kills.
fn kill_leaders_during(cluster: &TestCluster, suite: &mut Process) -> usize {
    let mut kills = 0;
    loop {
        let is_due = || verdicts(&cluster.log("suite")).len() >= (kills + 1) * TESTS_PER_KILL;
        wait_within(PATIENCE, "more tests", || (suite.has_exited() || is_due()).then_some(()));
        if suite.has_exited() {
            return kills;
        }
        let leader = cluster.leader();
        cluster.restart(leader);
        kills += 1;
        wait_within(PATIENCE, "the killed node's return", || {
            std::thread::sleep(Duration::from_secs(1));
            cluster.try_get(leader, "/readyz").ok()
        });
    }
}

fn run_suite(site: &Site) {
    let installed = postgresql_directory();
    // The server sees this directory, because its data directory is beside it.
    let (original, files) = (suite(&installed), site.directory.path().join("regress"));
    run(Command::new("cp").arg("-r").arg(&original).arg(&files)).succeeds();
    // On a loaded machine, one query can take minutes.
    let cluster = &builder(site).steady().config(r#"limits: (session_expiry: "1h")"#).create();
    start_nodes(cluster, "");
    let (_proxies, ports) = start_proxies(site, cluster);
    let selected = std::env::var("SUITE_TESTS").ok();
    let mut command = Command::new(installed.join("lib/pgxs/src/test/regress/pg_regress"));
    command.env_clear().current_dir(&files).arg("--bindir").arg(installed.join("bin"));
    command.args([
        "--host=127.0.0.1",
        "--user=test",
        "--dlpath=.",
        &format!("--port={}", ports[0]),
    ]);
    command.env("PATH", "/usr/bin:/bin");
    command.args(selected.as_deref().unwrap_or("--schedule=parallel_schedule").split(' '));
    let mut process = cluster.spawn("suite", &mut command);
    let kills = kill_leaders_during(cluster, &mut process);

    let (log, kept) = (cluster.log("suite"), original.with_file_name("regression.diffs"));
    let differences = fs::read_to_string(files.join("regression.diffs")).unwrap_or_default();
    fs::write(&kept, &differences).unwrap();
    let verdicts = verdicts(&log);
    eprintln!("{log}\n{} tests, {kills} leaders killed. See {}", verdicts.len(), kept.display());
    assert!(matches!(process.exit_code(), Some(0 | 1)) && !verdicts.is_empty());
    assert!(selected.is_some() || (verdicts.len() > 200 && kills >= 3));
    for (name, has_passed) in verdicts {
        let expected = EXPECTED.iter().find(|it| it.0 == name);
        assert_eq!(has_passed, expected.is_none(), "{name}");
        assert!(
            expected.is_none_or(|it| differences.contains(it.1)),
            "{name} fails for another reason"
        );
    }
    assert_equal(cluster);
    for id in 1..=3 {
        assert_eq!(cluster.metric(id, "repairs_total"), Some(0.0), "repairs of node {id}");
    }
}

#[test]
#[ignore = "the long step postgresql-suite runs it"]
fn passes_while_leaders_are_killed() {
    site::with(&SERVER, run_suite);
}
