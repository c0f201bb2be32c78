//! Opens the DPDK back end with the subnets and routes that [`Routing`] has decided.

use core::net::SocketAddr;

use super::{Addresses, Dpdk, DpdkConfig, DpdkError, open};
use crate::dpdk::eal::Eal;
use crate::dpdk::port::PortOptions;
use crate::net::{NextHops, Routes, Unrouted};
use crate::nic::Routing;

impl Dpdk {
    /// As [`Self::open_on`]. `routing` has an element for each address, which replaces the prefix and the gateway of
    /// `config`. All queues of the port report to `unrouted`.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn open_routed(
        eal: &Eal,
        mut config: DpdkConfig,
        options: PortOptions,
        secondary: Option<SocketAddr>,
        routing: &[Routing],
        unrouted: Option<&Unrouted>,
    ) -> Result<Self, DpdkError> {
        let mut addresses = Addresses { secondary, ..Addresses::default() };
        for it in routing {
            if it.own.is_ipv4() {
                (config.prefix, config.gateway) = (it.prefix, it.ipv4_gateway());
            } else {
                (addresses.ipv6_prefix, addresses.ipv6_gateway) = (it.prefix, it.ipv6_gateway());
            }
        }
        open::open(eal, config, options, addresses, |stacks| {
            for it in routing {
                stacks.set_routes(it.own, Routes::new(it.routes.clone(), unrouted.cloned()));
            }
        })
    }

    /// Access to the port's neighbour tables. That of a transmit-only queue resolves nothing.
    #[must_use]
    pub fn next_hops(&self) -> NextHops {
        self.network.as_ref().map(|it| it.receiver.stacks.next_hops()).unwrap_or_default()
    }
}
