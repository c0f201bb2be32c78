//! Values of options that are neither plain numbers nor one of a few words.

/// A length of a round: long enough to count, short enough for rounds to alternate.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    let seconds: f64 = text.parse().map_err(|_| "no number".to_owned())?;
    if (0.1..=60.0).contains(&seconds) { Ok(seconds) } else { Err("must be 0.1 to 60".to_owned()) }
}

/// Signals that a test of faults wants, by name; all by number.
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
