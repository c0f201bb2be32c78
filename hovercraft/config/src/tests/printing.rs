//! Printed and read again, a cluster is the same.

use core::time::Duration;

use proptest::prelude::*;

use super::{SHORT, read};
use crate::*;

#[test]
fn defaults_are_printed_and_read_back() {
    let cluster = read(SHORT).unwrap();
    let text = cluster.to_ron();
    for line in
        ["mode: hovercraft,", "service: kv,", "plain_window: \"1s\",", "log_entries: 262144,"]
    {
        assert!(text.contains(line), "{line} is not in\n{text}");
    }
    assert_eq!(read(&text).unwrap(), cluster);
}

#[test]
fn words_that_ron_takes_for_its_own_are_quoted() {
    for word in ["true", "Some", "my-own", "2nd"] {
        let text = SHORT.replacen("multicast:", &format!("service: \"{word}\", multicast:"), 1);
        let cluster = read(&text).unwrap();
        assert_eq!(cluster.groups[0].service, word);
        assert_eq!(read(&cluster.to_ron()).unwrap(), cluster);
    }
}

fn limits() -> impl Strategy<Value = LimitSettings> {
    (10_u64..500, 0_u64..100, 10_u64..500, 1_u64..1 << 13, 1_u64..32_768, 1_u64..200_000).prop_map(
        |(expiry, lifetime, ttl, sessions, window, bytes)| {
            let ms = |ms| Span(Duration::from_millis(ms));
            let plain = expiry + lifetime + ttl;
            LimitSettings {
                unordered_expiry: ms(expiry),
                packet_life: ms(lifetime),
                answer_ttl: ms(ttl),
                plain_window: ms(plain),
                copies_within: ms(lifetime.min(ttl % 3)),
                session_expiry: ms(10 * plain + window),
                sessions_max: sessions,
                session_window: window,
                request_max: Size(bytes),
                reply_max: Size(bytes + 8),
                reply_keep_max: Size(bytes),
                ..LimitSettings::default()
            }
        },
    )
}

fn members(first: u8) -> impl Strategy<Value = Vec<MemberSettings>> {
    proptest::sample::subsequence((1..=15_u64).collect::<Vec<_>>(), 1..=15).prop_map(move |ids| {
        let member = |id| MemberSettings {
            id,
            data: format!("10.{first}.0.{id}:8000"),
            admin: format!("10.{first}.0.{id}:9000"),
        };
        ids.into_iter().map(member).collect()
    })
}

fn group(place: u8) -> impl Strategy<Value = GroupSettings> {
    let choices = (0..2_usize, 0..3_usize, 0..2_usize, 0..4_usize, any::<[bool; 2]>());
    let numbers =
        (1_u64..60_000, 1_u64..1_000, 1_024_u64..1 << 20, 1_u64..400, "[a-z][a-zA-Z0-9_-]{0,9}");
    (choices, numbers, limits(), members(place)).prop_map(
        move |((mode, replier, threads, idle, [pinned, audit]), numbers, limits, members)| {
            let (bound, heartbeat, entries, ttl, service) = numbers;
            let ms = |ms| Span(Duration::from_millis(ms));
            let cores = if threads == 0 { vec![place.into(), 9] } else { vec![place.into()] };
            GroupSettings {
                switches: match (mode, pinned) {
                    (1, true) => vec![format!("10.71.{place}.9:8000")],
                    _ => Vec::new(),
                },
                middlebox: (mode == 1 && pinned).then(|| MiddleboxSettings {
                    limit: bound,
                    resync: ms(heartbeat.min(1_000)),
                    routing: ["jbsq", "random", "rotation"][replier].into(),
                    slots: ttl,
                }),
                name: format!("g{place}"),
                mode: ["raft", "hovercraft"][mode].into(),
                fan_out: "unicast".into(),
                kernel_quorum: false,
                fast_ack: false,
                multicast: (mode == 1).then(|| format!("239.255.71.{place}:8000")),
                mtu: 576 + u64::from(place),
                service: Name(service),
                replier: ["jbsq", "random", "leader"][replier].into(),
                bound: bound.min(entries - 16),
                members,
                timing: TimingSettings {
                    heartbeat: ms(heartbeat),
                    election_min: ms(3 * heartbeat + ttl),
                    election_max: ms(6 * heartbeat + 2 * ttl),
                },
                durability: if audit { "disk" } else { "memory" }.into(),
                data_dir: audit.then(|| format!("g{place}/{{id}}")),
                snapshot_after: Size(1 << (20 + place)),
                resources: ResourceSettings {
                    log_entries: entries,
                    log_reserve: 16,
                    in_system_max: entries - 16,
                    reassembly_ttl: ms(
                        ttl.min(limits.unordered_expiry.0.as_millis().try_into().unwrap())
                    ),
                    ..ResourceSettings::default()
                },
                limits,
                threads: ["split", "inline", "auto"][threads].into(),
                idle: ["spin", "yield", "sleep", "auto"][idle].into(),
                cores: pinned.then_some(cores),
                dpdk: DpdkSettings {
                    prefix: 8 + u64::from(place),
                    gateway: pinned.then(|| "10.0.0.254".to_owned()),
                    vlan: audit.then_some(4_094),
                    mtu: if audit { 9_000 } else { 1_500 },
                    receive_descriptors: 1 << (6 + place),
                    ..DpdkSettings::default()
                },
                allow_tmpfs: audit,
                audit,
                trace: TraceSettings { events: if audit { 0 } else { 1 << 20 } },
                stop_wait: ms(ttl),
            }
        },
    )
}

proptest! {
    #[test]
    fn a_printed_cluster_reads_back(first in group(0), second in group(1), key in any::<bool>()) {
        let settings = Settings {
            name: "any".to_owned(),
            authentication: Some("off".into()),
            key_file: key.then(|| "a \"key\".hex".to_owned()),
            encryption: key.then(|| "off".into()),
            groups: vec![first, second],
            fabric: None,
        };
        let cluster = read(&settings.to_ron()).unwrap();
        prop_assert_eq!(&read(&cluster.to_ron()).unwrap(), &cluster);
        prop_assert_eq!(Settings::from(&cluster), settings);
    }
}

#[test]
fn settings_that_are_printed_over_their_cluster_keep_the_newer_fields() {
    let text = |more: &str| {
        format!(
            r#"(clients: (keys: [(name: "app", file: "app.key", may: write)]), key_file: "cluster.key",
                groups: [(mode: raft, settings: "a", dpdk: (offloads: false), members: [
                    (id: 1, data: "10.0.0.1:1", admin: "10.0.0.1:2"), {more}])])"#
        )
    };
    let cluster = read(&text(r#"(id: 2, data: "10.0.0.2:1", admin: "10.0.0.2:2")"#)).unwrap();
    let mut settings = Settings::from(&cluster);
    settings.groups[0].members.pop();
    assert_eq!(settings.to_ron_over(&cluster), read(&text("")).unwrap().to_ron());
    assert!(!settings.to_ron().contains("app.key"));
}
