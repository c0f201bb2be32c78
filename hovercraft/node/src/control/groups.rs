//! What the network does not bring: clients' multicast, where the kernel has forgotten the group with its interface or the network carries none, and
//! long packets. And by which way clients' requests come.

use core::time::Duration;
use std::time::Instant;

use dataplane::udp::Memberships;
use hovercraft_config::advice;
use tracing::{info, warn};

use crate::handle::Handle;
use crate::nic::Watcher;

/// Between two looks: as long as a node may be deaf.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What was seen last.
#[derive(Debug, Default)]
pub(super) struct Groups {
    memberships: Option<Memberships>,
    nic: Watcher,
    looked: Option<Instant>,
    has_no_interface: bool,
    is_deaf: bool,
    is_narrow: bool,
    fan_out: Option<&'static str>,
}

impl Groups {
    pub(super) fn of(memberships: Option<Memberships>, nic: Watcher) -> Self {
        Self { memberships, nic, ..Self::default() }
    }

    /// Joins again what has to be, and says once what is not heard.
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
                "this node hears the others, and none of their long packets, so it does not get what it lacks; {}. Run \
                 `hovercraft-ctl health` before you restart a node",
                advice::MTU
            );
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
                "clients' multicast does not reach this node: it gets their requests from other nodes, later and at their cost, or not at all; {}",
                advice::MULTICAST
            );
        } else if was_deaf && !self.is_deaf {
            info!("clients' multicast reaches this node again");
        }
    }

    fn join_again(&mut self) {
        let Some(memberships) = &self.memberships else { return };
        match memberships.renew() {
            Ok(renewed) => {
                if renewed > 0 {
                    info!(
                        "its network interface was made anew: the multicast group is joined again"
                    );
                }
                self.has_no_interface = false;
            }
            Err(error) if !self.has_no_interface => {
                self.has_no_interface = true;
                warn!(
                    %error,
                    "no interface has this node's address any more, and the multicast group is not heard; it is joined again as soon \
                     as there is one"
                );
            }
            Err(_) => {}
        }
    }
}
