//! Decides whether the proxy serves clients after it has lost its registration (D4).
//!
//! The cluster that registers the proxy again may be empty, or restored from a backup. Its users can then be more
//! permissive, although no client has changed them.

use redis_machine::users::DEFAULT;

/// What stops a client that gives no password.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Protection {
    #[default]
    None,
    /// The user `default` needs no password, but lacks some permissions.
    Rules,
    Login,
}

impl Protection {
    /// Its level in [`redis_machine::users::EXPECT`].
    pub(crate) fn level(self) -> &'static str {
        match self {
            Self::None => "0",
            Self::Rules => "1",
            Self::Login => "2",
        }
    }

    /// The error of a cluster with version 1 of the service counts as level 0.
    pub(crate) fn of_level(level: &[u8]) -> Self {
        let is_it = |it: &Self| it.level().as_bytes() == level;
        [Self::Rules, Self::Login].into_iter().find(is_it).unwrap_or_default()
    }
}

/// Whether the lines of an ACL file, with hashed passwords, leave the user `default` off or without `nopass`.
pub(crate) fn requires_login(lines: &[Vec<u8>]) -> bool {
    lines.iter().any(|line| {
        let mut words = line.split(|&byte| byte == b' ');
        let is_default = words.next() == Some(DEFAULT.as_bytes());
        let (mut is_on, mut is_nopass) = (false, false);
        for rule in words {
            match &rule.to_ascii_lowercase()[..] {
                b"on" => is_on = true,
                b"off" => is_on = false,
                b"nopass" => is_nopass = true,
                b"resetpass" | [b'#', ..] => is_nopass = false,
                b"reset" => (is_on, is_nopass) = (false, false),
                _ => {}
            }
        }
        is_default && !(is_on && is_nopass)
    })
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum State {
    #[default]
    Serving,
    /// The clients' commands wait until the cluster has reported its protection.
    Checking,
    /// The cluster has less protection than it had, or than the ACL file requires.
    Refusing,
}

#[derive(Debug, Default)]
pub(crate) struct Admission {
    state: State,
    expected: Protection,
    /// Like `expected`, but only what the cluster has reported. An assumption must not close other proxies.
    reported: Protection,
    /// What the cluster knows that it has lost. It precedes each report.
    pub(crate) lost: Protection,
    /// As of the last time that the ACL file could be read.
    pub(crate) file_requires_login: bool,
}

impl Admission {
    pub(crate) fn state(&self) -> State {
        self.state
    }

    /// The protection that the cluster must have, or else deny the clients of all proxies.
    pub(crate) fn demand(&self) -> Protection {
        if self.state == State::Serving { Protection::None } else { self.reported }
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
        let needed = if self.file_requires_login { Protection::Login } else { self.expected };
        if self.lost > protection {
            if self.state == State::Serving || self.lost > self.expected {
                self.expected = self.lost;
            }
            (self.state, self.reported) = (State::Refusing, self.lost);
        } else if self.state == State::Serving || protection >= needed {
            (self.state, self.expected, self.reported) = (State::Serving, protection, protection);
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
            assert_eq!(admission.demand(), Protection::None);
            admission.on_report(protection);
            assert_eq!(admission.state(), state);
        }
    }
}
