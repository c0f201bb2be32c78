//! Connecting, and waiting for the first session.

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::backend::Queue;
use dataplane::udp::Udp;
use hovercraft_config::{Cluster, Group, Mode};

use super::Client;
use super::fork::Reopen;
use crate::error::ConnectError;
use crate::options::{Options, SessionOptions};
use crate::setup::{first_member, group, open_socket, seen_from};

impl Client {
    /// Binds a socket and, in the replicated modes, opens a session.
    ///
    /// # Errors
    ///
    /// [`ConnectError`]. Without a session, success does not prove that a server is reachable.
    pub fn connect(cluster: &Cluster, options: &Options) -> Result<Self, ConnectError> {
        Self::connect_with(cluster, options, SessionOptions::default())
    }

    /// Like [`Self::connect`], for a session with these properties.
    ///
    /// ```no_run
    /// # fn example(cluster: hovercraft_config::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// use hovercraft_client::{Client, Kind, Options, SessionOptions};
    ///
    /// let mut client = Client::connect_with(&cluster, &Options::default(), SessionOptions::ORDERED)?;
    /// client.submit(Kind::Write, b"place order 7", 1)?;
    /// client.submit(Kind::Write, b"cancel order 7", 2)?; // never executed before the order
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ConnectError`]. The client never falls back to a session without these properties.
    pub fn connect_with(
        cluster: &Cluster,
        options: &Options,
        session: SessionOptions,
    ) -> Result<Self, ConnectError> {
        let mut client = Self::bind(cluster, options, session)?;
        client.open_session(options.connect_timeout, group(cluster, options)?, &|| false)?;
        Ok(client)
    }

    /// Like [`Self::connect`], but opens the session only when a request needs it.
    ///
    /// [Stale reads](Self::read_stale) need no session, so they work even if the cluster has no majority. Until the
    /// session is open, [`Self::call`] waits for it and [`Self::submit`] returns
    /// [`SubmitError::Full`](crate::SubmitError::Full).
    ///
    /// # Errors
    ///
    /// [`ConnectError`]. Success does not prove that a server is reachable.
    pub fn connect_lazily(cluster: &Cluster, options: &Options) -> Result<Self, ConnectError> {
        Self::bind(cluster, options, SessionOptions::default())
    }

    fn bind(
        cluster: &Cluster,
        options: &Options,
        session: SessionOptions,
    ) -> Result<Self, ConnectError> {
        let queue = Self::socket(cluster, options)?;
        let address = queue.own();
        let mut client = Self::new(queue, address, cluster, options, session)?;
        let open = |group: &Group, options: &Options| {
            open_socket(group, options)
                .map(|socket| (socket.own(), socket))
                .map(|(own, socket)| (socket, own))
        };
        client.endpoint.set_socket(address, options);
        client.reopen = Some(Box::new(Reopen {
            open,
            group: seen_from(address.ip(), group(cluster, options)?, options)?,
            options: *options,
        }));
        Ok(client)
    }

    /// Opens the socket that [`Self::connect`] would use.
    ///
    /// # Errors
    ///
    /// [`ConnectError`]
    pub fn socket(cluster: &Cluster, options: &Options) -> Result<Udp, ConnectError> {
        open_socket(group(cluster, options)?, options)
    }
}

impl<Q: Queue> Client<Q> {
    /// Connects through a queue that sends from and receives at `address`. Opens a session in the replicated modes. The
    /// socket and clock options are ignored, because the queue has its own.
    ///
    /// # Errors
    ///
    /// [`ConnectError`]. Without a session, success does not prove that a server is reachable.
    pub fn on(
        queue: Q,
        address: SocketAddr,
        cluster: &Cluster,
        options: &Options,
    ) -> Result<Self, ConnectError> {
        Self::on_unless(queue, address, cluster, options, &|| false)
    }

    /// Like [`Self::on`], for a session with these properties.
    ///
    /// # Errors
    ///
    /// As [`Client::connect_with`].
    pub fn on_with(
        queue: Q,
        address: SocketAddr,
        cluster: &Cluster,
        options: &Options,
        session: SessionOptions,
    ) -> Result<Self, ConnectError> {
        let mut client = Self::new(queue, address, cluster, options, session)?;
        client.open_session(options.connect_timeout, group(cluster, options)?, &|| false)?;
        Ok(client)
    }

    /// Like [`Self::on`], but gives up with [`ConnectError::NoAnswer`] as soon as `stopped` returns true.
    ///
    /// # Errors
    ///
    /// As [`Self::on`].
    pub fn on_unless(
        queue: Q,
        address: SocketAddr,
        cluster: &Cluster,
        options: &Options,
        stopped: &dyn Fn() -> bool,
    ) -> Result<Self, ConnectError> {
        let mut client = Self::new(queue, address, cluster, options, SessionOptions::default())?;
        client.open_session(options.connect_timeout, group(cluster, options)?, stopped)?;
        Ok(client)
    }

    /// Returns at once for a client without sessions.
    fn open_session(
        &mut self,
        timeout: Duration,
        group: &Group,
        stopped: &dyn Fn() -> bool,
    ) -> Result<(), ConnectError> {
        if self.endpoint.session().is_some() {
            return Ok(());
        }
        self.endpoint.start_session(self.queue.now());
        let until = self.queue.now() + timeout;
        self.turn();
        while self.session == 0 {
            if self.needs_upgrade() {
                return Err(ConnectError::not_upgraded(first_member(group)));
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
