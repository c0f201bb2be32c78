//! Lists the ports that the EAL would open. [`dataplane::nic`] then chooses and judges one, as it does in the node.

use dataplane::nic::{self, Access, Candidate, Host, Refusal, SharedNic};

use super::{Device, devices};
use crate::doctor::{Machine, network};

const VMBUS: &str = "sys/bus/vmbus/devices";

/// The VMBus class of Hyper-V NICs.
const NIC_CLASS: &str = "{f8615163-df3e-46c5-913f-f2d2f965ed0e}";

/// The port that the node would use.
pub(super) struct Choice {
    pub(super) name: String,
    pub(super) access: Result<Access, Refusal>,
    pub(super) shared: Option<SharedNic>,
    /// The names of a bond's members.
    pub(super) members: Vec<String>,
    pub(super) bond_error: Option<String>,
}

/// The ports for Hyper-V NICs. The EAL opens those on uio_hv_generic. It also builds a fail-safe device on each one that
/// the kernel has no route through.
fn of_hyper_v(machine: &Machine, host: &Host) -> Vec<Candidate> {
    let root = &machine.root;
    let port = |id: String| {
        let place = format!("{VMBUS}/{id}");
        root.text(&format!("{place}/class_id")).filter(|class| class == NIC_CLASS)?;
        if root.link(&format!("{place}/driver"))? == "uio_hv_generic" {
            return Some(host.port(&id, "net_netvsc", &id, None));
        }
        let idle =
            root.names(&format!("{place}/net")).pop().filter(|it| host.usage(it).is_none())?;
        Some(host.predict(&format!("net_failsafe_vsc0,dev(net_tap_vsc0,remote={idle})")))
    };
    root.names(VMBUS).into_iter().filter_map(port).collect()
}

/// `None` if the EAL would have no port, or not the one of `--port`.
pub(super) fn choice(machine: &Machine) -> Option<Choice> {
    let (host, subject) = (Host::read(machine.root.path()), &machine.subject);
    let is_opened = |device: &Device| device.is_ours() && subject.eal.opens(&device.address);
    let nics = devices(machine).into_iter().filter(is_opened).map(|device| device.address);
    let added = subject.port.iter().filter(|port| port.contains(','));
    let lines = nics.chain(subject.eal.virtual_devices.iter().chain(added).cloned());
    let mut all: Vec<Candidate> = lines.map(|line| host.predict(&line)).collect();
    all.extend(of_hyper_v(machine, &host));
    let owners = all.clone();
    all.retain(|port| !owners.iter().any(|owner| owner.owns(port)));
    let port = match subject.port.as_deref().filter(|port| *port != nic::AUTO) {
        Some(asked) => nic::find(&all, asked.split(',').next()?),
        None => host.choose(&all, network::local_member(machine).map(|(it, _)| it.data.ip())),
    }?;
    let vlan = subject.group.as_ref().and_then(|group| group.node.dpdk.vlan);
    let members = port.members(&all).map(|member| member.name.clone()).collect();
    let (access, bond_error) = (host.judge(port, &all, vlan), port.bond_error(&all));
    let shared = access.as_ref().ok().and_then(|access| host.shared_nic(access, vlan));
    Some(Choice { name: port.name.clone(), access, shared, members, bond_error })
}
