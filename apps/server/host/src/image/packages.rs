//! Asks dpkg about installed packages.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use super::failed;

/// Dependencies that install, configure or start a server. The base of an image has the compiled locales.
const INSTALLERS: [&str; 12] = [
    "adduser",
    "debconf",
    "dpkg",
    "init-system-helpers",
    "install-info",
    "locales",
    "lsb-base",
    "passwd",
    "ssl-cert",
    "systemd",
    "sysvinit-utils",
    "ucf",
];

const FIELDS: &str =
    "${db:Status-Status}\t${Package}\t${Architecture}\t${Provides}\t${Pre-Depends},${Depends}\n";

struct Package<'a> {
    name: &'a str,
    architecture: &'a str,
    provides: &'a str,
    depends: &'a str,
}

impl Package<'_> {
    fn full_name(&self) -> String {
        format!("{}:{}", self.name, self.architecture)
    }
}

fn query(arguments: &[&str]) -> io::Result<Vec<u8>> {
    let output = Command::new("dpkg-query").args(arguments).env("LC_ALL", "C").output();
    let output = output.map_err(|error| {
        io::Error::other(format!("cannot run dpkg-query: {error}. Use --program or --from"))
    })?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("dpkg-query has failed: {}", errors.trim())));
    }
    Ok(output.stdout)
}

/// The name in a relation such as `perl:any (>= 5.36)`.
fn name_of(relation: &str) -> &str {
    relation.trim().split([' ', ':', '(']).next().unwrap_or_default()
}

/// The full names of `wanted` and of their dependencies, and warnings.
pub(super) fn closure(
    wanted: &[String],
    without: &[String],
) -> io::Result<(BTreeSet<String>, Vec<String>)> {
    let table = query(&["--show", "--showformat", FIELDS])?;
    closure_in(&String::from_utf8_lossy(&table), wanted, without)
}

fn closure_in(
    table: &str,
    wanted: &[String],
    without: &[String],
) -> io::Result<(BTreeSet<String>, Vec<String>)> {
    let rows = table.lines().filter_map(|line| match line.split('\t').collect::<Vec<_>>()[..] {
        [status, name, architecture, provides, depends]
            if status == "installed" || status.starts_with("triggers-") =>
        {
            Some(Package { name, architecture, provides, depends })
        }
        _ => None,
    });
    let installed: Vec<_> = rows.collect();
    let mut pending = Vec::new();
    for name in wanted {
        let found = installed.iter().find(|it| it.name == name || it.full_name() == *name);
        let cause = || format!("the package {name} is not installed. Install it with apt");
        pending.push(found.ok_or_else(|| io::Error::other(cause()))?);
    }
    let (mut names, mut warnings) = (BTreeSet::new(), Vec::new());
    let mut unused: BTreeSet<_> = without.iter().map(String::as_str).collect();
    while let Some(package) = pending.pop() {
        if !names.insert(package.full_name()) {
            continue;
        }
        for relation in package.depends.split(',').filter(|it| !it.trim().is_empty()) {
            match relation.split('|').find_map(|it| provider(&installed, name_of(it), package)) {
                Some(it) if without.iter().any(|name| name == it.name) => {
                    _ = unused.remove(it.name)
                }
                Some(it) if INSTALLERS.contains(&it.name) => {}
                Some(it) => pending.push(it),
                None => warnings.push(format!(
                    "{} depends on {}, which is not installed",
                    package.name,
                    relation.trim()
                )),
            }
        }
    }
    warnings.extend(unused.iter().map(|name| format!("--without {name} matches no dependency")));
    Ok((names, warnings))
}

/// Prefers a real package to a virtual one, and then the architecture of the package that needs it.
fn provider<'a>(
    installed: &'a [Package<'a>],
    name: &str,
    user: &Package<'_>,
) -> Option<&'a Package<'a>> {
    let provides = |it: &&Package<'_>| it.provides.split(',').any(|it| name_of(it) == name);
    let candidates = installed.iter().filter(|it| it.name == name || provides(it));
    candidates.min_by_key(|it| (it.name != name, it.architecture != user.architecture))
}

fn absolute_lines(text: &[u8]) -> impl Iterator<Item = PathBuf> {
    let lines = text.split(|&byte| byte == b'\n').filter(|line| line.starts_with(b"/"));
    lines.map(|line| OsStr::from_bytes(line).into())
}

/// The files, links and directories of packages.
pub(super) fn files(names: &BTreeSet<String>) -> io::Result<BTreeSet<PathBuf>> {
    let arguments = ["--listfiles"].into_iter().chain(names.iter().map(String::as_str));
    Ok(absolute_lines(&query(&arguments.collect::<Vec<_>>())?).collect())
}

/// The links that `update-alternatives` has made, such as /usr/bin/java. No package lists them.
pub(super) fn alternatives() -> io::Result<Vec<PathBuf>> {
    let (directory, mut links) = (Path::new("/var/lib/dpkg/alternatives"), Vec::new());
    let unreadable = |error| failed("read the directory", directory, &error);
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let text = fs::read(&path).map_err(|error| failed("read", &path, &error))?;
        let is_link =
            |it: &PathBuf| it.read_link().is_ok_and(|it| it.starts_with("/etc/alternatives"));
        links.extend(absolute_lines(&text).filter(is_link));
    }
    Ok(links)
}
