//! Host name resolution. Names are resolved when the file is read, and again when members do not respond. All other code
//! uses addresses.
//!
//! Invariants:
//! - N1. An unresolvable name does not prevent startup, as long as one member of its group resolves. Its host gets the
//!   address [`unroutable`].
//! - N2. A host's own name must not resolve to loopback, as it does in Debian's `/etc/hosts`. Other hosts could not
//!   reach that address.
//! - N3. A name with both kinds of address resolves to the group's `address_family`. By default, a `data` name
//!   follows the group's literal addresses, and otherwise IPv4. It must not depend on the routes that exist while a host
//!   boots, because all members must agree. A `secondary` name takes the other family.

use core::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::io;
use std::net::ToSocketAddrs;
use std::path::Path;

use hovercraft_address::source_towards;

use crate::cluster::Cluster;
use crate::error::{ConfigError, Problem, Warning};
use crate::family::Family;
use crate::file::{File, GroupFile};
use crate::position::Positions;

/// An address, and the `host:port` that it was resolved from.
pub type Named = (SocketAddr, String);

/// The resolved names of a file, and the warnings about them.
pub(crate) struct Found {
    pub(crate) names: Vec<Named>,
    pub(crate) warnings: Vec<Warning>,
}

/// Resolves `host:port`. IPv4 addresses come first, unless this host has a route only to the IPv6 addresses. The
/// system resolver may block for seconds.
///
/// # Errors
///
/// The resolver's error.
pub fn look_up(name: &str) -> io::Result<Vec<SocketAddr>> {
    look_up_in(name, None)
}

/// Like [`look_up`], but lists the addresses of the `preferred` family first.
///
/// # Errors
///
/// The resolver's error.
pub fn look_up_in(name: &str, preferred: Option<Family>) -> io::Result<Vec<SocketAddr>> {
    let mut found: Vec<SocketAddr> = name.to_socket_addrs()?.collect();
    let routed =
        |family: Family| found.iter().any(|&it| family.has(it) && source_towards(it).is_ok());
    let by_route =
        || if !routed(Family::Ipv4) && routed(Family::Ipv6) { Family::Ipv6 } else { Family::Ipv4 };
    let preferred = preferred.unwrap_or_else(by_route);
    found.sort_by_key(|&address| !preferred.has(address));
    if found.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(found) }
}

/// An address of cluster.ron, with the name that can move it.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    name: Option<String>,
    pub(crate) address: SocketAddr,
    /// A data address changes its family only by an operator's command.
    keeps_family: bool,
}

impl Host {
    pub(crate) fn of(cluster: &Cluster, address: SocketAddr) -> Self {
        let named = cluster.names.iter().find(|(resolved, _)| *resolved == address);
        let keeps_family = cluster.member_at(address).is_none_or(|(_, it)| it.admin != address);
        Self { name: named.map(|(_, name)| name.clone()), address, keeps_family }
    }

    pub(crate) fn has_name(&self) -> bool {
        self.name.is_some()
    }

    /// The host's present address. It stays the same while the name still resolves to it.
    pub(crate) fn look_up(&self) -> io::Result<SocketAddr> {
        let Some(name) = &self.name else { return Ok(self.address) };
        let family = Family::of(self.address.ip());
        let found = look_up_in(name, Some(family))?;
        let stays = found.contains(&self.address)
            || (self.keeps_family && !family.has(found[0]))
            || (is_own_loopback(name, found[0]) && !self.address.ip().is_loopback());
        Ok(if stays { self.address } else { found[0] })
    }
}

impl Cluster {
    /// Resolves again the name from which this file has the address `of_file`. Returns `last`, the address in use, if
    /// there is no such name or if it still resolves to `last`. The system resolver may block for seconds.
    ///
    /// # Errors
    ///
    /// The resolver's error.
    pub fn resolve_again(&self, of_file: SocketAddr, last: SocketAddr) -> io::Result<SocketAddr> {
        Host { address: last, ..Host::of(self, of_file) }.look_up()
    }

    /// Checks that an address of this file is no placeholder for a name that did not resolve (N1).
    ///
    /// # Errors
    ///
    /// A [temporary](ConfigError::is_temporary) error with that name.
    pub fn require_resolved(&self, address: SocketAddr) -> Result<(), ConfigError> {
        let name = Host::of(self, address).name;
        let problem = self.warnings.iter().find_map(|warning| match warning {
            Warning::UnknownName { name: found, cause } if Some(found) == name.as_ref() => {
                Some(Problem::UnknownName { found: found.clone(), cause: cause.clone() })
            }
            _ => None,
        });
        let Some(problem) = problem else { return Ok(()) };
        Err(ConfigError {
            file: self.file.clone(),
            position: None,
            field: String::new(),
            problem: Box::new(problem),
            more: Vec::new(),
        })
    }
}

/// N2.
fn is_own_loopback(name: &str, address: SocketAddr) -> bool {
    address.ip().is_loopback() && !name.starts_with("localhost:")
}

/// Whether the text is `host:port` with a host name instead of an address.
fn is_name(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let named = host.chars().all(letter) && host.contains(|c: char| c.is_ascii_alphabetic());
    named && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// An unroutable address (RFC 1112, section 4, or RFC 6666), distinct for each unresolved host.
fn unroutable(number: usize, name: &str, family: Option<Family>) -> SocketAddr {
    let port = name.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(1);
    let host = (u32::try_from(number).unwrap_or(0) & 0xff_ffff) + 1;
    match family {
        Some(Family::Ipv6) => (Ipv6Addr::from_bits(0x100 << 112 | u128::from(host)), port).into(),
        _ => (Ipv4Addr::from_bits(0xf000_0000 + host), port).into(),
    }
}

/// Whether an address stands for a name that could not be resolved.
pub(crate) fn is_unroutable(address: SocketAddr) -> bool {
    matches!(address, SocketAddr::V6(it) if it.ip().segments()[..4] == [0x100, 0, 0, 0])
}

/// Like [`is_unroutable`], and also for IPv4.
pub(crate) fn is_placeholder(address: SocketAddr) -> bool {
    is_unroutable(address) || matches!(address, SocketAddr::V4(it) if it.ip().octets()[0] == 0xf0)
}

fn family_of(text: &str) -> Option<Family> {
    text.parse::<SocketAddr>().ok().map(|address| Family::of(address.ip()))
}

/// Resolves the names of one file.
struct Resolver<'a> {
    file: &'a Path,
    positions: &'a Positions,
    /// Without this, every name gets a placeholder address.
    ask: bool,
    found: Found,
    /// The error for the current group's first unknown name.
    unknown: Option<ConfigError>,
}

/// Replaces names with addresses. Uses placeholder addresses if resolution is turned off.
pub(crate) fn look_up_all(
    file: &Path,
    positions: &Positions,
    settings: &mut File,
    ask: bool,
) -> Result<Found, ConfigError> {
    let found = Found { names: Vec::new(), warnings: Vec::new() };
    let mut resolver = Resolver { file, positions, ask, found, unknown: None };
    for (place, group) in settings.groups.iter_mut().enumerate() {
        resolver.group(&format!("groups[{place}]"), group)?;
    }
    Ok(resolver.found)
}

impl Resolver<'_> {
    fn group(&mut self, base: &str, group: &mut GroupFile) -> Result<(), ConfigError> {
        let named = |word: &str| {
            group.address_family.as_ref().is_some_and(|name| name.0.eq_ignore_ascii_case(word))
        };
        let chosen = [("ipv4", Family::Ipv4), ("ipv6", Family::Ipv6)]
            .into_iter()
            .find(|(word, _)| named(word));
        let chosen = chosen.map(|(_, family)| family);
        // The family must be known before an unknown name gets its placeholder.
        let resolved = |text: &str| {
            look_up_in(text, Some(Family::Ipv4)).ok().map(|all| Family::of(all[0].ip()))
        };
        let members = &mut group.members;
        let family = chosen
            .or_else(|| members.iter().find_map(|member| family_of(&member.data)))
            .or_else(|| group.multicast.as_deref().and_then(family_of))
            .or_else(|| {
                members
                    .iter()
                    .filter(|it| self.ask && is_name(&it.data))
                    .find_map(|it| resolved(&it.data))
            });
        let mut known = false;
        for (place, member) in members.iter_mut().enumerate() {
            let field = |name| format!("{base}.members[{place}].{name}");
            let other = member.secondary.as_deref().and_then(family_of).map(Family::other);
            known |= self.resolve(&field("data"), &mut member.data, other.or(family))?;
            self.resolve(&field("admin"), &mut member.admin, chosen)?;
            if let Some(secondary) = &mut member.secondary {
                self.resolve(
                    &field("secondary"),
                    secondary,
                    family_of(&member.data).map(Family::other),
                )?;
            }
        }
        for (place, text) in group.switches.iter_mut().enumerate() {
            self.resolve(&format!("{base}.switches[{place}]"), text, Some(Family::Ipv4))?;
        }
        self.unknown.take().filter(|_| !known).map_or(Ok(()), Err)
    }

    /// Replaces a name with its address. Returns false if the resolver does not know it (N1).
    fn resolve(
        &mut self,
        field: &str,
        text: &mut String,
        family: Option<Family>,
    ) -> Result<bool, ConfigError> {
        if !is_name(text) {
            return Ok(true);
        }
        let error = |problem| ConfigError {
            file: self.file.to_owned(),
            position: Some(self.positions.find(field)),
            field: field.to_owned(),
            problem: Box::new(problem),
            more: Vec::new(),
        };
        let placeholder = unroutable(self.found.names.len(), text, family);
        let address = match self.ask.then(|| look_up_in(text, family)) {
            None => Some(placeholder),
            Some(Ok(all)) if is_own_loopback(text, all[0]) => {
                return Err(error(Problem::OwnName { found: text.clone(), address: all[0] }));
            }
            Some(Ok(all)) => Some(all[0]),
            Some(Err(cause)) => {
                let (name, cause) = (text.clone(), cause.to_string());
                self.found
                    .warnings
                    .push(Warning::UnknownName { name: name.clone(), cause: cause.clone() });
                self.unknown
                    .get_or_insert_with(|| error(Problem::UnknownName { found: name, cause }));
                None
            }
        };
        let used = address.unwrap_or(placeholder);
        self.found.names.push((used, core::mem::replace(text, used.to_string())));
        Ok(address.is_some())
    }
}

/// Replaces resolved addresses with their names.
pub(crate) fn write(names: &[Named], settings: &mut File) {
    for group in &mut settings.groups {
        let members = group.members.iter_mut();
        let members = members
            .flat_map(|it| [&mut it.data, &mut it.admin].into_iter().chain(&mut it.secondary));
        for text in members.chain(&mut group.switches) {
            if let Some((_, name)) = names.iter().find(|(address, _)| address.to_string() == *text)
            {
                text.clone_from(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_told_from_addresses_and_from_mistakes() {
        for name in ["node1:8000", "node-1.example.org:1", "hovercraft-0.hovercraft:8000", "a_b:80"]
        {
            assert!(is_name(name), "{name}");
        }
        for other in [
            "10.0.0.1:8000",
            "10.0.0.300:8000",
            "node1",
            "node1:",
            "node1:0",
            "node1:99999",
            "[::1]:80",
            "a b:80",
            ":80",
        ] {
            assert!(!is_name(other), "{other}");
        }
        assert_eq!(look_up("localhost:8000").unwrap()[0].port(), 8_000);
        assert_ne!(unroutable(0, "a:1", None), unroutable(1, "a:1", None));
        assert!(is_unroutable(unroutable(0, "a:1", Some(Family::Ipv6))));
    }
}
