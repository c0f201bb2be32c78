//! Follows the members in a node's cluster.ron. The next start reads that list, so `health` judges the file and not the
//! copy that the running node has loaded.

use std::fs;

use hovercraft_config::{Cluster, Group};

use crate::plan::Plan;

#[derive(Debug)]
pub(super) struct MemberList {
    /// The text that `ids` came from.
    text: Option<String>,
    ids: Vec<u8>,
}

fn ids_of(group: &Group) -> Vec<u8> {
    group.members.iter().map(|member| member.id.number()).collect()
}

/// `None` for a pipe, which could block.
fn read(plan: &Plan) -> Option<String> {
    plan.cluster.file.is_file().then(|| fs::read_to_string(&plan.cluster.file).ok())?
}

impl MemberList {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { text: None, ids: ids_of(&plan.group) }
    }

    /// The IDs in the last valid version of the file. Only a changed file is parsed, because that resolves host names.
    pub(super) fn poll(&mut self, plan: &Plan) -> Vec<u8> {
        let Some(text) = read(plan).filter(|text| self.text.as_ref() != Some(text)) else {
            return self.ids.clone();
        };
        let parsed = Cluster::from_str_at(&plan.cluster.file, &text);
        if let Ok(cluster) = &parsed
            && let Some(group) = cluster.groups.iter().find(|group| group.name == plan.group.name)
        {
            self.ids = ids_of(group);
        }
        // A host name that does not resolve is tried again.
        if !parsed.is_err_and(|error| error.is_temporary()) {
            self.text = Some(text);
        }
        self.ids.clone()
    }
}
