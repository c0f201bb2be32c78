//! Logs of the control and admin threads, on stderr.

use std::io::IsTerminal as _;

use thiserror::Error;
use tracing::info;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

use crate::plan::Plan;
use crate::words;

/// Why there are no logs.
#[derive(Debug, Error)]
#[error("--log {filter}: {error}; write something like `info` or `hovercraft_node=debug`")]
pub(crate) struct FilterError {
    filter: String,
    error: WrongFilter,
}

/// What is wrong with it.
#[derive(Debug, Error)]
enum WrongFilter {
    #[error(transparent)]
    Syntax(#[from] ParseError),
    /// A target's name would be taken, and nothing else logged.
    #[error("no level is called {0}: did you mean {1}? If it is a target, say {0}=trace")]
    Level(String, &'static str),
}

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// How alike a word and a level are that is meant by it, of 1.
const ALIKE: f64 = 0.8;

fn read(filter: &str) -> Result<EnvFilter, WrongFilter> {
    let words = filter.split(',').map(|word| word.rsplit('=').next().unwrap_or(word).trim());
    for word in words.map(str::to_lowercase) {
        let alike = LEVELS.map(|level| (level, strsim::jaro_winkler(level, &word)));
        let meant = alike.iter().max_by(|one, other| one.1.total_cmp(&other.1));
        if let Some(&(level, likeness)) = meant.filter(|&&(level, _)| level != word)
            && likeness > ALIKE
        {
            return Err(WrongFilter::Level(word, level));
        }
    }
    Ok(EnvFilter::try_new(filter)?)
}

/// Writes what `filter` lets through, as text or as a JSON object per line. The second call in a process changes
/// nothing.
///
/// # Errors
///
/// [`FilterError`] when the filter cannot be read.
pub(crate) fn init(filter: &str, json: bool) -> Result<(), FilterError> {
    let read = read(filter).map_err(|error| FilterError { filter: filter.to_owned(), error })?;
    let logs = tracing_subscriber::fmt().with_env_filter(read).with_writer(std::io::stderr);
    // Complaining of a full disk or a closed terminal would go to the same place, and end the thread.
    let logs = logs.with_ansi(std::io::stderr().is_terminal()).log_internal_errors(false);
    // An error means that there are logs already.
    let _ = if json { logs.json().try_init() } else { logs.try_init() };
    Ok(())
}

/// The settings in brief.
pub(crate) fn log_start(plan: &Plan) {
    let Plan { cluster, group, member, .. } = plan;
    let node = &group.node;
    info!(
        version = env!("CARGO_PKG_VERSION"),
        config = %cluster.file.display(),
        cluster = cluster.name,
        group = group.name,
        id = member.id.number(),
        // That of a folder is said when it was read.
        incarnation = plan.group.node.storage.data_dir.is_none().then(|| tracing::field::display(format!("{:016x}", plan.incarnation()))),
        mode = group.mode_name().0,
        switches = ?group.switches,
        service = group.service,
        data = %member.data,
        multicast = group.multicast.map(tracing::field::display),
        admin = %member.admin,
        members = group.members.len(),
        threads = words::threads(node.threads),
        idle = words::idle(node.idle),
        cores = ?node.cores,
        key = cluster.key_file.is_some(),
        audit = node.audit,
        "node starts"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_cannot_be_read_is_named() {
        let error = init("info,=[", false).unwrap_err().to_string();
        assert!(error.starts_with("--log info,=[: "), "{error}");
    }

    #[test]
    fn a_level_that_is_mistyped_is_no_target() {
        for (filter, meant) in [("debgu", "debug"), ("info,kv=tarce", "trace"), ("Warning", "warn")]
        {
            let error = init(filter, false).unwrap_err().to_string();
            assert!(error.contains(&format!("did you mean {meant}?")), "{error}");
        }
        for filter in ["DEBUG", "2", "counter", "hovercraft_node=debug,warn", "debgu=trace"] {
            assert!(read(filter).is_ok(), "{filter}");
        }
    }
}
