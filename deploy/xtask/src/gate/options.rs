//! The gate's command line, and the steps that it selects.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use super::step::{Mode, Step};

pub(super) const HELP: &str = "\
Checks the workspace. As root, it installs missing Debian packages. Otherwise it lists the checks that it skipped.

usage: deploy/test.sh [--quick | --ci | --long] [OPTION]...

Without a mode, this is the ordinary run: one build, the unit tests, a sample of the simulator, and one end-to-end test
for each main feature.

  --quick        formatting, the lints of uncommitted changes, and the tests of the pure crates
  --ci           what CI checks after the ordinary run: lints, released interfaces, all other tests and simulations
  --long         all steps, with new seeds and release builds. It continues after a failure
  --list         show the selected steps and their commands. With no other option, show all steps
  --only NAMES   run these steps and their prerequisites. Separate names with commas. 'chaos-*' selects by prefix
  --keep-going   continue after a failure
  --resume       continue the last run that had the same mode and --only, with its seed. Passed steps do not run
                 again. A failed step runs again only if the source has changed
  --seed N       the first seed of the long steps (default: random)

Each step's output is in target/gate/NAME.log.
Exit status: 0 if no step failed, 1 if a step failed, 2 for a usage error.";

#[derive(Debug, Default)]
pub(super) struct Options {
    mode: Option<Mode>,
    only: Vec<String>,
    pub(super) help: bool,
    pub(super) list: bool,
    pub(super) keep_going: bool,
    pub(super) resume: bool,
    pub(super) seed: Option<u32>,
}

impl Options {
    pub(super) fn parse(mut words: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut options = Self::default();
        while let Some(word) = words.next() {
            let (name, mut attached) = match word.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (word.as_str(), None),
            };
            let mut value =
                || attached.take().or_else(|| words.next()).ok_or(format!("{name} needs a value"));
            match name {
                "-h" | "--help" => options.help = true,
                "--quick" => options.mode = Some(Mode::Quick),
                "--ci" => options.mode = Some(Mode::Ci),
                "--long" => options.mode = Some(Mode::Long),
                "--list" => options.list = true,
                "--keep-going" => options.keep_going = true,
                "--resume" => options.resume = true,
                "--only" => options.only.extend(value()?.split(',').map(|it| it.trim().to_owned())),
                "--seed" => {
                    let invalid = |_| format!("--seed: give a number from 0 to {}", u32::MAX);
                    options.seed = Some(value()?.parse().map_err(invalid)?);
                }
                _ => return Err(format!("unknown option {word}; see --help")),
            }
            if attached.is_some() {
                return Err(format!("{name} takes no value"));
            }
        }
        if options.resume && options.seed.is_some() {
            return Err("--resume keeps the seed of the last run, so omit --seed".to_owned());
        }
        options.keep_going |= options.mode() == Mode::Long;
        Ok(options)
    }

    pub(super) fn mode(&self) -> Mode {
        self.mode.unwrap_or_default()
    }

    /// Each selection has its own journal, so that reproducing one step keeps the results of a whole run.
    pub(super) fn journal_name(&self) -> String {
        let mode = self.mode().name();
        if self.names_steps() {
            format!("{mode}-{:x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(&self.only))
        } else {
            mode.to_owned()
        }
    }

    fn names_steps(&self) -> bool {
        !self.only.is_empty()
    }

    /// The selected steps, without their prerequisites.
    pub(super) fn select(&self, table: &[Step]) -> Result<Vec<Step>, String> {
        let matches = |pattern: &str, step: &Step| match pattern.strip_suffix('*') {
            Some(prefix) => step.name.starts_with(prefix),
            None => step.name == pattern,
        };
        if let Some(unknown) =
            self.only.iter().find(|it| !table.iter().any(|step| matches(it, step)))
        {
            return Err(format!("no step is named {unknown:?}; see --list"));
        }
        let is_selected = |step: &&Step| {
            if self.names_steps() {
                self.only.iter().any(|pattern| matches(pattern, step))
            } else {
                step.modes.contains(&self.mode()) || self.list && self.mode.is_none()
            }
        };
        Ok(table.iter().filter(is_selected).copied().collect())
    }
}
