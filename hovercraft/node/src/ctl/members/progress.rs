//! The output of a command that changes the membership.

use serde_json::{Value, json};
use stdio::eprintln;

use crate::ctl::say;

/// Prints each step once. With `--json`, it collects them for one object at the end.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) json: bool,
    pub(super) leader: Option<u8>,
    /// The command's own JSON keys.
    pub(super) more: Vec<(&'static str, Value)>,
    steps: Vec<String>,
}

impl Progress {
    pub(super) fn new(json: bool) -> Self {
        Self { json, ..Self::default() }
    }

    pub(super) fn step(&mut self, text: String) {
        self.tell(text, |text| _ = say(&format!("{text}\n")));
    }

    /// Like [`Self::step`], for a problem on standard error.
    pub(super) fn trouble(&mut self, text: String) {
        self.tell(text, |text| eprintln!("{text}"));
    }

    fn tell(&mut self, text: String, print: impl FnOnce(&str)) {
        if self.steps.contains(&text) {
            return;
        }
        if !self.json {
            print(&text);
        }
        self.steps.push(text);
    }

    /// Returns `code`, the command's exit code.
    pub(super) fn finish(self, code: u8) -> u8 {
        if self.json {
            let mut said = json!({"done": code == 0, "exit": code, "leader": self.leader, "steps": self.steps});
            self.more.into_iter().for_each(|(key, value)| said[key] = value);
            say(&format!("{said}\n"));
        }
        code
    }
}
