//! The lines of `server status` about memory and disk space.

use server_host::{Limits, Usage};

const NOT_ENFORCED: &str = "The limits apply after `hovercraft-ctl server restart`, because the server was started before \
                            service version 3.\n";

pub(super) fn lines(usage: Option<Usage>, limits: Limits) -> String {
    let Some(usage) = usage else {
        return if limits == Limits::default() { "" } else { NOT_ENFORCED }.to_owned();
    };
    let line = |name: &str, used: u64, limit: Option<u64>| {
        let limit = limit.map_or(", no limit".to_owned(), |it| format!(" of {} MiB", it >> 20));
        format!("{name:12}{} MiB{limit}\n", used.div_ceil(1 << 20))
    };
    line("memory:", usage.memory, limits.memory) + &line("disk:", usage.disk, limits.disk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn use_is_shown_with_its_limit_unless_that_is_not_in_force() {
        let limits = Limits::new(Some(1 << 30), None);
        assert_eq!(
            lines(Some(Usage::new(3 << 20, 1)), limits),
            "memory:     3 MiB of 1024 MiB\ndisk:       1 MiB, no limit\n"
        );
        assert_eq!(lines(None, limits), NOT_ENFORCED);
        assert_eq!(lines(None, Limits::default()), "");
    }
}
