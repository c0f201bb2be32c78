//! Parsers for option values that are neither integers nor enums.

/// Parses the duration of a round. It must be long enough to measure, and short enough for rounds to interleave.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    let seconds: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if (0.1..=60.0).contains(&seconds) { Ok(seconds) } else { Err("must be 0.1 to 60".to_owned()) }
}

/// Parses a signal number, or the name of a signal that is useful for fault injection.
pub(super) fn signal(text: &str) -> Result<i32, String> {
    let name = text.to_ascii_uppercase();
    match name.strip_prefix("SIG").unwrap_or(&name) {
        "KILL" => Ok(libc::SIGKILL),
        "TERM" => Ok(libc::SIGTERM),
        "INT" => Ok(libc::SIGINT),
        "STOP" => Ok(libc::SIGSTOP),
        "CONT" => Ok(libc::SIGCONT),
        number => match number.parse() {
            Ok(number @ 1..=64) => Ok(number),
            _ => Err("must be KILL, TERM, INT, STOP, CONT or a number from 1 to 64".to_owned()),
        },
    }
}
