//! A node's application half. Like the real one, it executes commands in turns and flushes its replies by the same rule.

use core::time::Duration;
use std::collections::VecDeque;

use dataplane::backend::Queue as _;
use figures::costs::{Half, Work};
use hovercraft::application::{Application, Flushing};
use hovercraft::command::{Command, Completion, Execute};

use super::Setup;
use super::network::Network;
use super::port::Port;
use super::service::{Ballast, Executed, Request};

/// The limits of a turn in `hovercraft/engine/src/data_path/application.rs`.
pub(super) const BURST: usize = 32;
pub(super) const INLINE_BURST: usize = 256;
const TURN_MAX: Duration = Duration::from_micros(50);

/// A value that one half publishes for the other.
#[derive(Clone, Copy)]
pub(super) struct Published {
    pub(super) at: Duration,
    pub(super) value: u64,
}

pub(super) struct Worker {
    pub(super) application: Application<Ballast>,
    /// Each command with the time at which the network half has written it.
    pub(super) commands: VecDeque<(Duration, Command)>,
    pub(super) free_at: Duration,
    pub(super) busy: Duration,
    costs: Half,
    has_coarse_clock: bool,
    port: Port,
    /// The most commands of a turn.
    burst: usize,
    /// When the current turn began, and the commands that it has started.
    turn: Option<(Duration, usize)>,
    flushing: Flushing,
    /// The report that is due at `free_at`.
    executing: Option<Completion>,
    /// The output scheduler's values that the other half has yet to read, and the last total of bytes.
    new_link_limit: Option<Published>,
    pub(super) flushed_link_bytes: Option<Published>,
    link_bytes: u64,
}

impl Worker {
    pub(super) fn new(
        application: Application<Ballast>,
        setup: &Setup,
        port: Port,
        burst: usize,
    ) -> Self {
        let (commands, free_at, busy) = Default::default();
        Self {
            application,
            commands,
            free_at,
            busy,
            costs: setup.costs.application,
            has_coarse_clock: setup.has_coarse_clock,
            port,
            burst,
            turn: None,
            flushing: Flushing::default(),
            executing: None,
            new_link_limit: None,
            flushed_link_bytes: None,
            link_bytes: 0,
        }
    }

    pub(super) fn set_link_limit(&mut self, at: Duration, value: u64) {
        if value != self.new_link_limit.map_or(self.application.link_limit(), |it| it.value) {
            self.new_link_limit = Some(Published { at, value });
        }
    }

    pub(super) fn is_in_turn(&self) -> bool {
        self.turn.is_some()
    }

    pub(super) fn next_event(&self) -> Duration {
        if self.is_in_turn() {
            return self.free_at;
        }
        let command = self.commands.front().map(|(ready, _)| *ready);
        let command = command.filter(|_| !self.application.waits_for_link());
        let limit = self.new_link_limit.map(|it| it.at);
        let due = command.into_iter().chain(limit).chain(self.application.deadline()).min();
        due.unwrap_or(Duration::MAX).max(self.free_at)
    }

    /// Starts the next command, flushes, or ends the turn. Returns the report of the command that has just finished.
    pub(super) fn step(
        &mut self,
        (now, heard_us): (Duration, u64),
        network: &mut Network,
        executed: &mut Executed,
    ) -> Option<Completion> {
        let finished = self.executing.take();
        let (mut work, mut packets, mut until) = (Work::default(), 0, now);
        work.turns = self.turn.is_none().into();
        let (begin, started) = self.turn.take().unwrap_or((now, 0));
        if let Some(limit) = self.new_link_limit.take_if(|it| started == 0 && it.at <= now) {
            self.port.set_time(now);
            self.application.set_link_limit(now, heard_us, limit.value, &mut |to, head, tail| {
                packets += 1;
                self.port.queue.send(to, head, tail);
            });
        }
        let has_next = self.commands.front().is_some_and(|(at, _)| *at <= now)
            && !self.application.waits_for_link();
        let goes_on = has_next && started < self.burst && now <= begin + TURN_MAX;
        if started > 0 {
            self.flushing.executed(now);
        } else if goes_on {
            self.flushing.begin_turn(now);
        }
        if goes_on && self.flushing.is_due() {
            self.free_at = self.port.flush(now, network).max(now + Duration::from_nanos(1));
            self.flushing.flushed(self.free_at);
            self.busy += self.free_at.saturating_sub(now);
            self.turn = Some((begin, started));
            return finished;
        }
        self.port.set_time(now);
        let mut transmit = |to, head: &[u8], tail: &[u8]| {
            packets += 1;
            self.port.queue.send(to, head, tail);
        };
        if let Some((_, command)) = self.commands.pop_front_if(|_| goes_on) {
            if let Command::Execute(Execute { body, .. }) | Command::Query { body, .. } = &command
                && let Some(request) = Request::parse(body)
            {
                until += request.service_time;
                if self.has_coarse_clock {
                    let late = Duration::from_nanos((until.subsec_nanos() % 1_000).into());
                    until = until.saturating_sub(late).max(now);
                }
                work.add_bytes(request.reply_bytes);
                executed.insert(request.tag);
            }
            work.commands = 1;
            self.application.handle(now, heard_us, command, &mut transmit);
            self.executing = Some(self.application.take_completion());
            self.turn = Some((begin, started + 1));
        } else {
            if self.application.deadline().is_some_and(|due| due <= now) {
                self.application.tick(now, heard_us, &mut transmit);
            }
            self.application.end_turn(now, &mut transmit);
        }
        if !self.is_in_turn() {
            self.flushing.end_turn();
        } else if packets > 0 {
            self.flushing.queued();
        }
        work.packets = packets;
        until += self.costs.time(&work);
        if !self.is_in_turn() || self.port.is_full() {
            until = self.port.flush(until, network);
        }
        if !self.is_in_turn() && self.application.link_bytes() != self.link_bytes {
            self.link_bytes = self.application.link_bytes();
            self.flushed_link_bytes = Some(Published { at: until, value: self.link_bytes });
        }
        self.busy += until.saturating_sub(now);
        // Time advances even if the costs are zero.
        self.free_at = until.max(now + Duration::from_nanos(1));
        finished
    }
}
