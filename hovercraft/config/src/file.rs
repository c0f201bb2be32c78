//! All that a cluster.ron has. `clients` stands beside [`Settings`], which programs write with all their fields.

use serde::{Deserialize, Serialize};

use crate::clients::ClientsSettings;
use crate::fabric::FabricSettings;
use crate::settings::{GroupSettings, Settings, ron_options};

#[derive(Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename = "Settings")]
pub(crate) struct File {
    name: String,
    key_file: Option<String>,
    groups: Vec<GroupSettings>,
    fabric: Option<FabricSettings>,
    /// Earlier releases read what does not have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    clients: Option<ClientsSettings>,
}

impl File {
    pub(crate) fn new(settings: Settings, clients: Option<ClientsSettings>) -> Self {
        let Settings { name, key_file, groups, fabric } = settings;
        Self { name, key_file, groups, fabric, clients }
    }

    pub(crate) fn split(self) -> (Settings, Option<ClientsSettings>) {
        let Self { name, key_file, groups, fabric, clients } = self;
        (Settings { name, key_file, groups, fabric }, clients)
    }

    pub(crate) fn to_ron(&self) -> String {
        let pretty = ron::ser::PrettyConfig::new().indentor("  ");
        #[expect(clippy::expect_used, reason = "RON writes numbers, texts and lists without fail")]
        let mut text =
            ron_options().to_string_pretty(self, pretty).expect("settings are plain data");
        text.push('\n');
        text
    }
}

impl Default for File {
    fn default() -> Self {
        Self::new(Settings::default(), None)
    }
}
