//! Reachability checks: the client finds the members that it cannot hear, and tells the cluster (design HC27c).
//!
//! A check sends a membership query to each server. If some members stay silent, one more query reports them to the
//! others. The leader then chooses other repliers for this client's host.
//!
//! Invariants:
//! - R1. A member is silent if it has answered none of [`ROUNDS`] queries, while another member has answered.
//! - R2. A check needs a reason: an overdue request, or [`RETRIES`] retries. The latter count once per `members_every`.
//! - R3. A fault hits many clients at once. The first check therefore has a random delay, within which a failover or a
//!   burst usually ends. Later ones follow after a quarter of the time without progress.
//! - R4. A different result restarts the backoff of all requests, because their earlier attempts met another cluster.
//!   After an equal result, only the oldest requests are retried, and only if the leader has answered promptly. More
//!   retries would feed an overload of its link.
//! - R5. After an answer or a refusal that shows a full link, no check begins for `members_every`. Such a link makes the
//!   requests of all clients overdue, and their checks would take the place of the replies.
//! - R6. These queries and their replies are no evidence about the group address or a middlebox.

use core::net::SocketAddr;
use core::time::Duration;

use crate::Instant;
use crate::client::Client;
use crate::client::link::Link;
use crate::drops::DropReason;
use crate::members::{self, MemberList};
use crate::packet::Packet;

/// R1.
const ROUNDS: u32 = 3;

/// R2.
const RETRIES: u32 = 4;

/// R3: the bounds of the delay, and the shortest pause, in [round trips](Client::check_round_trip).
const DELAY_MIN: u32 = 4;
const DELAY_MAX: u32 = 16;
const PAUSE_MIN: u32 = 2;
const AGE_PER_PAUSE: u32 = 4;

/// R4.
const HASTENED: usize = 4;

/// The result of a check. Bit `n` of a set stands for the member with ID `n`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct View {
    silent: u16,
    /// The members that some answer has named as the leader.
    leaders: u16,
}

/// The answers in one check.
#[derive(Clone, Copy, Debug, Default)]
struct Answers {
    /// The servers that have answered, by their index.
    servers: u64,
    /// The members that are among the servers, and those of them that have answered.
    asked: u16,
    heard: u16,
    leaders: u16,
    /// The members whose answers came before `prompt_until`, so neither lost nor queued.
    prompt: u16,
    prompt_until: Instant,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// No check runs. The next one may be planned.
    Idle,
    /// The queries of a round go to the servers from this index on.
    Asking {
        round: u32,
        next_server: usize,
    },
    Waiting {
        round: u32,
    },
    /// The report goes to the servers from this index on.
    Reporting {
        next_server: usize,
    },
}

/// The state of a client's reachability checks.
#[derive(Clone, Debug)]
pub(in crate::client) struct Reachability {
    is_enabled: bool,
    phase: Phase,
    /// When the phase next has something to do. [`Instant::MAX`] if no check is planned.
    pub(super) due: Instant,
    /// The nonce of the last check, or zero. Its report has the next number, whose answers are ignored.
    nonce: u64,
    answers: Answers,
    /// The result of the last check.
    view: Option<View>,
    /// The retries since the last check, and from when they count (R2).
    retries: u32,
    retries_count_from: Instant,
    /// The first retry since the last reply, and the number of replies and opened sessions then.
    stalled_at: Instant,
    progress: Option<u64>,
    /// R5.
    suspended_until: Instant,
}

impl Default for Reachability {
    fn default() -> Self {
        Self {
            is_enabled: false,
            phase: Phase::Idle,
            due: Instant::MAX,
            nonce: 0,
            answers: Answers::default(),
            view: None,
            retries: 0,
            retries_count_from: Instant::ZERO,
            stalled_at: Instant::ZERO,
            progress: None,
            suspended_until: Instant::ZERO,
        }
    }
}

impl Reachability {
    pub(in crate::client) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The members that the present query reports. There are none while the check runs.
    pub(in crate::client) fn reported(&self) -> u16 {
        match (self.phase, self.view) {
            (Phase::Reporting { .. }, Some(view)) => view.silent,
            _ => 0,
        }
    }

    /// Ends a running check without a result.
    pub(super) fn cancel(&mut self) {
        if !matches!(self.phase, Phase::Idle) {
            (self.phase, self.due) = (Phase::Idle, Instant::MAX);
        }
    }
}

/// Zero for an index that a set cannot hold.
fn server_bit(index: usize) -> u64 {
    u32::try_from(index).ok().and_then(|index| 1u64.checked_shl(index)).unwrap_or(0)
}

/// Zero for an ID that a set cannot hold.
fn member_bit(id: u8) -> u16 {
    1u16.checked_shl(id.into()).unwrap_or(0)
}

impl Client {
    /// Sets whether retries make the client check which members it hears, and tell the cluster. The leader then lets
    /// only those members reply. The backoff of retries also restarts when the leader or those members change.
    ///
    /// Such a client also bypasses a middlebox with its oldest request, if that is refused again and again.
    ///
    /// It has an effect only on a client that [asks for the members](crate::client::ClientConfig::members_every).
    pub fn set_reachability_checks(&mut self, is_enabled: bool) {
        let is_enabled = is_enabled && self.contacts.every.is_some();
        self.contacts.reachability = Reachability { is_enabled, ..Reachability::default() };
    }

    /// Notes that a request or an opening is sent again, and not after a refusal that has named a retry time.
    #[cold]
    pub(in crate::client) fn note_retry(&mut self) {
        let reachability = &mut self.contacts.reachability;
        if !reachability.is_enabled {
            return;
        }
        reachability.retries = reachability.retries.saturating_add(1);
        let progress = Some(self.counters.answered + self.counters.sessions);
        if core::mem::replace(&mut reachability.progress, progress) != progress {
            reachability.stalled_at = self.now;
        }
        if reachability.due == Instant::MAX && self.needs_check() {
            let round_trip = self.check_round_trip();
            let spread = self.random.below(round_trip * (DELAY_MAX - DELAY_MIN));
            self.contacts.reachability.due = self.now + round_trip * DELAY_MIN + spread; // R3
        }
    }

    /// R2, R5.
    fn needs_check(&self) -> bool {
        let Reachability { retries, retries_count_from, suspended_until, .. } =
            self.contacts.reachability;
        let has_retries = retries >= RETRIES && self.now >= retries_count_from;
        let has_reason = has_retries || self.overdue_since().is_some();
        has_reason && self.now >= suspended_until && !self.closing
    }

    /// The usual round trip of a request, within the bounds of the retry timer. A busy cluster thus gets fewer checks.
    fn check_round_trip(&self) -> Duration {
        self.loss.round_trip().clamp(self.config.retry_after, self.config.retry_max)
    }

    /// Since when the client has been waiting, if its opening or its oldest request has needed a retry and is not
    /// waiting for its turn.
    fn overdue_since(&self) -> Option<Instant> {
        let stalled_at = self.contacts.reachability.stalled_at;
        if let Link::Opening(opening) = &self.link {
            return (opening.tries > 1).then_some(stalled_at);
        }
        let open = self.requests.get(self.requests.find(self.numbers.floor())?);
        let is_overdue = open.silent_tries() > 1 && !open.awaits_turn && open.heard_at.is_none();
        let submitted = self.requests.submitted_at(open, self.config.give_up_after);
        is_overdue.then(|| submitted.min(stalled_at))
    }

    /// The destination of a query that is due. Its header is in [`Client::head`].
    #[inline(always)]
    pub(in crate::client) fn send_check(&mut self) -> Option<SocketAddr> {
        if self.contacts.reachability.due > self.now { None } else { self.continue_check() }
    }

    #[cold]
    fn continue_check(&mut self) -> Option<SocketAddr> {
        while self.contacts.reachability.due <= self.now {
            let Reachability { phase, answers, nonce, .. } = self.contacts.reachability;
            let servers = self.config.servers.len();
            match phase {
                Phase::Idle if self.needs_check() => self.begin_check(),
                Phase::Idle => self.contacts.reachability.due = Instant::MAX,
                Phase::Asking { round, next_server } => {
                    let is_missing = |&server: &usize| answers.servers & server_bit(server) == 0;
                    if let Some(server) = (next_server..servers).find(is_missing) {
                        let next = Phase::Asking { round, next_server: server + 1 };
                        return Some(self.query(server, nonce, next));
                    }
                    self.contacts.reachability.phase = Phase::Waiting { round };
                    self.contacts.reachability.due = self.now + self.check_round_trip();
                }
                Phase::Waiting { round } if round < ROUNDS && answers.heard != 0 => {
                    self.contacts.reachability.phase =
                        Phase::Asking { round: round + 1, next_server: 0 };
                }
                Phase::Waiting { .. } => self.end_check(),
                // A silent leader may still get it.
                Phase::Reporting { next_server } if next_server < servers => {
                    let next = Phase::Reporting { next_server: next_server + 1 };
                    return Some(self.query(next_server, nonce.wrapping_add(1), next));
                }
                Phase::Reporting { .. } => self.plan_next_check(),
            }
        }
        None
    }

    fn query(&mut self, server: usize, nonce: u64, next: Phase) -> SocketAddr {
        self.head = members::ask(nonce);
        self.contacts.reachability.phase = next;
        self.config.servers[server]
    }

    fn begin_check(&mut self) {
        let reachability = &mut self.contacts.reachability;
        reachability.nonce = self.random.next_nonzero();
        let prompt_until = self.now + self.config.retry_after / 2;
        reachability.answers = Answers { prompt_until, ..Answers::default() };
        reachability.phase = Phase::Asking { round: 1, next_server: 0 };
        reachability.retries = 0;
        reachability.retries_count_from = self.now + self.contacts.every.unwrap_or_default();
    }

    /// Whether a packet answers a query of a check, or a report.
    #[inline]
    pub(in crate::client) fn answers_check(&self, packet: &Packet<'_>) -> bool {
        let nonce = self.contacts.reachability.nonce;
        nonce != 0
            && packet
                .extension
                .is_some_and(|it| it.session == 0 && it.number.wrapping_sub(nonce) < 2)
    }

    #[cold]
    pub(in crate::client) fn on_check_answer(
        &mut self,
        from: SocketAddr,
        packet: &Packet<'_>,
    ) -> Result<(), DropReason> {
        let list = MemberList::parse(packet.payload)?;
        let servers = &self.config.servers;
        let server = servers.iter().position(|&server| server == from);
        let is_ours = self.contacts.known.is_none_or(|(cluster, _)| cluster == list.cluster);
        let server = server.filter(|_| is_ours).ok_or(DropReason::Stranger)?;
        let reachability = &mut self.contacts.reachability;
        if packet.extension.is_none_or(|it| it.number != reachability.nonce) {
            return Ok(());
        }
        if list.has_full_link() {
            self.suspend_checks();
            return Ok(());
        }
        let answers = &mut reachability.answers;
        answers.servers |= server_bit(server);
        for member in list.members().iter().filter(|it| servers.contains(&it.data)) {
            answers.asked |= member_bit(member.id);
            answers.heard |= if member.data == from { member_bit(member.id) } else { 0 };
        }
        answers.leaders |= member_bit(list.leader);
        if self.now < answers.prompt_until {
            answers.prompt = answers.heard;
        }
        let has_all = answers.servers.count_ones() as usize == servers.len();
        if has_all && matches!(reachability.phase, Phase::Asking { .. } | Phase::Waiting { .. }) {
            self.end_check();
        }
        Ok(())
    }

    /// R5.
    pub(in crate::client) fn suspend_checks(&mut self) {
        let reachability = &mut self.contacts.reachability;
        reachability.suspended_until = self.now + self.contacts.every.unwrap_or_default();
        reachability.cancel();
    }

    fn end_check(&mut self) {
        let reachability = &mut self.contacts.reachability;
        assert!(!matches!(reachability.phase, Phase::Idle), "no check is running");
        let answers = reachability.answers;
        let silent = if answers.heard == 0 { 0 } else { answers.asked & !answers.heard }; // R1
        let view = View { silent, leaders: answers.leaders };
        let is_new = reachability.view.replace(view).map_or(silent != 0, |before| before != view);
        if answers.servers != 0 && answers.servers & server_bit(self.preferred) == 0 {
            self.prefer(self.config.servers[answers.servers.trailing_zeros() as usize]);
        }
        if answers.heard != 0 && is_new {
            self.restart_backoff(); // R4
        } else if answers.prompt & answers.leaders != 0 {
            self.hasten_oldest(HASTENED); // R4
        }
        if silent == 0 {
            return self.plan_next_check();
        }
        self.contacts.reachability.phase = Phase::Reporting { next_server: 0 };
        self.contacts.reachability.due = self.now;
    }

    /// R3.
    fn plan_next_check(&mut self) {
        let age = self.overdue_since().map(|since| self.now.saturating_sub(since));
        let pause = age.map(|age| (age / AGE_PER_PAUSE).max(self.check_round_trip() * PAUSE_MIN));
        self.contacts.reachability.phase = Phase::Idle;
        self.contacts.reachability.due = pause.map_or(Instant::MAX, |pause| self.now + pause);
    }
}
