//! Connecting, and waiting for the first session.

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::backend::Queue;
use dataplane::udp::Udp;
use hovercraft_config::{Group, Mode};

use super::Client;
use super::fork::Reopen;
use crate::builder::ClientBuilder;
use crate::error::ConnectError;
use crate::setup::{first_member, group, open_socket, seen_from};

impl ClientBuilder {
    /// Binds a socket and, in the replicated modes, opens a session.
    ///
    /// # Errors
    ///
    /// [`ConnectError`]. Without a session, success does not prove that a server is reachable.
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
    /// Returns at once for a lazy client, and for one without sessions.
    fn open_session(
        &mut self,
        builder: &ClientBuilder,
        stopped: &dyn Fn() -> bool,
    ) -> Result<(), ConnectError> {
        if builder.lazy || self.endpoint.session().is_some() {
            return Ok(());
        }
        let (timeout, group) = (builder.connect_timeout, group(builder)?);
        self.endpoint.start_session(self.queue.now());
        let until = self.queue.now() + timeout;
        self.turn();
        while self.session == 0 {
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
