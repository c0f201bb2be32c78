//! Holds back output that depends on newly read host files, for `check: later`. See [`server_service::host_reads`].
//! A server that has only ever run on images stamps no frame, so none of its output waits.
//!
//! Invariants:
//! - C1. A stamped frame is released only if a majority of the voters has had its host hash. Their copies of the files
//!   are then equal and durable, so no repair can undo what the frame acknowledges.
//! - C2. Frames keep their order.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

use anyhow::ensure;
use hovercraft_client::{ClientBuilder, Sources};
use server_service::host_reads::{ASKED_MAX, Stamp, confirms, question};
use server_service::members::Members;

/// The interval at which answers are collected.
const POLL: Duration = Duration::from_millis(1);

/// The delay before a member is asked again.
const PAUSE: Duration = Duration::from_millis(50);

/// A wait of this length is logged.
const SLOW: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
struct Question {
    index: u64,
    request: Vec<u8>,
    /// Each member answers at most once.
    answers: Sender<bool>,
}

/// A question about the first held frames.
#[derive(Debug)]
struct Round {
    frames: usize,
    last: Stamp,
    answers: Receiver<bool>,
    confirmed: usize,
    denied: usize,
    began: Instant,
    is_logged: bool,
}

#[derive(Debug)]
pub(crate) struct Confirmations {
    builder: ClientBuilder,
    /// How long a round may take.
    patience: Duration,
    /// The thread of each voter.
    members: Vec<Sender<Question>>,
    /// The last hash that a majority has confirmed.
    agreed: Option<u64>,
    /// The records of the frames that wait. The connections' windows bound them.
    held: VecDeque<(Stamp, Vec<u8>)>,
    round: Option<Round>,
}

/// Asks one member the newest question until it answers. Returns after the sender is dropped.
fn ask(builder: &ClientBuilder, admin: SocketAddr, questions: &Receiver<Question>) {
    let connect = || builder.reader(&Sources::only(vec![admin])).ok();
    let (mut reader, mut next) = (None, questions.recv().ok());
    while let Some(oldest) = next {
        let asked = questions.try_iter().last().unwrap_or(oldest);
        reader = reader.or_else(connect);
        let answer =
            reader.as_mut().and_then(|it| it.read_at_least(asked.index, &asked.request).ok());
        next = if let Some(answer) = answer {
            // The round may have ended without this member.
            let _ = asked.answers.send(confirms(&answer.body));
            questions.recv().ok()
        } else {
            // A new reader loads the key file again.
            reader = None;
            match questions.recv_timeout(PAUSE) {
                Err(RecvTimeoutError::Timeout) => Some(asked),
                newer => newer.ok(),
            }
        };
    }
}

impl Confirmations {
    pub(crate) fn open(
        builder: &ClientBuilder,
        patience: Duration,
        members: &Members,
    ) -> io::Result<Self> {
        let mut confirmations = Self {
            builder: builder.clone(),
            patience,
            members: Vec::new(),
            agreed: None,
            held: VecDeque::new(),
            round: None,
        };
        confirmations.set_members(members)?;
        Ok(confirmations)
    }

    pub(crate) fn set_members(&mut self, members: &Members) -> io::Result<()> {
        (self.members, self.round) = (Vec::new(), None);
        for &admin in members.voters() {
            let builder = self.builder.clone();
            let (sender, questions) = mpsc::channel();
            let run = move || ask(&builder, admin, &questions);
            thread::Builder::new().name("confirmations".to_owned()).spawn(run)?;
            self.members.push(sender);
        }
        Ok(())
    }

    /// Takes a copy of the next frame's records if they must wait, and returns whether it did.
    pub(crate) fn hold(&mut self, records: &[u8]) -> bool {
        let before = self.held.back().map(|it| it.0);
        let must_wait = |it: &Stamp| before.is_some() || Some(it.hash) != self.agreed;
        let stamp = Stamp::of(records).or(before).filter(must_wait);
        self.held.extend(stamp.map(|stamp| (stamp, records.to_vec())));
        stamp.is_some()
    }

    /// Starts the limit on waiting anew, because the members are too busy to answer.
    pub(crate) fn excuse(&mut self, now: Instant) {
        self.round.iter_mut().for_each(|round| round.began = now);
    }

    /// When [`Self::release`] is due without any input.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.round.as_ref().map(|_| now + POLL)
    }

    /// Passes on the confirmed frames, and asks about the others. After an error, those are lost.
    pub(crate) fn release(
        &mut self,
        now: Instant,
        mut deliver: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if let Some(round) = &mut self.round {
            if !round.has_majority(self.members.len(), now, self.patience)? {
                return Ok(());
            }
            let hash = round.last.hash;
            let later = self.held.range(round.frames..).take_while(|it| it.0.hash == hash).count();
            self.held.drain(..round.frames + later).try_for_each(|it| deliver(&it.1))?;
            self.agreed = Some(hash);
        }
        self.round = self.begin_round(now);
        Ok(())
    }

    fn begin_round(&self, began: Instant) -> Option<Round> {
        let frames = self.held.len().min(ASKED_MAX);
        let last = self.held.range(..frames).next_back()?.0;
        let mut hashes: Vec<_> = self.held.range(..frames).map(|it| it.0.hash).collect();
        hashes.dedup();
        let (sender, answers) = mpsc::channel();
        let asked = Question { index: last.index, request: question(&hashes), answers: sender };
        self.members.iter().for_each(|member| _ = member.send(asked.clone()));
        Some(Round { frames, last, answers, confirmed: 0, denied: 0, began, is_logged: false })
    }
}

impl Round {
    /// C1. It fails if no majority is possible, or if none comes.
    fn has_majority(
        &mut self,
        members: usize,
        now: Instant,
        patience: Duration,
    ) -> anyhow::Result<bool> {
        for is_confirmed in self.answers.try_iter() {
            self.confirmed += usize::from(is_confirmed);
            self.denied += usize::from(!is_confirmed);
        }
        if self.confirmed > members / 2 {
            return Ok(true);
        }
        let (index, confirmed) = (self.last.index, self.confirmed);
        ensure!(
            members - self.denied > members / 2,
            "the output at log index {index} comes from a node whose host files or state differ from the others'. \
             Keep the server's files equal on all hosts, and run `hovercraft-ctl health`"
        );
        let why = || {
            format!(
                "only {confirmed} of {members} voters have confirmed the host files of log index {index}. Check that \
                 this host reaches the nodes' admin ports, and run `hovercraft-ctl health`"
            )
        };
        ensure!(now < self.began + patience, "{}", why());
        if now >= self.began + SLOW && !core::mem::replace(&mut self.is_logged, true) {
            log!("clients are waiting, because {}", why());
        }
        Ok(false)
    }
}
