//! Endpoints of the simulated network that the caller drives, such as a real client library.

use core::time::Duration;
use std::collections::VecDeque;

use dataplane::sim::{Delivery, EndpointId};

use super::Cluster;
use crate::checks::Found;
use crate::workload::Workload;

/// Like a socket, an endpoint drops packets while this many are unread.
const INBOX_MAX: usize = 4_096;

pub(super) struct Inbox {
    endpoint: EndpointId,
    unread: VecDeque<Delivery>,
}

impl Inbox {
    pub(super) fn is_of(&self, endpoint: EndpointId) -> bool {
        self.endpoint == endpoint
    }

    pub(super) fn push(&mut self, delivery: Delivery) {
        if self.unread.len() < INBOX_MAX {
            self.unread.push_back(delivery);
        }
    }
}

impl<W: Workload> Cluster<W> {
    /// Adds an endpoint on a host of its own.
    ///
    /// # Panics
    ///
    /// If there are 65,536 of them.
    pub fn add_external_endpoint(&mut self) -> EndpointId {
        let [high, low] = u16::try_from(self.external.len()).expect("few clients").to_be_bytes();
        let endpoint = self.network.add_endpoint(([10, 3, high, low], 4_000).into(), &[]);
        self.external.push(Inbox { endpoint, unread: VecDeque::new() });
        endpoint
    }

    fn unread(&mut self, endpoint: EndpointId) -> &mut VecDeque<Delivery> {
        let inbox = self.external.iter_mut().find(|inbox| inbox.is_of(endpoint));
        &mut inbox.expect("the endpoint is external").unread
    }

    /// The oldest unread packet of such an endpoint.
    pub fn receive_at(&mut self, endpoint: EndpointId) -> Option<Delivery> {
        self.unread(endpoint).pop_front()
    }

    /// Runs until such an endpoint has a packet, or for `limit`.
    ///
    /// # Errors
    ///
    /// The first thing that a check finds wrong.
    pub fn run_until_received(&mut self, endpoint: EndpointId, limit: Duration) -> Found {
        let end = self.now.saturating_add(limit);
        while self.unread(endpoint).is_empty() && self.now < end {
            self.run_until(self.next_event().clamp(self.now, end))?;
        }
        Ok(())
    }
}
