//! Chooses the runtime's rules, and passes the limits of the settings to it.
//!
//! A server that starts under version 3 of the service gets the corrected rules and the limits. Any other keeps the
//! rules of release 0.2.0, because its log was written under them and nodes of that release may execute it too.

use server_host::{Input, Limits, Platform, Program, Rules};

use crate::supervisor::Supervisor;
use crate::wire::IMAGES_FROM;
use crate::{Env, ServerSettings, program};

pub(crate) fn limits(server: &hovercraft_config::Server) -> Limits {
    Limits::new(server.memory_max, server.disk_max)
}

impl ServerSettings {
    /// Nodes of release 0.2.0 reject the limits, so earlier versions must too.
    pub(crate) fn under(self, version: u16) -> Result<Self, String> {
        if version < 3 && limits(&self.server) != Limits::default() {
            return Err(
                "memory_max and disk_max need version 3 of the service. Run `hovercraft-ctl upgrade` first".to_owned()
            );
        }
        if version < IMAGES_FROM && (self.server.needs_image || !self.server.scratch.is_empty()) {
            return Err(
                "needs_image and scratch need version 4 of the service. Run `hovercraft-ctl upgrade` first".to_owned()
            );
        }
        Ok(Self { version, ..self })
    }

    pub(crate) fn platform(&self, is_corrected: bool) -> Platform {
        let mut platform = program(&self.server).platform;
        platform.rules = if is_corrected { Rules::Corrected } else { Rules::Original };
        platform
    }

    /// The program that a start would run now.
    pub(crate) fn next_program(&self) -> Program {
        let mut program = program(&self.server);
        program.platform = self.platform(self.version >= 3);
        program
    }
}

/// Whether two programs differ in more than their platform, which is no reason for a restart.
pub(crate) fn differs(running: &Program, wanted: &Program) -> bool {
    let mut wanted = wanted.clone();
    wanted.platform = running.platform;
    *running != wanted
}

impl Supervisor {
    /// Puts the limits of new settings in force. Returns whether the server must run.
    pub(crate) fn apply_limits(&mut self, env: &Env) -> bool {
        let has_limits = self.state.restarts.knows_files;
        if has_limits {
            self.push(Input::Limits(limits(&env.settings().server)));
        }
        has_limits
    }
}

#[cfg(test)]
mod tests {
    use hovercraft_machine::Settings as _;

    use super::*;

    #[test]
    fn earlier_versions_keep_the_original_rules_and_reject_limits() {
        let rules = |version, fields| {
            let text = format!(r#"(command: ["a"], ports: [1]{fields})"#);
            ServerSettings::parse(version, &text).map(|it| it.next_program().platform.rules)
        };
        assert_eq!([rules(2, ""), rules(3, "")], [Ok(Rules::Original), Ok(Rules::Corrected)]);
        assert!(rules(2, r#", disk_max: "1GiB""#).unwrap_err().contains("hovercraft-ctl upgrade"));
        assert_eq!(rules(3, r#", disk_max: "1GiB""#), Ok(Rules::Corrected));
        for field in [", needs_image: true", r#", scratch: ["/a"]"#] {
            assert!(rules(3, field).unwrap_err().contains("version 4") && rules(4, field).is_ok());
        }
    }
}
