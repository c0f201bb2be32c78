//! Runs the cases of one listing on a cluster.
//!
//! A case is named by its situation and its command line. A line is split at spaces. It may begin with
//! `HOVERCRAFT_KEY=FILE`, and end with `< FILE`. `{subnet}` stands for the nodes' network, such as 127.0.5.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::process::Command;

use hovercraft_testkit::os::{Process, Signal, run};
use hovercraft_testkit::{Builder, TestCluster};

use super::facts;
use super::listing::{Facts, Listing};
use crate::support::program;

pub(super) fn nodes(count: u8) -> Builder {
    TestCluster::processes(program("hovercraft-node")).nodes(count)
}

pub(super) struct Cases<'a> {
    cluster: &'a TestCluster,
    listing: Listing,
    placeholders: BTreeMap<&'static str, String>,
}

impl<'a> Cases<'a> {
    pub(super) fn new(listing: &str, cluster: &'a TestCluster) -> Self {
        let first = cluster.admin(1).ip().to_string();
        let subnet = first.rsplit_once('.').unwrap().0.to_owned();
        Self {
            cluster,
            listing: Listing::open(listing),
            placeholders: [("{subnet}", subnet)].into(),
        }
    }

    /// Adds a placeholder for a value that differs between runs.
    pub(super) fn define(&mut self, placeholder: &'static str, value: &str) {
        self.placeholders.insert(placeholder, value.to_owned());
    }

    fn expand(&self, line: &str) -> String {
        self.placeholders
            .iter()
            .fold(line.to_owned(), |line, (name, value)| line.replace(name, value))
    }

    /// Runs each command once, and observes its exit code and its JSON output.
    pub(super) fn once(&mut self, situation: &str, lines: &[&str]) {
        for line in lines {
            let facts = observe(self.cluster, &self.expand(line));
            self.listing.add(&format!("{situation}: {line}"), facts);
        }
    }

    /// Like [`Self::once`], for commands that depend on timing, and that have the same result when repeated.
    pub(super) fn poll(&mut self, situation: &str, lines: &[&str]) {
        for line in lines {
            let expanded = self.expand(line);
            self.listing.poll(&format!("{situation}: {line}"), || observe(self.cluster, &expanded));
        }
    }

    /// Observes admin routes. `host` is a node's ID, or the host number of another program with the same admin port.
    pub(super) fn routes(&mut self, situation: &str, host: impl Fn() -> u8, paths: &[&str]) {
        for path in paths {
            self.get(situation, &host, path, facts::json);
        }
    }

    /// Like [`Self::routes`], for the metrics with this prefix.
    pub(super) fn metrics(&mut self, situation: &str, host: impl Fn() -> u8, prefix: &str) {
        self.get(situation, host, "/metrics", |text| facts::metrics(text, prefix));
    }

    fn get(
        &mut self,
        situation: &str,
        host: impl Fn() -> u8,
        path: &str,
        read: impl Fn(&str) -> Facts,
    ) {
        self.listing.poll(&format!("{situation}: GET {path}"), || {
            match self.cluster.try_get(host(), path) {
                Ok(text) => read(&text).into_iter().chain(["status 200".to_owned()]).collect(),
                Err(error) => Facts::from([format!("failed: {error:?}")]),
            }
        });
    }

    /// Like [`Self::poll`], for JSON from another source.
    pub(super) fn json(&mut self, subject: &str, read: impl Fn() -> String) {
        self.listing.poll(subject, || facts::json(&read()));
    }

    /// Starts a program, whose log has the program's name.
    pub(super) fn spawn(&self, line: &str) -> Process {
        self.cluster
            .spawn(line.split(' ').next().unwrap(), &mut command(self.cluster, &self.expand(line)))
    }

    /// Starts a proxy, and waits for its address.
    pub(super) fn proxy(&self, name: &str) -> (Process, SocketAddr) {
        let process = self.spawn(&format!("{name} --listen 127.0.0.1:0 --timeout 1m"));
        let line = self.cluster.wait_for_log(name, "listening at ");
        (process, line.rsplit(' ').next().unwrap().parse().unwrap())
    }

    /// Observes the exit code after SIGTERM.
    pub(super) fn terminate(&mut self, name: &str, mut process: Process) {
        process.signal(Signal::TERM);
        self.listing
            .add(&format!("SIGTERM: {name}"), Facts::from([facts::exit(process.exit_code())]));
    }

    pub(super) fn finish(self) {
        self.listing.finish();
    }
}

fn command(cluster: &TestCluster, line: &str) -> Command {
    let (line, input) = line.split_once(" < ").unwrap_or((line, "/dev/null"));
    let with_key = line.strip_prefix("HOVERCRAFT_KEY=").and_then(|rest| rest.split_once(' '));
    let (key, line) = with_key.unwrap_or(("", line));
    let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let mut command = cluster.command(program(name), arguments);
    command.stdin(File::open(cluster.path(input)).unwrap()).env("HOVERCRAFT_KEY", key);
    command
}

fn observe(cluster: &TestCluster, line: &str) -> Facts {
    let output = run(&mut command(cluster, line));
    // A failed test shows this.
    println!("{:.400}", output.to_string());
    let mut found = if line.contains("json") { facts::json(&output.stdout) } else { Facts::new() };
    found.insert(facts::exit(output.code));
    found
}
