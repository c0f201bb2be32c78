//! Whole files: what they mean, the exact text of every error, and printing.

use core::time::Duration;
use std::path::Path;

use hovercraft_types::keys::ClusterKeys;
use hovercraft_types::limits::Limits;
use raft_core::ids::NodeId;

use crate::*;

mod errors;
mod mistakes;
mod page;
mod printing;
mod redis;
mod server;
mod shipped;

/// A file with only the required fields.
const SHORT: &str = r#"(
  name: "demo",
  key_file: Some("cluster.key"),
  groups: [(
    multicast: "239.255.71.1:8000",
    members: [
      (id: 2, data: "10.71.0.2:8000", admin: "10.71.0.2:9000"),
      (id: 1, data: "10.71.0.1:8000", admin: "10.71.0.1:9000"),
      (id: 3, data: "10.71.0.3:8000", admin: "10.71.0.3:9000"),
    ],
  )],
)"#;

fn read(text: &str) -> Result<Cluster, ConfigError> {
    Cluster::from_str_at(Path::new("lab/cluster.ron"), text)
}

#[test]
fn a_short_file_has_every_default() {
    let cluster = read(SHORT).unwrap();
    assert_eq!(cluster.name, "demo");
    assert_eq!(cluster.warnings, []);
    assert_eq!(cluster.key_path().unwrap(), Path::new("lab/cluster.key"));
    let group = cluster.group(0).unwrap();
    assert_eq!((group.name.as_str(), group.service.as_str()), ("g0", "kv"));
    assert_eq!((group.mode, group.replier), (Mode::Hovercraft, ReplierPolicy::Jbsq));
    assert_eq!(group.multicast, Some("239.255.71.1:8000".parse().unwrap()));
    let limits = Limits { plain_ids_max: 4_194_304, ..Limits::default() };
    assert_eq!((group.bound, group.limits), (1_024, limits));
    assert_eq!(group.timing.election_min, Duration::from_millis(150));
    assert_eq!(group.node.resources.log_entries, 262_144);
    assert_eq!((group.node.threads, group.node.idle), (Threads::Inline, Idle::Auto));
    assert!(group.node.cores.is_empty() && !group.node.audit);
    assert_eq!(group.node.trace_events, 16_384);
}

#[test]
fn the_timing_for_dedicated_cores_is_accepted() {
    let timing = r#"timing: (heartbeat: "1ms", election_min: "4ms", election_max: "8ms")"#;
    assert!(include_str!("../../../docs/reference/fail-over.md").contains(timing));
    let cluster = read(&SHORT.replace("members:", &format!("{timing}, members:"))).unwrap();
    assert_eq!(cluster.warnings, []);
    assert_eq!(cluster.groups[0].timing.election_min, Duration::from_millis(4));
}

#[test]
fn hosts_may_stand_by_name() {
    let named = SHORT.replacen("10.71.0.2:8000", "localhost:8002", 1).replacen(
        "10.71.0.2:9000",
        "localhost:9002",
        1,
    );
    let cluster = read(&named).unwrap();
    let member = &cluster.groups[0].members[1];
    assert_eq!((member.data, member.admin.port()), ("127.0.0.1:8002".parse().unwrap(), 9_002));
    assert_eq!(cluster.names[0], (member.data, "localhost:8002".to_owned()));
    assert!(cluster.to_ron().contains("data: \"localhost:8002\""), "{}", cluster.to_ron());
    assert_eq!(read(&cluster.to_ron()).unwrap(), cluster);
}

/// HC7c: older files, whose sessionless clients retry, set only `plain_window`. Printed files set `copies_within` too.
#[test]
fn a_file_with_a_plain_window_has_clients_that_repeat() {
    let copies_within = |limits: &str| {
        let text = SHORT.replacen("multicast:", &format!("limits: ({limits}), multicast:"), 1);
        let cluster = read(&text).unwrap();
        assert_eq!(read(&cluster.to_ron()).unwrap(), cluster);
        cluster.groups[0].limits.copies_within
    };
    let us = Duration::from_micros;
    assert_eq!(copies_within(""), us(400));
    assert_eq!(copies_within("plain_window: \"1s\""), Duration::ZERO);
    assert_eq!(copies_within("plain_window: \"1s\", copies_within: \"2ms\""), us(2_000));
    assert_eq!(copies_within("copies_within: \"0s\""), Duration::ZERO);
    assert_eq!(copies_within("packet_life: \"200us\""), us(200));
}

#[test]
fn a_partial_plain_request_waits_as_long_as_a_whole_one() {
    let text = SHORT.replacen("multicast:", "limits: (unordered_expiry: \"200ms\"), multicast:", 1);
    let ttl = read(&text).unwrap().groups[0].node.resources.reassembly_ttl;
    assert_eq!(ttl, Duration::from_millis(200));
}

#[test]
fn members_are_sorted_and_found_by_id_and_by_address() {
    let cluster = read(SHORT).unwrap();
    let group = cluster.group(0).unwrap();
    let ids: Vec<u8> = group.members.iter().map(|member| member.id.number()).collect();
    assert_eq!(ids, [1, 2, 3]);
    let second = group.member(NodeId::new(2).unwrap()).unwrap();
    assert_eq!(cluster.member_at("10.71.0.2:8000".parse().unwrap()), Some((0, second)));
    assert_eq!(cluster.member_at("10.71.0.2:9000".parse().unwrap()), Some((0, second)));
    assert_eq!(cluster.member_at("10.71.0.4:8000".parse().unwrap()), None);
    assert_eq!(cluster.group_named("g0"), Some(group));
    assert!(cluster.group(1).is_none() && cluster.group_named("g1").is_none());
}

#[test]
fn every_field_can_be_given() {
    let cluster = read(
        r#"( name: "all", key_file: None, groups: [(
            name: "first", mode: raft, multicast: None, service: "my-own", replier: leader, bound: 64,
            members: [(id: 15, data: "127.0.0.1:8000", admin: "[::1]:9000")],
            limits: (unordered_expiry: "200ms", plain_window: "2s", session_expiry: "1min",
                     request_max: "64KiB", reply_keep_max: 512, sessions_max: 9),
            timing: (heartbeat: "1ms", election_min: "5ms", election_max: "10ms"),
            resources: (log_entries: 4096, in_system_max: 1000, receive_buffer: "1MiB"),
            durability: memory, threads: inline, idle: sleep, cores: Some([3]), audit: true, trace: (events: 0),
        )] )"#,
    )
    .unwrap();
    let group = cluster.group_named("first").unwrap();
    assert_eq!((group.mode, group.replier), (Mode::Raft, ReplierPolicy::Leader));
    assert_eq!((group.service.as_str(), group.bound), ("my-own", 64));
    assert_eq!(group.limits.unordered_expiry, Duration::from_millis(200));
    assert_eq!((group.limits.request_max, group.limits.reply_keep_max), (65_536, 512));
    assert_eq!(group.timing.heartbeat, Duration::from_millis(1));
    assert_eq!(group.node.resources.receive_buffer, 1 << 20);
    assert_eq!((group.node.threads, group.node.idle), (Threads::Inline, Idle::Sleep));
    assert_eq!(group.node.cores, [3]);
    assert!(group.node.audit);
    assert_eq!(group.node.trace_events, 0);
}

#[test]
fn risky_settings_cause_warnings() {
    let text = SHORT
        .replace("key_file: Some(\"cluster.key\"),", "")
        .replace("(id: 3, data: \"10.71.0.3:8000\", admin: \"10.71.0.3:9000\"),", "");
    let warnings: Vec<String> =
        read(&text).unwrap().warnings.iter().map(ToString::to_string).collect();
    assert_eq!(warnings, ["group g0: 2 members tolerate no more failures than 1"]);
}

#[test]
fn a_file_with_more_members_than_may_vote_is_read_and_warned_of() {
    let member =
        |id| format!("(id: {id}, data: \"10.71.0.{id}:8000\", admin: \"10.71.0.{id}:9000\")");
    let members: Vec<String> = (1..=11).map(member).collect();
    let text = format!(
        "(key_file: Some(\"k\"), groups: [(mode: raft, members: [{}])])",
        members.join(", ")
    );
    let warnings = read(&text).unwrap().warnings;
    let said = warnings.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    assert!(warnings.len() == 1 && said.contains("11 members, but at most 9 can vote"), "{said}");
}

#[test]
fn the_key_stands_beside_the_file() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let file = directory.join("cluster.ron");
    std::fs::write(&file, SHORT).unwrap();
    let cluster = Cluster::load(&file).unwrap();
    let missing = cluster.load_keys().unwrap_err().to_string();
    let shown = file.display().to_string();
    assert_eq!(
        missing,
        format!(
            "{shown}: key_file: {}: cannot be read: No such file or directory (os error 2); copy it from another node, because all nodes need the same key. For a new cluster, generate it with `(umask 077; openssl rand -hex 32 > FILE)`",
            directory.join("cluster.key").display()
        )
    );
    let key = ClusterKey::new([9; 32]);
    key.save_new(&directory.join("cluster.key")).unwrap();
    let keys = KeyFile { first: key, second: None };
    assert_eq!(cluster.load_keys().unwrap(), Some(keys.clone()));
    assert_eq!(cluster.reload_keys(&keys.keys()).unwrap(), Some(keys));
    let other = ClusterKeys::new([1; 32], None);
    let step = cluster.reload_keys(&other).unwrap_err().to_string();
    let path = directory.join("cluster.key").display().to_string();
    assert!(step.starts_with(&format!("{shown}: key_file: {path}: the first key, ")), "{step}");
}
