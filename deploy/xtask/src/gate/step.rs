//! The description of one step of the gate.

/// A set of steps that one command runs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Mode {
    Quick,
    #[default]
    Ordinary,
    /// The checks that CI runs after the ordinary run.
    Ci,
    Long,
}

impl Mode {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Quick => "quick",
            Self::Ordinary => "ordinary",
            Self::Ci => "ci",
            Self::Long => "long",
        }
    }
}

/// How a step shares the machine.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Lane {
    /// One step at a time, at normal priority.
    Main,
    /// Like `Main`, and it holds Cargo's lock on target/debug.
    Build,
    /// Steps that do not depend on real time. They run at idle priority, while tests wait for their clusters.
    Background,
    /// Background steps that hold that lock, and therefore run one at a time.
    Lint,
    /// No other step runs at the same time.
    Alone,
}

/// A shell condition, and the reason for the skip if it is false.
pub(super) type Condition = (&'static str, &'static str);

pub(super) const ROOT: Condition =
    ("has_namespaces", "needs root with the right to create network namespaces");
pub(super) const X86: Condition = ("[ $HOSTTYPE = x86_64 ]", "needs x86-64");
pub(super) const DPDK: Condition =
    ("has_dpdk", "needs DPDK (Debian packages pkg-config, libdpdk-dev, libclang-dev)");
pub(super) const PYTHON: Condition =
    ("has_venv", "needs Python with venv (Debian package python3-venv)");

#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) name: &'static str,
    /// Bash, which can use the functions and variables of deploy/testing/steps.sh.
    pub(super) command: &'static str,
    /// The modes that select it. Without any, it runs only as a prerequisite.
    pub(super) modes: &'static [Mode],
    pub(super) lane: Lane,
    /// The names of its prerequisites, separated by spaces. They precede it in the table.
    pub(super) after: &'static str,
    pub(super) conditions: &'static [Condition],
    /// Words of the form `PROGRAM[:PACKAGE]`. The step is skipped if one is missing and cannot be installed.
    pub(super) programs: &'static str,
}

/// A step of the ordinary run and of `--long`.
pub(super) const fn step(name: &'static str, command: &'static str) -> Step {
    let modes = &[Mode::Ordinary, Mode::Long];
    Step { name, command, modes, lane: Lane::Main, after: "", conditions: &[], programs: "" }
}

impl Step {
    pub(super) const fn modes(self, modes: &'static [Mode]) -> Self {
        Self { modes, ..self }
    }

    pub(super) fn has_idle_priority(&self) -> bool {
        matches!(self.lane, Lane::Background | Lane::Lint)
    }

    pub(super) const fn lane(self, lane: Lane) -> Self {
        Self { lane, ..self }
    }

    pub(super) const fn after(self, after: &'static str) -> Self {
        Self { after, ..self }
    }

    pub(super) const fn only_with(self, conditions: &'static [Condition]) -> Self {
        Self { conditions, ..self }
    }

    pub(super) const fn programs(self, programs: &'static str) -> Self {
        Self { programs, ..self }
    }

    pub(super) fn prerequisites(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.after.split_whitespace()
    }
}
