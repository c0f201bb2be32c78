//! A Redis node that returns while the other nodes need a long time to write their RDB file.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hovercraft_config::Mode;

use super::catchup::{follower, restart};
use super::table::{Cell, Figure, Row};
use super::{Setup, with_lab};
use crate::bench::System;
use crate::cluster::{Lab, Plan};
use crate::redis::{self, Client, DOOR, Door};
use crate::state::NODE_PROGRAM;

const KEYS: u32 = 10;

const RETURN: [Figure; 1] = [("time", "Redis, 10 s to write its RDB file: catch-up", "s", None)];

pub(super) fn rows(setup: &Setup<'_>) -> Vec<Row> {
    let measured = System::Redis.check().and_then(|()| {
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        measure(setup, directory.path())
    });
    Row::all(RETURN, measured)
}

fn measure(setup: &Setup<'_>, directory: &Path) -> anyhow::Result<[Cell; 1]> {
    let save = setup.seconds(10.0);
    let plan = setup.on_loopback(Mode::Hovercraft, redis::SERVICE);
    let node_program = slow_node(directory, &plan.node_program, save)?;
    let proxy = plan.lab_program.with_file_name(DOOR);
    with_lab(&Plan { node_program, ..plan }, None, |lab| {
        write_keys(lab, &proxy)?;
        let follower = follower(setup, lab)?;
        let seconds = restart(setup, lab, follower)?;
        ensure!(seconds >= save.as_secs_f64(), "the node returned without waiting for an RDB file");
        Ok([Cell::new(seconds, format!("{save:.1?} for the file"))])
    })
}

fn write_keys(lab: &Lab, proxy: &Path) -> anyhow::Result<()> {
    let proxy = Door::start(proxy, &lab.view.path.join("cluster.ron"))?;
    let mut client = Client::to(proxy.address)?;
    (0..KEYS).try_for_each(|key| client.ask(&["SET", &key.to_string(), "value"]).map(drop))
}

/// Writes a wrapper of `node` whose Redis server takes `save` for [`KEYS`] keys, and returns the wrapper's path.
///
/// A node starts the first `redis-server` on its PATH. Redis's own setting `rdb-key-save-delay` replaces gigabytes of data.
fn slow_node(directory: &Path, node: &Path, save: Duration) -> anyhow::Result<PathBuf> {
    let script = |name: &str, command: &str| {
        let file = directory.join(name);
        fs::write(&file, format!("#!/bin/sh\n{command}\n"))?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755))?;
        anyhow::Ok(file)
    };
    // A link keeps the user's path out of the script.
    symlink(node, directory.join("node"))?;
    let delay = (save / KEYS).as_micros();
    script(
        "redis-server",
        &format!(r#"PATH=${{PATH#*:}}; exec redis-server "$@" --rdb-key-save-delay {delay}"#),
    )?;
    script(NODE_PROGRAM, r#"PATH=${0%/*}:$PATH; exec "${0%/*}/node" "$@""#)
}
