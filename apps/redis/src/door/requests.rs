//! Batches jobs into requests, and distributes the replies.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use redis_machine::codec::Coded;
use redis_machine::memory::REPORT;
use redis_machine::wire::{Ask, Finished, MORE_MAIL, Mail, PROXY_ITSELF};
use stdio::eprintln;

use super::{BEAT, Door, SLEEP_MAX};
use crate::connection::Connections;
use crate::control::Control;
use crate::conversation::{Conversation, Phase};
use crate::link::Link;
use crate::statistics;

/// After this many bytes of mail, a write acknowledges it so that the nodes can drop it.
const MAIL_READ: usize = 1 << 20;

/// With this many requests of one kind in flight, jobs wait until their request is full or a round trip has passed.
const OPEN_FREELY: usize = 2;
/// A request with this many jobs does not wait for more clients, so that the proxy and the nodes work in parallel.
const JOBS_ENOUGH: usize = 64;
/// The shortest interval between polls.
const POLL_MIN: Duration = Duration::from_micros(500);
const WRITES_MAX: usize = 32;
/// A request is full at this size or at this weight. The weight spreads reads over the nodes and limits the reads in a
/// write.
const REQUEST_BYTES: usize = 32 << 10;
const READ_WEIGHT: usize = 256;

/// The rest of a failed client's pipeline may still be on its way, and needs replies too. So the connection stays open
/// until the client has been quiet for the first time, and at most for the second.
const FAILED_QUIET: Duration = Duration::from_millis(200);
const FAILED_MAX: Duration = Duration::from_secs(1);

/// Jobs that wait for a request: writes, or reads.
#[derive(Debug)]
pub(super) struct Queue {
    clients: VecDeque<u64>,
    bytes: usize,
    weight: usize,
    sent_at: Instant,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    pub(super) fn new(now: Instant) -> Self {
        Self { clients: VecDeque::new(), bytes: 0, weight: 0, sent_at: now }
    }
}

/// Puts a client into the queue for its kind of job, if it has a job to send.
pub(super) fn enqueue(
    queues: &mut [Queue; 2],
    talk: &mut Conversation,
    link: &mut Link,
    now: Instant,
    push: fn(&mut VecDeque<u64>, u64),
) {
    if talk.phase == Phase::Ready
        && !talk.waits_for_reader()
        && !core::mem::replace(&mut talk.is_queued, true)
    {
        let (queue, (bytes, weight)) =
            (&mut queues[usize::from(talk.writes(link.steps_max))], talk.size());
        push(&mut queue.clients, talk.id);
        (queue.bytes, queue.weight) = (queue.bytes + bytes, queue.weight + weight);
        link.pacing.queued(&mut talk.pace, now);
    }
}

fn conversation<'a>(
    connections: &'a mut Connections,
    control: &'a mut Control,
    id: u64,
) -> Option<&'a mut Conversation> {
    if id == PROXY_ITSELF {
        return Some(&mut control.conversation);
    }
    connections.get_mut(&id).map(|one| &mut one.conversation)
}

impl Door {
    /// Sends the requests that are due. Returns when the next one is due.
    pub(super) fn dispatch(&mut self, now: Instant) -> Instant {
        self.link.head.clients = self.count_clients();
        self.link.pacing.expire(now);
        let mut next = now + SLEEP_MAX;
        for writes in [true, false] {
            while let Some(due) = self.due(writes, now) {
                if due > now {
                    next = next.min(due);
                    break;
                }
                self.send(writes, now);
            }
        }
        if self.wakeups.wanted[0] && self.link.has_room() && !self.link.asks_for_mail() {
            self.wakeups.wanted[0] = false;
            let cargo = self.link.cargo();
            self.link.start(Ask::Jobs, false, cargo, now);
        }
        self.link.flush(now);
        next
    }

    fn due(&self, writes: bool, now: Instant) -> Option<Instant> {
        let (queue, open) = (&self.queues[usize::from(writes)], self.link.open_of(writes));
        // A read that waits long at a node is retried and executed again, so reads queue here instead.
        let open_max = if writes { WRITES_MAX } else { OPEN_FREELY * (self.house.nodes + 1) };
        let is_held = self.holds_clients() && queue.clients.front() != Some(&PROXY_ITSELF);
        if !self.link.has_room() || open >= open_max || is_held {
            None
        } else if !queue.clients.is_empty() {
            let bytes_max = self.link.index_read_max(now).filter(|_| !writes);
            let is_full =
                queue.bytes >= bytes_max.unwrap_or(REQUEST_BYTES) || queue.weight >= READ_WEIGHT;
            let pacing = &self.link.pacing;
            let expected = pacing.wait_until().filter(|_| queue.clients.len() < JOBS_ENOUGH);
            let crowded = (open >= OPEN_FREELY).then(|| queue.sent_at + pacing.round_trip());
            Some(expected.max(crowded).filter(|_| !is_full).unwrap_or(now))
        } else if writes {
            let is_wanted = self.wakeups.wanted[1] || self.mail_read > MAIL_READ;
            (open == 0 || (is_wanted && open < OPEN_FREELY))
                .then(|| if is_wanted { now } else { queue.sent_at + BEAT })
        } else if self.wakeups.is_connected() {
            None
        } else {
            // Every reply carries the mail. If mail arrived recently, more is likely.
            let asked_at = queue.sent_at.max(self.queues[1].sent_at);
            let pause = (asked_at.saturating_duration_since(self.mail_at) / 16)
                .max(POLL_MIN)
                .min(self.poll);
            (self.link.is_idle() && !self.listeners.is_empty()).then(|| asked_at + pause)
        }
    }

    fn send(&mut self, writes: bool, now: Instant) {
        let holds_clients = self.holds_clients();
        let (queue, max) = (&mut self.queues[usize::from(writes)], self.link.steps_max);
        let (mut cargo, mut weights) = (self.link.cargo(), 0);
        let mut short_max = self.link.index_read_max(now).filter(|_| !writes);
        while let Some(&id) = queue.clients.front()
            && (id == PROXY_ITSELF || !holds_clients)
            && let Some(talk) = conversation(&mut self.connections, &mut self.control, id)
        {
            let (bytes, weight) = talk.size();
            if cargo.clients.is_empty() {
                // A request that needs a log entry anyway may as well be long.
                short_max.take_if(|it| talk.reads_clock() || bytes > *it);
            }
            let is_full = cargo.bytes.len() + bytes > short_max.unwrap_or(REQUEST_BYTES).min(max)
                || weights >= READ_WEIGHT;
            if is_full && !cargo.clients.is_empty() {
                break;
            }
            cargo.reads_clock |= talk.reads_clock();
            talk.send(max).put(&mut cargo.bytes);
            talk.is_queued = false;
            self.link.pacing.sent(&mut talk.pace, now);
            cargo.clients.extend(queue.clients.pop_front());
            (queue.bytes, queue.weight, weights) =
                (queue.bytes - bytes, queue.weight - weight, weights + weight);
        }
        queue.sent_at = now;
        if writes {
            (self.mail_read, self.wakeups.wanted[1]) = (0, false);
        }
        self.link.start(Ask::Jobs, writes, cargo, now);
    }

    pub(super) fn receive(&mut self, now: Instant) {
        let Self { link, connections, control, stirred, mail_at, mail_read, wakeups, .. } = self;
        let (mut unserved, answered) = (Vec::new(), &mut self.answered);
        let memory = self.house.memory.get_mut();
        let received = link.receive(now, |clients, postponed, mut jobs, next_mail| {
            // The mail follows the jobs in the reply, but some of it is older than they are.
            let (mut rest, mut report) = (jobs, None);
            clients.iter().try_for_each(|_| Finished::take(&mut rest).map(drop))?;
            while !rest.is_empty() {
                let (number, mail): (u64, Mail) = Coded::take(&mut rest)?;
                wakeups.wanted[0] |= number == MORE_MAIL;
                if number == REPORT {
                    report = Some(mail.bytes);
                } else if number == *next_mail {
                    (*next_mail, *mail_at, *mail_read) =
                        (number + 1, now, *mail_read + mail.bytes.len());
                    for id in mail.clients {
                        let Some(talk) = conversation(connections, control, id) else { continue };
                        talk.mail(number, mail.news, &mail.bytes);
                        stirred.push(id);
                    }
                }
            }
            memory.receive(report, now);
            stirred.extend(clients);
            answered.extend(clients);
            clients.iter().enumerate().try_for_each(|(position, id)| {
                let left = postponed.get(&position).copied().unwrap_or(0);
                let talk = conversation(connections, control, *id)?;
                if !talk.finished(&Finished::take(&mut jobs)?, left) {
                    unserved.push(*id);
                }
                Some(())
            })
        });
        for id in answered.drain(..) {
            let Some(one) = connections.get_mut(&id) else { continue };
            link.pacing.answered(&mut one.conversation.pace, now);
        }
        statistics::name_slow_clients(connections);
        for id in link.released.drain(..) {
            conversation(connections, control, id).into_iter().for_each(Conversation::resend);
            stirred.push(id);
            unserved.push(id);
        }
        // They go first, so that no client with long replies can starve them.
        for id in unserved.iter().rev() {
            let Some(talk) = conversation(connections, control, *id) else { continue };
            enqueue(&mut self.queues, talk, link, now, VecDeque::push_front);
        }
        self.house.nodes = self.link.client.servers().len();
        match received {
            Ok(()) if self.is_cut_off && self.link.is_known => {
                self.is_cut_off = false;
                eprintln!("hovercraft-redis: the cluster is responding again");
            }
            Ok(()) => {}
            Err(why) => self.abandon(&why, now),
        }
    }

    /// The clients must have dropped their jobs. The proxy's own job is queued again later.
    pub(super) fn clear_queues(&mut self) {
        for queue in &mut self.queues {
            queue.clients.clear();
            (queue.bytes, queue.weight) = (0, 0);
        }
        self.control.conversation.is_queued = false;
    }

    /// D3.
    pub(super) fn close_failed(&mut self, now: Instant) {
        self.failed.retain(|&(id, since)| {
            let Some(one) = self.connections.get_mut(&id) else { return false };
            one.is_closing = now >= (one.read_at.max(since) + FAILED_QUIET).min(since + FAILED_MAX);
            self.stirred.extend(one.is_closing.then_some(id));
            !one.is_closing
        });
    }

    /// D3.
    fn abandon(&mut self, why: &str, now: Instant) {
        if !core::mem::replace(&mut self.is_cut_off, true) {
            eprintln!("hovercraft-redis: {why}");
        }
        for (id, one) in self.connections.iter_mut().filter(|(_, one)| one.conversation.is_known())
        {
            one.conversation.abandon(why);
            self.failed.push((*id, now));
            self.stirred.push(*id);
        }
        // The last reply may have reported a change to the users.
        self.read_control();
        self.end_logins();
        self.clear_queues();
        self.control = Control::new();
        self.wakeups.close();
        self.link.begin_anew(now);
    }
}
