//! Checks the RDMA library, device, port, GID and the limit on locked memory.

use dataplane::rdma::{Device, LOCKED_PER_CONNECTION, Port, RdmaError};

use super::host::{self, Capability};
use super::{Machine, Verdict};

const LIMITS: &str = "proc/self/limits";

fn find(machine: &Machine) -> Result<Port, RdmaError> {
    let own = machine.subject.member.map(|member| member.data.ip());
    Port::find(machine.root.path(), &machine.subject.rdma_device, own)
}

/// Runs a check of the port, unless the check of the device has failed.
fn of_port(machine: &Machine, check: impl FnOnce(&Port, String) -> Verdict) -> Verdict {
    match find(machine) {
        Ok(port) => check(&port, format!("port {} of {}", port.number, port.device)),
        Err(_) => Verdict::not_applicable("there is no usable device"),
    }
}

/// Checks that the device exists. On a live machine, it is also opened through libibverbs.
pub(super) fn device(machine: &Machine) -> Verdict {
    let opened = find(machine).and_then(|port| {
        if machine.root.is_live() {
            Device::open(&port.device, [0; 4].into())?;
        }
        Ok(port)
    });
    match opened {
        Ok(port) => Verdict::ok(format!(
            "`--rdma {}`: {}",
            port.device,
            if port.is_ethernet { "RoCE" } else { "InfiniBand" }
        )),
        Err(RdmaError { cause, remedy, .. }) => Verdict::fail(cause, remedy),
    }
}

pub(super) fn port(machine: &Machine) -> Verdict {
    of_port(machine, |port, name| {
        let remedy = match port.state.as_str() {
            "ACTIVE" => return Verdict::ok(format!("{name} is active")),
            "INIT" | "ARMED" if !port.is_ethernet => {
                "start a subnet manager, such as opensm, on one host of the fabric"
            }
            _ if port.is_ethernet => {
                "set its interface up (see `rdma link`), and check the cable and the switch port"
            }
            _ => "check the cable and the switch port",
        };
        Verdict::fail(format!("{name} is in the state {}", port.state), remedy)
    })
}

pub(super) fn gid(machine: &Machine) -> Verdict {
    of_port(machine, |port, name| match port.gid {
        Some((index, gid)) => Verdict::ok(format!("index {index}, {}", gid.to_canonical())),
        None if port.is_ethernet => Verdict::fail(
            format!("{name} has no such GID, or no RoCE v2 GID that is not link-local"),
            "give its interface an IP address (see `rdma link`), or select a GID with DEVICE:PORT:GID_INDEX",
        ),
        None => Verdict::fail(
            format!("{name} has no such GID"),
            "omit the GID index, and check that a subnet manager runs",
        ),
    })
}

/// Checks the limit for one connection per other member. Each counts twice, because its replacement overlaps with it.
pub(super) fn locked(machine: &Machine) -> Verdict {
    let peers = machine.subject.group.as_ref().map_or(2, |group| group.members.len().max(2) - 1);
    let wanted = (2 * peers * LOCKED_PER_CONNECTION).div_ceil(1 << 20) as u64;
    let text = machine.root.text(LIMITS).unwrap_or_default();
    let limit = text
        .lines()
        .find_map(|line| line.strip_prefix("Max locked memory")?.split_whitespace().next());
    let Some(limit) = limit else { return Verdict::unreadable(LIMITS) };
    match limit.parse::<u64>() {
        Ok(_) if host::may(machine, Capability::IpcLock) == Some(true) => {
            Verdict::ok("CAP_IPC_LOCK lifts the limit")
        }
        Ok(bytes) if bytes < wanted << 20 => Verdict::fail(
            format!("the limit is {} KiB, and {peers} connections need {wanted} MiB", bytes >> 10),
            format!("ulimit -l {}   (in a systemd unit: LimitMEMLOCK={wanted}M)", wanted << 10),
        ),
        _ => Verdict::ok(format!("{peers} connections need {wanted} MiB, within the limit")),
    }
}
