//! The section `server` of a group: the program that the service `server` replicates (docs/guide/servers.md).
//!
//! Invariants:
//! 1. The fields that must be equal on all nodes are the group's `settings`, so the log carries them.
//! 2. Equal fields give the same text in every release.
//! 3. A text from the log keeps its meaning when a default of cluster.ron changes. It always states `check`, and
//!    omits `needs_image` only if that is false.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hovercraft_types::SETTINGS_MAX;
use serde::{Deserialize, Serialize};

use crate::bounds::Check;
use crate::error::{ConfigError, Problem};
use crate::file::GroupFile;
use crate::keywords::Keywords;
use crate::position::Positions;
use crate::quantity::{Size, Span};
use crate::settings::{Name, ron_options};

/// The first thread's stack alone counts as 8 MiB of memory, and the C library has 2 MiB.
const LIMIT_MIN: u64 = 16 << 20;

const CHECKS: Keywords<OutputCheck> = Keywords {
    keywords: &[("later", OutputCheck::Later), ("before", OutputCheck::Before)],
    choices: "later or before",
};

/// The program that the service `server` replicates.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Server {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The TCP ports that the program listens on.
    pub ports: Vec<u16>,
    /// The absolute path of its data directory, which is also its working directory.
    pub data: Option<String>,
    /// Its environment variables.
    pub environment: BTreeMap<String, String>,
    /// A file with further variables, as cluster.ron names it. See [`crate::Group::load_settings`].
    pub environment_file: Option<String>,
    /// That file's path, which is relative to the directory of cluster.ron.
    pub environment_path: Option<PathBuf>,
    /// The CPU time after which the cluster aborts an entry, and restarts the program.
    pub abort_after: Option<Duration>,
    /// When the nodes' output is compared.
    pub check: OutputCheck,
    /// The most bytes of memory that the program may map.
    pub memory_max: Option<u64>,
    /// The most bytes that its files may have.
    pub disk_max: Option<u64>,
    /// Whether the program may only start from an image, and never from the hosts' files.
    pub needs_image: bool,
    /// The absolute paths of further directories that a program on an image may write. A restart discards their files.
    pub scratch: Vec<String>,
    /// Where this node keeps its copies of the program's files. It may differ between nodes.
    pub work_dir: Option<String>,
    /// The file from which the random seed is derived. The path may differ between nodes.
    pub secret_file: Option<String>,
    /// The path of the cluster's `key_file`, which takes the place of a missing `secret_file`.
    pub cluster_key_file: Option<PathBuf>,
}

/// When the output of a replicated server is compared between nodes.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum OutputCheck {
    /// Clients get one node's output at once. The nodes compare hashes afterwards.
    Later,
    /// Clients get only output on which a majority agrees.
    #[default]
    Before,
}

/// Optional fields are printed only if they are set, because an earlier release refuses those that it lacks.
#[derive(Clone, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename = "Server")]
pub(crate) struct ServerFile {
    pub(crate) command: Vec<String>,
    ports: Vec<u64>,
    data: Option<String>,
    pub(crate) environment: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    abort_after: Option<Span>,
    check: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    memory_max: Option<Size>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disk_max: Option<Size>,
    /// Without it, cluster.ron means true, and the log means false (invariant 3).
    #[serde(skip_serializing_if = "Option::is_none")]
    needs_image: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    scratch: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    environment_file: Option<String>,
    work_dir: Option<String>,
    secret_file: Option<String>,
}

impl Default for ServerFile {
    fn default() -> Self {
        let mut file = Self::from(&Server::default());
        file.needs_image = None;
        file
    }
}

impl From<&Server> for ServerFile {
    fn from(server: &Server) -> Self {
        Self {
            command: server.command.clone(),
            ports: server.ports.iter().map(|&port| port.into()).collect(),
            data: server.data.clone(),
            environment: server.environment.clone(),
            abort_after: server.abort_after.map(Span),
            check: CHECKS.name(server.check),
            memory_max: server.memory_max.map(Size),
            disk_max: server.disk_max.map(Size),
            needs_image: Some(server.needs_image),
            scratch: server.scratch.clone(),
            environment_file: server.environment_file.clone(),
            work_dir: server.work_dir.clone(),
            secret_file: server.secret_file.clone(),
        }
    }
}

impl Server {
    /// The text that the log carries. It omits `environment_file`, `work_dir` and `secret_file`.
    #[must_use]
    pub fn to_settings(&self) -> String {
        let quoted = |text: &String| format!("\"{}\"", text.escape_default());
        let command: Vec<_> = self.command.iter().map(quoted).collect();
        let mut text = format!("(command: [{}], ports: {:?}", command.join(", "), self.ports);
        if let Some(data) = &self.data {
            text += &format!(", data: {}", quoted(data));
        }
        text.extend(self.abort_after.map(|time| format!(", abort_after: \"{}\"", Span(time))));
        if !self.environment.is_empty() {
            let pair = |(name, value)| format!("{}: {}", quoted(name), quoted(value));
            let pairs: Vec<_> = self.environment.iter().map(pair).collect();
            text += &format!(", environment: {{{}}}", pairs.join(", "));
        }
        for (name, limit) in [("memory_max", self.memory_max), ("disk_max", self.disk_max)] {
            text.extend(limit.map(|bytes| format!(", {name}: \"{}\"", Size(bytes))));
        }
        text.extend(self.needs_image.then_some(", needs_image: true"));
        if !self.scratch.is_empty() {
            let paths: Vec<_> = self.scratch.iter().map(quoted).collect();
            text += &format!(", scratch: [{}]", paths.join(", "));
        }
        format!("{text}, check: {})", CHECKS.name(self.check))
    }

    /// Parses and validates the text of [`Self::to_settings`].
    ///
    /// # Errors
    ///
    /// A message for the operator.
    pub fn from_settings(text: &str) -> Result<Self, String> {
        let mut file: ServerFile =
            ron_options().from_str(text).map_err(|error| error.code.to_string())?;
        file.needs_image.get_or_insert(false);
        let check = Check { file: Path::new(""), positions: &Positions::of(text) };
        let server = check.server_fields("server", &file);
        server.map_err(|error| format!("{}: {}", error.field, error.problem))
    }
}

impl Check<'_> {
    pub(crate) fn server(
        &self,
        base: &str,
        group: &GroupFile,
    ) -> Result<Option<Server>, ConfigError> {
        let Some(file) = &group.server else { return Ok(None) };
        let field = format!("{base}.server");
        if group.service.0 != "server" {
            let found = format!("a section for the service {}", group.service);
            let remedy = "set `service: server`, or remove the section";
            return Err(self.error(&field, Problem::NotServed { found, remedy }));
        }
        if let Some(text) = &group.settings {
            let found = format!("{text:?}");
            let remedy = "the section `server` holds this service's settings; remove `settings`";
            return Err(
                self.error(&format!("{base}.settings"), Problem::NotServed { found, remedy })
            );
        }
        let server = self.server_fields(&field, file)?;
        let len = Size(server.to_settings().len() as u64);
        let remedies = ["", "move arguments into the server's own configuration file"];
        self.bytes::<usize>(&field, len, 0..=SETTINGS_MAX as u64, remedies)?;
        Ok(Some(server))
    }

    fn abort_after(
        &self,
        field: &str,
        span: Option<Span>,
    ) -> Result<Option<Duration>, ConfigError> {
        let remedies = [
            "a faster node may have ended a shorter entry. Raise it",
            "omit the field for no limit",
        ];
        let bounds = Duration::from_secs(2)..=Duration::from_hours(24);
        span.map(|span| self.time(field, span, bounds, remedies)).transpose()
    }

    fn scratch(&self, field: &str, file: &ServerFile) -> Result<Vec<String>, ConfigError> {
        for (place, text) in file.scratch.iter().enumerate() {
            let path = Path::new(text);
            let remedy = if !path.has_root() || text.contains('\0') {
                "write an absolute path"
            } else if path.parent().is_none() || path.iter().any(|name| name == "..") {
                "name a directory below /, without `..`"
            } else if path.starts_with(file.data.as_deref().unwrap_or("/data")) {
                "`data` is writable already, and a restart keeps it; remove this path"
            } else {
                continue;
            };
            let problem = Problem::NotServed { found: format!("{text:?}"), remedy };
            return Err(self.error(&format!("{field}[{place}]"), problem));
        }
        Ok(file.scratch.clone())
    }

    fn server_fields(&self, base: &str, file: &ServerFile) -> Result<Server, ConfigError> {
        let field = |name: &str| format!("{base}.{name}");
        let missing = |name, remedy| Err(self.error(&field(name), Problem::Missing { remedy }));
        let refused = |name: &str, text: &str, remedy| {
            Err(self.error(&field(name), Problem::NotServed { found: format!("{text:?}"), remedy }))
        };
        let Some(program) = file.command.first().filter(|program| !program.trim().is_empty())
        else {
            let remedy =
                "list the program and its arguments, like [\"memcached\", \"-p\", \"11211\"]";
            return missing("command", remedy);
        };
        if file.command.len() == 1 && program.contains(' ') && !program.starts_with('/') {
            return refused(
                "command",
                program,
                "no shell splits the command; quote each argument separately",
            );
        }
        if let Some(word) = file.command.iter().find(|word| word.contains('\0')) {
            return refused("command", word, "remove the NUL character");
        }
        if file.ports.is_empty() {
            return missing("ports", "list the TCP ports that the server listens on, like [11211]");
        }
        let (mut ports, mut taken) = (Vec::new(), Vec::new());
        for (place, &port) in file.ports.iter().enumerate() {
            let field = field(&format!("ports[{place}]"));
            let remedies = ["use a port that the server listens on"; 2];
            ports.push(self.count(&field, port, 1..=u16::MAX.into(), remedies)?);
            self.differs(&field, port, &mut taken, "list each port once")?;
        }
        for (name, value) in &file.environment {
            if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
                let remedy =
                    "a variable needs a name without `=`, and must not contain a NUL character";
                return refused("environment", name, remedy);
            }
        }
        let paths = [
            ("data", &file.data),
            ("work_dir", &file.work_dir),
            ("secret_file", &file.secret_file),
        ];
        for (name, path) in paths {
            if let Some(path) = path.as_ref().filter(|it| !it.starts_with('/') || it.contains('\0'))
            {
                return refused(name, path, "write an absolute path");
            }
        }
        if let Some(root) = file.data.as_ref().filter(|it| it.trim_matches('/').is_empty()) {
            return refused(
                "data",
                root,
                "every node copies this directory; name the server's own one",
            );
        }
        let limit = |name, size: Option<Size>| {
            let remedies = ["no server starts with less. Write a unit, as in \"4GiB\"", ""];
            size.map(|it| self.bytes(&field(name), it, LIMIT_MIN..=u64::MAX, remedies)).transpose()
        };
        let directory = self.file.parent().unwrap_or(Path::new(""));
        Ok(Server {
            environment_file: file.environment_file.clone(),
            environment_path: file.environment_file.as_ref().map(|name| directory.join(name)),
            memory_max: limit("memory_max", file.memory_max)?,
            disk_max: limit("disk_max", file.disk_max)?,
            command: file.command.clone(),
            ports,
            data: file.data.clone(),
            environment: file.environment.clone(),
            abort_after: self.abort_after(&field("abort_after"), file.abort_after)?,
            check: self.choice(&field("check"), &file.check, &CHECKS)?,
            needs_image: file.needs_image.unwrap_or(true),
            scratch: self.scratch(&field("scratch"), file)?,
            work_dir: file.work_dir.clone(),
            secret_file: file.secret_file.clone(),
            cluster_key_file: None,
        })
    }
}
