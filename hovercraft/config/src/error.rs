//! Configuration errors and warnings. An error names the file, line, column, field, value, valid range and remedy.

use core::fmt;
use core::net::SocketAddr;
use std::io;
use std::path::PathBuf;

use thiserror::Error;

use crate::key::{KeyError, StepError};
use crate::position::Position;
use crate::quantity::Quantity;

/// An error in a configuration file.
#[derive(Debug, Error)]
pub struct ConfigError {
    /// The file.
    pub file: PathBuf,
    /// The position in the file. `None` if the file could not be read.
    pub position: Option<Position>,
    /// The path of the field, such as `groups[0].members[1].data`. Empty if the error concerns the whole file.
    pub field: String,
    /// The problem with the field.
    pub problem: Box<Problem>,
    /// Further errors in the same file.
    pub more: Vec<ConfigError>,
}

/// The problem with a field.
#[derive(Debug, Error)]
pub enum Problem {
    /// The file could not be read.
    #[error("cannot be read: {0}; give the path of a cluster.ron")]
    Unreadable(io::Error),
    /// No file was specified, and none exists at the default path.
    #[error(
        "there is no such file; name the cluster's with --config FILE or in {}, or put it at {}",
        crate::CLUSTER_FILE_VARIABLE,
        crate::CLUSTER_FILE
    )]
    NoFile,
    /// The text is not valid RON, or a value has the wrong type.
    #[error("cannot be read: {0}; correct the text here")]
    Syntax(ron::Error),
    /// An unknown field.
    #[error("is no field here; known are {}", known.join(", "))]
    UnknownField {
        /// The fields that are valid here.
        known: &'static [&'static str],
    },
    /// A field that is given twice.
    #[error("is given twice; take one out")]
    Twice,
    /// A number is out of range.
    #[error("{found} must be {bound}; {remedy}")]
    Bound {
        /// The value in the file.
        found: Quantity,
        /// The bound that it violates.
        bound: Bound,
        /// How to fix it.
        remedy: &'static str,
    },
    /// The value is not one of the valid choices.
    #[error("{found} is not known; choose {choices}")]
    Choice {
        /// The value in the file.
        found: String,
        /// The valid choices.
        choices: &'static str,
    },
    /// The value is not supported here, usually because it conflicts with another setting.
    #[error("{found} is not served: {remedy}")]
    NotServed {
        /// The value in the file.
        found: String,
        /// The reason, and how to fix it.
        remedy: &'static str,
    },
    /// A required field is missing.
    #[error("is missing; {remedy}")]
    Missing {
        /// How to fix it.
        remedy: &'static str,
    },
    /// A value that must be unique occurs twice.
    #[error("{found} stands in line {} already; {remedy}", first.line)]
    Duplicate {
        /// The value in the file.
        found: String,
        /// The position of its first occurrence.
        first: Position,
        /// How to fix it.
        remedy: &'static str,
    },
    /// The value is not an address with a port.
    #[error("\"{found}\" is no address and port; write it as \"10.71.0.1:8000\"")]
    NoAddress {
        /// The value in the file.
        found: String,
    },
    /// A host name cannot be resolved, and no other member of the group can be resolved either.
    #[error(
        "{found:?} cannot be looked up: {cause}; see that the name is right and this machine's resolver knows it, or write the address"
    )]
    UnknownName {
        /// The value in the file.
        found: String,
        /// The resolver's error.
        cause: String,
    },
    /// This host's own name resolves to a loopback address.
    #[error(
        "{found:?} is {address} on this machine (see /etc/hosts), where nobody else reaches it; give the name its network address there, or write that here"
    )]
    OwnName {
        /// The value in the file.
        found: String,
        /// The address that it resolves to.
        address: SocketAddr,
    },
    /// An address that cannot be used here.
    #[error("{found} cannot be used: {remedy}")]
    Address {
        /// The address in the file.
        found: SocketAddr,
        /// The reason, and how to fix it.
        remedy: &'static str,
    },
    /// A name has an invalid length or invalid characters.
    #[error("{found:?} must be 1 to 63 letters, digits, `-` or `_`; rename it")]
    BadName {
        /// The value in the file.
        found: String,
    },
    /// The gateway is not a unicast IPv4 address.
    #[error("{found:?} is no machine's IPv4 address; give the router's, or leave the field out")]
    NoGateway {
        /// The value in the file.
        found: String,
    },
    /// The value is not a unicast IPv4 address.
    #[error("{found:?} is no machine's IPv4 address; write it as \"10.71.0.1\"")]
    NoHost {
        /// The value in the file.
        found: String,
    },
    /// The value is not a unicast Ethernet address.
    #[error("{found:?} is no interface's Ethernet address; write it as \"02:00:00:00:00:01\"")]
    NoMac {
        /// The value in the file.
        found: String,
    },
    /// The key file is unreadable or invalid.
    #[error("{}: {error}", path.display())]
    Key {
        /// The path that was tried.
        path: PathBuf,
        /// The problem with the file.
        error: KeyError,
    },
    /// The reloaded key file skips a step of key rotation.
    #[error("{}: {error}", path.display())]
    KeyStep {
        /// The key file.
        path: PathBuf,
        /// The step that was skipped.
        error: StepError,
    },
}

/// A bound on a value.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum Bound {
    /// The minimum.
    #[error("at least {0}")]
    AtLeast(Quantity),
    /// The maximum.
    #[error("at most {0}")]
    AtMost(Quantity),
    /// An inclusive range.
    #[error("{0} to {1}")]
    Within(Quantity, Quantity),
    /// The only valid value.
    #[error("exactly {0}")]
    Exactly(Quantity),
}

/// A valid setting that the operator should know about.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Warning {
    /// No key file is configured.
    #[error(
        "no key_file: messages between nodes are not authenticated, and whoever reaches their ports can disturb them (HC13)"
    )]
    NoKey,
    /// Other users can read the key file.
    #[error("{}: mode {mode:03o} lets others read the cluster key; run `chmod 600` on it", path.display())]
    KeyReadable {
        /// The key file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// A host name cannot be resolved.
    #[error("{name} cannot be looked up: {cause}. It counts as absent until it can")]
    UnknownName {
        /// The name with its port.
        name: String,
        /// The resolver's error.
        cause: String,
    },
    /// An even number of members tolerates no more failures than the next lower odd number.
    #[error("group {group}: {members} members bear no more failures than {}", members - 1)]
    EvenMembers {
        /// The group's name.
        group: String,
        /// The number of members.
        members: usize,
    },
    /// The group lists more members than the maximum number of voters.
    #[error(
        "group {group}: {members} members, of which {} may vote: no cluster is born with more; list those, and add the others to it",
        crate::VOTERS_MAX
    )]
    ManyMembers {
        /// The group's name.
        group: String,
        /// The number of members.
        members: usize,
    },
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        if let Some(position) = self.position {
            write!(f, ":{position}")?;
        }
        if !self.field.is_empty() {
            write!(f, ": {}", self.field)?;
        }
        let number = matches!(
            *self.problem,
            Problem::Bound { .. }
                | Problem::Choice { .. }
                | Problem::NotServed { .. }
                | Problem::Duplicate { .. }
                | Problem::NoAddress { .. }
                | Problem::UnknownName { .. }
                | Problem::OwnName { .. }
                | Problem::Address { .. }
                | Problem::BadName { .. }
                | Problem::NoGateway { .. }
        );
        f.write_str(if number && !self.field.is_empty() { " = " } else { ": " })?;
        self.problem.fmt(f)?;
        self.more.iter().try_for_each(|error| write!(f, "\n{error}"))
    }
}
