//! An unmodified memcached under the service `server`: its configuration, its load, and the model of its commands.

use std::path::Path;
use std::process;

use anyhow::ensure;
use evidence::history::Operation;
use redis_machine::resp::{integer, line};

use crate::proxied::check::{Command, Model};
use crate::proxied::load::{self, Protocol};
use crate::redis::load::Arguments;
use crate::redis::{Client, Door};

/// The values of `--service` for memcached with `check: later` and with `check: before`.
pub const SERVICES: [&str; 2] = ["memcached", "memcached-before"];

/// The proxy's program.
pub const PROXY: &str = "hovercraft-proxy";

/// The subcommand that runs the load.
pub const LOAD: &str = "load-memcached";

/// The service's name in cluster.ron.
pub(crate) const SERVER: &str = "server";

/// The server's program and arguments. It has the default port, and evicts nothing below 4 GB.
pub(crate) const COMMAND: [&str; 3] = ["memcached", "-m", "4096"];
pub(crate) const PORT: u16 = 11_211;

static MEMCACHED: Protocol = Protocol {
    proxy: PROXY,
    start: start_proxy,
    resets: &[&["delete", "s@"], &["delete", "t@"], &["set", "n@", "0", "0"]],
    reads: &[&["get", "s@"], &["get", "t@"], &["get", "n@"]],
    writes: &[
        &["set", "s@", "0", "%"],
        &["replace", "s@", "0", "%"],
        &["delete", "s@"],
        &["add", "t@", "0", "#"],
        &["append", "t@", "0", "#"],
        &["append", "t@", "0", "%"],
        &["delete", "t@"],
        &["incr", "n@", "1"],
        // These keys expire and are never read. They only affect the digests.
        &["set", "brief#", "1", "%"],
        &["set", "lasting#", "#", "%"],
    ],
    encode,
    reply,
};

/// The line of cluster.ron that describes the server, if this value of `--service` has one.
pub(crate) fn section(service: &str) -> Option<String> {
    let check = ["later", "before"][SERVICES.iter().position(|&name| name == service)?];
    Some(format!(
        "server: (command: {COMMAND:?}, ports: [{PORT}], needs_image: false, check: {check}),"
    ))
}

/// Starts a proxy, which also starts the cluster's server.
pub(crate) fn start_proxy(program: &Path, config: &Path) -> anyhow::Result<Door> {
    Door::spawn(process::Command::new(program), config)
}

/// Runs the load of `run` and `chaos`.
///
/// # Errors
///
/// If a proxy does not start, a client receives an error, or a file cannot be written.
pub fn load(arguments: &Arguments) -> anyhow::Result<()> {
    load::run(&MEMCACHED, arguments)
}

/// Four words are a storage command, its key, its expiry time and its value.
fn encode(words: &[String]) -> Vec<u8> {
    match words {
        [name, key, expiry, value] => {
            format!("{name} {key} 0 {expiry} {}\r\n{value}\r\n", value.len()).into()
        }
        _ => format!("{}\r\n", words.join(" ")).into(),
    }
}

/// Takes a complete reply. Returns the value of a hit, or else the line. The load's values have no line breaks.
fn take_reply<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let first = line(bytes)?;
    if !first.starts_with(b"VALUE ") {
        return Some(first);
    }
    let value = line(bytes)?;
    line(bytes).map(|_| value)
}

fn reply(client: &mut Client) -> anyhow::Result<Vec<u8>> {
    loop {
        let mut rest = &client.came[..];
        if let Some(said) = take_reply(&mut rest).map(String::from_utf8_lossy) {
            ensure!(!said.contains("ERROR"), "a client received an error: {said}");
            let len = client.came.len() - rest.len();
            return Ok(client.came.drain(..len).collect());
        }
        client.receive()?;
    }
}

pub(crate) struct Step<'a> {
    name: &'a str,
    /// The value of a storage command.
    data: &'a [u8],
    said: &'a [u8],
    is_counter: bool,
}

impl<'a> Command<'a> for Step<'a> {
    fn parse(operation: &'a Operation) -> Option<(&'a [u8], Self)> {
        let mut request = &operation.request[..];
        let mut words = str::from_utf8(line(&mut request)?).ok()?.split(' ');
        let (name, key) = (words.next()?, words.next()?);
        let (data, said) =
            (line(&mut request).unwrap_or_default(), take_reply(&mut &operation.reply[..])?);
        Some((key.as_bytes(), Self { name, data, said, is_counter: key.starts_with('n') }))
    }

    fn name(&self) -> &str {
        self.name
    }

    fn number(&self) -> Option<i64> {
        integer(self.said)
    }

    fn apply<'m>(&'m self, before: &Model<'m>) -> Option<Model<'m>> {
        let before = if before.is_empty() && self.is_counter { &vec![&b"0"[..]] } else { before };
        let (expected, after): (&[u8], _) = match (self.name, !before.is_empty()) {
            ("get", true) => (&before.concat(), before.clone()),
            ("get", false) => (b"END", Vec::new()),
            ("set", _) | ("add", false) | ("replace", true) => (b"STORED", vec![self.data]),
            ("append", true) => (b"STORED", [before, &[self.data][..]].concat()),
            ("add" | "replace" | "append", _) => (b"NOT_STORED", before.clone()),
            ("delete", true) => (b"DELETED", Vec::new()),
            ("delete", false) => (b"NOT_FOUND", Vec::new()),
            ("incr", true) => {
                (&(integer(before[0])? + 1).to_string().into_bytes(), vec![self.said])
            }
            _ => return None,
        };
        (self.said == expected).then_some(after)
    }
}

#[cfg(test)]
mod tests {
    use history_checker::{Truth, Verdict};

    use super::*;
    use crate::proxied::check::{answered, check};

    /// One client's requests and replies.
    fn verdict(seen: &[(&str, &str)]) -> Verdict {
        let history = (0..).zip(seen).map(|(at, (request, reply))| {
            answered(1, 20 * at, format!("{request}\r\n").into(), reply)
        });
        check::<Step<'_>>(&history.collect::<Vec<_>>(), &[])
    }

    #[test]
    fn a_lost_or_repeated_command_is_found() {
        let appended = |value: &str| {
            let hit = format!("VALUE t 0 {}\r\n{value}\r\nEND", value.len());
            let seen = [
                ("replace t 0 0 1\r\nx", "NOT_STORED"),
                ("add t 0 0 1\r\na", "STORED"),
                ("append t 0 0 1\r\nb", "STORED"),
                ("get t", &hit),
                ("delete t", "DELETED"),
                ("get t", "END"),
            ];
            verdict(&seen).linearizable
        };
        assert_eq!(["ab", "a", "abb"].map(appended), [Truth::True, Truth::False, Truth::False]);
        let counts = ["0", "1", "2"].map(|value| {
            let hit = format!("VALUE n 0 1\r\n{value}\r\nEND");
            let verdict = verdict(&[("incr n 1", "1"), ("get n", &hit)]);
            (verdict.linearizable, verdict.acknowledged_lost, verdict.executed_twice)
        });
        assert_eq!(counts, [(Truth::False, 1, 0), (Truth::True, 0, 0), (Truth::False, 0, 1)]);
    }
}
