//! `hovercraft-ctl server image`.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use tempfile::TempDir;

use crate::support::*;

fn command(directory: &TempDir, line: &str) -> Command {
    let mut command = Command::new(CTL);
    command.current_dir(directory).args(["server", "image"]).args(line.split(' '));
    command
}

fn paths(directory: &TempDir, image: &str) -> Vec<String> {
    let report = run(&mut command(directory, &format!("--list {image} --json"))).succeeds().json();
    let entries = report["entries"].as_array().unwrap().iter();
    entries.map(|entry| entry["path"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_package_runs_from_its_image() {
    testing::needs!("memcached", "dpkg-query");
    let directory = TempDir::new().unwrap();
    let make = "--output image --package memcached --package mawk --without perl --json";
    let report = run(&mut command(&directory, make)).succeeds().json();
    let sum = run(Command::new("sha256sum").arg(directory.path().join("image")));
    sum.prints(report["hash"].as_str().unwrap());
    let paths = paths(&directory, "image");
    let has = |start: &str| paths.iter().any(|it| it.starts_with(start));
    assert!(has("/usr/bin/memcached") && has("/usr/lib/locale/") && has("/usr/share/zoneinfo/"));
    assert!(!has("/usr/share/doc") && !has("/usr/bin/perl") && !has("/usr/sbin/adduser"));
    let is_mawk = fs::canonicalize("/usr/bin/awk").unwrap().ends_with("mawk");
    assert_eq!(has("/etc/alternatives/awk"), is_mawk);

    let attempt = |options: &[&str], script: &str| {
        let client = "bash -c 'exec 3<>/dev/tcp/$HOST/$PORT; echo version >&3; head -1 <&3'";
        let mut trial = Command::new(CTL);
        trial.args(["server", "try", "--image", "image", "--listen", "127.0.0.1:0"]).args(options);
        run(trial.current_dir(&directory).args(["--client", client, "--", "sh", "-ec", script]))
    };
    fs::create_dir(directory.path().join("data")).unwrap();
    fs::write(directory.path().join("data/start"), "echo >/srv/file; exec memcached").unwrap();
    attempt(&["--data", "data", "--scratch", "/srv"], ". ./start")
        .succeeds()
        .prints("VERSION")
        .prints(r#"/data", scratch: ["/srv"])"#);
    attempt(&[], "echo >/usr/file").exits(1).prints("Read-only file system");
    attempt(&[], "bash").exits(1).prints("bash: not found");
}

/// The script stands for dpkg-query. Each package has the one file with its name.
#[test]
fn dependencies_follow_alternatives_virtual_packages_and_architectures() {
    testing::needs!("dpkg-query");
    let directory = TempDir::new().unwrap();
    let table = "installed|app|amd64||lib (>= 2), gone / other, mail:any, adduser, big, lost
                 installed|lib|i386||\ninstalled|lib|amd64||app
                 config-files|gone|amd64||\ninstalled|other|all||
                 installed|exim|amd64|smtp, mail (= 1)|
                 installed|adduser|all||\ninstalled|big|all||part\ninstalled|part|all||";
    let table = table.replace("  ", "").replace("\n ", "\n").replace('|', "\t").replace('/', "|");
    for row in table.lines().map(|line| line.split('\t').collect::<Vec<_>>()) {
        fs::write(directory.path().join(format!("{}:{}", row[1], row[2])), "").unwrap();
    }
    let script = format!(
        "#!/bin/sh\n[ $1 = --show ] && exec echo '{table}'\nshift\nfor it; do echo $PWD/$it; done"
    );
    let install = r#"printf %s "$0" >dpkg-query; chmod +x dpkg-query"#;
    run(Command::new("sh").args(["-c", install, &script]).current_dir(&directory)).succeeds();
    let mut make = command(&directory, "--output image --package app --without big --without typo");
    make.env("PATH", format!("{}:/usr/bin:/bin", directory.path().display()));
    run(&mut make).succeeds().warns("app depends on lost").warns("--without typo matches no");
    let paths = paths(&directory, "image");
    let names = paths.iter().filter(|it| it.contains(':')).map(|it| it.rsplit('/').next().unwrap());
    assert_eq!(Vec::from_iter(names), ["app:amd64", "exim:amd64", "lib:amd64", "other:all"]);
}

#[test]
fn a_refusal_names_its_cause_and_leaves_no_file() {
    testing::needs!("dpkg-query");
    let directory = TempDir::new().unwrap();
    fs::write(directory.path().join("text"), "precious").unwrap();
    for (line, code, text) in [
        ("--output text --program sh", 1, "text exists"),
        ("--output new --package no-such-package", 1, "is not installed"),
        ("--output new --program no-such-program", 1, "not in $PATH"),
        ("--output new --program ./text", 1, "Use --add"),
        ("--output new --add /no/such", 1, "does not exist"),
        ("--output new --add /etc/passwd --exclude /etc", 1, "--exclude names it"),
        ("--output new --from text", 1, "cannot read the directory text"),
        ("--output no/new --program sh", 1, "cannot write no/new"),
        ("--list text", 1, "not an image"),
        ("--output new", 2, "--package"),
        ("--output new --add relative", 2, "absolute path"),
        ("--output new --from . --program sh", 2, "cannot be used with"),
    ] {
        run(&mut command(&directory, line)).exits(code).warns(text);
    }
    assert_eq!(fs::read_to_string(directory.path().join("text")).unwrap(), "precious");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
}

#[test]
fn an_unreadable_file_is_an_error() {
    let directory = TempDir::new().unwrap();
    fs::set_permissions(&directory, Permissions::from_mode(0o777)).unwrap();
    // Another user may be unable to reach the build directory.
    let prepare =
        r#"umask 022; cp "$0" ctl; mkdir tree; seq 100000 >tree/closed; chmod 0 tree/closed"#;
    run(Command::new("sh").args(["-ec", prepare, CTL]).current_dir(&directory)).succeeds();
    let mut make = Command::new(directory.path().join("ctl"));
    make.current_dir(&directory).args(["server", "image", "--output", "new", "--from", "tree"]);
    if rustix::process::geteuid().is_root() {
        make.uid(65_534);
    }
    run(&mut make).exits(1).warns("cannot read tree/closed: Permission denied");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 2);
    run(make.args(["--exclude", "/closed"])).succeeds().prints("0 files");
}
