//! The description of one version of a typed service (design HC23d).
//!
//! The cluster stores it as JSON when that version takes effect. docs/reference/typed-interfaces.md has the format.
//!
//! | module | job |
//! |---|---|
//! | `shape` | the form of a value |
//! | `describer`, `types` | collect a program's methods and its named types |
//! | `trace`, `probe` | find the form of a type from its `Deserialize` |
//! | `initial` | records the initial state |
//! | `compare` | finds the differences that can change a replay or a reply |
//! | `text` | prints a description for people |

mod compare;
mod describer;
mod initial;
mod probe;
mod shape;
#[cfg(test)]
mod tests;
mod text;
mod trace;
mod types;

use core::fmt;
use core::str::FromStr;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::describer::{Describer, describe_all};
pub use self::shape::{Field, Integer, Shape, Variant};
pub use self::types::Types;
use crate::TypedService;

/// A contradiction names at most this many differences.
const SHOWN_MAX: usize = 5;

/// The calls, the state, the timers and the events of one version of a service.
///
/// Parse it from the output of `hovercraft-ctl describe --json`, or get a program's with [`Self::of`]. `Display` prints
/// it like `hovercraft-ctl describe`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Interface {
    /// The service's name.
    pub service: String,
    /// The version that this describes.
    pub version: u16,
    /// The versions of the program that made the description.
    #[doc(hidden)]
    pub program: Versions,
    /// In the order of their names.
    #[doc(hidden)]
    pub calls: Vec<Call>,
    #[doc(hidden)]
    pub state: Shape,
    /// The initial value of each field of the state, or its hash.
    #[doc(hidden)]
    pub initial: BTreeMap<String, String>,
    /// The key of each timer.
    #[doc(hidden)]
    pub timers: BTreeMap<String, Shape>,
    #[doc(hidden)]
    pub events: Events,
    /// Whether methods get their callers.
    #[doc(hidden)]
    pub callers: bool,
    /// The number of `#[session_closed]` methods.
    #[doc(hidden)]
    pub session_closed: usize,
    /// The target of each migration up to this version, in ascending order.
    #[doc(hidden)]
    pub migrations: Vec<u16>,
    /// What each [`Shape::Named`] stands for.
    #[doc(hidden)]
    pub types: BTreeMap<String, Shape>,
}

/// The versions that a program supports.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Versions {
    /// The lowest.
    pub oldest: u16,
    /// The highest.
    pub newest: u16,
}

/// A method that clients call.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Call {
    /// The name in requests.
    pub name: String,
    /// Whether it changes the state.
    pub write: bool,
    /// Whether it needs the permission `operate`.
    pub operator: bool,
    /// In the order of a request.
    pub arguments: Vec<Field>,
    /// The value of a call that succeeds.
    pub value: Shape,
    /// The error, if it returns a `Result`.
    pub error: Option<Shape>,
}

/// A service's stream of events.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Events {
    /// The form of an event.
    #[serde(rename = "type")]
    pub shape: Shape,
    /// The capacity.
    pub bytes: u64,
    /// Whether it keeps them until they are acknowledged.
    pub acknowledged: bool,
}

/// How a program differs from a description. Its text names the differences and the remedy.
#[derive(Clone, Eq, PartialEq)]
pub struct Contradiction {
    service: String,
    version: u16,
    differences: Vec<String>,
}

impl Interface {
    /// The program's description of this version, or `None` if it lacks the version.
    #[must_use]
    pub fn of<S: TypedService>(version: u16) -> Option<Self> {
        text_of::<S>(version)?.parse().ok()
    }

    /// Makes the comparison that a node makes when it starts.
    ///
    /// # Errors
    ///
    /// If a cluster that stores this description would refuse the program `S`.
    pub fn check<S: TypedService>(&self) -> Result<(), Contradiction> {
        match Self::of::<S>(self.version) {
            Some(program) => self.admits(&program),
            None => Err(self.contradiction(vec!["`versions` does not include it".to_owned()])),
        }
    }

    /// Like [`Self::check`], for a program's description of the same version.
    #[doc(hidden)]
    pub fn admits(&self, program: &Self) -> Result<(), Contradiction> {
        let differences = compare::differences(self, program);
        if differences.is_empty() { Ok(()) } else { Err(self.contradiction(differences)) }
    }

    /// The form in which the cluster stores it.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self)
            .unwrap_or_else(|error| unreachable!("all keys are strings: {error}"))
    }

    /// The shape behind a name.
    #[doc(hidden)]
    #[must_use]
    pub fn resolve<'a>(&'a self, mut shape: &'a Shape) -> &'a Shape {
        // A newtype of itself never ends.
        for _ in 0..=self.types.len() {
            let Shape::Named(name) = shape else { return shape };
            shape = self.types.get(name).unwrap_or(&Shape::Unknown);
        }
        &Shape::Unknown
    }

    fn contradiction(&self, differences: Vec<String>) -> Contradiction {
        Contradiction { service: self.service.clone(), version: self.version, differences }
    }
}

impl FromStr for Interface {
    type Err = serde_json::Error;

    fn from_str(json: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(json)
    }
}

impl Contradiction {
    /// Each difference, as a part of a sentence.
    #[must_use]
    pub fn differences(&self) -> &[String] {
        &self.differences
    }
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, version, differences } = self;
        let (shown, others) = differences.split_at(differences.len().min(SHOWN_MAX));
        write!(
            f,
            "this program contradicts the stored interface of version {version} of the service {service}: {}",
            shown.join("; ")
        )?;
        if !others.is_empty() {
            write!(f, "; and {} more", others.len())?;
        }
        let next = version.saturating_add(1);
        write!(
            f,
            ". The data is intact, so start the previous program. Keep version {version} as it is, and make the change in \
             version {next}. For another name or other arguments, add a call with `#[since({next})]`, and mark the old one \
             with `#[removed_in({next})]`. Give a new field the type `Since<{next}, T>`, and set values in \
             `#[migrate(to = {next})]` (\"Release a new version\" in docs/guide/typed.md). To discard a test cluster \
             instead, stop all nodes and delete their data directories"
        )
    }
}

/// A test that unwraps it prints the text.
impl fmt::Debug for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for Contradiction {}

/// The program's description of a version, as JSON.
pub(crate) fn text_of<S: TypedService>(version: u16) -> Option<&'static str> {
    let position = version.checked_sub(*S::VERSIONS.start())?;
    S::interfaces().get(usize::from(position)).map(String::as_str)
}

/// Compares the program with a description from the log or from a snapshot.
pub(crate) fn check_stored<S: TypedService>(stored: &str) -> Result<(), String> {
    if S::interfaces().iter().any(|own| own == stored) {
        return Ok(());
    }
    let stored = Interface::from_str(stored).map_err(|error| {
        format!("this program cannot read the stored interface of its service: {error}. Build it with a newer SDK")
    })?;
    stored.check::<S>().map_err(|contradiction| contradiction.to_string())
}
