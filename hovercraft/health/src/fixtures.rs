//! Test data.

use crate::report::{NodeStatus, RulesStatus, Totals};

pub fn status(id: u8, role: &str, applied: u64) -> NodeStatus {
    NodeStatus {
        id,
        incarnation: "01".to_owned(),
        cluster_id: "02".to_owned(),
        group: "g0".to_owned(),
        mode: "hovercraft".to_owned(),
        role: role.to_owned(),
        standing: "voter".to_owned(),
        leaving: false,
        leaves_after: None,
        term: 3,
        aggregator: None,
        leader: Some(1),
        commit: 1_000,
        applied,
        last: 1_001,
        unordered: 4,
        sessions: 0,
        multicast: None,
        deaf: false,
        narrow: false,
        fan_out: None,
        missing_bodies: 0,
        parked: 0,
        queue: Vec::new(),
        keys: None,
        service: "kv".to_owned(),
        serving: true,
        threads: "split".to_owned(),
        idle: "sleep".to_owned(),
        card: None,
        uptime_s: 1,
        version: "0".to_owned(),
        protocol: 2,
        rules: Some(RulesStatus { in_force: 2, wanted: 2 }),
        counters: Totals::default(),
    }
}
