//! Removes data that identifies the machine or its owner from the results.
//!
//! Invariants:
//! - C1. In every file, MAC addresses become MAC, IP addresses (except 127.x and 0.0.0.0) become ADDRESS, host names
//!   become HOST, name@host becomes `SOMEBODY`, and home directories become HOME. The directories of this run become
//!   REPOSITORY, TARGET and RESULTS. A version of four numbers below 256 looks like an address and is replaced too.
//! - C2. All files are then searched for this machine's names and addresses. If any is found, no archive is written.

use std::net::Ipv6Addr;
use std::path::Path;
use std::{env, fs, io};

use hovercraft_host::Root;

use crate::output_of;
use crate::steps::target_directory;

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn is_name(c: char) -> bool {
    is_word(c) || c == '-'
}

fn is_domain(c: char) -> bool {
    is_name(c) || c == '.'
}

/// The longest prefix whose characters are all of a class.
fn leading(text: &str, class: impl Fn(char) -> bool) -> &str {
    text.split(|c| !class(c)).next().unwrap_or_default()
}

/// Replaces each match that does not follow a character of the class `inside`. `find` returns the match at the start of
/// its argument.
fn replace(
    text: &str,
    instead: &str,
    inside: impl Fn(char) -> bool,
    find: impl Fn(&str) -> Option<&str>,
) -> String {
    let (mut result, mut at) = (String::new(), 0);
    while let Some(next) = text[at..].chars().next() {
        let found = if text[..at].ends_with(&inside) { None } else { find(&text[at..]) };
        let end = at + found.map_or(next.len_utf8(), str::len);
        result += found.map_or(&text[at..end], |_| instead);
        at = end;
    }
    result
}

/// Replaces each longest sequence of characters of a class that has a property.
fn replace_whole(
    text: &str,
    instead: &str,
    class: fn(char) -> bool,
    is_it: fn(&str) -> bool,
) -> String {
    replace(text, instead, class, |rest| Some(leading(rest, class)).filter(|it| is_it(it)))
}

fn is_mac(text: &str) -> bool {
    text.len() == 17 && text.split([':', '-']).all(|pair| pair.len() == 2)
}

/// The name of an interface that contains its MAC address.
fn is_interface(word: &str) -> bool {
    let digits = ["enx", "wlx", "wwx"].iter().find_map(|prefix| word.strip_prefix(prefix));
    digits.is_some_and(|it| it.len() == 12 && it.chars().all(|c| c.is_ascii_hexdigit()))
}

fn is_ipv6(text: &str) -> bool {
    !text.starts_with(':') && text.parse::<Ipv6Addr>().is_ok()
}

fn ipv4(text: &str) -> Option<&str> {
    let address = leading(text, |c| c.is_ascii_digit() || c == '.').split("..").next()?;
    let address = address.trim_end_matches('.');
    let is_one = address.split('.').map(|it| it.parse::<u8>().is_ok()).eq([true; 4]);
    (is_one && !address.starts_with("127.") && address != "0.0.0.0").then_some(address)
}

fn is_mailbox(c: char) -> bool {
    is_domain(c) || c == '+'
}

fn email(text: &str) -> Option<&str> {
    let name = Some(leading(text, is_mailbox)).filter(|it| !it.is_empty())?;
    let mut domain = leading(text[name.len()..].strip_prefix('@')?, is_domain);
    while domain != "HOST" {
        let (rest, top) = domain.rsplit_once('.')?;
        if top.len() >= 2 && top.chars().all(|c| c.is_ascii_alphabetic()) {
            break;
        }
        domain = rest;
    }
    Some(&text[..=name.len() + domain.len()])
}

fn home(text: &str) -> Option<&str> {
    let user = leading(text.strip_prefix("/home/")?, |c| !c.is_whitespace() && !"/\":".contains(c));
    (!user.is_empty()).then(|| &text[.."/home/".len() + user.len()])
}

/// Replaces a host name in any case, unless it is next to a character of the class `inside`.
fn replace_host(text: &str, name: &str, inside: fn(char) -> bool) -> String {
    replace(text, "HOST", inside, |rest| {
        let (start, end) = rest.split_at_checked(name.len())?;
        (start.eq_ignore_ascii_case(name) && !end.starts_with(inside)).then_some(start)
    })
}

/// What identifies this machine.
pub(crate) struct Private {
    /// Directories, and their replacements.
    paths: Vec<(String, &'static str)>,
    /// The host's names, the longest first.
    names: Vec<String>,
    addresses: Vec<String>,
}

impl Private {
    /// The current directory is the repository, and `work` has the results.
    pub(crate) fn of(root: &Root, work: &Path) -> io::Result<Self> {
        let variable = |name| env::var(name).unwrap_or_default();
        let mut paths = vec![
            (work.display().to_string(), "RESULTS"),
            (target_directory(), "TARGET"),
            (env::current_dir()?.display().to_string(), "REPOSITORY"),
            (variable("HOME"), "HOME"),
        ];
        paths.retain(|(path, _)| path.starts_with('/') && path.len() > 1);

        let full = root.text("proc/sys/kernel/hostname").unwrap_or_default();
        let mut names = vec![leading(&full, |c| c != '.').to_owned(), full, variable("HOSTNAME")];
        names.retain(|name| name.len() > 1 && leading(name, |c| c != '.') != "localhost");
        names.sort_by_key(|name| usize::MAX - name.len());

        let mac = |name: &String| root.text(&format!("sys/class/net/{name}/address"));
        let mut addresses = Vec::from_iter(root.names("sys/class/net").iter().filter_map(mac));
        let ip =
            |line: &str| Some(leading(line.split_whitespace().nth(3)?, |c| c != '/').to_owned());
        addresses.extend(output_of("ip -o addr").unwrap_or_default().lines().filter_map(ip));
        let common = ["", "::1", "00:00:00:00:00:00", "0.0.0.0"];
        addresses.retain(|it| !it.starts_with("127.") && !common.contains(&it.as_str()));
        Ok(Self { paths, names, addresses })
    }

    /// C1.
    fn clean(&self, mut text: String) -> String {
        for (path, instead) in &self.paths {
            text = replace(
                &text,
                instead,
                |_| false,
                |rest| {
                    let end = rest.strip_prefix(path)?;
                    (!end.starts_with(is_domain)).then(|| &rest[..path.len()])
                },
            );
        }
        text = replace(&text, "HOME", |_| false, home);
        text = self.names.iter().fold(text, |text, name| replace_host(&text, name, is_name));
        text = replace(&text, "SOMEBODY", is_mailbox, email);
        text = replace_whole(&text, "MAC", |c| c.is_ascii_hexdigit() || ":-".contains(c), is_mac);
        text = replace_whole(&text, "INTERFACE", is_word, is_interface);
        text = replace(&text, "ADDRESS", |c| c.is_ascii_digit() || c == '.', ipv4);
        replace_whole(&text, "ADDRESS", |c| is_word(c) || c == ':', is_ipv6)
    }

    /// C2.
    fn is_in(&self, line: &str) -> bool {
        self.addresses.iter().any(|it| line.to_lowercase().contains(&it.to_lowercase()))
            || self.names.iter().any(|name| replace_host(line, name, is_word) != line)
            || self.paths.iter().any(|(path, _)| line.contains(&format!("{path}/")))
    }

    /// Cleans all files below a directory. Returns the lines that still identify the machine.
    pub(crate) fn remove_from(&self, directory: &Path) -> io::Result<Vec<String>> {
        let mut left = Vec::new();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.is_dir() {
                left.extend(self.remove_from(&path)?);
                continue;
            }
            let mut cleaned = Vec::new();
            for chunk in fs::read(&path)?.utf8_chunks() {
                let text = self.clean(chunk.valid().to_owned());
                let lines = text.lines().filter(|line| self.is_in(line));
                left.extend(lines.map(|line| format!("{}: {line}", path.display())));
                cleaned.extend([text.as_bytes(), chunk.invalid()].concat());
            }
            fs::write(path, cleaned)?;
        }
        Ok(left)
    }
}
