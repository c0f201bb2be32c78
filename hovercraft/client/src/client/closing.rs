//! Closes the session of a client that is dropped.
//!
//! `Client<Q>` cannot implement `Drop`, because that would reject released programs whose queue borrows a value. So its
//! endpoint does. It is dropped after the queue, and sends from a new socket with the same address.

use core::net::SocketAddr;
use core::ops::{Deref, DerefMut};

use dataplane::backend::Queue as _;
use dataplane::clock::Clock;
use dataplane::udp::{Udp, UdpConfig};
use r2p2::client::Client as Endpoint;

use crate::ffi::Process;

/// An endpoint that tries once to close its session when it is dropped. It does not wait for a reply.
#[derive(Debug)]
pub(super) struct ClosingEndpoint {
    endpoint: Endpoint,
    /// `None` for a queue that the caller opened.
    socket: Option<Box<(Process, UdpConfig)>>,
}

impl ClosingEndpoint {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, socket: None }
    }

    /// Names the socket that this process uses for the session.
    pub(super) fn set_socket(&mut self, address: SocketAddr, clock: Clock) {
        let config = UdpConfig { clock, ..UdpConfig::new(address) };
        self.socket = Some(Box::new((Process::current(), config)));
    }
}

impl Drop for ClosingEndpoint {
    fn drop(&mut self) {
        let Some((process, config)) = self.socket.take().map(|it| *it) else { return };
        let endpoint = &mut self.endpoint;
        let has_session = endpoint.session().is_some_and(|session| session != 0);
        if process.has_forked() || !has_session || endpoint.open() > 0 {
            return;
        }
        let Ok(mut socket) = Udp::open(config) else { return };
        endpoint.close(socket.now());
        while let Some(packet) = endpoint.poll_transmit() {
            let to = if packet.copies.is_empty() { &[packet.to] } else { packet.copies };
            socket.send_all(to, packet.head, packet.tail);
        }
        socket.flush();
    }
}

impl Deref for ClosingEndpoint {
    type Target = Endpoint;

    #[inline(always)]
    fn deref(&self) -> &Endpoint {
        &self.endpoint
    }
}

impl DerefMut for ClosingEndpoint {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Endpoint {
        &mut self.endpoint
    }
}
