//! Stores a durable node's alarms, so that a diverged node stays silent after all nodes have restarted (design HC18d).

use std::path::{Path, PathBuf};
use std::{fs, io};

use tracing::warn;

use crate::admin_client::responses::Divergence;
use crate::storage::marks;

/// The file and its contents.
#[derive(Debug, Default)]
pub(crate) struct StoredAlarms {
    file: Option<PathBuf>,
    pub(super) open: Vec<Divergence>,
}

impl StoredAlarms {
    pub(crate) fn load(directory: Option<&Path>) -> Self {
        let Some(file) = directory.map(|it| it.join(marks::ALARMS)) else { return Self::default() };
        let open = fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let open = open.unwrap_or_else(|error: io::Error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(file = %file.display(), "cannot read the stored alarms: {error}. Run `hovercraft-ctl compare`");
            }
            Vec::new()
        });
        Self { file: Some(file), open }
    }

    /// Stores these alarms, unless they only repeat the stored ones. After a failure, the next call tries again.
    pub(super) fn update(&mut self, open: Vec<Divergence>) {
        let Some(file) = &self.file else { return };
        if open.len() == self.open.len() && open.iter().zip(&self.open).all(is_same_finding) {
            return;
        }
        match write(file, &open) {
            Ok(()) => self.open = open,
            Err(error) => {
                warn!(file = %file.display(), "cannot store a change of the alarms, so a restart forgets it: {error}");
            }
        }
    }
}

fn is_same_finding((one, other): (&Divergence, &Divergence)) -> bool {
    one.outvoted == other.outvoted
        && one.comparison.verdict == other.comparison.verdict
        && one.comparison.of_output == other.comparison.of_output
        && one.comparison.sides() == other.comparison.sides()
}

fn write(file: &Path, open: &[Divergence]) -> io::Result<()> {
    if !open.is_empty() {
        marks::write(file, &serde_json::to_vec(open)?)?;
    } else if file.exists() {
        fs::remove_file(file)?;
        fs::File::open(file.with_file_name("."))?.sync_all()?;
    }
    Ok(())
}
