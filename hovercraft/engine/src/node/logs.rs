//! Logs of the control and admin threads, on stderr. A reader that hangs does not block them (`os/stderr.rs`).

use std::io::IsTerminal as _;

use thiserror::Error;
use tracing::info;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

use crate::os::stderr;
use crate::plan::{Plan, words};

/// An invalid log filter.
#[derive(Debug, Error)]
#[error("--log {filter}: {error}. Examples: `info`, `hovercraft_engine=debug`")]
pub struct FilterError {
    filter: String,
    error: WrongFilter,
}

/// The problem with a filter.
#[derive(Debug, Error)]
enum WrongFilter {
    #[error(transparent)]
    Syntax(#[from] ParseError),
    /// A misspelled level. It would be read as a target name, and all other logs would be disabled.
    #[error("unknown level {0}: did you mean {1}? If it is a target, write {0}=trace")]
    Level(String, &'static str),
}

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// The similarity, from 0 to 1, above which a word counts as a misspelled level.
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
    let mut directives: Vec<String> = filter.split(',').flat_map(with_engine).collect();
    directives.extend(super::log_typos::directive(filter));
    Ok(EnvFilter::try_new(directives.join(","))?)
}

/// The directive, and those that select the same logs in this crate. Its modules were once in `hovercraft_node`.
fn with_engine(directive: &str) -> Vec<String> {
    const PARTS: [&str; 9] = [
        "",
        "::admin_client",
        "::control_plane",
        "::data_path",
        "::node",
        "::os",
        "::program",
        "::service",
        "::storage",
    ];
    let mut all = vec![directive.to_owned()];
    if let Some(rest) = directive.trim().strip_prefix("hovercraft_node") {
        let parts = if rest.starts_with("::") { &PARTS[..] } else { &PARTS[..1] };
        all.extend(parts.iter().map(|part| format!("hovercraft_engine{part}{rest}")));
    }
    all
}

/// Enables logging with `filter`, as text or as one JSON object per line. Later calls have no effect.
///
/// # Errors
///
/// [`FilterError`] if the filter is invalid.
pub fn init(filter: &str, json: bool) -> Result<(), FilterError> {
    let read = read(filter).map_err(|error| FilterError { filter: filter.to_owned(), error })?;
    let logs = tracing_subscriber::fmt().with_env_filter(read).with_writer(|| stderr::Lines);
    // Reporting a full disk or a closed terminal would write to the same stream and panic the thread.
    let logs = logs.with_ansi(std::io::stderr().is_terminal()).log_internal_errors(false);
    // An error means that logging is already enabled.
    let enabled = if json { logs.json().try_init() } else { logs.try_init() };
    if enabled.is_ok() && stderr::has_writer() {
        stderr::guard_panics();
    }
    super::log_typos::warn(filter);
    Ok(())
}

/// Logs a summary of the settings.
pub(crate) fn log_start(plan: &Plan) {
    let Plan { cluster, group, member, .. } = plan;
    let node = &group.node;
    // On DPDK, the EAL's lcores decide. Each thread is logged when it runs.
    let knows_threads = plan.dpdk.is_none();
    info!(
        version = env!("CARGO_PKG_VERSION"),
        config = %cluster.file.display(),
        cluster = cluster.name,
        group = group.name,
        id = member.id.number(),
        // With a data directory, the incarnation is logged after the directory has been read.
        incarnation = plan.group.node.storage.data_dir.is_none().then(|| tracing::field::display(format!("{:016x}", plan.incarnation()))),
        mode = group.mode_name().0,
        switches = ?group.switches,
        service = group.service,
        data = %member.data,
        multicast = group.multicast.map(tracing::field::display),
        admin = %member.admin,
        members = group.members.len(),
        threads = knows_threads.then(|| words::threads(node.threads)),
        idle = words::idle(node.idle),
        cores = knows_threads.then(|| tracing::field::debug(&node.cores)),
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
    fn a_filter_for_hovercraft_node_selects_the_logs_of_the_engine() {
        use tracing::Level;
        let shows = |filter| {
            let logs = tracing_subscriber::fmt().with_env_filter(read(filter).unwrap()).finish();
            tracing::subscriber::with_default(logs, || tracing::enabled!(Level::DEBUG))
        };
        assert!(shows("warn,hovercraft_node=debug") && shows("hovercraft_node::logs=debug"));
        assert!(!shows("debug,hovercraft_node=warn") && !shows("hovercraft_node::disk=debug"));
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
