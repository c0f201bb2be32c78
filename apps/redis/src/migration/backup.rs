//! Backups of the cluster, which `hovercraft-ctl snapshot save` takes for this program.

use std::env;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use hovercraft_config::Cluster;

const CTL: &str = "hovercraft-ctl";

/// Saves backups of one group.
#[derive(Debug)]
pub(super) struct Backups {
    config: PathBuf,
    group: String,
}

impl Backups {
    pub(super) fn new(cluster: &Cluster, group: usize) -> Self {
        let group = cluster.groups.get(group).map(|group| group.name.clone()).unwrap_or_default();
        Self { config: cluster.file.clone(), group }
    }

    /// Starts to save a backup as `file`, or to a pipe if that is `-`.
    pub(super) fn spawn(&self, file: &str) -> Result<Child> {
        let beside = env::current_exe().ok().map(|own| own.with_file_name(CTL));
        let mut ctl = Command::new(beside.filter(|file| file.exists()).unwrap_or(CTL.into()));
        ctl.arg("--config").arg(&self.config).args(["--group", &self.group]);
        ctl.args(["snapshot", "save", file]);
        (ctl.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn())
            .with_context(|| {
                format!("cannot run {CTL}. Install it next to the proxy or on its PATH")
            })
    }

    /// Saves a backup under a new name in the working directory, and returns that name.
    pub(super) fn save_before_import(&self) -> Result<String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
        let file = format!("before-import-{}.snapshot", now.as_millis());
        check(&self.spawn(&file)?.wait_with_output()?)?;
        Ok(file)
    }
}

/// Fails with the command's message unless it has saved a complete backup.
pub(super) fn check(output: &Output) -> Result<()> {
    ensure!(output.status.success(), "{CTL}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
