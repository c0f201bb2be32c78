//! Recognizes a NIC by its MAC address at boot. A change of hardware or firmware can give its PCI address to another NIC.

use core::fmt;
use core::str::FromStr;

use stdio::println;

use crate::options::pci_address;
use crate::{Pci, Root, choose};

/// The value of `--mac`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Identity {
    pub(crate) device: String,
    mac: String,
}

impl Identity {
    /// Only a NIC with a kernel interface shows its MAC address.
    pub(crate) fn read(root: &Root, device: &str) -> Option<Self> {
        let interface = Pci::new(root, device).interfaces().into_iter().next()?;
        let mac = root.text(&format!("/sys/class/net/{interface}/address"))?;
        format!("{device}={mac}").parse().ok()
    }

    /// Fails if the PCI address now belongs to a NIC that the host may need (H4).
    pub(crate) fn check(&self, root: &Root) -> Result<(), String> {
        let Some(found) = Self::read(root, &self.device).filter(|found| found != self) else {
            return Ok(());
        };
        let change = format!("{} has the MAC address {}, not {}", self.device, found.mac, self.mac);
        // A virtual function can get a new MAC address at each boot.
        if choose::only_spare(root).is_some_and(|spare| spare.address() == self.device) {
            println!("note: {change}. It is the only unused NIC, so it is bound");
            return Ok(());
        }
        Err(format!(
            "{change}, so it may be another NIC. Run `hovercraft-host apply --persist` again, with --address and \
             --device"
        ))
    }
}

impl FromStr for Identity {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (device, mac) = text.split_once('=').unwrap_or_default();
        if mac.replace(|digit: char| digit.is_ascii_hexdigit(), "0") != "00:00:00:00:00:00" {
            return Err("not a PCI and a MAC address, such as 0000:03:00.0=02:00:00:00:00:01");
        }
        Ok(Self { device: pci_address(device)?, mac: mac.to_lowercase() })
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}={}", self.device, self.mac)
    }
}
