//! Logs delivery problems: missing client multicast, missing large packets and a failing switch. Also logs the
//! fan-out that clients use.
//!
//! Multicast is missing if the network does not carry it, or if the kernel dropped the group together with its
//! interface.

use core::time::Duration;
use std::time::Instant;

use dataplane::udp::Memberships;
use hovercraft_config::advice;
use tracing::{info, warn};

use crate::admin_client::switch_failures;
use crate::control_plane::handle::Handle;
use crate::control_plane::nic::Watcher;

/// Interval between checks. It bounds how long a lost group membership goes unnoticed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The state at the last check.
#[derive(Debug, Default)]
pub(super) struct Groups {
    memberships: Option<Memberships>,
    nic: Watcher,
    looked: Option<Instant>,
    has_no_interface: bool,
    is_deaf: bool,
    is_narrow: bool,
    switch_failures: [bool; switch_failures::ALL.len()],
    fan_out: Option<&'static str>,
}

impl Groups {
    pub(super) fn of(memberships: Option<Memberships>, nic: Watcher) -> Self {
        Self { memberships, nic, ..Self::default() }
    }

    /// Rejoins multicast groups where needed, and logs each delivery problem once.
    pub(super) fn look(&mut self, handle: &Handle, now: Instant) {
        if self.looked.is_some_and(|looked| now < looked + LOOK_EVERY) {
            return;
        }
        self.looked = Some(now);
        self.join_again();
        self.nic.look(handle, now);
        if let Some(kernel) = handle.boards().kernel.get() {
            kernel.look();
        }
        let was_narrow = core::mem::replace(&mut self.is_narrow, handle.is_narrow());
        if self.is_narrow && !was_narrow {
            warn!(
                "this node receives small packets from a peer but no large ones. Unless the link is saturated, {}. Run \
                 `hovercraft-ctl health` before you restart a node",
                advice::MTU
            );
        } else if was_narrow && !self.is_narrow {
            info!("large packets reach this node again");
        }
        for (failure, is_failing) in switch_failures::ALL.iter().zip(&mut self.switch_failures) {
            let now_fails = handle.boards().network.get(failure.number) != 0;
            let was_failing = core::mem::replace(is_failing, now_fails);
            if *is_failing && !was_failing {
                let switches = &handle.plan().group.switches;
                warn!(?switches, "{}. {}", failure.trouble, failure.remedy);
            } else if was_failing && !*is_failing {
                info!("{}", failure.recovery);
            }
        }
        let fan_out = handle.fan_out();
        if fan_out != self.fan_out {
            self.fan_out = fan_out;
            match fan_out {
                Some("unicast") => {
                    info!("clients send each node a copy of their requests (fan_out: unicast)")
                }
                _ => {
                    info!("clients send their requests to the group's address (fan_out: multicast)")
                }
            }
        }
        let was_deaf = core::mem::replace(&mut self.is_deaf, handle.is_deaf());
        if self.is_deaf && !was_deaf {
            let group = handle.plan().group.multicast.map(tracing::field::display);
            warn!(
                group,
                "client multicast does not reach this node. It must fetch requests from other nodes, which adds \
                 latency and load and can fail; {}",
                advice::MULTICAST
            );
        } else if was_deaf && !self.is_deaf {
            info!("client multicast reaches this node again");
        }
    }

    fn join_again(&mut self) {
        let Some(memberships) = &self.memberships else { return };
        match memberships.renew() {
            Ok(renewed) => {
                if renewed > 0 {
                    info!("the network interface was re-created. Rejoined the multicast group");
                }
                self.has_no_interface = false;
            }
            Err(error) if !self.has_no_interface => {
                self.has_no_interface = true;
                warn!(
                    %error,
                    "no interface has this node's address, so it receives no multicast. It rejoins the group when the \
                     address returns"
                );
            }
            Err(_) => {}
        }
    }
}
