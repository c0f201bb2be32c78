//! The values of cluster.ron that can be secrets: a service's `settings`, and a server's arguments and environment.
//!
//! Invariants:
//! 1. A hidden value is replaced by a constant. A hash would let its reader test guessed passwords.
//! 2. A file with that constant is refused, so a copy of printed output cannot replace a password with it.
//! 3. No error quotes a line of `server.environment_file`.

use std::fs;
use std::path::Path;

use hovercraft_types::SETTINGS_MAX;

use crate::bounds::Check;
use crate::error::{ConfigError, Problem};
use crate::file::{File, GroupFile};
use crate::settings::ron_options;
use crate::{Group, Server, check_secret_file};

/// What is shown in place of a value that can be a secret.
pub const HIDDEN: &str = "<hidden>";

/// A server's program, and [`HIDDEN`] if it has arguments.
#[must_use]
pub fn hide_arguments(command: &[String]) -> Vec<String> {
    match command {
        [program, _, ..] => vec![program.clone(), HIDDEN.to_owned()],
        _ => command.to_vec(),
    }
}

/// Hides the secrets in a text of [`Cluster::to_ron`](crate::Cluster::to_ron), and keeps the comments that follow it.
///
/// # Errors
///
/// A message that can be shown instead, if the text cannot be parsed.
pub fn hide_secrets(text: &str) -> Result<String, &'static str> {
    let mut file: File = ron_options().from_str(text).map_err(
        |_| "the configuration is not shown, because this release cannot find the secrets in it",
    )?;
    for group in &mut file.groups {
        if let Some(settings) = group.settings.as_mut().filter(|text| !text.is_empty()) {
            HIDDEN.clone_into(settings);
        }
        if let Some(server) = &mut group.server {
            server.command = hide_arguments(&server.command);
            server.environment.values_mut().for_each(|value| HIDDEN.clone_into(value));
        }
    }
    let mut hidden = file.to_ron();
    hidden.extend(text.split_inclusive('\n').filter(|line| line.starts_with("//")));
    Ok(hidden)
}

impl Check<'_> {
    /// Invariant 2.
    pub(crate) fn nothing_hidden(&self, base: &str, group: &GroupFile) -> Result<(), ConfigError> {
        let is_hidden = |value: &String| value == HIDDEN;
        let server = group.server.as_ref();
        let field = if group.settings.iter().any(is_hidden) {
            "settings"
        } else if server.is_some_and(|server| server.command.iter().any(is_hidden)) {
            "server.command"
        } else if server.is_some_and(|server| server.environment.values().any(is_hidden)) {
            "server.environment"
        } else {
            return Ok(());
        };
        let found = format!("{HIDDEN:?}");
        let remedy = "write the real value, which `hovercraft-ctl config --show-secrets` prints";
        Err(self.error(&format!("{base}.{field}"), Problem::NotServed { found, remedy }))
    }
}

impl Group {
    /// The service's settings as the log carries them: [`Self::settings`], with the variables of a server's
    /// `environment_file`. Only this function reads that file, so clients do not need it.
    ///
    /// # Errors
    ///
    /// A message for the operator, if that file is unreadable, invalid, or readable by all users.
    pub fn load_settings(&self) -> Result<Option<String>, String> {
        let Some(server @ Server { environment_path: Some(path), .. }) = &self.server else {
            return Ok(self.settings.clone());
        };
        settings_with_file(server.clone(), path)
            .map(Some)
            .map_err(|why| format!("server.environment_file {}: {why}", path.display()))
    }
}

fn settings_with_file(mut server: Server, path: &Path) -> Result<String, String> {
    let unreadable = |error| format!("{error}. The nodes and `settings apply` need this file");
    let text = fs::read_to_string(path).map_err(unreadable)?;
    check_secret_file(path).map_err(|exposed| exposed.to_string())?;
    for (number, line) in (1..).zip(text.lines().map(str::trim_start)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = variable(line).map_err(|why| format!("line {number} {why}"))?;
        if server.environment.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(format!(
                "line {number} sets a variable that an earlier line or `server.environment` sets. Remove one of them"
            ));
        }
    }
    let settings = server.to_settings();
    if settings.len() > SETTINGS_MAX {
        return Err(format!(
            "with its variables, the settings exceed {SETTINGS_MAX} bytes. Move long values to a file in `data`"
        ));
    }
    Ok(settings)
}

/// Shells, systemd and Docker treat quotes differently, so a quoted value is refused.
fn variable(line: &str) -> Result<(&str, &str), &'static str> {
    let is_name = |name: &str| !name.is_empty() && !name.contains(char::is_whitespace);
    match line.split_once('=') {
        Some((_, value)) if is_quoted(value) => {
            Err("has quotes around its value. Remove them, because a value is taken literally")
        }
        Some((name, value)) if is_name(name) && !line.contains('\0') => Ok((name, value)),
        _ => Err("is invalid. Write NAME=value"),
    }
}

fn is_quoted(value: &str) -> bool {
    ['"', '\'']
        .into_iter()
        .any(|quote| value.strip_prefix(quote).is_some_and(|rest| rest.ends_with(quote)))
}
