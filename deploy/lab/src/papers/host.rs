//! Runs programs on a host, which is an ssh destination or a network namespace.
//!
//! Both kinds get the same shell scripts. A script that starts a program or creates a directory watches its standard
//! input, and cleans up when that ends or has no heartbeat for a minute. This covers a normal end, a killed lab, and a
//! broken connection.
//!
//! Invariant: the scripts are constants. All other text reaches the shell as quoted arguments.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use super::child::{Input, Process};
use super::hosts_file::Entry;
use crate::ffi;

/// How long a connection or a program may take to start.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns when the heartbeats end. `$order` is then the line that ended them, if there was one.
const WATCH: &str = r#"while order=$(timeout --foreground 60 sh -c 'read -r line && echo "$line"') && [ -z "$order" ]; do :; done"#;

/// Runs in the background of a program that leads its process group. A node exits at once only after two signals.
const STOP: &str = r#"[ "$order" = kill ] || { kill -TERM $$; kill -INT $$; n=0; while [ $n -lt 100 ] && kill -0 $$; do n=$((n + 1)); sleep 0.03; done; }; kill -KILL -$$"#;

/// Answers each line that is not a heartbeat with the host's CPU times.
const SAMPLE_CPU: &str = r#"while read -r order; do [ -z "$order" ] || { read -r times </proc/stat; echo "$times"; }; done"#;

/// The unit of /proc/stat, in seconds.
const TICK: f64 = 0.01;

/// The way to a host.
#[derive(Debug)]
pub(super) enum Access {
    Ssh { options: Vec<String>, sudo: bool },
    Namespace(File),
}

/// A host with a temporary directory.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) entry: Entry,
    access: Access,
    directory: String,
}

impl Access {
    /// A command that runs `script` with these arguments, as the leader of a new process group.
    fn command(&self, name: &str, script: &str, arguments: &[&str]) -> anyhow::Result<Command> {
        let words = [&["setsid", "--wait", "sh", "-c", script, "sh"], arguments].concat();
        match self {
            Self::Ssh { options, sudo } => {
                let words: Vec<String> = words.into_iter().map(quote).collect();
                let line = format!("{}{}", if *sudo { "sudo -n " } else { "" }, words.join(" "));
                let mut command = Command::new("ssh");
                // ssh uses the first value of an option, so the user's options win.
                command.args(options).args(["-T", "-oBatchMode=yes", "-oConnectTimeout=20"]);
                command.args(["-oServerAliveInterval=20", "--", name, &line]);
                Ok(command)
            }
            Self::Namespace(network) => {
                let mut command = Command::new(words[0]);
                ffi::prepare(command.args(&words[1..]), Some(network.try_clone()?), false);
                Ok(command)
            }
        }
    }
}

impl Host {
    /// Creates a directory in `parent`. It exists until the returned process is dropped.
    pub(super) fn connect(
        entry: Entry,
        access: Access,
        parent: &str,
    ) -> anyhow::Result<(Self, Process)> {
        let create =
            r#"made=$(mktemp -d -p "$1" --suffix=.hovercraft) && cd "$made" || exit; made=$PWD"#;
        let script = format!(r#"{create}; echo "directory: $made"; {WATCH}; rm -rf "$made""#);
        let command = access.command(&entry.ssh, &script, &[parent])?;
        let name = format!("the connection to {}", entry.ssh);
        let mut keeper = Process::start(name, command, Input::Heartbeats)?;
        let directory = keeper.wait_for("directory: ", START_TIMEOUT).with_context(|| {
            format!(
                "cannot use {}. It must accept a login without a prompt, and {parent} must be writable",
                entry.ssh
            )
        })?;
        Ok((Self { entry, access, directory }, keeper))
    }

    /// Makes a local program available in the host's directory.
    pub(super) fn install(&self, name: &str, program: &Path) -> anyhow::Result<()> {
        if let Access::Namespace(_) = self.access {
            return Ok(std::os::unix::fs::symlink(program, Path::new(&self.directory).join(name))?);
        }
        let bytes = std::fs::read(program);
        self.upload(
            name,
            bytes.with_context(|| format!("cannot read {}", program.display()))?,
            "700",
        )
    }

    /// Writes a file in the host's directory.
    pub(super) fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.upload(name, text.into(), "600")
    }

    fn upload(&self, name: &str, bytes: Vec<u8>, mode: &str) -> anyhow::Result<()> {
        let script = r#"cat >"$1" && chmod "$2" "$1""#;
        let title = format!("copying {name}");
        self.shell(&title, script, &[name, mode], Input::Bytes(bytes))?.output().map(drop)
    }

    /// Starts an installed program. Sending `kill` to the process kills it without warning.
    pub(super) fn start(&self, program: &str, arguments: &[&str]) -> anyhow::Result<Process> {
        let script = format!(
            r#"exec 3<&0; {{ {WATCH}; {STOP}; }} <&3 >/dev/null 2>&1 & exec "$@" </dev/null 3<&-"#
        );
        let path = format!("./{program}");
        self.shell(program, &script, &[&[path.as_str()], arguments].concat(), Input::Heartbeats)
    }

    /// Starts the process that [`busy_seconds`] needs.
    pub(super) fn start_cpu_meter(&self) -> anyhow::Result<Process> {
        let mut meter = self.shell("reading /proc/stat", SAMPLE_CPU, &[], Input::Heartbeats)?;
        busy_seconds(std::slice::from_mut(&mut meter))?;
        Ok(meter)
    }

    fn shell(
        &self,
        title: &str,
        script: &str,
        arguments: &[&str],
        input: Input,
    ) -> anyhow::Result<Process> {
        let script = format!(r#"cd "$1" || exit; shift; {script}"#);
        let arguments = [&[self.directory.as_str()], arguments].concat();
        let command = self.access.command(&self.entry.ssh, &script, &arguments)?;
        Process::start(format!("{title} on {}", self.entry.ssh), command, input)
    }
}

/// The CPU time that each meter's host has used since it booted, on all cores and including interrupts.
pub(super) fn busy_seconds(meters: &mut [Process]) -> anyhow::Result<Vec<f64>> {
    meters.iter().for_each(|meter| meter.send("sample"));
    let read = |meter: &mut Process| {
        let times = meter.wait_for("cpu ", START_TIMEOUT)?;
        busy_ticks(&times).map(|ticks| ticks * TICK).context("cannot parse /proc/stat")
    };
    meters.iter_mut().map(read).collect()
}

fn busy_ticks(times: &str) -> Option<f64> {
    let times: Vec<f64> = times.split_whitespace().map_while(|time| time.parse().ok()).collect();
    let [user, nice, system, _idle, _iowait, irq, softirq, ..] = times[..] else { return None };
    Some(user + nice + system + irq + softirq)
}

/// Quotes a word for the login shell. It avoids backslashes, whose meaning differs between shells.
fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r#"'"'"'"#))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_word_reaches_the_program_unchanged() {
        for word in
            ["", "a b", "it's", "$(echo x) `echo y` $HOME", "\"; echo z #", "*", "\\", WATCH]
        {
            let line = format!("printf '[%s]' {}", quote(word));
            let output = Command::new("sh").args(["-c", &line]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("[{word}]"));
        }
    }

    #[test]
    fn busy_time_includes_interrupts_and_excludes_waiting() {
        assert_eq!(busy_ticks(" 1 2 4 8 16 32 64 128 0 0"), Some(103.0));
        assert_eq!(busy_ticks("1 2 x"), None);
    }
}
