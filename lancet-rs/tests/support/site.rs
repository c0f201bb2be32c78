//! Runs the program against a server.

use std::fs;
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use hovercraft_client::test_server::TestServer;
use hovercraft_config::Mode;
use serde_json::Value;

use super::{Folder, kv_server};

/// A child process that is killed when the test ends.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[track_caller]
pub(crate) fn eventually(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "the condition was not met within a minute");
        thread::sleep(Duration::from_millis(10));
    }
}

/// A server, and a directory with its cluster.ron in which `lancet` runs.
pub(crate) struct Site {
    pub(crate) server: TestServer,
    pub(crate) directory: Folder,
}

impl Site {
    pub(crate) fn new() -> Self {
        Self::with(kv_server(Mode::Hovercraft))
    }

    pub(crate) fn with(server: TestServer) -> Self {
        let site = Self { server, directory: Folder::new() };
        site.directory.config(&site.server);
        site
    }

    pub(crate) fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lancet"));
        command.current_dir(&self.directory.0).env("HOVERCRAFT_CONFIG", "cluster.ron");
        command.env_remove("REDISCLI_AUTH").args(arguments.split_whitespace());
        command
    }

    /// Asserts the exit status, and returns standard output and standard error.
    #[track_caller]
    pub(crate) fn lancet(&self, status: i32, arguments: &str) -> String {
        let output = self.command(arguments).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(status), "{arguments}: {text}");
        text
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.file(name)).unwrap()
    }

    pub(crate) fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.read(name)).unwrap()
    }
}
