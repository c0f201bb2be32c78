//! The released structs for cluster.ron, which lack the newer fields. Each converts to and from its part of `File`.
#![expect(missing_docs, reason = "docs/reference/configuration.md describes the fields")]

use serde::{Deserialize, Serialize};

use crate::Subnets;
use crate::cluster::{Cluster, Dpdk, Group};
use crate::fabric::FabricSettings;
use crate::file::{DpdkFile, File, GroupFile, MemberFile};
use crate::quantity::{Size, Span};
use crate::settings::{
    LimitSettings, MiddleboxSettings, Name, ResourceSettings, TimingSettings, TraceSettings,
};

/// A cluster.ron before validation, without newer fields such as `clients`, `settings` and `server`.
///
/// The conversion from a [`Cluster`] leaves those out. To change a file without losing them, print the result with
/// [`Self::to_ron_over`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    pub name: String,
    pub authentication: Option<Name>,
    pub key_file: Option<String>,
    pub encryption: Option<Name>,
    pub groups: Vec<GroupSettings>,
    pub fabric: Option<FabricSettings>,
}

/// One replicated group, without the newer fields.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct GroupSettings {
    pub name: String,
    pub mode: Name,
    pub multicast: Option<String>,
    pub fan_out: Name,
    pub mtu: u64,
    pub switches: Vec<String>,
    pub middlebox: Option<MiddleboxSettings>,
    pub service: Name,
    pub replier: Name,
    pub bound: u64,
    pub members: Vec<MemberSettings>,
    pub limits: LimitSettings,
    pub timing: TimingSettings,
    pub durability: Name,
    pub data_dir: Option<String>,
    pub allow_tmpfs: bool,
    pub snapshot_after: Size,
    pub resources: ResourceSettings,
    pub threads: Name,
    pub idle: Name,
    pub cores: Option<Vec<u64>>,
    pub dpdk: DpdkSettings,
    pub audit: bool,
    pub kernel_quorum: bool,
    pub fast_ack: bool,
    pub trace: TraceSettings,
    pub stop_wait: Span,
}

/// [`Dpdk`] as written.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct DpdkSettings {
    pub prefix: u64,
    pub gateway: Option<String>,
    pub vlan: Option<u64>,
    pub mtu: u64,
    pub receive_descriptors: u64,
    pub transmit_descriptors: u64,
}

/// One member, without its secondary address and its subnets.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MemberSettings {
    pub id: u64,
    pub data: String,
    pub admin: String,
}

/// Implements the conversions and defaults. The elements of a list are matched by their `$key`. A field that is
/// `$optional` in the file stays unset while it has its default.
macro_rules! converts {
    ($frozen:ident, $file:ident: $($field:ident)* $(, list $list:ident by $key:ident)? $(, part $part:ident)?
        $(, optional $optional:ident = $default:expr)?) => {
        impl From<$file> for $frozen {
            fn from(file: $file) -> Self {
                Self {
                    $($field: file.$field,)*
                    $($list: file.$list.into_iter().map(Into::into).collect(),)?
                    $($part: file.$part.into(),)?
                    $($optional: file.$optional.unwrap_or($default),)?
                }
            }
        }

        impl Default for $frozen {
            fn default() -> Self {
                $file::default().into()
            }
        }

        impl $frozen {
            /// These fields, and the newer ones of `base`.
            pub(crate) fn over(self, base: $file) -> $file {
                $file {
                    $($field: self.$field,)*
                    $($list: self.$list.into_iter().map(|new| {
                        let old = base.$list.iter().find(|old| old.$key == new.$key);
                        new.over(old.cloned().unwrap_or_default())
                    }).collect(),)?
                    $($part: self.$part.over(base.$part),)?
                    $($optional: Some(self.$optional).filter(|&it| it != $default || base.$optional.is_some()),)?
                    ..base
                }
            }
        }
    };
}

converts!(Settings, File: name authentication key_file encryption fabric, list groups by name);
converts!(
    GroupSettings, GroupFile: name mode multicast fan_out mtu switches middlebox service replier bound limits timing
    durability data_dir allow_tmpfs snapshot_after resources threads idle cores audit kernel_quorum fast_ack trace
    stop_wait,
    list members by id, part dpdk
);
converts!(
    DpdkSettings, DpdkFile: gateway vlan mtu receive_descriptors transmit_descriptors,
    optional prefix = u64::from(Subnets::PREFIX)
);
converts!(MemberSettings, MemberFile: id data admin);

impl Settings {
    /// Prints the settings as RON, including every default except that of `dpdk.prefix`.
    #[must_use]
    pub fn to_ron(&self) -> String {
        self.clone().over(File::default()).to_ron()
    }

    /// Like [`Self::to_ron`], but takes the fields that `Settings` lacks from `cluster`. Groups are matched by name,
    /// and members by ID.
    #[must_use]
    pub fn to_ron_over(&self, cluster: &Cluster) -> String {
        self.clone().over(cluster.into()).to_ron()
    }
}

impl From<&Cluster> for Settings {
    fn from(cluster: &Cluster) -> Self {
        File::from(cluster).into()
    }
}

impl From<&Group> for GroupSettings {
    fn from(group: &Group) -> Self {
        GroupFile::from(group).into()
    }
}

impl From<&Dpdk> for DpdkSettings {
    fn from(dpdk: &Dpdk) -> Self {
        DpdkFile::from(dpdk).into()
    }
}
