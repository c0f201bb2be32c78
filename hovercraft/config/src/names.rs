//! Hosts by name: looked up here, when a file is read, and by a node again for members that do not answer. Everything else knows addresses.
//!
//! Invariants:
//! - N1. A name that is not known yet, or no more, keeps nobody from starting: its host is [`nowhere`], as long as one member of its group is known.
//! - N2. A host's own name must not lead to its loopback interface, as `/etc/hosts` of Debian has it: nobody else would reach it.

use core::net::{Ipv4Addr, SocketAddr};
use std::io;
use std::net::ToSocketAddrs;
use std::path::Path;

use crate::error::{ConfigError, Problem, Warning};
use crate::file::File;
use crate::position::Positions;

/// An address, and the name with a port by which the file has it.
pub type Named = (SocketAddr, String);

/// What a file says by name, and what the operator should hear of it.
pub(crate) struct Found {
    pub(crate) names: Vec<Named>,
    pub(crate) warnings: Vec<Warning>,
}

/// The addresses of a name with a port, those of IPv4 first. Asks the system's resolver, which may take seconds.
///
/// # Errors
///
/// The resolver's.
pub fn look_up(name: &str) -> io::Result<Vec<SocketAddr>> {
    let mut found: Vec<SocketAddr> = name.to_socket_addrs()?.collect();
    found.sort_by_key(SocketAddr::is_ipv6);
    if found.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(found) }
}

/// `host:port`, where the host is no address.
fn is_name(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let named = host.chars().all(letter) && host.contains(|c: char| c.is_ascii_alphabetic());
    named && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// An address that no network leads to (RFC 1112, section 4), another one for each host that is not known.
fn nowhere(number: usize, name: &str) -> SocketAddr {
    let port = name.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(1);
    let host = u32::try_from(number).unwrap_or(0) & 0xff_ffff;
    SocketAddr::from((Ipv4Addr::from_bits(0xf000_0001 + host), port))
}

/// Puts addresses in the place of names; any, if name servers are not to be asked.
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
                (known, *text) = (known | is_data, nowhere(found.names.len(), text).to_string());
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
                    nowhere(found.names.len(), text)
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

/// Puts names in the place of the addresses that were found for them.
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
        assert_ne!(nowhere(0, "a:1"), nowhere(1, "a:1"));
    }
}
