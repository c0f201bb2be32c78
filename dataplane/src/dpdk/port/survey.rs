//! Describes the EAL's ports to [`crate::nic`], and finds the MTU of a port before it starts.

use core::net::SocketAddr;
use std::io;
use std::path::Path;

use super::sharing::{self, Sharing};
use super::{Device, PortError, device_name, ffi, waiting};
use crate::dpdk::Eal;
use crate::nic::{self, Access, Candidate, Host, Refusal, SharedNic};

/// The default MTU. It alone is lowered to the device's maximum, because any other value was chosen on purpose.
pub(super) const DEFAULT_MTU: u16 = 1_500;

/// The ports that the application may use, and the host that they are in.
pub(in crate::dpdk) struct Survey {
    pub(in crate::dpdk) host: Host,
    pub(in crate::dpdk) ports: Vec<Candidate>,
}

impl Survey {
    pub(in crate::dpdk) fn new() -> Self {
        Self::of(ffi::names())
    }

    /// Leaves out the ports that do not matter for this one, because other threads may be closing them.
    pub(super) fn around(name: &str) -> Self {
        let is_bond =
            ffi::find(name).and_then(ffi::abilities).is_ok_and(|it| it.driver == nic::BOND);
        if is_bond { Self::new() } else { Self::of(vec![name.to_owned()]) }
    }

    fn of(names: Vec<String>) -> Self {
        let host = Host::read(Path::new("/"));
        let describe = |name: String| {
            let port = ffi::find(&name).ok()?;
            let driver = ffi::abilities(port).ok()?.driver;
            let device = ffi::given(port).map_or_else(|_| name.clone(), |(device, _)| device);
            Some(host.port(&name, &driver, &device, ffi::interface(port)))
        };
        let ports = names.into_iter().filter_map(describe).collect();
        Self { host, ports }
    }

    fn port(&self, name: &str) -> Option<&Candidate> {
        self.ports.iter().find(|port| port.name == name)
    }

    /// How a port must share its NIC, if the host uses it. `addresses` are those at which the caller receives. Without
    /// any, the caller wants all frames.
    pub(super) fn sharing(
        &self,
        name: &str,
        vlan: Option<u16>,
        addresses: &[SocketAddr],
    ) -> Result<Option<Sharing>, PortError> {
        let refuse = |cause: String, remedy| PortError {
            device: name.to_owned(),
            operation: "share it with the host",
            cause: io::Error::other(cause),
            remedy,
        };
        match self.port(name).map(|port| self.host.judge(port, &self.ports, vlan)) {
            None | Some(Ok(Access::Exclusive)) => Ok(None),
            Some(Err(Refusal { cause, remedy })) => Err(refuse(cause, remedy)),
            Some(Ok(Access::Isolated { usage, .. })) if addresses.is_empty() => Err(refuse(
                format!("{usage}, and this program would take its traffic"),
                "select a NIC that the host does not use",
            )),
            Some(Ok(Access::Isolated { interface, usage })) => {
                let unknown =
                    || refuse(format!("cannot read the MTU of {interface}"), nic::OTHER_NIC);
                let mtu = sharing::mtu_of(&interface).ok_or_else(unknown)?;
                let flows = sharing::flows(addresses);
                let _reserved = sharing::reserve(&flows).map_err(|address| {
                    refuse(
                        format!("a program of the host has bound {address}"),
                        "stop it, or choose another port",
                    )
                })?;
                Ok(Some(Sharing { interface, usage, mtu, flows, _reserved }))
            }
        }
    }

    /// The MTU to configure. A bond learns the limits of its members only when it is configured.
    pub(super) fn mtu(&self, name: &str, wanted: u16) -> u16 {
        let members = self.port(name).into_iter().flat_map(|port| port.members(&self.ports));
        let names = members.map(|member| member.name.as_str()).chain([name]);
        let limits = names.filter_map(|name| ffi::find(name).ok()).flat_map(|port| {
            // af_packet and its like advertise a fixed limit, and the kernel drops what exceeds the interface's.
            let below = ffi::given(port)
                .ok()
                .and_then(|(device, _)| sharing::mtu_of(nic::interface_below(&device)?));
            ffi::abilities(port).ok().map(|it| it.mtu_max).into_iter().chain(below)
        });
        limits.filter(|_| wanted == DEFAULT_MTU).fold(wanted, u16::min)
    }

    /// The frames that can wait in the members of a bond. Zero for other ports.
    pub(super) fn waiting_in_members(&self, name: &str, descriptors: u16) -> usize {
        let members = self.port(name).into_iter().flat_map(|port| port.members(&self.ports));
        let waiting = members.filter_map(|member| {
            let port = ffi::find(&member.name).ok()?;
            let (driver, (line, _)) = (ffi::abilities(port).ok()?.driver, ffi::given(port).ok()?);
            Some(waiting::waiting_max(&driver, &line, descriptors))
        });
        waiting.sum()
    }
}

impl Device {
    /// The host's side of the NIC in this VLAN, if the port would be shared with the host.
    #[must_use]
    pub fn shared_nic(&self, _started: &Eal, vlan: Option<u16>) -> Option<SharedNic> {
        let (host, access) = predict_access(self)?;
        host.shared_nic(&access, vlan)
    }
}

/// How a port would be used once it is open.
fn predict_access(device: &Device) -> Option<(Host, Access)> {
    let Survey { host, mut ports } = Survey::around(device_name(device));
    if let Device::Added(line) = device {
        ports.push(host.predict(line));
    }
    let access = host.judge(nic::find(&ports, device_name(device))?, &ports, None).ok()?;
    Some((host, access))
}

/// The MTU that the buffers of a port must fit. A shared NIC keeps the host's MTU, which can be larger than `wanted`.
pub(in crate::dpdk) fn buffer_mtu(device: &Device, wanted: u16) -> u16 {
    match predict_access(device) {
        Some((_, Access::Isolated { interface, .. })) => {
            sharing::mtu_of(&interface).map_or(wanted, |mtu| mtu.max(wanted))
        }
        _ => wanted,
    }
}

/// The number of NICs that take buffers for their queues: the members of a bond, or else one.
pub(in crate::dpdk) fn nics(device: &Device) -> u32 {
    let name = device_name(device);
    let survey = Survey::around(name);
    let members = survey.port(name).map_or(0, |port| port.members(&survey.ports).count());
    u32::try_from(members).unwrap_or(0).max(1)
}
