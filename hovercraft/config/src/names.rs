//! Host name resolution. Names are resolved when the file is read, and a node resolves a member's name again when that
//! member does not respond. All other code uses addresses.
//!
//! Invariants:
//! - N1. An unresolvable name does not prevent startup, as long as one member of its group resolves. Its host gets the
//!   address [`unroutable`].
//! - N2. A host's own name must not resolve to loopback, as it does in Debian's `/etc/hosts`. Other hosts could not
//!   reach that address.

use core::net::{Ipv4Addr, SocketAddr};
use std::io;
use std::net::ToSocketAddrs;
use std::path::Path;

use crate::error::{ConfigError, Problem, Warning};
use crate::file::File;
use crate::position::Positions;

/// An address, and the `host:port` that it was resolved from.
pub type Named = (SocketAddr, String);

/// The resolved names of a file, and the warnings about them.
pub(crate) struct Found {
    pub(crate) names: Vec<Named>,
    pub(crate) warnings: Vec<Warning>,
}

/// Resolves `host:port` and lists IPv4 addresses first. The system resolver may block for seconds.
///
/// # Errors
///
/// The resolver's error.
pub fn look_up(name: &str) -> io::Result<Vec<SocketAddr>> {
    let mut found: Vec<SocketAddr> = name.to_socket_addrs()?.collect();
    found.sort_by_key(SocketAddr::is_ipv6);
    if found.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(found) }
}

/// Whether the text is `host:port` with a host name instead of an address.
fn is_name(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let named = host.chars().all(letter) && host.contains(|c: char| c.is_ascii_alphabetic());
    named && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// An unroutable address (RFC 1112, section 4), distinct for each unresolved host.
fn unroutable(number: usize, name: &str) -> SocketAddr {
    let port = name.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(1);
    let host = u32::try_from(number).unwrap_or(0) & 0xff_ffff;
    SocketAddr::from((Ipv4Addr::from_bits(0xf000_0001 + host), port))
}

/// Replaces names with addresses. Uses placeholder addresses if resolution is turned off.
pub(crate) fn look_up_all(
    file: &Path,
    positions: &Positions,
    settings: &mut File,
    ask: bool,
) -> Result<Found, ConfigError> {
    let mut found = Found { names: Vec::new(), warnings: Vec::new() };
    for (place, group) in settings.groups.0.iter_mut().enumerate() {
        let base = format!("groups[{place}]");
        let members = group.members.iter_mut().enumerate().flat_map(|(place, member)| {
            let field = |name| format!("members[{place}].{name}");
            [(field("data"), &mut member.data), (field("admin"), &mut member.admin)]
        });
        let switches = group.switches.iter_mut().enumerate();
        let switches = switches.map(|(place, text)| (format!("switches[{place}]"), text));
        let (mut known, mut unknown) = (false, None);
        for (field, text) in members.chain(switches) {
            let is_data = field.ends_with("data");
            if !is_name(text) {
                known |= is_data;
                continue;
            }
            if !ask {
                (known, *text) = (known | is_data, unroutable(found.names.len(), text).to_string());
                found.names.push((SocketAddr::from(([0; 4], 0)), String::new()));
                continue;
            }
            let field = format!("{base}.{field}");
            let error = |problem| ConfigError {
                file: file.to_owned(),
                position: Some(positions.find(&field)),
                field: field.clone(),
                problem: Box::new(problem),
                more: Vec::new(),
            };
            let address = match look_up(text) {
                Ok(all) if all[0].ip().is_loopback() && !text.starts_with("localhost:") => {
                    return Err(error(Problem::OwnName { found: text.clone(), address: all[0] }));
                }
                Ok(all) => {
                    known |= is_data;
                    all[0]
                }
                Err(cause) => {
                    let (name, cause) = (text.clone(), cause.to_string());
                    found
                        .warnings
                        .push(Warning::UnknownName { name: name.clone(), cause: cause.clone() });
                    unknown
                        .get_or_insert_with(|| error(Problem::UnknownName { found: name, cause }));
                    unroutable(found.names.len(), text)
                }
            };
            found.names.push((address, core::mem::replace(text, address.to_string())));
        }
        if let Some(error) = unknown.filter(|_| !known) {
            return Err(error);
        }
    }
    Ok(found)
}

/// Replaces resolved addresses with their names.
pub(crate) fn write(names: &[Named], settings: &mut File) {
    for group in &mut settings.groups.0 {
        let members = group.members.iter_mut();
        let members = members.flat_map(|member| [&mut member.data, &mut member.admin]);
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
        assert_ne!(unroutable(0, "a:1"), unroutable(1, "a:1"));
    }
}
