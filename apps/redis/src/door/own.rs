//! The proxy's own work: periodic jobs, their replies, messages from the cluster, and wake-up events.

use std::collections::VecDeque;
use std::time::Instant;

use redis_machine::memory::MEASURE;
use redis_machine::resp::{Value, integer};
use redis_machine::wire::INTERNAL;
use redis_machine::{rules, users};

use super::heartbeat::HEARTBEAT;
use super::questions::{ANSWER, QUESTION};
use super::{BEAT, Door, EVENTS, enqueue};
use crate::control::Received;
use crate::input::trim;
use crate::users::admission::Protection;

const RULES: &str = "rules";

impl Door {
    /// Returns when it is due again.
    pub(super) fn own_work(&mut self, now: Instant) -> Instant {
        self.read_control();
        self.follow_contact(now);
        self.attend_questions(now);
        if !self.link.is_known {
            self.attend(now);
            return now + BEAT;
        }
        let registration = (self.link.head.door, self.house.rules.min(rules::OF_VERSION_1));
        let has_events = self.house.rules >= rules::OF_VERSION_1;
        if self.registered.replace(registration) != Some(registration) && has_events {
            self.on_registered(now);
        }
        if now >= self.second_at {
            self.second_at = now + BEAT;
            self.every_second();
        }
        if has_events && now >= self.wakeups.due {
            self.wakeups.turn(self.link.head.door, &self.epoll, EVENTS, now);
        }
        self.attend(now);
        let has_write = !self.queues[1].is_empty();
        let uses_at = self.house.memory.get_mut().forward(&mut self.control, has_write, now);
        self.control.advance();
        let push = if self.holds_clients() { VecDeque::push_front } else { VecDeque::push_back };
        enqueue(&mut self.queues, &mut self.control.conversation, &mut self.link, now, push);
        let due = uses_at.map_or(self.second_at, |at| at.min(self.second_at));
        if has_events { due.min(self.wakeups.due) } else { due }
    }

    pub(super) fn read_control(&mut self) {
        for received in self.control.take_received() {
            match received {
                Received::Reply(topic, reply) => self.on_control(topic, &reply),
                Received::Message(words) => self.on_message(&words),
            }
        }
    }

    /// The cluster has rules 3, and has registered the proxy under a new name or has just got these rules. Steps that
    /// were sent under an earlier name get no reply.
    fn on_registered(&mut self, now: Instant) {
        self.wakeups.due = now;
        self.house.memory.get_mut().measurement.clear();
        self.check_users();
        self.restart_heartbeat();
    }

    fn every_second(&mut self) {
        for connection in self.connections.values_mut() {
            trim(&mut connection.input.bytes);
            trim(&mut connection.conversation.output);
        }
        self.send_heartbeat();
        // The proxy is not told of an upgrade to rules 4. Until then, the step only gets an error.
        if self.house.rules >= rules::OF_VERSION_1 {
            self.house.memory.get_mut().measure(&mut self.control);
        }
        // Users may deny `CONFIG GET`. The internal step only gets an error until the cluster has rules 5.
        let may_rise = (rules::OF_VERSION_1..rules::OF_VERSION_3).contains(&self.house.rules);
        if may_rise && !self.control.awaits(rules::SETTING) {
            self.control.send(rules::SETTING, &[rules::SETTING], false);
        }
        if self.refuses_clients() && !self.control.awaits(users::USERS) {
            self.check_users();
        }
        if self.house.rules < rules::OF_VERSION_1 && !self.control.awaits(RULES) {
            self.control.send_command(RULES, &["config", "get", rules::SETTING], false);
        }
    }

    fn on_control(&mut self, topic: &str, reply: &Value) {
        match topic {
            // Nodes without rules 3 echo an internal step.
            _ if matches!(reply, Value::Line(INTERNAL, _)) => self.is_downgraded = true,
            users::USERS => self.on_users_state(reply),
            users::MAY => self.house.users.is_default_unrestricted = reply.bytes() == b"1",
            users::EXPECT => self.house.users.admission.lost = Protection::of_level(reply.bytes()),
            users::LOAD => self.on_file_loaded(reply),
            // Only a cluster with users denies the command, and users need rules 3.
            RULES if [&b"NOAUTH"[..], b"NOPERM"].iter().any(|it| reply.bytes().starts_with(it)) => {
                self.house.rules = rules::OF_VERSION_1;
            }
            RULES => {
                let told = integer(reply.at(1).bytes()).and_then(|it| it.try_into().ok());
                self.house.rules = told.unwrap_or(self.house.rules);
            }
            rules::SETTING => {
                let told = integer(reply.bytes()).and_then(|it| it.try_into().ok());
                self.house.rules = told.unwrap_or(self.house.rules);
            }
            MEASURE if !reply.is_error() => {
                self.house.memory.get_mut().measurement = reply.bytes().to_vec();
            }
            HEARTBEAT => self.on_heartbeat(reply),
            QUESTION => self.on_question_sent(reply),
            _ => {}
        }
    }

    fn on_message(&mut self, words: &[Value]) {
        self.house.rules = self.house.rules.max(rules::OF_VERSION_1);
        match words.first().map(Value::bytes) {
            Some(topic) if topic == users::USERS.as_bytes() => self.on_users_changed(&words[1..]),
            Some(topic) if topic == QUESTION.as_bytes() => self.on_question(words),
            Some(topic) if topic == ANSWER.as_bytes() => self.on_answer(words),
            _ => {}
        }
    }
}
