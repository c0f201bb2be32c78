//! The configuration of a row's nodes.

use std::path::Path;

use anyhow::Result;
use hovercraft::access::{AccessList, KeyGrant, Right};
use hovercraft::limits::Limits;
use hovercraft::replica::Settings;
use hovercraft::wire::ClusterKeys;
use hovercraft::wire::keys::Encryption;
use hovercraft_config::Cluster;
use hovercraft_engine::Plan;
use raft_core::ids::Incarnation;

use crate::clients::client_key;
use crate::shape::{Mode, Shape, word};
use crate::switch::SWITCH;
use crate::world::GROUP;

/// The plan of a node, as a file with the usual defaults would give it. With `data`, it keeps its log in that directory.
pub(crate) fn plan(shape: Shape, id: u8, data: Option<&Path>) -> Result<Plan> {
    // Only a learner's own file lists it.
    let members: String = (1..=id.max(shape.nodes - u8::from(shape.learner)))
        .map(|id| format!("(id: {id}, data: \"10.0.0.{id}:8000\", admin: \"10.0.1.{id}:9000\"),"))
        .collect();
    let mode = word(shape.mode);
    let replier = word(shape.replier);
    // A service named `kv` begins with a snapshot. The application half writes that, and cannot while the driver's one
    // thread waits for the disk.
    let service = "measured";
    let switches = match shape.mode {
        Mode::HovercraftPlusPlus => format!("switches: [\"{SWITCH}\"],"),
        Mode::Raft | Mode::Hovercraft => String::new(),
    };
    // The time of a sync is not measured, so the temporary directory may be in memory.
    let storage = match data {
        Some(_) => "durability: disk, data_dir: \"data/{id}\", allow_tmpfs: true,",
        None => "durability: memory,",
    };
    // One more session waits for the election.
    let sessions = (shape.sessions + 1).max(Limits::default().sessions_max);
    let text = format!(
        "(name: \"bench\", authentication: off, \
         groups: [(name: \"bench\", mode: \"{mode}\", {switches} multicast: \"{GROUP}\", {storage} \
         service: {service}, replier: {replier}, limits: (sessions_max: {sessions}), members: [{members}])])"
    );
    let file = data.unwrap_or(Path::new("")).join("bench.ron");
    Ok(Plan::new(Cluster::from_str_at(&file, &text)?, None, Some(id))?)
}

/// The plan's settings with fixed keys and seeds, so that every run is the same.
pub(crate) fn settings(plan: &Plan, shape: Shape) -> Settings {
    let id = u64::from(plan.member.id.number());
    Settings {
        incarnation: Incarnation::from_wire(1_000 + id),
        seed: id,
        keys: keys(shape),
        ..plan.replica().clone()
    }
}

/// What messages between nodes and aggregator are signed with.
pub(crate) fn keys(shape: Shape) -> Option<ClusterKeys> {
    let encryption = if shape.encryption { Encryption::Required } else { Encryption::Off };
    shape.key.then(|| ClusterKeys::listed(Some([7; 32]), None, encryption))
}

/// The list with the clients' key. It is open if they have none.
pub(crate) fn access(shape: Shape) -> Result<AccessList> {
    let Some(key) = client_key(shape) else { return Ok(AccessList::default()) };
    let grant = KeyGrant { name: "bench".into(), key, may: Right::Write };
    Ok(AccessList::new(vec![grant], Vec::new())?)
}
