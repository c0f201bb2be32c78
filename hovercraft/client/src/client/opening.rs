//! Waiting for the first session.

use core::time::Duration;

use dataplane::backend::Queue;
use hovercraft_config::{Group, Mode};

use super::Client;
use crate::error::ConnectError;

impl<Q: Queue> Client<Q> {
    /// Returns at once for a client without sessions.
    pub(super) fn open_session(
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
