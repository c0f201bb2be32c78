//! Runs three etcd members.

use std::net::SocketAddrV4;
use std::path::Path;
use std::process::Command;

use super::{Members, reserve_address};
use crate::admin;

pub(super) fn start(members: &mut Members, program: &Path) -> anyhow::Result<SocketAddrV4> {
    let addresses: [_; 6] = core::array::from_fn(|_| reserve_address());
    let (peers, clients) = addresses.split_at(3);
    let all: Vec<String> =
        peers.iter().enumerate().map(|(place, peer)| format!("m{place}=http://{peer}")).collect();
    for (place, (peer, client)) in peers.iter().zip(clients).enumerate() {
        let [peer, client] = [peer, client].map(|address| format!("http://{address}"));
        let mut command = Command::new(program);
        command.arg("--data-dir").arg(members.directory.join(place.to_string()));
        command.args(["--name", &format!("m{place}"), "--initial-cluster", &all.join(",")]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--logger", "zap", "--log-level", "error"]);
        members.spawn(&mut command, &format!("{place}.log"))?;
    }
    members.endpoints = clients.to_vec();
    members.until(|| {
        for client in clients {
            let answer = admin::request(None, (*client).into(), "POST", "/v3/maintenance/status")?;
            let status: serde_json::Value = serde_json::from_slice(&answer.body)?;
            let leader = status["leader"].as_str().filter(|&leader| leader != "0");
            if leader.is_some() && leader == status["header"]["member_id"].as_str() {
                return Ok(Some(*client));
            }
        }
        Ok(None)
    })
}
