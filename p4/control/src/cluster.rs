//! Derives a programmable switch's configuration from cluster.ron.

use anyhow::{Context as _, Result, bail};
use hovercraft_config::{Cluster, Routing};

use crate::plan::{Fabric, Group, Host, v4};

/// Describes the switch at index `place` of each group's `switches`. A group with fewer switches does not use it.
///
/// # Errors
///
/// The file has no such switch, or asks for something that the P4 program does not support.
pub fn fabric(cluster: &Cluster, place: usize) -> Result<Fabric> {
    let file = cluster.file.display();
    let said = cluster.fabric.as_ref().with_context(|| {
        format!("{file}: fabric: is missing. Add the switch's MAC address and each host's port: (mac: \"02:00:00:00:00:fe\", hosts: [(address: \"10.71.0.1\", mac: \"02:00:00:00:00:01\", port: 1), …])")
    })?;
    let hosts = said.hosts.iter().map(|host| {
        let hovercraft_config::Host { address, mac, port } = *host;
        Host { address, mac, port }
    });
    let mut groups = Vec::new();
    for group in &cluster.groups {
        let Some(&switch) = group.switches.get(place) else { continue };
        let members = group.members.iter().map(|one| Ok((one.id.number(), v4(one.data)?)));
        let members = members.collect::<Result<Vec<_>>>()?;
        groups.push(Group { switch: v4(switch)?, members, middlebox: group.admission() });
    }
    if groups.is_empty() {
        bail!(
            "{file}: groups: no group has a switch at position {} of its `switches`. Add one there",
            place + 1
        );
    }
    let is_switch = |host: &Host| {
        host.mac == said.mac || groups.iter().any(|group| *group.switch.ip() == host.address)
    };
    if let Some(host) = hosts.clone().find(is_switch) {
        bail!(
            "{file}: fabric.hosts: {} has the switch's own MAC or IP address. Give each its own",
            host.address
        );
    }
    Ok(Fabric { mac: said.mac, hosts: hosts.collect(), groups })
}

/// Warnings about settings that the switch cannot fully implement.
#[must_use]
pub fn warnings(cluster: &Cluster) -> Vec<String> {
    let waits = |group: &&hovercraft_config::Group| {
        group.middlebox.is_some_and(|middlebox| middlebox.routing != Routing::Rotation)
    };
    let warning = |group: &hovercraft_config::Group| {
        format!(
            "group {}: requests that any node may answer are routed round-robin, because a switch pipeline cannot \
             queue them until a server is free",
            group.name
        )
    };
    cluster.groups.iter().filter(waits).map(warning).collect()
}
