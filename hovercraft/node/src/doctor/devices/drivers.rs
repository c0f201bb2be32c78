//! Checks that DPDK is installed, with the drivers that the node needs. They are plug-ins, in packages of their own.

use core::ops::RangeInclusive;
use std::fs;

use hovercraft_host::Pci;
use serde::Deserialize;

use crate::doctor::{Machine, Verdict};

/// The library directories that may contain DPDK, directly or in a multiarch subdirectory.
const LIBRARIES: [&str; 4] = ["usr/lib", "usr/local/lib", "usr/lib64", "usr/local/lib64"];

/// What precedes a driver's description of itself in its library. `dpdk-pmdinfo.py` reads the same text.
const MARK: &str = "PMD_INFO_STRING=";

/// The drivers that Debian's package `dpdk` does not install, with their PCI vendors and devices. A driver that is
/// installed has its own list. This one only names the package that is missing.
#[expect(clippy::single_range_in_vec_init, reason = "some drivers have one range of devices")]
const OFTEN_MISSING: [(&str, u16, &[RangeInclusive<u16>]); 6] = [
    ("iavf", 0x8086, &[0x154c..=0x154c, 0x1571..=0x1571, 0x1889..=0x1889, 0x37cd..=0x37cd]),
    ("ice", 0x8086, &[0x124c..=0x124f, 0x1591..=0x159b, 0x188a..=0x189a, 0x579c..=0x579f]),
    ("igc", 0x8086, &[0x125b..=0x125d, 0x15f2..=0x15f3]),
    ("ena", 0x1d0f, &[0xec20..=0xec21]),
    ("gve", 0x1ae0, &[0x0042..=0x0042]),
    ("bnxt", 0x14e4, &[0x16c0..=0x16f1, 0x1750..=0x1752, 0x1800..=0x1809]),
];

/// A driver's description of itself.
#[derive(Deserialize)]
struct Description {
    name: String,
    /// Vendor, device, subsystem vendor and subsystem device.
    #[serde(default)]
    pci_ids: Vec<[u16; 4]>,
}

/// The directory from which the EAL loads drivers.
struct Plugins<'a> {
    machine: &'a Machine,
    directory: String,
    files: Vec<String>,
}

impl Plugins<'_> {
    fn has(&self, driver: &str) -> bool {
        self.files.iter().any(|file| file.starts_with(&format!("librte_{driver}.so")))
    }

    /// The command that installs a driver. Debian's packages end in the ABI version, as does the directory.
    fn install(&self, driver: &str) -> String {
        format!("apt-get install librte-{}{}", driver.replace('_', "-"), self.abi())
    }

    /// 23 for DPDK 22.11, and so on.
    fn abi(&self) -> &str {
        self.directory
            .rsplit("pmds-")
            .next()
            .and_then(|it| it.split('.').next())
            .unwrap_or_default()
    }

    /// Checks that this DPDK has the driver of a `--vdev`, and knows the name of a bond's members.
    fn check_virtual(&self, device: &str) -> Result<(), Verdict> {
        let name = device.split(',').next().unwrap_or_default();
        let drivers =
            self.files.iter().filter_map(|file| file.strip_prefix("librte_")?.split('.').next());
        if name.starts_with("net_") && !drivers.into_iter().any(|driver| name.starts_with(driver)) {
            let found = format!("no driver in /{} creates {name}", self.directory);
            return Err(Verdict::fail(
                found,
                "correct its name, or apt-get install librte-meta-allpmds",
            ));
        }
        let is_old = self.abi().parse().is_ok_and(|abi: u32| abi < 24);
        let (known, other) = if is_old { ("slave", "member") } else { ("member", "slave") };
        if name.contains("_bond") && device.contains(&format!(",{other}=")) {
            return Err(Verdict::fail(
                format!("{name}: this DPDK has no argument `{other}`"),
                format!("write `{known}`"),
            ));
        }
        Ok(())
    }

    fn descriptions(&self) -> Vec<Description> {
        let mut libraries: Vec<_> =
            self.files.iter().filter(|it| it.starts_with("librte_net_")).collect();
        // Each has several names.
        libraries.dedup_by_key(|file| file.split('.').next());
        let directory = self.machine.root.path().join(&self.directory);
        let described = |library: Vec<u8>| {
            let text = String::from_utf8_lossy(&library);
            let texts = text.split(MARK).skip(1).filter_map(|rest| rest.split('\0').next());
            texts.filter_map(|json| serde_json::from_str(json).ok()).collect::<Vec<_>>()
        };
        libraries
            .iter()
            .flat_map(|file| fs::read(directory.join(file)))
            .flat_map(described)
            .collect()
    }

    /// The name of a PCI device's driver. `None` if the device's ID or the drivers' lists cannot be read.
    fn driver_for(&self, address: &str) -> Result<Option<String>, Verdict> {
        let id = |file| {
            let text = Pci::new(&self.machine.root, address).text(file);
            u16::from_str_radix(text.strip_prefix("0x")?, 16).ok()
        };
        let Some((vendor, device)) = id("vendor").zip(id("device")) else { return Ok(None) };
        let all = self.descriptions();
        let matches = |id: &[u16; 4]| id[0] == vendor && [device, u16::MAX].contains(&id[1]);
        if let Some(driver) = all.iter().find(|driver| driver.pci_ids.iter().any(matches)) {
            return Ok(Some(driver.name.clone()));
        }
        let known = OFTEN_MISSING.iter().filter(|(_, maker, devices)| {
            *maker == vendor && devices.iter().any(|range| range.contains(&device))
        });
        let absent = known.map(|(name, ..)| format!("net_{name}")).find(|name| !self.has(name));
        let advice = match absent {
            Some(driver) => self.install(&driver),
            None if all.is_empty() => return Ok(None),
            None => "apt-get install librte-meta-allpmds, or a DPDK release that supports this NIC"
                .to_owned(),
        };
        let directory = &self.directory;
        let found = format!(
            "no driver in /{directory} supports {address} (PCI ID {vendor:04x}:{device:04x})"
        );
        Err(Verdict::fail(found, advice))
    }

    fn check(&self, version: &str) -> Result<Verdict, Verdict> {
        let mut found = format!("{version}, network drivers in /{}", self.directory);
        if !self.has("mempool_ring") {
            let found = format!("{found}, but no mempool driver");
            return Err(Verdict::fail(found, self.install("mempool_ring")));
        }
        self.machine
            .subject
            .eal
            .virtual_devices
            .iter()
            .try_for_each(|device| self.check_virtual(device))?;
        for device in super::in_use(self.machine) {
            if let Some(driver) = self.driver_for(&device.address)? {
                found += &format!(", {driver} for {}", device.address);
            }
        }
        Ok(Verdict::ok(found))
    }
}

/// Checks that DPDK is installed, with a mempool driver and a driver for the NIC's PCI ID.
pub(in crate::doctor) fn libraries(machine: &Machine) -> Verdict {
    if machine.subject.lacks_dpdk {
        return Verdict::fail(
            "this program was built without DPDK",
            "install the package hovercraft-dpdk, or build with `--features dpdk`   (your own service: \
             `--features hovercraft-sdk/dpdk`)",
        );
    }
    let root = &machine.root;
    let mut places: Vec<String> = Vec::new();
    for library in LIBRARIES {
        places.push(library.to_owned());
        let kinds = root.names(library).into_iter().filter(|name| name.contains("linux"));
        places.extend(kinds.map(|kind| format!("{library}/{kind}")));
    }
    let plugins = places.iter().find_map(|place| {
        let names = root.names(&format!("{place}/dpdk")).into_iter();
        let directory = names.rev().find(|name| name.starts_with("pmds-"))?;
        let directory = format!("{place}/dpdk/{directory}");
        let files = root.names(&directory);
        let has_any = files.iter().any(|name| name.contains("librte_net_"));
        has_any.then_some(Plugins { machine, directory, files })
    });
    let version = places
        .iter()
        .find_map(|place| root.field(&format!("{place}/pkgconfig/libdpdk.pc"), "Version"));
    match (plugins, version) {
        (Some(plugins), version) => {
            let version = version.as_deref().unwrap_or("unknown version (no libdpdk.pc)");
            plugins.check(version).unwrap_or_else(|failure| failure)
        }
        (None, Some(version)) => Verdict::fail(
            format!("{version} without network drivers"),
            "apt-get install dpdk libdpdk-dev",
        ),
        (None, None) => Verdict::fail("not installed", "apt-get install dpdk libdpdk-dev"),
    }
}
