//! Chooses the ID and the addresses of a node that joins a running cluster, and the commands that set it up.

use core::net::SocketAddr;

use hovercraft_config::{Cluster, Family, Group, Member, Mode, look_up_in};
use raft_core::ids::NodeId;

use super::hosts::{self, FIRST_PORT, Host};
use super::steps::{self, Step};
use super::{Failure, dpdk, setup_of};
use crate::ctl::{REFUSED, WRONG};
use crate::report::Members;

const MANUAL: &str = "Write the node's cluster.ron yourself, and run `members add --id N --data ADDRESS --admin ADDRESS`";

/// The arguments of `members add HOST`.
#[derive(Debug)]
pub(in crate::ctl) struct Request<'a> {
    pub(in crate::ctl) host: &'a str,
    pub(in crate::ctl) dpdk: bool,
    pub(in crate::ctl) id: Option<u8>,
}

/// The node that a [`Request`] means.
#[derive(Debug)]
pub(in crate::ctl) struct Newcomer {
    pub(in crate::ctl) member: Member,
    /// Empty if it is a member already.
    pub(in crate::ctl) steps: Vec<Step>,
}

impl Newcomer {
    /// The members come from `leader`. The file gives only the settings.
    pub(in crate::ctl) fn plan(
        cluster: &Cluster,
        group: &Group,
        leader: &Members,
        request: &Request<'_>,
    ) -> Result<Self, Failure> {
        let mut members = Vec::from_iter(leader.members.iter().filter_map(|one| {
            Some(Member { id: NodeId::new(one.id)?, data: one.data, admin: one.admin })
        }));
        // A member that is being replaced has two incarnations.
        members.dedup();
        check_supported(cluster, group, &members, request)?;
        let (mut host, has_port) = parse(request).map_err(|why| (WRONG, why))?;
        let data = resolve(&host, members[0].data)?;
        let neighbours = Vec::from_iter(members.iter().filter(|it| it.data.ip() == data.ip()));
        // A host has one node, unless it is this machine with a trial cluster. There the file lists the earlier ones.
        let is_meant = |it: &&&Member| match has_port {
            true => it.data == data,
            false => !data.ip().is_loopback() || !group.members.contains(it),
        };
        let has_id = |it: &&&Member| request.id.is_none_or(|id| id == it.id.number());
        if let Some(&&member) = neighbours.iter().filter(has_id).rfind(is_meant) {
            return Ok(Self { member, steps: Vec::new() });
        }
        let is_taken = |host: &Host| {
            let has = |it: &&Member| (it.data.port(), it.admin.port());
            neighbours.iter().map(has).any(|it| it.0 == host.port || it.1 == host.admin_port())
        };
        while !has_port && is_taken(&host) {
            host.port += 1;
        }
        let id = choose_id(group, &members, SocketAddr::new(data.ip(), host.port), request.id)?;
        let (text, with) = cluster
            .with_members(&members, &host.entry(id.number(), true))
            .map_err(|error| (WRONG, format!("{} cannot join: {}", host.name, error.problem)))?;
        let member = with.groups[0].member(id).copied();
        let member = member.ok_or_else(|| (WRONG, format!("{} cannot join", host.name)))?;
        if request.dpdk {
            let all = [&[member][..], &members].concat();
            dpdk::check(core::slice::from_ref(&host), &all).map_err(|why| (WRONG, why))?;
        }
        // This refuses a mix of loopback and other addresses.
        setup_of(&with)?;
        let steps = match data.ip().is_loopback() {
            true => steps::join_locally(&with, &text, id.number()),
            false if neighbours.is_empty() => {
                steps::join(with, &text, (id.number(), &host), request.dpdk)
            }
            // The commands would replace the files of the running member.
            false => {
                return Err((REFUSED, format!("{} has a member already. {MANUAL}", host.name)));
            }
        };
        Ok(Self { member, steps })
    }
}

fn check_supported(
    cluster: &Cluster,
    group: &Group,
    members: &[Member],
    request: &Request<'_>,
) -> Result<(), Failure> {
    let why = if group.mode == Mode::Unreplicated || members.is_empty() {
        return Err((REFUSED, "an unreplicated server has no members to add to".to_owned()));
    } else if cluster.groups.len() > 1 || cluster.fabric.is_some() || !group.secondaries.is_empty()
    {
        "`members add HOST` supports neither several groups, nor `fabric`, nor `secondary`"
    } else if !request.dpdk && members.iter().all(|it| it.data.ip() != it.admin.ip()) {
        "the members have separate data and admin addresses. On DPDK, add --dpdk. Otherwise HOST is not enough"
    } else {
        return Ok(());
    };
    Err((WRONG, format!("{why}. {MANUAL}")))
}

/// The host, and whether its port is fixed.
fn parse(request: &Request<'_>) -> Result<(Host, bool), String> {
    if request.dpdk {
        return Ok((dpdk::parse(&[request.host.to_owned()])?.remove(0), true));
    }
    let (name, port) = hosts::split(request.host)?;
    Ok((Host { name, port: port.unwrap_or(FIRST_PORT), network: None }, port.is_some()))
}

/// The host's data address, preferably in the family of `like`.
fn resolve(host: &Host, like: SocketAddr) -> Result<SocketAddr, Failure> {
    let family = if like.is_ipv4() { Family::Ipv4 } else { Family::Ipv6 };
    let look_up = |name: String| {
        let found = look_up_in(&name, Some(family)).map(|all| all[0]);
        found.map_err(|error| (WRONG, format!("{name} cannot be resolved: {error}")))
    };
    look_up(host.admin()).and_then(|_| look_up(host.data()))
}

/// An ID that old files do not give to another host, while there is one.
fn choose_id(
    group: &Group,
    members: &[Member],
    data: SocketAddr,
    given: Option<u8>,
) -> Result<NodeId, Failure> {
    let holder = |id: NodeId| members.iter().find(|it| it.id == id);
    if let Some(id) = given.and_then(NodeId::new) {
        let taken = |it: &Member| {
            (REFUSED, format!("node {} is at {}. Choose an unused ID", id.number(), it.data))
        };
        return holder(id).map(taken).map_or(Ok(id), Err);
    }
    let listed = group.members.iter().filter(|it| it.data == data).map(|it| it.id);
    let highest = members.iter().chain(&group.members).map(|it| it.id).max();
    let all = || NodeId::all().filter(|id| id.number() > 0);
    let mut ids = listed.chain(all().filter(|&id| Some(id) > highest)).chain(all());
    ids.find(|&id| holder(id).is_none())
        .ok_or_else(|| (REFUSED, "all IDs are in use. Remove a member first".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    /// Plans with the file that `init` writes for `first`, while the cluster has these IDs and data addresses.
    fn plan(first: &str, members: &[(u8, &str)], line: &str) -> Result<(String, String), Failure> {
        let directory = tempfile::tempdir().unwrap();
        super::super::tests::init_in(directory.path(), first).unwrap();
        let file = directory.path().join("cluster.ron");
        let before = fs::read(&file).unwrap();
        let cluster = Cluster::load(&file).unwrap();
        let members = Vec::from_iter(members.iter().map(|&(id, data)| {
            let listed = cluster.groups[0].members.iter().find(|it| it.data.to_string() == data);
            let admin = listed.map_or(data.replace(":8", ":9"), |it| it.admin.to_string());
            json!({"id": id, "incarnation": "", "standing": "voter", "data": data, "admin": admin})
        }));
        let leader = json!({"node": 1, "incarnation": "", "role": "leader", "term": 1, "committed": true, "members": members});
        let (id, line) = line.split_once('#').map_or((None, line), |it| (it.0.parse().ok(), it.1));
        let request = Request { host: line, dpdk: line.contains('='), id };
        let leader = serde_json::from_value(leader).unwrap();
        let Newcomer { member, steps } =
            Newcomer::plan(&cluster, &cluster.groups[0], &leader, &request)?;
        assert_eq!(fs::read(&file).unwrap(), before);
        let chosen = format!("{} {} {}", member.id.number(), member.data, member.admin);
        Ok((chosen, steps.iter().map(ToString::to_string).collect()))
    }

    const FIRST: &str = "10.0.0.1 10.0.0.2 10.0.0.3";

    /// Node 2 has moved, and node 3 was removed.
    const NOW: [(u8, &str); 2] = [(1, "10.0.0.1:8000"), (2, "10.0.9.2:8000")];

    #[test]
    fn the_id_and_the_ports_follow_from_the_cluster() {
        for (line, chosen, is_new) in [
            ("10.0.0.4", "4 10.0.0.4:8000 10.0.0.4:9000", true),
            ("7#10.0.0.4:7000", "7 10.0.0.4:7000 10.0.0.4:8000", true),
            ("10.0.0.3", "3 10.0.0.3:8000 10.0.0.3:9000", true),
            ("10.0.0.2", "4 10.0.0.2:8000 10.0.0.2:9000", true),
            ("10.0.0.1", "1 10.0.0.1:8000 10.0.0.1:9000", false),
            ("10.0.9.2:8000", "2 10.0.9.2:8000 10.0.9.2:9000", false),
        ] {
            let (found, steps) = plan(FIRST, &NOW, line).unwrap();
            assert_eq!((found.as_str(), !steps.is_empty()), (chosen, is_new), "{line}");
        }
        let (chosen, _) = plan(FIRST, &[NOW[0], (15, "10.0.0.15:8000")], "10.0.0.4").unwrap();
        assert!(chosen.starts_with("2 "), "{chosen}");
    }

    #[test]
    fn the_new_file_has_the_members_of_the_cluster_and_the_settings_of_the_old_one() {
        let (_, steps) = plan(FIRST, &NOW, "10.0.0.4").unwrap();
        for part in [
            "sudo test ! -e /etc/hovercraft/cluster.ron && sudo install -D -m 600 -o hovercraft -g hovercraft \
             operator.key /etc/hovercraft/operator.key\n",
            "encryption: required",
            r#"(id: 2, data: "10.0.9.2:8000", admin: "10.0.9.2:9000"),"#,
            r#"(id: 4, data: "10.0.0.4:8000", admin: "10.0.0.4:9000"),"#,
            "enable --now hovercraft-node@4",
        ] {
            assert!(steps.contains(part), "{part} in {steps}");
        }
        assert!(!steps.contains("10.0.0.2") && !steps.contains("10.0.0.3"), "{steps}");
    }

    #[test]
    fn a_host_on_dpdk_gets_its_routes_and_the_others_keep_theirs() {
        let first = "--dpdk 10.1.0.1=10.0.1.5/24,10.0.1.1 10.1.0.2=10.0.2.5/24,10.0.2.1";
        let now = [(1, "10.0.1.5:8000"), (2, "10.0.2.5:8000")];
        let (chosen, steps) = plan(first, &now, "10.1.0.3=10.0.3.5/24,10.0.3.1").unwrap();
        assert_eq!(chosen, "3 10.0.3.5:8000 10.1.0.3:9000");
        assert!((1..=3).all(|it| steps.contains(&format!("gateway: \"10.0.{it}.1\""))), "{steps}");
        assert!(steps.contains("hovercraft-node-dpdk@3"), "{steps}");
        assert!(plan(first, &now, "10.1.0.3").unwrap_err().1.contains("add --dpdk"));
        assert!(
            plan(first, &now, "10.1.0.3=10.0.3.5/24").unwrap_err().1.contains("Add the router")
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (line, said) in [
            ("a,b", "is not a host"),
            ("127.0.0.1", "cannot reach a loopback"),
            ("0.0.0.0", "wildcard"),
            ("fd00::4", "cannot join"),
            ("2#10.0.0.4", "node 2 is at 10.0.9.2:8000"),
            ("5#10.0.0.1:8000", "cannot join"),
            ("10.0.0.1:8001", "has a member already"),
        ] {
            let (_, why) = plan(FIRST, &NOW, line).unwrap_err();
            assert!(why.contains(said), "{line}: {why}");
        }
    }
}
