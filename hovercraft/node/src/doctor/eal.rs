//! The EAL arguments that decide what a node on DPDK needs from the machine.

use dataplane::nic::pci_address;

/// The default is a command line that names only cores.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Eal {
    pub(super) in_memory: bool,
    pub(super) no_huge: bool,
    /// A virtual device is used, or no PCI device.
    pub(super) is_virtual: bool,
    pub(super) no_pci: bool,
    /// The device strings of `--vdev`.
    pub(super) virtual_devices: Vec<String>,
    /// The PCI devices of `-b`.
    blocked: Vec<String>,
    /// The PCI devices of `-a`. With none, the EAL opens all that it can.
    pub(super) allowed: Vec<String>,
    /// The list of `-l`.
    pub(super) cores: Option<String>,
    /// The number of `-m`.
    pub(super) megabytes: Option<u64>,
}

impl Eal {
    pub(super) fn read(line: &str) -> Self {
        let mut eal = Self::default();
        let mut words = line.split_whitespace();
        while let Some(word) = words.next() {
            let (name, attached) = match word.split_once('=').filter(|_| word.starts_with("--")) {
                Some((name, value)) => (name, Some(value)),
                None => match word.split_at_checked(2) {
                    Some((name @ ("-a" | "-b" | "-l" | "-m"), value)) if !value.is_empty() => {
                        (name, Some(value))
                    }
                    _ => (word, None),
                },
            };
            let mut value = || attached.or_else(|| words.next());
            match name {
                "--in-memory" => eal.in_memory = true,
                "--no-huge" => eal.no_huge = true,
                "--no-pci" => (eal.is_virtual, eal.no_pci) = (true, true),
                "--vdev" => {
                    eal.is_virtual = true;
                    eal.virtual_devices.extend(value().map(str::to_owned));
                }
                "-b" | "--block" => eal.blocked.extend(value().map(pci_address)),
                "-a" | "--allow" => eal.allowed.extend(value().map(pci_address)),
                "-l" => eal.cores = value().map(str::to_owned),
                "-m" => eal.megabytes = value().and_then(|number| number.parse().ok()),
                _ => {}
            }
        }
        eal
    }

    /// Whether the EAL opens the PCI device with this address.
    pub(super) fn opens(&self, address: &str) -> bool {
        let has = |list: &[String]| list.iter().any(|one| one == address);
        !self.no_pci && !has(&self.blocked) && (self.allowed.is_empty() || has(&self.allowed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_read_in_each_of_their_forms() {
        let eal = Eal::read("-l2-3 --allow=03:00.0,x=1 -a 0000:0A:00.1 -m 64 --in-memory");
        assert_eq!(
            (eal.cores.as_deref(), eal.megabytes, eal.in_memory),
            (Some("2-3"), Some(64), true)
        );
        assert!(
            eal.opens("0000:03:00.0") && eal.opens("0000:0a:00.1") && !eal.opens("0000:04:00.0")
        );
        assert!(Eal::read("-l 1").opens("0000:04:00.0"));
        let eal = Eal::read("--vdev=net_af_packet0,iface=eth0 -b03:00.0");
        assert_eq!(eal.virtual_devices, ["net_af_packet0,iface=eth0"]);
        assert!(eal.opens("0000:04:00.0") && !eal.opens("0000:03:00.0"));
        assert!(!Eal::read("--no-pci").opens("0000:04:00.0"));
    }
}
