//! The registered proxies, their mail (pending messages for their clients), and the calendar (wall-clock time).
//!
//! Log time counts from the cluster's bootstrap and stops while all nodes are down, but `EXPIREAT` and stream IDs need
//! a date. Each request therefore carries its proxy's clock. The bootstrap date moves forward as far as all active
//! proxies agree, so one proxy with a wrong clock among others expires nothing. Commands wait for such a step, so that
//! the step cannot shorten a time to live that was just set.

use std::collections::{BTreeMap, BTreeSet};

use crate::Bytes;
use crate::codec::{Coded, Local, coded};
use crate::wire::{Head, MORE_MAIL, Mail, News, Said};

const PROXIES_MAX: usize = 4_096;
/// Number of writes per proxy whose replies are kept.
const WINDOW: u64 = 1 << 16;
/// A proxy writes every second. After the first timeout it no longer affects the calendar, and after the second it is
/// removed.
const HEARD_US: u64 = 3_000_000;
const SILENT_US: u64 = 30_000_000;
/// A clock that is ahead by less than the first value is ignored. Below the second value, commands do not wait.
const EXACT_US: u64 = 1_000;
const SKEW_US: u64 = 250_000;
/// In the year 2255.
const DATE_MAX_US: u64 = 1 << 53;
/// If a proxy's mail exceeds this size, its subscribers are dropped.
const MAIL_MAX: usize = 64 << 20;
/// With rules 3, those who add to more mail than this wait until its proxy has fetched some.
const MAIL_CONGESTED: usize = 8 << 20;
/// Up to this much mail is attached to any reply.
const MAIL_BESIDE: usize = 32 << 10;

#[derive(Debug, Default)]
struct Door {
    heard_us: u64,
    /// The bootstrap time according to this proxy's clock.
    start_us: u64,
    /// Since when that time has been later than the calendar's.
    ahead_since_us: Option<u64>,
    floor: u64,
    /// The highest number of a write.
    highest: u64,
    clients: u64,
    mail: BTreeMap<u64, Mail>,
    mail_bytes: usize,
    next_mail: u64,
}
coded!(Door: heard_us, start_us, ahead_since_us, floor, highest, clients, mail, mail_bytes, next_mail);

impl Door {
    /// A cluster that was restored from a backup has older state than the proxy.
    fn is_as(&self, head: &Head) -> bool {
        head.floor <= self.highest + 1 && head.mail <= self.next_mail
    }

    fn is_outvoted(&self, log_us: u64) -> bool {
        self.ahead_since_us.is_some_and(|since| log_us > since + HEARD_US)
    }
}

#[derive(Debug, Default)]
pub(super) struct Proxies {
    proxies: BTreeMap<u64, Door>,
    /// The date of log time zero.
    start_us: u64,
    /// When to check for silent proxies next.
    look_us: u64,
    /// The proxies to which the current entry has sent mail.
    recipients: Local<BTreeSet<u64>>,
}
coded!(Proxies: proxies, start_us, look_us, recipients);

fn start_us(head: &Head, log_us: u64) -> u64 {
    head.wall_us.min(DATE_MAX_US).saturating_sub(log_us)
}

impl Proxies {
    pub(super) fn time_us(&self, log_us: u64) -> u64 {
        self.start_us + log_us
    }

    pub(super) fn greet(&mut self, head: &Head, log_us: u64) -> Result<(), Said> {
        if self.proxies.len() >= PROXIES_MAX {
            return Err(Said::Refused);
        }
        let door = self.proxies.entry(head.door).or_default();
        (door.heard_us, door.start_us) = (log_us, start_us(head, log_us));
        self.set_calendar(log_us);
        Ok(())
    }

    pub(super) fn names(&self) -> impl Iterator<Item = u64> {
        self.proxies.keys().copied()
    }

    pub(super) fn knows(&self, door: u64) -> bool {
        self.proxies.contains_key(&door)
    }

    fn set_calendar(&mut self, log_us: u64) {
        let heard = self.proxies.values().filter(|door| door.heard_us + HEARD_US > log_us);
        self.start_us = self.start_us.max(heard.map(|door| door.start_us).min().unwrap_or(0));
    }

    /// Sets the date to the clock of the request's proxy, if that is earlier.
    pub(super) fn set_calendar_back(&mut self, head: &Head, log_us: u64) {
        self.start_us = self.start_us.min(start_us(head, log_us));
    }

    /// The log time at which a request was sent, at the latest. The proxy's clock has measured the time since its last
    /// write, so the clock's offset does not matter. That write got its log time after it was sent.
    pub(super) fn sent_us(&self, head: &Head) -> u64 {
        let since_start = |door: &Door| head.wall_us.min(DATE_MAX_US).saturating_sub(door.start_us);
        self.proxies.get(&head.door).map_or(0, since_start)
    }

    pub(super) fn admit_read(&self, head: &Head, log_us: u64) -> Result<(), Said> {
        let door =
            self.proxies.get(&head.door).filter(|door| door.is_as(head)).ok_or(Said::Forgotten)?;
        let is_ahead = start_us(head, log_us) > self.start_us + SKEW_US;
        if is_ahead && !door.is_outvoted(log_us) { Err(Said::AsWrite) } else { Ok(()) }
    }

    pub(super) fn admit_write(&mut self, head: &Head, log_us: u64) -> Result<(), Said> {
        let door = self
            .proxies
            .get_mut(&head.door)
            .filter(|door| door.is_as(head))
            .ok_or(Said::Forgotten)?;
        door.floor = door.floor.max(head.floor);
        if !(door.floor..door.floor + WINDOW).contains(&head.number) {
            return Err(Said::Refused); // M3: a copy that nobody waits for.
        }
        (door.heard_us, door.start_us, door.clients) =
            (log_us, start_us(head, log_us), head.clients);
        door.highest = door.highest.max(head.number);
        for (_, read) in door.mail.extract_if(..head.mail, |_, _| true) {
            door.mail_bytes -= read.bytes.len();
        }
        let ahead_us = door.start_us.saturating_sub(self.start_us);
        door.ahead_since_us = (ahead_us > SKEW_US).then(|| door.ahead_since_us.unwrap_or(log_us));
        let (waits, before) = (ahead_us > SKEW_US && !door.is_outvoted(log_us), self.start_us);
        if ahead_us > EXACT_US {
            self.set_calendar(log_us);
        }
        if waits || self.start_us > before + EXACT_US { Err(Said::Later) } else { Ok(()) }
    }

    pub(super) fn silent(&mut self, log_us: u64) -> Vec<u64> {
        if log_us < self.look_us {
            return Vec::new();
        }
        self.look_us = log_us + 1_000_000;
        self.proxies
            .iter()
            .filter(|(_, door)| door.heard_us + SILENT_US < log_us)
            .map(|(name, _)| *name)
            .collect()
    }

    pub(super) fn forget(&mut self, door: u64) {
        self.proxies.remove(&door);
    }

    /// The number of clients over all proxies, as last reported.
    pub(super) fn clients(&self, asker: &Head) -> u64 {
        let others = self.proxies.iter().filter(|(name, _)| **name != asker.door);
        others.fold(asker.clients, |sum, (_, door)| sum.saturating_add(door.clients))
    }

    pub(super) fn is_full(&self, door: u64) -> bool {
        self.proxies.get(&door).is_some_and(|door| door.mail_bytes > MAIL_MAX)
    }

    /// Whether a proxy is alive and far behind with its mail.
    pub(super) fn is_congested(&self, proxy: u64, log_us: u64) -> bool {
        self.proxies
            .get(&proxy)
            .is_some_and(|it| it.mail_bytes > MAIL_CONGESTED && log_us < it.heard_us + HEARD_US)
    }

    pub(super) fn recipients(&self) -> impl Iterator<Item = u64> {
        self.recipients.0.iter().copied()
    }

    pub(super) fn take_recipients(&mut self) -> BTreeSet<u64> {
        core::mem::take(&mut self.recipients.0)
    }

    pub(super) fn send(&mut self, proxy: u64, mail: Mail) {
        let Some(door) = self.proxies.get_mut(&proxy) else { return };
        self.recipients.0.insert(proxy);
        door.mail_bytes += mail.bytes.len();
        door.mail.insert(door.next_mail, mail);
        door.next_mail += 1;
    }

    pub(super) fn next_mail(&self, door: u64) -> u64 {
        self.proxies.get(&door).map_or(0, |door| door.next_mail)
    }

    /// Appends all mail that the proxy has not acknowledged. A large amount is appended only if the request asks for
    /// nothing else, or if one of `clients` has mail that must precede its replies. Otherwise every request in flight
    /// would return a copy. Mail that would grow `out` beyond `limit` waits for the next request, unless it is the
    /// first item.
    pub(super) fn put_mail(
        &self,
        head: &Head,
        clients: impl Iterator<Item = u64>,
        limit: usize,
        out: &mut Bytes,
    ) {
        let Some(door) = self.proxies.get(&head.door) else { return };
        let unread = || door.mail.range(head.mail..);
        if unread()
            .try_fold(MAIL_BESIDE, |left, (_, it)| left.checked_sub(it.bytes.len()))
            .is_none()
        {
            let clients: BTreeSet<u64> = clients.collect();
            let mut receivers = unread().flat_map(|(_, mail)| &mail.clients);
            if !clients.is_empty() && !receivers.any(|one| clients.contains(one)) {
                return put_more_mail(out);
            }
        }
        for (position, (number, mail)) in unread().enumerate() {
            if position > 0 && out.len() + mail.bytes.len() > limit {
                return put_more_mail(out);
            }
            number.put(out);
            mail.put(out);
        }
    }
}

fn put_more_mail(out: &mut Bytes) {
    (MORE_MAIL, Mail { news: News::Message, clients: Vec::new(), bytes: Vec::new() }).put(out);
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn two() -> Proxies {
        let mut proxies = Proxies::default();
        for door in [1, 2] {
            proxies.greet(&Head { door, wall_us: 100 * SECOND, ..Head::default() }, 0).unwrap();
        }
        proxies
    }

    fn write(proxies: &mut Proxies, door: u64, wall: u64, log: u64) -> Result<u64, Said> {
        proxies
            .admit_write(&Head { door, wall_us: wall * SECOND, ..Head::default() }, log * SECOND)?;
        Ok(proxies.time_us(log * SECOND) / SECOND)
    }

    #[test]
    fn after_an_outage_no_command_runs_before_the_calendar_has_caught_up() {
        let mut proxies = two();
        assert_eq!(write(&mut proxies, 1, 900, 1), Err(Said::Later));
        assert_eq!(write(&mut proxies, 2, 900, 1), Err(Said::Later));
        assert_eq!(write(&mut proxies, 1, 900, 1), Ok(900));
        // The other proxy has not come back.
        let mut proxies = two();
        assert_eq!(write(&mut proxies, 1, 900, 1), Err(Said::Later));
        assert_eq!(write(&mut proxies, 1, 904, 5), Err(Said::Later));
        assert_eq!(write(&mut proxies, 1, 904, 5), Ok(904));
    }

    #[test]
    fn one_wrong_clock_beside_another_moves_nothing() {
        let mut proxies = two();
        assert_eq!(write(&mut proxies, 1, 900, 1), Err(Said::Later));
        assert_eq!(write(&mut proxies, 2, 104, 4), Ok(104));
        assert_eq!(write(&mut proxies, 1, 904, 5), Ok(105));
        assert_eq!(write(&mut proxies, 1, 7, 6), Ok(106));
    }
}
