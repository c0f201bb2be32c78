//! What the service `redis` would serve if each member had a core of its own, from the CPU times that `hovercraft-lab bench-redis` has
//! measured on one machine. Arithmetic, no simulation: a core gives one second of work each second, and the busiest member sets the rate.
//!
//! A node and its server count as one core, for the node waits while the server works. The door is left out of that rate, since each
//! application has its own; what one door can do stands beside it.

use std::fmt::Write as _;

use serde::Deserialize;

/// A recorded run of `bench-redis`. docs/reference/redis-performance.md has the method.
pub const MEASURED: &str = include_str!("redis.json");

#[derive(Debug, Deserialize)]
struct Row {
    workload: String,
    system: String,
    connections: u32,
    pipeline: u32,
    servers_us: Vec<f64>,
    nodes_us: Vec<f64>,
    door_us: f64,
}

impl Row {
    /// CPU time for each operation on the busiest member.
    fn busiest_us(&self) -> f64 {
        let nodes = self.nodes_us.iter().chain(core::iter::repeat(&0.0));
        self.servers_us.iter().zip(nodes).map(|(server, node)| server + node).fold(0.0, f64::max)
    }
}

/// The table, from what `bench-redis --json` wrote.
///
/// # Errors
///
/// That is something else.
pub fn table(json: &str) -> serde_json::Result<String> {
    let rows: Vec<Row> = serde_json::from_str(json)?;
    let mut text = "Redis with a core for each member, computed from measured CPU times\n\
        workload  nodes  connections  pipeline  busiest us/op      ops/s  of Redis alone    with one proxy\n".to_owned();
    for (place, row) in rows.iter().enumerate().filter(|(_, row)| row.system == "hovercraft") {
        let Row { workload, connections, pipeline, .. } = row;
        let is_alike = |other: &&Row| {
            (&other.workload, &other.connections, &other.pipeline)
                == (workload, connections, pipeline)
        };
        // The one that took turns with it.
        let Some(alone) =
            rows[..place].iter().filter(is_alike).rfind(|other| other.system == "alone")
        else {
            continue;
        };
        let (nodes, time) = (row.nodes_us.len(), row.busiest_us());
        let (rate, share, by_proxy) =
            (1e6 / time, alone.busiest_us() / time, alone.busiest_us() / time.max(row.door_us));
        let _ = writeln!(
            text,
            "{workload:9} {nodes:5} {connections:12} {pipeline:9} {time:14.2} {rate:10.0} {share:15.2} {by_proxy:17.2}"
        );
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_busiest_member_sets_the_rate_and_a_busier_door_its_own() {
        let same = r#""workload": "SET", "connections": 8, "pipeline": 1"#;
        let json = format!(
            r#"[{{{same}, "system": "alone", "servers_us": [2], "nodes_us": [], "door_us": 0}},
                {{{same}, "system": "hovercraft", "servers_us": [2, 1], "nodes_us": [1, 3], "door_us": 8}}]"#
        );
        let table = super::table(&json).unwrap();
        assert!(
            table
                .split_whitespace()
                .collect::<Vec<_>>()
                .ends_with(&["4.00", "250000", "0.50", "0.25"]),
            "{table}"
        );
        assert!(super::table(super::MEASURED).unwrap().contains("YCSB-E"));
    }
}
