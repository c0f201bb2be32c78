//! Turns the arguments of `init` into the addresses of members.

use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use hovercraft_config::VOTERS_MAX;

use super::dpdk::Network;

/// The data port of a host's first node, unless the argument has one.
pub(super) const FIRST_PORT: u16 = 8_000;

/// The distance from a node's data port to its admin port.
const ADMIN_OFFSET: u16 = 1_000;

/// The place of one node.
#[derive(Debug)]
pub(super) struct Host {
    /// A name in lower case, an IPv4 address, or an IPv6 address in brackets.
    pub(super) name: String,
    pub(super) port: u16,
    /// The DPDK port, if it does not share the kernel's address.
    pub(super) network: Option<Network>,
}

impl Host {
    pub(super) fn data(&self) -> String {
        match self.network {
            Some(network) => SocketAddr::new(network.address, self.port).to_string(),
            None => format!("{}:{}", self.name, self.port),
        }
    }

    /// The data address without its port and without brackets.
    pub(super) fn data_host(&self) -> String {
        let own = self.network.map(|network| network.address.to_string());
        own.unwrap_or_else(|| self.name.trim_matches(['[', ']']).to_owned())
    }

    pub(super) fn admin_port(&self) -> u16 {
        self.port + ADMIN_OFFSET
    }

    pub(super) fn admin(&self) -> String {
        format!("{}:{}", self.name, self.admin_port())
    }

    /// Its entry in the list `members` of cluster.ron.
    pub(super) fn entry(&self, id: u8, with_network: bool) -> String {
        let own = self.network.filter(|_| with_network).map(|it| format!(", {}", it.setting()));
        let (data, admin) = (self.data(), self.admin());
        format!("(id: {id}, data: {data:?}, admin: {admin:?}{})", own.unwrap_or_default())
    }
}

/// A node without a port gets the lowest one from [`FIRST_PORT`] on that no other node of its host has.
pub(super) fn parse(arguments: &[String]) -> Result<Vec<Host>, String> {
    check_count(arguments)?;
    let given: Vec<_> = arguments.iter().map(|text| split(text)).collect::<Result<_, _>>()?;
    let mut hosts: Vec<Host> = Vec::new();
    for (name, port) in &given {
        let is_taken = |port| hosts.iter().any(|host| (&host.name, host.port) == (name, port));
        let is_free = |&port: &u16| !is_taken(port) && !given.contains(&(name.clone(), Some(port)));
        let port = port.or_else(|| (FIRST_PORT..u16::MAX).find(is_free)).unwrap_or(FIRST_PORT);
        if is_taken(port) {
            return Err(format!(
                "{name}:{port} is listed twice. Give each node its own port, or omit the ports"
            ));
        }
        hosts.push(Host { name: name.clone(), port, network: None });
    }
    Ok(hosts)
}

pub(super) fn check_count(arguments: &[String]) -> Result<(), String> {
    if arguments.len() > VOTERS_MAX.into() {
        return Err(format!(
            "{} hosts are too many, because at most {VOTERS_MAX} nodes can vote. Three or five are usual",
            arguments.len()
        ));
    }
    Ok(())
}

/// A host that has several nodes.
pub(super) fn shared(hosts: &[Host]) -> Option<&str> {
    let mut names = hosts.iter().map(|host| host.name.as_str());
    names.find(|&name| hosts.iter().filter(|host| host.name == name).count() > 1)
}

pub(super) fn split(text: &str) -> Result<(String, Option<u16>), String> {
    if let Some(name) = name_of(text) {
        return Ok((name, None));
    } else if text.contains('=') {
        return Err(format!("{text:?}: a second address is only for DPDK. Add --dpdk"));
    }
    let parts = text.rsplit_once(':').and_then(|(host, port)| Some((name_of(host)?, port)));
    let is_bare_ipv6 = |name: &str| name.starts_with('[') && !text.starts_with('[');
    let parts = parts.filter(|(name, port)| !is_bare_ipv6(name) && !port.contains(['/', ',', ' ']));
    let Some((name, port)) = parts else {
        return Err(format!(
            "{text:?} is not a host. Write each host as its own argument, like db1.example.com, 10.0.0.1, \
             10.0.0.1:8000, fd00::1 or [fd00::1]:8000"
        ));
    };
    let most = u16::MAX - ADMIN_OFFSET;
    match port.parse() {
        Ok(port) if (1..=most).contains(&port) => Ok((name, Some(port))),
        _ => Err(format!(
            "{text:?}: the port must be 1 to {most}, because the admin port is {ADMIN_OFFSET} higher"
        )),
    }
}

/// The one spelling of a host without a port.
pub(super) fn name_of(text: &str) -> Option<String> {
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match inner.map_or_else(|| text.parse(), |inner| inner.parse::<Ipv6Addr>().map(IpAddr::V6)) {
        Ok(IpAddr::V4(ip)) => return Some(ip.to_string()),
        Ok(IpAddr::V6(ip)) => return Some(format!("[{ip}]")),
        Err(_) => {}
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_label = |it: &str| !it.is_empty() && !it.starts_with('-') && it.chars().all(is_allowed);
    let is_name = text.strip_suffix('.').unwrap_or(text).split('.').all(is_label)
        && text.contains(|c: char| c.is_ascii_alphabetic());
    is_name.then(|| text.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(line: &str) -> Result<String, String> {
        let hosts = parse(&Vec::from_iter(line.split(' ').map(str::to_owned)))?;
        Ok(Vec::from_iter(hosts.iter().map(Host::data)).join(" "))
    }

    #[test]
    fn each_node_of_a_host_gets_its_own_port() {
        for (line, addresses) in [
            ("a 10.0.0.2 db.example.com.", "a:8000 10.0.0.2:8000 db.example.com.:8000"),
            ("127.0.0.1 127.0.0.1 127.0.0.1", "127.0.0.1:8000 127.0.0.1:8001 127.0.0.1:8002"),
            ("a A:8000 a:64535", "a:8001 a:8000 a:64535"),
            ("::1 [0::1] [::1]:7000", "[::1]:8000 [::1]:8001 [::1]:7000"),
        ] {
            assert_eq!(data(line).as_deref(), Ok(addresses));
        }
    }

    #[test]
    fn mistakes_are_named() {
        let no_hosts = [
            "",
            "3",
            "a,b,c",
            "a:1,b:1",
            "10.0.0",
            "10.0.0.256",
            "10.0.0.0/24",
            "me@a",
            "http://a",
            "a\"",
            ":80",
            "a..b",
        ];
        let mistakes = [
            ("a=10.0.0.1/24", "Add --dpdk"),
            ("a:0", "must be 1 to 64535"),
            ("a:64536", "must be 1 to 64535"),
            ("a:http", "must be 1 to 64535"),
            ("a:1 A:1", "a:1 is listed twice"),
            ("a b c d e f g h i j", "10 hosts are too many"),
        ];
        for (line, said) in no_hosts.map(|line| (line, "is not a host")).into_iter().chain(mistakes)
        {
            let error = data(line).unwrap_err();
            assert!(error.contains(said), "{line}: {error}");
        }
    }
}
