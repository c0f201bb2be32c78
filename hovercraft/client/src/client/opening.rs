//! Connecting, and waiting for the first session.

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::backend::Queue;
use dataplane::udp::Udp;
use hovercraft_config::{Group, Mode};

use super::fork::Reopen;
use super::{Client, WAIT_MAX};
use crate::builder::ClientBuilder;
use crate::error::ConnectError;
use crate::setup::{first_member, group, open_socket, seen_from};

impl ClientBuilder {
    /// Binds a socket and opens a session.
    ///
    /// # Errors
    ///
    /// [`ConnectError`]. With standard R2P2, or in mode `unreplicated` without [`Self::ordered`], success does not
    /// prove that a server is reachable.
    pub fn connect(&self) -> Result<Client, ConnectError> {
        let open = |group: &Group, builder: &Self| {
            open_socket(group, builder).map(|socket| (socket.own(), socket))
        };
        let (address, socket) = open(group(self)?, self)?;
        let mut client = Client::new(socket, address, self)?;
        client.endpoint.set_socket(address, self.clock);
        let group = seen_from(address.ip(), self)?;
        client.reopen = Some(Box::new(Reopen { open, group, builder: self.clone() }));
        client.open_session(self, &|| false)?;
        Ok(client)
    }

    /// Opens the socket that [`Self::connect`] would use.
    ///
    /// # Errors
    ///
    /// [`ConnectError`]
    pub fn socket(&self) -> Result<Udp, ConnectError> {
        open_socket(group(self)?, self)
    }

    /// Connects through a queue that sends from and receives at `address`. The settings of the socket and the clock are
    /// ignored, because the queue has its own.
    ///
    /// # Errors
    ///
    /// As [`Self::connect`].
    pub fn connect_on<Q: Queue>(
        &self,
        queue: Q,
        address: SocketAddr,
    ) -> Result<Client<Q>, ConnectError> {
        self.connect_on_unless(queue, address, &|| false)
    }

    /// Like [`Self::connect_on`], but gives up with [`ConnectError::NoAnswer`] as soon as `stopped` returns true.
    ///
    /// # Errors
    ///
    /// As [`Self::connect`].
    pub fn connect_on_unless<Q: Queue>(
        &self,
        queue: Q,
        address: SocketAddr,
        stopped: &dyn Fn() -> bool,
    ) -> Result<Client<Q>, ConnectError> {
        let mut client = Client::new(queue, address, self)?;
        client.open_session(self, stopped)?;
        Ok(client)
    }
}

impl<Q: Queue> Client<Q> {
    /// Whether this client has asked an unreplicated server for a session in vain, and continues without one. Its
    /// requests then cost the server more.
    #[must_use]
    pub fn has_given_up_session(&self) -> bool {
        self.endpoint.is_session_optional() && self.endpoint.session() == Some(0)
    }

    /// Whether no request is accepted until a session is open.
    #[inline(always)]
    pub(super) fn awaits_session(&self) -> bool {
        self.endpoint.session().is_none() && !self.endpoint.is_session_optional()
    }

    /// Waits briefly, so that the first request can leave at once. The server need not run yet.
    fn await_optional_session(&mut self, timeout: Duration) {
        let until = self.now() + timeout.min(WAIT_MAX);
        self.turn();
        while let now = self.now()
            && now < until
            && self.endpoint.session().is_none()
        {
            self.turn_or_wait(until.saturating_sub(now));
            if self.now() == now {
                break; // The caller drives this queue's clock.
            }
        }
    }

    /// Returns at once for a lazy client, and for one without sessions.
    fn open_session(
        &mut self,
        builder: &ClientBuilder,
        stopped: &dyn Fn() -> bool,
    ) -> Result<(), ConnectError> {
        if builder.lazy || self.endpoint.session().is_some() {
            return Ok(());
        }
        if self.endpoint.is_session_optional() {
            self.await_optional_session(builder.connect_timeout);
            return Ok(());
        }
        let (timeout, group) = (builder.connect_timeout, group(builder)?);
        self.endpoint.start_session(self.queue.now());
        let until = self.queue.now() + timeout;
        self.turn();
        while self.session == 0 || self.two_clusters().is_some() {
            if let Some(found) = self.two_clusters() {
                return Err(ConnectError::TwoClusters(found));
            }
            if self.needs_upgrade() {
                return Err(ConnectError::not_upgraded(first_member(group)));
            }
            if self.endpoint.needs_encryption() {
                return Err(ConnectError::not_encrypted(first_member(group)));
            }
            let left = until.saturating_sub(self.queue.now());
            if left.is_zero() || stopped() {
                return Err(match self.endpoint.opening_refusal() {
                    Some(reason) => ConnectError::Refused { after: timeout, reason },
                    None => self.timeout_error(timeout, group),
                });
            }
            self.turn_or_wait(left);
        }
        Ok(())
    }

    /// Diagnoses a connect timeout from the packets that did arrive.
    fn timeout_error(&self, waited: Duration, group: &Group) -> ConnectError {
        let counters = self.endpoint.counters();
        // A refusal proves that multicast reached a node.
        let only_members = counters.members_learned > 0 && counters.backed_off == 0;
        match group.multicast.filter(|_| only_members && group.mode == Mode::Hovercraft) {
            Some(group) => {
                ConnectError::GroupSilent { waited, group, members: self.servers().to_vec() }
            }
            None => ConnectError::NoAnswer(waited),
        }
    }
}
