//! The client's fast path: a one-packet request and a one-packet reply in an open session, with nothing else to send or
//! reassemble.
//!
//! Invariants:
//! - U1. If the fast path declines a packet, it has changed nothing. The general path in `transmit.rs` or `answers.rs`
//!   handles the packet.
//! - U2. A client with the fast path disabled sends the same packets and reports the same events.

use core::net::SocketAddr;

use super::link::Link;
use super::{Client, EVERY_SERVER, Event, SHORT_MAX, stale};
use crate::buffer::Body;
use crate::extension::Flags;
use crate::fragment::Form;
use crate::service::Outcome;
use crate::table::Place;
use crate::usual::FastAnswer;

/// Filled in place, because copying freshly written data stalls the processor.
const ANSWERED: Event = Event::Answered {
    tag: 0,
    number: 0,
    executed: 0,
    outcome: Outcome::Done,
    body: Body::EMPTY,
    from: EVERY_SERVER,
};

impl Client {
    /// Writes the header for the first attempt of a short request, and returns its destination.
    #[inline(always)]
    pub(super) fn send_fast(&mut self, place: Place) -> Option<(SocketAddr, usize)> {
        let (to, server) = self.first_destination(self.requests.get(place));
        Some((to, self.send_first(place, to == EVERY_SERVER, server)?))
    }

    /// Continues after a packet from [`Self::poll_transmit`] with the following packets, as long as they are short, new
    /// and for the same addresses. `send` receives the addresses, the header and the payload.
    #[inline]
    pub fn transmit_run(&mut self, mut send: impl FnMut(&[SocketAddr], &[u8], &[u8])) {
        let window = self.send_window();
        let next =
            |all: &Self| all.requests.to_send(|open| all.numbers.is_within(open.number, window));
        let is_free = self.batches && self.signing.is_none() && self.reassembly.is_empty();
        let Some(first) =
            self.requests.oldest_fresh().filter(|_| is_free && matches!(self.link, Link::Open(_)))
        else {
            return;
        };
        let first = self.requests.get(first);
        let (policy, leader) = (first.policy, self.leader_for(first));
        let (to, server) = self.first_destination(first);
        let copies = to == EVERY_SERVER;
        while let Some(place) = next(self)
            && self.requests.get(place).policy == policy
            && self.leader_for(self.requests.get(place)) == leader
            && self.send_first(place, copies, server).is_some()
        {
            let to = if copies { &self.config.servers[..] } else { core::slice::from_ref(&to) };
            send(to, &self.head, &self.requests.get(place).body);
        }
    }

    /// Writes the head; the body's length.
    #[inline(always)]
    fn send_first(&mut self, place: Place, copies: bool, server: Option<usize>) -> Option<usize> {
        let (Link::Open(link), open) = (&self.link, self.requests.get(place)) else { return None };
        let (number, policy, len) = (open.number, open.policy, open.body.size() as usize);
        let is_special =
            open.closes || open.stale_attempt.is_some() || self.may_use_read_index(policy);
        if !self.fast_path || open.tries > 0 || is_special || len > SHORT_MAX {
            return None;
        }
        let flags = Flags { copies, ..Flags::NONE };
        let above_floor = self.numbers.above_floor(number);
        self.head =
            Form::Request { session: link.session, number, above_floor, policy, flags }.single();
        self.counters.sent += 1;
        let open = self.requests.get_mut(place);
        (open.tries, open.sent_at, open.sent_to) = (1, self.now, server);
        self.requests.wait_until(place, self.now + self.random.jitter(self.loss.timeout));
        Some(len)
    }

    /// Returns `None` if the packet needs the general path.
    #[inline(always)]
    pub(super) fn receive_fast(&mut self, from: SocketAddr, datagram: &[u8]) -> Option<()> {
        let FastAnswer { session, number, executed, outcome, body } = FastAnswer::parse(datagram)?;
        let Link::Open(link) = &mut self.link else { return None };
        let is_free = self.fast_path && !self.closing && self.reassembly.is_empty();
        if !is_free
            || session != link.session
            || (executed == 0 && !self.is_session_optional)
            || body.len() > self.config.reassembly.body_max
        {
            return None;
        }
        let place = self.requests.find(number).filter(|_| number < stale::MARK)?;
        let tag = self.requests.get(place).tag;
        if let Event::Answered {
            tag: t,
            number: n,
            executed: e,
            outcome: o,
            body: empty,
            from: f,
        } = self.events.push_back_mut(ANSWERED)
        {
            (*t, *n, *e, *o) = (tag, number, executed, outcome);
            *f = from;
            if !self.pool.lend_into(empty, body) {
                self.events.pop_back();
                return None;
            }
        }
        link.used_at = self.now;
        self.heard_from(from, place);
        self.prove(from);
        self.stop_sending(place);
        self.pool.take_buffer(&mut self.requests.get_mut(place).body);
        self.requests.discard(place);
        self.numbers.end(number);
        self.counters.answered += 1;
        self.route_is_usable();
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;
    use core::time::Duration;

    use super::*;
    use crate::answer::{AnswerForm, opened};
    use crate::client::{ClientConfig, Mode};
    use crate::header::Policy;
    use crate::opening::OpeningReply;
    use crate::packet::Packet;
    use crate::random::Random;

    /// What a server makes of a packet.
    fn answers(request: &[u8], below: &mut impl FnMut(usize) -> usize) -> Vec<Vec<u8>> {
        let asked = Packet::parse(request).unwrap().extension.unwrap();
        if asked.flags.opens {
            return vec![
                opened(9, asked.number, 3, OpeningReply { window: 64, expiry_ms: 9_000 }).to_vec(),
            ];
        }
        let to = AnswerForm::Extended { session: asked.session, number: asked.number };
        let form = to.response_of(below(9) as u64, [Outcome::Done, Outcome::Failed][below(2)]);
        let body = vec![1; if below(200) == 0 { 2_000 } else { below(60) }];
        form.fragments(body.len())
            .unwrap()
            .map(|one| [&one.head, &body[one.range]].concat())
            .collect()
    }

    fn all_sent(client: &mut Client) -> Vec<(Vec<SocketAddr>, Vec<u8>)> {
        let mut sent = Vec::new();
        while let Some(one) = client.poll_transmit() {
            let to = if one.copies.is_empty() { vec![one.to] } else { one.copies.to_vec() };
            sent.push((to, [one.head, one.tail].concat()));
            client.transmit_run(|to, head, tail| sent.push((to.to_vec(), [head, tail].concat())));
        }
        sent
    }

    /// Replies are delayed, duplicated, lost, corrupted, and sent from any address.
    #[test]
    fn u2_the_long_way_does_the_same() {
        for seed in 0..20 {
            let mut random = Random::new(seed);
            let below = &mut |bound: usize| usize::try_from(random.next()).unwrap() % bound;
            let servers = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 1)));
            let group = [None, Some(EVERY_SERVER), Some(([239, 0, 0, 1], 1).into())][below(3)];
            let config = ClientConfig {
                group,
                or_copies: true,
                ..ClientConfig::new(Mode::Session, servers.to_vec())
            };
            let mut short = Client::new(config, seed, Duration::ZERO).unwrap();
            if seed % 2 == 1 {
                short.enable_loss_detection();
            }
            let (mut both, mut flying) =
                ([Client { fast_path: false, ..short.clone() }, short], vec![vec![0; 40]]);
            for now in (0..2_000).map(Duration::from_millis) {
                let count = if below(6) == 0 { below(5) } else { 0 };
                let policies = [Policy::Replicated, Policy::Replicated, Policy::Unrestricted];
                let requests: Vec<_> =
                    (0..count).map(|_| (policies[below(3)], vec![2; below(1_500)])).collect();
                let (from, mut came) = (
                    servers[below(2)],
                    flying[flying.len() - 1 - below(flying.len().min(3))].clone(),
                );
                came[below(40)] ^= u8::from(below(5) == 0) << below(8);
                let [long, short] = both.each_mut().map(|client| {
                    let taken: Vec<_> = requests
                        .iter()
                        .map(|(policy, body)| client.submit(now, *policy, body, 0))
                        .collect();
                    client.receive(now, from, &came);
                    client.tick(now);
                    let sent = all_sent(client);
                    (
                        sent,
                        taken,
                        client.poll_event(),
                        client.deadline(),
                        client.counters,
                        client.drops(),
                    )
                });
                assert_eq!(long, short, "seed {seed}");
                flying.extend(long.0.iter().flat_map(|(_, request)| answers(request, below)));
            }
            assert!(both[0].counters.answered > 100, "seed {seed}");
        }
    }
}
