//! Decides whether the proxy serves clients after it has lost its registration (D4).
//!
//! The cluster that registers the proxy again may be empty, or restored from a backup. Its users can then be more
//! permissive, although no client has changed them.

/// What stops a client that gives no password.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Protection {
    #[default]
    None,
    /// The user `default` needs no password, but lacks some permissions.
    Rules,
    Login,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum State {
    #[default]
    Serving,
    /// The clients' commands wait until the cluster has reported its protection.
    Checking,
    /// The cluster has less protection than it had.
    Refusing,
}

#[derive(Debug, Default)]
pub(crate) struct Admission {
    state: State,
    expected: Protection,
}

impl Admission {
    pub(crate) fn state(&self) -> State {
        self.state
    }

    pub(crate) fn on_disconnect(&mut self) {
        if self.state == State::Serving {
            self.state = State::Checking;
        }
    }

    /// A user has changed. The cluster may fail before its next report, so the change counts as the strictest one.
    pub(crate) fn on_change(&mut self) {
        if self.state == State::Serving {
            self.expected = Protection::Login;
        }
    }

    pub(crate) fn on_report(&mut self, protection: Protection) {
        if self.state == State::Serving || protection >= self.expected {
            *self = Self { state: State::Serving, expected: protection };
        } else {
            self.state = State::Refusing;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_without_a_report_is_assumed_to_require_a_login() {
        let mut admission = Admission::default();
        admission.on_change();
        for (protection, state) in [
            (Protection::None, State::Refusing),
            (Protection::Rules, State::Refusing),
            (Protection::Login, State::Serving),
        ] {
            admission.on_disconnect();
            admission.on_report(protection);
            assert_eq!(admission.state(), state);
        }
    }
}
