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
    #[error("cannot be read: {0}; specify the path of a cluster.ron")]
    Unreadable(io::Error),
    /// No file was specified, and none exists at the default path.
    #[error(
        "no such file. Specify the cluster file with --config FILE or {}, or put it at {}",
        crate::CLUSTER_FILE_VARIABLE,
        crate::CLUSTER_FILE
    )]
    NoFile,
    /// The text is not valid RON, or a value has the wrong type.
    #[error("cannot be parsed: {0}")]
    Syntax(ron::Error),
    /// An unknown field.
    #[error("unknown field; expected one of {}", known.join(", "))]
    UnknownField {
        /// The fields that are valid here.
        known: &'static [&'static str],
    },
    /// A field that is given twice.
    #[error("is set twice; remove one")]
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
    #[error("{found} is not valid; choose {choices}")]
    Choice {
        /// The value in the file.
        found: String,
        /// The valid choices.
        choices: &'static str,
    },
    /// The value is not supported here, usually because it conflicts with another setting.
    #[error("{found} is not supported: {remedy}")]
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
    #[error("{found} is already used in line {}; {remedy}", first.line)]
    Duplicate {
        /// The value in the file.
        found: String,
        /// The position of its first occurrence.
        first: Position,
        /// How to fix it.
        remedy: &'static str,
    },
    /// The value is not an address with a port.
    #[error(
        "\"{found}\" is not an address with a port; write it like \"10.71.0.1:8000\" or \"[fd00::1]:8000\""
    )]
    NoAddress {
        /// The value in the file.
        found: String,
    },
    /// A host name cannot be resolved, and it is the node's own or no member of the group can be resolved.
    #[error(
        "{found:?} cannot be resolved: {cause}. Check the name and this host's resolver, or use an IP address"
    )]
    UnknownName {
        /// The value in the file.
        found: String,
        /// The resolver's error.
        cause: String,
    },
    /// This host's own name resolves to a loopback address.
    #[error(
        "{found:?} resolves to {address} on this host, which other hosts cannot reach. Map the name to its network \
         address in /etc/hosts, or use that address here"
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
    #[error("{found:?} is not a unicast IPv4 address; use the router's address, or omit the field")]
    NoGateway {
        /// The value in the file.
        found: String,
    },
    /// The value is not a unicast IPv4 address.
    #[error("{found:?} is not a unicast IPv4 address; write it like \"10.71.0.1\"")]
    NoHost {
        /// The value in the file.
        found: String,
    },
    /// The value is not a unicast Ethernet address.
    #[error("{found:?} is not a unicast Ethernet address; write it like \"02:00:00:00:00:01\"")]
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
    /// A host name cannot be resolved.
    #[error(
        "{name} cannot be resolved: {cause}. The host is treated as unreachable until its name resolves"
    )]
    UnknownName {
        /// The name with its port.
        name: String,
        /// The resolver's error.
        cause: String,
    },
    /// An even number of members tolerates no more failures than the next lower odd number.
    #[error("group {group}: {members} members tolerate no more failures than {}", members - 1)]
    EvenMembers {
        /// The group's name.
        group: String,
        /// The number of members.
        members: usize,
    },
    /// The group lists more members than the maximum number of voters.
    #[error(
        "group {group}: {members} members, but at most {} can vote, and a cluster cannot bootstrap with more. List \
         only the voters, and add the other members later",
        crate::VOTERS_MAX
    )]
    ManyMembers {
        /// The group's name.
        group: String,
        /// The number of members.
        members: usize,
    },
}

impl ConfigError {
    /// Whether the same file may be accepted later. A resolver may start after this program does, and may learn a name
    /// only when its host is up. A server should then exit as after a failure, so that it is restarted.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(*self.problem, Problem::UnknownName { .. })
            && self.more.iter().all(Self::is_temporary)
    }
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
