//! Opens and closes the sessions that share a queue.
//!
//! One at a time, thousands of sessions would take so long that the first ones expire. So they go in batches. Only the
//! last client of a batch waits for its reply, while the replies for the others arrive too.

use core::net::SocketAddr;
use core::time::Duration;
use std::sync::Once;

use dataplane::backend::Queue;
use hovercraft_client::{ConnectError, Kind};
use hovercraft_config::Mode;
use r2p2::refusal::Reason;

use super::shared::Hub;
use super::{AnyClient, Connections, ConnectionsError, Watch, builder_at};
use crate::load::CLOSE_TIMEOUT;
use crate::run::Opening;
use crate::stop::Stop;

const BATCH: u32 = 32;

impl Connections {
    /// Opens the plan's sessions on one queue, which sends from `address` and has the clock of `opening`. Several
    /// sessions send each packet in a datagram of its own, and need the session extension in all replies and refusals.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn sharing(
        queue: Box<dyn Queue>,
        address: SocketAddr,
        opening: Opening<'_>,
    ) -> Result<Self, ConnectionsError> {
        let (Opening { plan, tick, .. }, builder) = (opening, opening.builder());
        if plan.sessions_per_thread == 1 {
            return Self::on_queue(queue, address, &builder, tick);
        }
        let hub = Hub::new(queue, builder.get_request_timeout().max(builder.get_connect_timeout()));
        let count = plan.sessions_per_thread as usize;
        let mut connections = Self::for_clients(count, Watch::Shared(hub.clone()), tick);
        if let Err(error) = connections.open_sessions(&hub, address, opening) {
            if !connections.clients.is_empty() {
                // This reads the replies for the sessions that must be closed.
                connections.turn(Duration::ZERO, |_, _| {});
            }
            connections.close(CLOSE_TIMEOUT);
            return Err(error);
        }
        let _opening = connections.new_packets();
        Ok(connections)
    }

    fn open_sessions(
        &mut self,
        hub: &Hub,
        address: SocketAddr,
        opening: Opening<'_>,
    ) -> Result<(), ConnectionsError> {
        let (Opening { plan, thread, stop, .. }, common) = (opening, opening.builder());
        let timeout = common.get_connect_timeout();
        let (count, stopped) = (plan.sessions_per_thread, || stop.asked().is_some());
        let needs_sessions = !plan.plain && plan.mode() != Mode::Unreplicated;
        let failed = |place, source| ConnectionsError::Connect { place, source };
        for place in 0..count {
            let builder = builder_at(&common, (plan.seed, thread), place);
            let is_lazy = !ends_batch(place, count) || are_unavailable(&self.clients);
            let builder = if is_lazy { builder.lazy() } else { builder };
            let lane = Box::new(hub.add_lane(opening.clock()));
            let client = builder.connect_on_unless(lane as _, address, &stopped);
            let mut client = client.map_err(|source| failed(place, source))?;
            client.set_batching(false); // H2
            if is_lazy && needs_sessions {
                assert!(
                    client.submit(Kind::Write, &[], 0).is_err(),
                    "this only starts the session"
                );
            }
            if is_lazy {
                client.turn();
            }
            self.add(client);
            if ends_batch(place, count) {
                // This also runs the timers of earlier clients, which would otherwise all be due when the load starts.
                self.turn(Duration::ZERO, |_, _| {});
            }
            if needs_sessions && !is_lazy {
                for place in place - place % BATCH..=place {
                    self.await_session(place, timeout, stop)
                        .map_err(|source| failed(place, source))?;
                }
            }
        }
        Ok(())
    }

    /// Waits for a session of a batch whose last session is open.
    fn await_session(
        &mut self,
        place: u32,
        timeout: Duration,
        stop: &Stop,
    ) -> Result<(), ConnectError> {
        let place = place as usize;
        let until = self.clients[place].now() + timeout;
        while let client = &self.clients[place]
            && client.session() == 0
        {
            if let Some(found) = client.two_clusters() {
                return Err(ConnectError::TwoClusters(found));
            }
            if client.now() >= until || stop.asked().is_some() {
                // The cluster opens sessions, so only its limit explains a lasting refusal.
                return Err(match client.counters().backed_off {
                    0 => ConnectError::NoAnswer(timeout),
                    _ => ConnectError::Refused { after: timeout, reason: Reason::AboveWindow },
                });
            }
            self.turn(self.tick, |_, _| {});
        }
        Ok(())
    }
}

/// Whether the whole first batch has connected without a session.
pub(super) fn are_unavailable(clients: &[AnyClient]) -> bool {
    clients.get(..BATCH as usize).is_some_and(|batch| batch.iter().all(|it| it.session() == 0))
}

/// Says once that an unreplicated server was measured on its slower path.
pub(super) fn report_fallback(clients: &[AnyClient]) {
    static SAID: Once = Once::new();
    if clients.iter().any(|it| it.has_given_up_session() && it.counters().answered > 0) {
        SAID.call_once(|| {
            stdio::eprintln!(
                "lancet: note: some clients got no session, so their requests cost the server more. It may run an \
                 earlier release, have answered late, or need a higher limits.sessions_max"
            );
        });
    }
}

/// Waits at most `timeout` for each batch, and gives up after one that is not answered.
pub(super) fn close(mut clients: Vec<AnyClient>, hub: &Hub, timeout: Duration) {
    clients.retain(|client| client.session() != 0);
    let count = u32::try_from(clients.len()).unwrap_or(u32::MAX);
    for (place, client) in (0..).zip(clients) {
        let waits = ends_batch(place, count);
        if !client.close(if waits { timeout } else { Duration::ZERO }) && waits {
            break;
        }
    }
    hub.flush();
}

fn ends_batch(place: u32, count: u32) -> bool {
    (place + 1).is_multiple_of(BATCH) || place + 1 == count
}
