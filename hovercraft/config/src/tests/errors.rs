//! One wrong thing at a time, and the exact text that an operator reads.

use super::{SHORT, read};
use crate::Cluster;

/// The error of [`SHORT`] with `from` replaced by `to` reads `wanted`, the file's name left out.
#[track_caller]
fn replaced(from: &str, to: &str, wanted: &str) {
    assert!(SHORT.contains(from), "the short file has no {from:?}");
    let error = read(&SHORT.replacen(from, to, 1)).unwrap_err();
    assert_eq!(error.to_string(), format!("lab/cluster.ron:{wanted}"));
}

/// The error of [`SHORT`] with `field` added in front of its group, in line 5.
#[track_caller]
fn added(field: &str, wanted: &str) {
    replaced("    multicast:", &format!("    {field}, multicast:"), wanted);
}

#[test]
fn what_is_no_ron_is_placed() {
    replaced("],\n  )],", "],\n", "12:1: groups[0]: cannot be parsed: Expected comma");
    let whole = |text: &str| read(text).unwrap_err().to_string();
    assert_eq!(
        whole(""),
        "lab/cluster.ron:1:1: cannot be parsed: Expected opening `(` for struct `Settings`"
    );
    assert_eq!(
        Cluster::load("/nowhere/cluster.ron".as_ref()).unwrap_err().to_string(),
        "/nowhere/cluster.ron: cannot be read: No such file or directory (os error 2); specify the path of a cluster.ron"
    );
}

#[test]
fn a_wrong_kind_of_value_names_its_field() {
    replaced("id: 2", "id: x", "7:12: groups[0].members[0].id: cannot be parsed: Expected integer");
    added("audit: 1", "5:12: groups[0].audit: cannot be parsed: Expected boolean");
    added(
        "mode: (1)",
        "5:14: groups[0].mode: cannot be parsed: expected an identifier or a quoted string, found `(1)`",
    );
    added(
        "limits: (answer_ttl: 501)",
        "5:26: groups[0].limits.answer_ttl: cannot be parsed: Expected a duration in quotes, like \"400ms\" or \"1s\" but found the unsigned integer `501` instead",
    );
    added(
        "limits: (answer_ttl: \"501\")",
        "5:27: groups[0].limits.answer_ttl: cannot be parsed: \"501\" must end in one of the units ns, us, ms, s, min, h",
    );
    added(
        "limits: (request_max: \"5Mbit\")",
        "5:28: groups[0].limits.request_max: cannot be parsed: \"5Mbit\" must end in one of the units B, KiB, MiB, GiB",
    );
}

#[test]
fn fields_unknown_missing_and_doubled_are_named() {
    replaced(
        "groups: [(",
        "groupz: [(",
        "4:3: groupz: unknown field; expected one of name, authentication, key_file, groups, fabric, clients, encryption, admin_tls",
    );
    added(
        "timing: (beat: 7)",
        "5:14: groups[0].timing.beat: unknown field; expected one of heartbeat, election_min, election_max",
    );
    replaced("id: 2,", "", "7:7: groups[0].members[0].id: is missing; add it");
    added("bound: 1, bound: 2", "5:15: groups[0].bound: is set twice; remove one");
}

#[test]
fn a_cluster_has_a_name_groups_and_members() {
    replaced(
        "\"demo\"",
        "\"de mo\"",
        "2:9: name = \"de mo\" must be 1 to 63 letters, digits, `-` or `_`; rename it",
    );
    replaced(
        "Some(\"cluster.key\")",
        "\"\"",
        "3:13: key_file: is missing; specify a file, or replace the field with `authentication: off`",
    );
    added(
        "service: \"a b\"",
        "5:14: groups[0].service = \"a b\" must be 1 to 63 letters, digits, `-` or `_`; rename it",
    );
    added(
        "name: \"\"",
        "5:11: groups[0].name = \"\" must be 1 to 63 letters, digits, `-` or `_`; rename it",
    );
    let whole = |text: &str| read(text).unwrap_err().to_string();
    assert_eq!(
        whole("()"),
        "lab/cluster.ron:1:1: groups: is missing; add at least one group with its members"
    );
    assert_eq!(
        whole("(groups: [(multicast: \"239.1.1.1:1\")])"),
        "lab/cluster.ron:1:11: groups[0].members: is missing; list the initial members, like (id: 1, data: \"10.71.0.1:8000\", admin: \"10.71.0.1:9000\")"
    );
    assert_eq!(
        whole(
            "(groups: [\n (mode: raft, members: [(id: 1, data: \"10.0.0.1:1\", admin: \"10.0.0.1:1\")]),\n (mode: raft)])"
        ),
        "lab/cluster.ron:3:2: groups[1].name = g0 is already used in line 2; give each group a unique name"
    );
}

#[test]
fn members_differ_and_can_be_reached() {
    let (id, data) = ("8:12: groups[0].members[1].id", "8:21: groups[0].members[1].data");
    let bound = "must be 1 to 15; give each member an ID in that range";
    replaced("id: 1", "id: 0", &format!("{id} = 0 {bound}"));
    replaced("id: 1", "id: 16", &format!("{id} = 16 {bound}"));
    replaced("id: 1", "id: 257", &format!("{id} = 257 {bound}"));
    replaced(
        "id: 1",
        "id: 2",
        &format!("{id} = 2 is already used in line 7; give each member a unique ID"),
    );
    let own = "\"10.71.0.1:8000\"";
    for (address, wanted) in [
        (
            "10.71.0.1",
            "\"10.71.0.1\" is not an address with a port; write it like \"10.71.0.1:8000\" or \"[fd00::1]:8000\"",
        ),
        (
            "10.71.0.1:0",
            "10.71.0.1:0 cannot be used: port 0 is reserved; use a port from 1 to 65535",
        ),
        (
            "0.0.0.0:8000",
            "0.0.0.0:8000 cannot be used: other hosts cannot send to a wildcard address; use the host's own address",
        ),
        (
            "239.1.1.1:8000",
            "239.1.1.1:8000 cannot be used: it is a multicast address; use the host's own address",
        ),
        (
            "[::ffff:10.0.0.1]:8000",
            "[::ffff:10.0.0.1]:8000 cannot be used: it is an IPv4-mapped address; write the IPv4 address itself",
        ),
        (
            "10.71.0.2:8000",
            "10.71.0.2:8000 is already used in line 7; give each member a unique address or port",
        ),
    ] {
        replaced(own, &format!("\"{address}\""), &format!("{data} = {wanted}"));
    }
    replaced(
        "\"10.71.0.1:9000\"",
        "\"10.71.0.2:9000\"",
        "8:46: groups[0].members[1].admin = 10.71.0.2:9000 is already used in line 7; give each member a unique address or port",
    );
}

#[test]
fn a_mode_has_what_it_needs() {
    added(
        "mode: raftt",
        "5:11: groups[0].mode = raftt is not valid; choose unreplicated, raft, hovercraft or \"hovercraft++\"",
    );
    added(
        "mode: \"hovercraft++\"",
        "4:12: groups[0].switches: is missing; mode \"hovercraft++\" and a middlebox need at least one switch, like [\"10.71.0.9:8000\"]",
    );
    added(
        "switches: [\"10.71.0.9:8000\"]",
        "5:16: groups[0].switches[0] = 10.71.0.9:8000 cannot be used: only mode \"hovercraft++\" and a middlebox use switches; enable one of them, or remove `switches`",
    );
    added(
        "middlebox: ()",
        "4:12: groups[0].switches: is missing; mode \"hovercraft++\" and a middlebox need at least one switch, like [\"10.71.0.9:8000\"]",
    );
    added(
        "mode: raft, middlebox: ()",
        "5:28: groups[0].middlebox = a middlebox in mode raft is not supported: the leader limits admission with resources.in_system_max; remove the middlebox",
    );
    added(
        "switches: [\"10.71.0.9:8000\"], middlebox: (limit: 0)",
        "5:54: groups[0].middlebox.limit = 0 must be at least 1; raise it",
    );
    added(
        "switches: [\"10.71.0.9:8000\"], middlebox: (routing: rr)",
        "5:56: groups[0].middlebox.routing = rr is not valid; choose jbsq, random or rotation",
    );
    added(
        "mode: unreplicated",
        "6:14: groups[0].members = 3 must be exactly 1; mode unreplicated has one server. Remove the other members, or add a middlebox to balance requests among them",
    );
    replaced(
        "multicast: \"239.255.71.1:8000\",",
        "fan_out: multicast,",
        "4:12: groups[0].multicast: is missing; fan_out: multicast and a middlebox need a multicast address that no other cluster uses, like \"239.A.B.C:8000\" with three numbers of your choice",
    );
    replaced(
        "\"239.255.71.1:8000\"",
        "\"10.0.0.1:8000\"",
        "5:16: groups[0].multicast = 10.0.0.1:8000 cannot be used: it is not a usable multicast address; use one in 239.0.0.0/8 or ff15::/16",
    );
}

#[test]
fn choices_are_listed() {
    added(
        "replier: x",
        "5:14: groups[0].replier = x is not valid; choose jbsq, jbsq_rotating, random or leader",
    );
    added(
        "threads: \"2\"",
        "5:14: groups[0].threads = \"2\" is not valid; choose split, inline or auto",
    );
    added(
        "idle: nap",
        "5:11: groups[0].idle = nap is not valid; choose spin, yield, sleep or auto",
    );
    added(
        "durability: paper",
        "5:17: groups[0].durability = paper is not valid; choose memory or disk",
    );
}

#[test]
fn a_services_settings_are_limited() {
    added(
        &format!("settings: \"{}\"", "x".repeat(4_097)),
        "5:15: groups[0].settings = 4097B must be at most 4KiB; shorten the text, or send large data to the service in requests",
    );
}

#[test]
fn disk_durability_and_data_dir_require_each_other() {
    added(
        "durability: Disk, data_dir: \" \"",
        "5:33: groups[0].data_dir: is missing; `durability: disk` needs a data directory, like \"/var/lib/hovercraft/g0\"",
    );
    added(
        "data_dir: \"d\"",
        "5:15: groups[0].data_dir = \"d\" is not supported: nothing would be written there; add `durability: disk`, or remove this setting",
    );
    added(
        "durability: disk, data_dir: \"~/d\"",
        "5:33: groups[0].data_dir = \"~/d\" is not supported: the path is not expanded by a shell; write it in full, without surrounding spaces",
    );
}

#[test]
fn limits_hold_together_and_say_it_in_the_files_units() {
    for (field, wanted) in [
        (
            "answer_ttl: \"501ms\"",
            "13: groups[0].limits.plain_window = 1s must be at least 1001ms; raise it, or lower unordered_expiry, packet_life or answer_ttl, whose sum it must reach",
        ),
        (
            "session_expiry: \"9999ms\"",
            "30: groups[0].limits.session_expiry = 9999ms must be at least 10s; raise it to ten times plain_window",
        ),
        (
            "request_max: \"5GiB\"",
            "27: groups[0].limits.request_max = 5GiB must be at most 4294967295B; lower it",
        ),
        (
            "request_max: \"5MiB\"",
            "27: groups[0].limits.request_max = 5MiB must be at most 1440KiB; lower it",
        ),
        (
            "sessions_max: 99999999999",
            "28: groups[0].limits.sessions_max = 99999999999 must be at most 4294967295; lower it",
        ),
        (
            "session_window: 32768, sessions_max: 10000",
            "30: groups[0].limits.session_window * sessions_max = 327680000 must be at most 268435456; lower one of them",
        ),
        (
            "session_window: 0",
            "30: groups[0].limits.session_window = 0 must be at least 1; raise it",
        ),
    ] {
        added(&format!("limits: ({field})"), &format!("5:{wanted}"));
    }
}

#[test]
fn timing_leaves_room_for_lost_heartbeats() {
    for (field, wanted) in [
        (
            "heartbeat: \"60ms\"",
            "13: groups[0].timing.election_min = 150ms must be at least 180ms; raise it to three heartbeats, or lower heartbeat",
        ),
        (
            "heartbeat: \"0s\"",
            "25: groups[0].timing.heartbeat = 0ns must be at least 1ms; raise it",
        ),
        (
            "election_max: \"160ms\"",
            "28: groups[0].timing.election_max = 160ms must be at least 187500us; raise it to 1.25 times election_min, so that timeouts can be randomized",
        ),
        (
            "election_min: \"70s\"",
            "28: groups[0].timing.election_min = 70s must be at most 1min; lower it",
        ),
    ] {
        added(&format!("timing: ({field})"), &format!("5:{wanted}"));
    }
}

#[test]
fn the_trace_is_bounded() {
    let wanted = "5:21: groups[0].trace.events = 1048577 must be at most 1048576; lower it";
    added("trace: (events: 1048577)", wanted);
}

#[test]
fn a_node_that_ends_waits_an_hour_at_most() {
    added(
        "mtu: 575",
        "5:10: groups[0].mtu = 575 must be at least 576; every IPv4 network supports that size",
    );
    added("stop_wait: \"2h\"", "5:16: groups[0].stop_wait = 2h must be at most 1h; lower it");
}

#[test]
fn memory_is_bounded_both_ways() {
    for (field, wanted) in [
        (
            "log_entries: 10",
            "30: groups[0].resources.log_entries = 10 must be at least 1024; raise it",
        ),
        (
            "log_entries: 1024",
            "16: groups[0].resources.log_reserve = 1024 must be at most 512; lower it, or raise log_entries to twice this value",
        ),
        (
            "in_system_max: 300000",
            "32: groups[0].resources.in_system_max = 300000 must be at most 261120; lower it, or raise log_entries",
        ),
        (
            "body_bytes: 1000",
            "29: groups[0].resources.body_bytes = 1000B must be at least 512KiB; raise it, or lower limits.request_max",
        ),
        (
            "unordered_bytes: 1000",
            "34: groups[0].resources.unordered_bytes = 1000B must be at least 256KiB; raise it, or lower limits.request_max",
        ),
        (
            "reassembly_bytes: 1000",
            "35: groups[0].resources.reassembly_bytes = 1000B must be at least 256KiB; raise it, or lower limits.request_max",
        ),
        (
            "kept_replies_bytes: 1",
            "37: groups[0].resources.kept_replies_bytes = 1B must be at least 1432KiB; raise it, or lower limits.reply_max",
        ),
        (
            "reassembly_ttl: \"1s\"",
            "33: groups[0].resources.reassembly_ttl = 1s must be at most 400ms; lower it to limits.unordered_expiry",
        ),
        (
            "unordered_max: 9999999",
            "32: groups[0].resources.unordered_max = 9999999 must be at most 1048576; lower it",
        ),
        ("parked_max: 0", "29: groups[0].resources.parked_max = 0 must be at least 1; raise it"),
        (
            "reassembly_max: 0",
            "33: groups[0].resources.reassembly_max = 0 must be at least 1; raise it",
        ),
        (
            "receive_buffer: \"2GiB\"",
            "33: groups[0].resources.receive_buffer = 2GiB must be at most 1GiB; lower it",
        ),
        (
            "send_buffer: 7",
            "30: groups[0].resources.send_buffer = 7B must be at least 64KiB; raise it",
        ),
    ] {
        added(&format!("resources: ({field})"), &format!("5:{wanted}"));
    }
    added("bound: 0", "5:12: groups[0].bound = 0 must be at least 1; raise it");
    added(
        "bound: 70000",
        "5:12: groups[0].bound = 70000 must be at most 65536; lower it, or raise resources.log_entries",
    );
}

#[test]
fn a_network_on_dpdk_is_bounded() {
    for (field, wanted) in [
        ("prefix: 33", "20: groups[0].dpdk.prefix = 33 must be at most 32; lower it"),
        ("prefix: 0", "20: groups[0].dpdk.prefix = 0 must be at least 1; raise it"),
        (
            "gateway: \"10.0.0.256\"",
            "21: groups[0].dpdk.gateway = \"10.0.0.256\" is not a unicast IPv4 address; use the router's address, or omit the field",
        ),
        (
            "gateway: \"224.0.0.1\"",
            "21: groups[0].dpdk.gateway = \"224.0.0.1\" is not a unicast IPv4 address; use the router's address, or omit the field",
        ),
        ("vlan: 0", "18: groups[0].dpdk.vlan = 0 must be at least 1; omit it for untagged frames"),
        (
            "vlan: 4095",
            "18: groups[0].dpdk.vlan = 4095 must be at most 4094; a VLAN ID has 12 bits",
        ),
        (
            "mtu: 575",
            "17: groups[0].dpdk.mtu = 575 must be at least 576; every IPv4 network supports that size",
        ),
        (
            "receive_descriptors: 63",
            "33: groups[0].dpdk.receive_descriptors = 63 must be at least 64; raise it",
        ),
    ] {
        added(&format!("dpdk: ({field})"), &format!("5:{wanted}"));
    }
}

#[test]
fn each_thread_has_a_core() {
    added(
        "threads: split, cores: [1]",
        "5:28: groups[0].cores = 1 must be exactly 2; `threads: split` runs two threads, so list two cores",
    );
    added(
        "threads: inline, cores: Some([1,2])",
        "5:29: groups[0].cores = 2 must be exactly 1; `threads: inline` runs one thread, so list one core",
    );
    added("cores: [1, 5000]", "5:16: groups[0].cores[1] = 5000 must be at most 1023; lower it");
}

/// A file with a programmable switch, which has no key.
const FABRIC: &str = r#"(
  fabric: Some((
    mac: "02:00:00:00:00:fe",
    hosts: [
      (address: "10.71.0.1", mac: "02:00:00:00:00:01", port: 1),
      (address: "10.71.0.2", mac: "02:00:00:00:00:02", port: 2),
    ],
  )),
  groups: [(
    mode: "hovercraft++", multicast: "239.255.71.1:8000", switches: ["10.71.0.9:8000"],
    members: [
      (id: 1, data: "10.71.0.1:8000", admin: "10.71.0.1:9000"),
      (id: 2, data: "10.71.0.2:8000", admin: "10.71.0.2:9000"),
    ],
  )],
)"#;

#[test]
fn a_programmable_switch_knows_every_member_and_no_key() {
    let cluster = read(FABRIC).unwrap();
    assert_eq!(read(&cluster.to_ron()).unwrap(), cluster);
    let hosts = cluster.fabric.unwrap().hosts;
    assert_eq!((hosts[1].port, hosts[1].mac.to_string()), (2, "02:00:00:00:00:02".to_owned()));
    let replaced = |from: &str, to: &str, wanted: &str| {
        assert!(FABRIC.contains(from), "the file has no {from:?}");
        let error = read(&FABRIC.replacen(from, to, 1)).unwrap_err();
        assert_eq!(error.to_string(), format!("lab/cluster.ron:{wanted}"));
    };
    replaced(
        "  fabric",
        "  key_file: Some(\"cluster.key\"), fabric",
        "2:42: fabric = a programmable switch with a cluster key is not supported: the switch cannot verify MACs (HC13). On a trusted network, remove key_file. Otherwise remove fabric and run hovercraft-switch",
    );
    replaced(
        "address: \"10.71.0.2\"",
        "address: \"10.71.0.3\"",
        "4:12: fabric.hosts = 10.71.0.2:8000 cannot be used: list every member's data address here, with its Ethernet address and port",
    );
    replaced(
        "address: \"10.71.0.2\"",
        "address: \"239.1.1.1\"",
        "6:17: fabric.hosts[1].address: \"239.1.1.1\" is not a unicast IPv4 address; write it like \"10.71.0.1\"",
    );
    replaced(
        "02:00:00:00:00:02",
        "02:00:00:00:00:01",
        "6:35: fabric.hosts[1].mac = 02:00:00:00:00:01 is already used in line 5; list each host once",
    );
    replaced(
        "02:00:00:00:00:02",
        "ff:ff:ff:ff:ff:ff",
        "6:35: fabric.hosts[1].mac: \"ff:ff:ff:ff:ff:ff\" is not a unicast Ethernet address; write it like \"02:00:00:00:00:01\"",
    );
    replaced(
        "port: 2",
        "port: 512",
        "6:62: fabric.hosts[1].port = 512 must be at most 511; lower it",
    );
}
