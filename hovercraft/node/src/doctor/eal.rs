//! The EAL arguments that decide what a node on DPDK needs from the machine.

/// The default is a command line that names only cores.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Eal {
    pub(super) in_memory: bool,
    pub(super) no_huge: bool,
    /// A virtual device is used, or no PCI device.
    pub(super) is_virtual: bool,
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
                    Some((name @ ("-a" | "-l" | "-m"), value)) if !value.is_empty() => {
                        (name, Some(value))
                    }
                    _ => (word, None),
                },
            };
            let mut value = || attached.or_else(|| words.next());
            match name {
                "--in-memory" => eal.in_memory = true,
                "--no-huge" => eal.no_huge = true,
                "--vdev" | "--no-pci" => eal.is_virtual = true,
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
        if self.allowed.is_empty() {
            !self.is_virtual
        } else {
            self.allowed.iter().any(|one| one == address)
        }
    }
}

/// `03:00.0,vectorized=1` as `0000:03:00.0`.
fn pci_address(argument: &str) -> String {
    let address = argument.split(',').next().unwrap_or_default().to_lowercase();
    if address.matches(':').count() == 1 { format!("0000:{address}") } else { address }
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
        assert!(!Eal::read("--vdev=net_af_packet0,iface=eth0").opens("0000:04:00.0"));
    }
}
