//! The file of `figures --hosts`. docs/reference/papers.md describes it.

use core::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hovercraft_config::{DpdkSettings, Span, TimingSettings, text};
use ron::extensions::Extensions;
use serde::Deserialize;

use super::PAPER_SLO_US;

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct HostsFile {
    pub(super) hosts: Vec<Entry>,
    pub(super) ssh_options: Vec<String>,
    pub(super) sudo: bool,
    /// The directory on each host in which a temporary one is created.
    pub(super) directory: String,
    pub(super) multicast: Option<SocketAddrV4>,
    /// Replaces the paper's p99 limit.
    pub(super) slo: Span,
    pub(super) lancet_options: Vec<String>,
    pub(super) dpdk: DpdkSettings,
    pub(super) timing: TimingSettings,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    /// The ssh destination, which is also the host's name in messages.
    pub(super) ssh: String,
    pub(super) role: Role,
    pub(super) data: Ipv4Addr,
    #[serde(default)]
    pub(super) admin: Option<Ipv4Addr>,
    #[serde(default)]
    pub(super) backend: Backend,
    #[serde(default)]
    pub(super) cores: Option<Vec<u64>>,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    Node,
    Switch,
    Client,
}

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "snake_case")]
pub(super) enum Backend {
    #[default]
    Udp,
    /// AF_XDP on this interface.
    Xdp(String),
    /// DPDK with these EAL arguments, separated by spaces.
    Dpdk(String),
    /// The switch's XDP program.
    InKernel,
}

impl Default for HostsFile {
    fn default() -> Self {
        Self {
            hosts: Vec::new(),
            ssh_options: Vec::new(),
            sudo: false,
            directory: "/var/tmp".to_owned(),
            multicast: Some(SocketAddrV4::new(Ipv4Addr::new(239, 255, 71, 1), 8_000)),
            slo: Span(Duration::from_micros(PAPER_SLO_US.into())),
            lancet_options: Vec::new(),
            dpdk: DpdkSettings::default(),
            timing: TimingSettings::default(),
        }
    }
}

impl HostsFile {
    pub(super) fn load(path: &Path) -> anyhow::Result<Self> {
        let parsed = text::read(path).map_err(Into::into).and_then(|text| Self::parse(&text));
        parsed.with_context(|| format!("--hosts {}", path.display()))
    }

    pub(super) fn parse(source: &str) -> anyhow::Result<Self> {
        let parser = ron::Options::default().with_default_extension(Extensions::IMPLICIT_SOME);
        let file: Self = parser
            .from_str(&text::straight(source))
            .context("not a valid hosts file (docs/guide/benchmarking.md has an example)")?;
        for (index, entry) in file.hosts.iter().enumerate() {
            let checked = entry.check(&file.hosts[..index]);
            checked.with_context(|| format!("host {} ({:?})", index + 1, entry.ssh))?;
        }
        let count = |role| file.hosts.iter().filter(|entry| entry.role == role).count();
        ensure!(count(Role::Node) > 0, "no host has `role: node`. Add at least one to `hosts`");
        ensure!(count(Role::Client) > 0, "no host has `role: client`. Add one to send the load");
        ensure!(count(Role::Switch) <= 1, "several hosts have `role: switch`. Keep only one");
        ensure!(
            (Duration::from_micros(10)..=Duration::from_secs(1)).contains(&file.slo.0),
            "slo: {} must be 10us to 1s",
            file.slo
        );
        Ok(file)
    }
}

impl Entry {
    /// The address for TCP connections.
    pub(super) fn admin(&self) -> Ipv4Addr {
        self.admin.unwrap_or(self.data)
    }

    fn check(&self, earlier: &[Self]) -> anyhow::Result<()> {
        let is_odd = |sign: char| sign.is_whitespace() || sign.is_control();
        ensure!(
            !self.ssh.is_empty() && !self.ssh.starts_with('-') && !self.ssh.contains(is_odd),
            "ssh must be a destination such as \"user@host\". Put options into `ssh_options`"
        );
        for address in [self.data, self.admin()] {
            ensure!(
                !(address.is_unspecified() || address.is_multicast() || address.is_broadcast()),
                "{address} is not the address of one host"
            );
            ensure!(
                earlier.iter().all(|other| other.data != address && other.admin() != address),
                "an earlier host also has the address {address}. List each host once"
            );
        }
        ensure!(
            self.cores.is_none() || self.role == Role::Node,
            "`cores` applies only to nodes. Remove it"
        );
        let is_switch = self.role == Role::Switch;
        match &self.backend {
            Backend::Udp => {}
            Backend::Xdp(name) => ensure!(
                !name.is_empty() && !name.contains(is_odd),
                "xdp needs the name of an interface, as in xdp(\"eth0\")"
            ),
            Backend::InKernel => {
                ensure!(is_switch, "only the switch can have `backend: in_kernel`")
            }
            Backend::Dpdk(_) => {
                ensure!(!is_switch, "the switch cannot use dpdk here. Use udp, xdp or in_kernel");
                ensure!(
                    self.admin() != self.data,
                    "dpdk takes over the NIC of `data`. Set `admin` to an address on another NIC"
                );
            }
        }
        Ok(())
    }
}

impl Backend {
    /// The arguments that select the back end, up to and including `--`.
    pub(super) fn arguments(&self) -> Vec<&str> {
        match self {
            Self::Udp | Self::InKernel => Vec::new(),
            Self::Xdp(interface) => vec!["--xdp", interface, "--"],
            Self::Dpdk(eal) => {
                ["--dpdk"].into_iter().chain(eal.split_whitespace()).chain(["--"]).collect()
            }
        }
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Udp => "kernel UDP",
            Self::Xdp(_) => "AF_XDP",
            Self::Dpdk(_) => "DPDK",
            Self::InKernel => "an XDP program",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"(hosts: [
        (ssh: "a", role: node, data: "10.0.0.1", admin: "10.1.0.1", backend: dpdk("-l 2-3  -a 03:00.0")),
        (ssh: "b", role: switch, data: "10.0.0.2", backend: in_kernel),
        (ssh: "c", role: client, data: "10.0.0.3", backend: xdp("eth0")),
    ])"#;

    #[test]
    fn back_ends_become_arguments() {
        let file = HostsFile::parse(GOOD).unwrap();
        let arguments: Vec<_> = file.hosts.iter().map(|host| host.backend.arguments()).collect();
        assert_eq!(arguments[0], ["--dpdk", "-l", "2-3", "-a", "03:00.0", "--"]);
        assert_eq!(arguments[1..], [vec![], vec!["--xdp", "eth0", "--"]]);
    }

    #[test]
    fn the_documented_example_is_valid() {
        let page = include_str!("../../../../docs/guide/benchmarking.md");
        let example = page.split("```ron\n").nth(1).unwrap().split("```").next().unwrap();
        assert_eq!(HostsFile::parse(example).unwrap().hosts.len(), 5);
    }

    #[test]
    fn each_mistake_is_named() {
        for (right, wrong, message) in [
            ("role: node", "role: client", "no host has `role: node`"),
            ("role: client", "role: node", "no host has `role: client`"),
            ("role: client", "role: leader", "`node`, `switch`, or `client`"),
            ("role: switch", "role: node", "host 2 (\"b\"): only the switch"),
            ("\"c\"", "\"-v\"", "Put options into `ssh_options`"),
            ("\"c\"", "\"c -p 22\"", "Put options into `ssh_options`"),
            ("10.0.0.3", "10.1.0.1", "also has the address 10.1.0.1"),
            ("10.0.0.3", "0.0.0.0", "not the address of one host"),
            ("10.0.0.3", "10.0.0.3:8000", "invalid IPv4 address"),
            (" admin: \"10.1.0.1\",", "", "Set `admin`"),
            ("in_kernel", "dpdk(\"\")", "the switch cannot use dpdk"),
            ("in_kernel", "udp, cores: [1]", "only to nodes"),
            ("\"eth0\"", "\"\"", "name of an interface"),
            ("(hosts", "(slo: \"2s\", hosts", "must be 10us to 1s"),
            ("(hosts", "(host", "Unexpected field named `host`"),
        ] {
            let error = HostsFile::parse(&GOOD.replace(right, wrong)).unwrap_err();
            assert!(format!("{error:#}").contains(message), "{wrong}: {error:#}");
        }
    }
}
