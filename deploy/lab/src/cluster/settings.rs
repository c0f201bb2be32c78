//! The settings in a lab's cluster.ron.

use hovercraft_config::{
    GroupSettings, LimitSettings, MemberSettings, MiddleboxSettings, Mode, Name, ResourceSettings,
    Settings, Size, TimingSettings,
};

use super::{Plan, bmv2};
use crate::disks::{self, DATA, Disks};
use crate::memcached;
use crate::network::{Network, Nics};
use crate::slowdown::stretched;

impl Plan {
    pub(super) fn settings(
        &self,
        network: Network,
        nics: &Nics,
        timing: Option<TimingSettings>,
    ) -> Settings {
        let member = |node: u8| MemberSettings {
            id: node.into(),
            data: nics.address(network.data(node)).to_string(),
            admin: nics.address(network.admin(node)).to_string(),
        };
        let (mut resources, mut limits) = (ResourceSettings::default(), LimitSettings::default());
        if let Some(log) = self.small_log.map(u64::from) {
            (resources.log_entries, resources.unordered_max) = (log, log / 4);
            (resources.in_system_max, limits.plain_ids_max) = (log / 2, log / 2);
        }
        let by_group = self.mode == Mode::Hovercraft && !self.unicast;
        let mut group = GroupSettings {
            mode: self.mode_word().into(),
            multicast: by_group.then(|| nics.address(network.multicast()).to_string()),
            fan_out: Name(if self.unicast { "unicast" } else { "auto" }.to_owned()),
            switches: network
                .aggregators(self.aggregators())
                .iter()
                .map(ToString::to_string)
                .collect(),
            middlebox: self.admitted.map(|limit| MiddleboxSettings {
                limit: limit.into(),
                ..MiddleboxSettings::default()
            }),
            service: memcached::section(&self.service)
                .map_or(&*self.service, |_| memcached::SERVER)
                .into(),
            members: (1..=self.node_count()).map(member).collect(),
            threads: Name(self.threads.clone()),
            idle: Name(self.idle.clone()),
            audit: self.audit,
            durability: "memory".into(),
            resources,
            limits,
            timing: timing.or_else(|| self.bmv2.then(bmv2::timing)).unwrap_or_default(),
            ..GroupSettings::default()
        };
        let TimingSettings { heartbeat, election_min, election_max } = &mut group.timing;
        for time in [heartbeat, election_min, election_max] {
            time.0 = stretched(time.0);
        }
        if self.disks != Disks::None {
            group.durability = "disk".into();
            group.data_dir = Some(format!("{DATA}/{{id}}"));
            // A lab does not outlive a reboot anyway.
            group.allow_tmpfs = disks::are_in_memory();
            if self.small_log.is_some() {
                group.snapshot_after = Size(2 << 20);
            }
        }
        crate::kernel::set(&self.in_kernel, &mut group);
        let fabric = network.fabric(self.host_count());
        let key_file =
            (fabric.is_none() && self.in_kernel.is_empty()).then(|| "cluster.key".to_owned());
        let encryption = if nics.encryption { "required" } else { "off" };
        Settings {
            name: self.name.clone(),
            authentication: (!nics.encryption).then(|| "off".into()),
            encryption: key_file.is_some().then(|| encryption.into()),
            key_file,
            groups: vec![group],
            fabric,
        }
    }
}
