//! Converts a validated cluster back to a file, to print the effective configuration.

use core::net::SocketAddr;

use crate::cluster::{Cluster, Dpdk, Group, Member, Middlebox, NodeConfig, Resources};
use crate::encryption::ENCRYPTIONS;
use crate::fabric::FabricSettings;
use crate::file::{DpdkFile, File, GroupFile, MemberFile, XdpFile};
use crate::quantity::{Size, Span};
use crate::redis::RedisFile;
use crate::settings::{
    LimitSettings, MiddleboxSettings, Name, ResourceSettings, TimingSettings, TraceSettings,
};
use crate::{keywords, names};

impl From<&Cluster> for File {
    fn from(cluster: &Cluster) -> Self {
        let mut file = Self {
            name: cluster.name.clone(),
            authentication: cluster.clients.is_none().then(|| "off".into()),
            key_file: cluster.key_file.clone(),
            groups: cluster.groups.iter().map(GroupFile::from).collect(),
            fabric: cluster.fabric.as_ref().map(FabricSettings::from),
            clients: cluster.clients.as_ref().map(|clients| clients.written.clone()),
            encryption: cluster.key_file.is_some().then(|| ENCRYPTIONS.name(cluster.encryption)),
            admin_tls: cluster.admin_tls.clone(),
        };
        names::write(&cluster.names, &mut file);
        file
    }
}

impl From<&Group> for GroupFile {
    fn from(group: &Group) -> Self {
        let NodeConfig {
            resources,
            threads,
            threads_chosen,
            idle,
            cores,
            dpdk,
            subnets,
            nic,
            audit,
            kernel_quorum,
            fast_ack,
            trace_events,
            stop_wait,
            storage,
        } = &group.node;
        let member = |member: &Member| MemberFile {
            id: member.id.number().into(),
            data: member.data.to_string(),
            admin: member.admin.to_string(),
            secondary: group.secondary(member.id).map(|address| address.to_string()),
            dpdk: subnets.of_member(member.id).map(Into::into),
        };
        Self {
            name: group.name.clone(),
            mode: group.mode_name(),
            multicast: group.multicast.map(|address| address.to_string()),
            fan_out: keywords::FAN_OUTS.name(group.fan_out),
            mtu: group.mtu.into(),
            switches: group.switches.iter().map(SocketAddr::to_string).collect(),
            middlebox: group.middlebox.as_ref().map(MiddleboxSettings::from),
            service: Name(group.service.clone()),
            replier: keywords::REPLIERS.name(group.replier),
            bound: group.bound.into(),
            members: group.members.iter().map(member).collect(),
            secondary_multicast: group.secondary_multicast.map(|address| address.to_string()),
            address_family: group
                .address_family
                .map(|family| keywords::FAMILIES.name(Some(family))),
            limits: LimitSettings::from(&group.limits),
            timing: TimingSettings {
                heartbeat: Span(group.timing.heartbeat),
                election_min: Span(group.timing.election_min),
                election_max: Span(group.timing.election_max),
            },
            durability: keywords::DURABILITIES.name(group.durability),
            data_dir: storage.data_dir.clone(),
            snapshot_after: Size(storage.snapshot_after),
            resources: ResourceSettings::from(resources),
            threads: keywords::THREADS.name(threads_chosen.then_some(*threads)),
            idle: keywords::IDLES.name(*idle),
            cores: (!cores.is_empty()).then(|| cores.iter().map(|&core| core as u64).collect()),
            dpdk: DpdkFile {
                transmit_queues: nic.transmit_queues.map(u64::from),
                offloads: (!nic.offloads).then_some(false),
                prefix: group.subnets().prefix.map(u64::from),
                ipv6_prefix: group.subnets().ipv6_prefix.map(u64::from),
                ipv6_gateway: nic.ipv6_gateway.map(|gateway| gateway.to_string()),
                ..dpdk.into()
            },
            settings: group.settings.clone().filter(|_| group.server.is_none()),
            server: group.server.as_ref().map(Into::into),
            allow_tmpfs: storage.allow_tmpfs,
            require_data_dir: None,
            xdp: (!nic.zero_copy).then_some(XdpFile { zero_copy: Some(false) }),
            redis: redis_section(group),
            audit: *audit,
            kernel_quorum: *kernel_quorum,
            fast_ack: *fast_ack,
            trace: TraceSettings { events: *trace_events as u64 },
            stop_wait: Span(*stop_wait),
        }
    }
}

fn redis_section(group: &Group) -> Option<RedisFile> {
    let program = group.redis_program.clone();
    let password_file = group.redis_password_file.clone();
    (program.is_some() || password_file.is_some()).then_some(RedisFile { program, password_file })
}

impl From<&Middlebox> for MiddleboxSettings {
    fn from(middlebox: &Middlebox) -> Self {
        Self {
            limit: middlebox.limit.into(),
            resync: Span(middlebox.resync),
            routing: keywords::ROUTINGS.name(middlebox.routing),
            slots: middlebox.slots.into(),
        }
    }
}

impl From<&Dpdk> for DpdkFile {
    fn from(dpdk: &Dpdk) -> Self {
        Self {
            prefix: Some(dpdk.prefix.into()),
            gateway: dpdk.gateway.map(|gateway| gateway.to_string()),
            vlan: dpdk.vlan.map(u64::from),
            mtu: dpdk.mtu.into(),
            receive_descriptors: dpdk.receive_descriptors.into(),
            transmit_descriptors: dpdk.transmit_descriptors.into(),
            ..Self::default()
        }
    }
}

impl From<&Resources> for ResourceSettings {
    fn from(resources: &Resources) -> Self {
        let bytes = |bytes: usize| Size(bytes as u64);
        Self {
            log_entries: resources.log_entries as u64,
            log_reserve: resources.log_reserve as u64,
            body_bytes: bytes(resources.body_bytes),
            unordered_max: resources.unordered_max as u64,
            unordered_bytes: bytes(resources.unordered_bytes),
            in_system_max: resources.in_system_max as u64,
            parked_max: resources.parked_max as u64,
            reassembly_ttl: Span(resources.reassembly_ttl),
            reassembly_max: resources.reassembly_max as u64,
            reassembly_bytes: bytes(resources.reassembly_bytes),
            kept_replies_bytes: bytes(resources.kept_replies_bytes),
            receive_buffer: bytes(resources.receive_buffer),
            send_buffer: bytes(resources.send_buffer),
        }
    }
}
