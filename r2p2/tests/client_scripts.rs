//! Conversations with a client and their exact trace.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use crate::support::script::{address, bytes, describe, duration, name, text, value};
use r2p2::Instant;
use r2p2::ack::emit_wanted;
use r2p2::answer::{self, AnswerForm};
use r2p2::client::{Client, ClientConfig, Event, Mode};
use r2p2::fragment::Form;
use r2p2::header::Policy;
use r2p2::members::{Contact, MemberList};
use r2p2::opening::OpeningReply;
use r2p2::packet::Packet;
use r2p2::refusal::{Reason, Refusal};

#[test]
fn scripts_print_what_they_say() {
    let command =
        |it: &mut Conversation, line: &str| it.command(&Vec::from_iter(line.split_whitespace()));
    testing::scripts::check("tests/scripts/client", Conversation::default, command).unwrap();
}

#[test]
fn without_batching_each_packet_is_polled_alone() {
    for (batches, expected) in [(true, (1, 4)), (false, (5, 0))] {
        let mut conversation = Conversation::default();
        conversation.command(&["client", "session"]);
        conversation.command(&["opened", "s1", "session=7"]);
        let client = conversation.client();
        client.set_batching(batches);
        for tag in 0..5 {
            client.submit(Instant::ZERO, Policy::Replicated, b"x", tag).unwrap();
        }
        let (mut polled, mut in_runs) = (0, 0);
        while client.poll_transmit().is_some() {
            polled += 1;
            client.transmit_run(|_, _, _| in_runs += 1);
        }
        assert_eq!(((polled, in_runs), client.is_batching()), (expected, batches));
    }
}

#[test]
fn a_reply_leads_to_the_time_of_its_submission() {
    for (mode, kind) in [("session", "write"), ("session", "stale"), ("plain", "write")] {
        let mut conversation = Conversation::default();
        conversation.command(&["client", mode]);
        conversation.command(&["opened", "s1", "session=7"]);
        conversation.command(&["wait", "3ms"]);
        conversation.command(&["submit", kind, "1", "x"]);
        conversation.command(&["wait", "100ms"]);
        let reply = |number| {
            let form = match mode {
                "plain" => AnswerForm::Plain { request_id: low_16(number) },
                _ => AnswerForm::Extended { session: if kind == "stale" { 0 } else { 7 }, number },
            };
            part(form, &[], 0, b"ok")
        };
        let number = conversation.numbers[&1];
        let times = [number, number + 1].map(|it| conversation.client().submitted_at(&reply(it)));
        assert_eq!(times, [Some(Duration::from_millis(3)), None], "{mode} {kind}");
    }
}

/// The seconds in which a client under load reports a bypass. `works` tells by the millisecond whether the middlebox and
/// the server answer.
fn bypass_reports(works: impl Fn(u64) -> (bool, bool)) -> Vec<u64> {
    let mut conversation = Conversation::default();
    conversation.command(&["client", "session", "middlebox", "members_ms=5000"]);
    conversation.command(&["opened", "s1", "opening"]);
    let (mut tag, mut sent, mut reports) = (0, String::new(), Vec::new());
    for ms in (0..20_000).step_by(10) {
        let (middlebox, server) = works(ms);
        if conversation.client().open() == 0 {
            tag += 1;
            sent += &conversation.command(&["submit", "write", &tag.to_string(), "x"]);
        }
        for line in core::mem::take(&mut sent).lines().filter(|_| server) {
            if line.contains(" members ") {
                reports.extend((!line.ends_with("00*199")).then_some(ms / 1_000));
                sent += &conversation.command(&["members", "s1", "s1", "epoch=1"]);
            } else if line.contains("-> s1") || (line.contains("-> s9") && middlebox) {
                sent += &conversation.command(&["answer", "s1", &tag.to_string(), "-", "ok"]);
            }
        }
        sent += &conversation.command(&["wait", "10ms"]);
    }
    reports
}

#[test]
fn only_a_middlebox_that_fails_repeatedly_while_a_server_answers_is_reported() {
    assert_eq!(bypass_reports(|_| (false, true)), [3, 7, 15]);
    assert_eq!(bypass_reports(|ms| (ms > 3_000, true)), [3]);
    for outage in [500, 900] {
        assert_eq!(bypass_reports(|ms| (ms % 5_000 > outage, true)), [0; 0]);
    }
    for outage in [500, 1_000, 2_000, 4_000] {
        assert_eq!(bypass_reports(|ms| (true, ms % 5_000 > outage)), [0; 0]);
    }
}

/// A client, and what the script remembers of it.
#[derive(Default)]
struct Conversation {
    now: Instant,
    client: Option<Client>,
    mode: Option<Mode>,
    session: u64,
    nonce: u64,
    /// Of the question about the members.
    question: u64,
    /// Number of the closing request.
    closing: u64,
    /// Numbers of requests by tag.
    numbers: BTreeMap<u64, u64>,
}

impl Conversation {
    fn command(&mut self, words: &[&str]) -> String {
        let mut printed = String::new();
        match words[0] {
            "client" => self.begin(words),
            "submit" => {
                let tag = words[2].parse().unwrap();
                let body = words[3..].iter().copied().filter(|it| !it.starts_with("timeout_ms="));
                let body = Vec::from_iter(body);
                let (body, now) = (bytes(&body), self.now);
                let submitted = match words[1] {
                    "stale" => self.client().submit_stale_read(now, &body, tag),
                    word => self.client().submit(now, policy(word), &body, tag),
                };
                match submitted {
                    Ok(number) => {
                        self.numbers.insert(tag, number);
                        if let ms @ 1.. = value(words, "timeout_ms", 0) {
                            self.client().set_timeout(number, now, Duration::from_millis(ms));
                        }
                    }
                    Err(error) => writeln!(printed, "not taken: {error}").unwrap(),
                }
            }
            "give-up" => {
                let (now, number) = (self.now, self.numbers[&words[1].parse().unwrap()]);
                if !self.client().give_up(now, number) {
                    printed += "not in flight\n";
                }
            }
            "wait" => return self.wait(self.now + duration(words[1])),
            "stall" => self.now += duration(words[1]),
            "close" => self.client.as_mut().unwrap().close(self.now),
            "drops" => {
                for (name, count) in self.client().drops().iter().filter(|(_, count)| *count > 0) {
                    writeln!(printed, "{name} {count}").unwrap();
                }
            }
            "counters" => writeln!(printed, "{:?}", self.client().counters()).unwrap(),
            "denied" => writeln!(printed, "{}", self.client().is_order_denied()).unwrap(),
            "servers" => {
                let servers: Vec<_> = self.client().servers().iter().map(|&at| name(at)).collect();
                writeln!(printed, "{}", servers.join(" ")).unwrap();
            }
            "members" => self.members(words),
            _ => self.packet(words),
        }
        self.drain(&mut printed);
        printed
    }

    fn begin(&mut self, words: &[&str]) {
        let mode = match words[1] {
            "plain" => Mode::Plain,
            "sessionless" => Mode::Sessionless,
            "session" => Mode::Session,
            other => panic!("unknown mode {other}"),
        };
        let servers = (1..=value(words, "servers", 1u8)).map(|n| address(&format!("s{n}")));
        let defaults = ClientConfig::new(mode, servers.collect());
        let config = ClientConfig {
            group: words.contains(&"group").then(|| address("group")),
            or_copies: words.contains(&"or-copies"),
            middleboxes: words.contains(&"middlebox").then(|| address("s9")).into_iter().collect(),
            members_every: Some(value(words, "members_ms", 0))
                .filter(|&ms| ms > 0)
                .map(Duration::from_millis),
            open_max: value(words, "open_max", defaults.open_max),
            tries_max: value(words, "tries_max", defaults.tries_max),
            give_up_after: Duration::from_millis(value(words, "give_up_ms", 10_000)),
            ..defaults
        };
        self.mode = Some(mode);
        self.client = Some(Client::new(config, 1, self.now).unwrap());
        self.client().set_retry_refused(!words.contains(&"no-retry-refused"));
        if words.contains(&"ordered") {
            self.client().set_ordered();
        }
        if words.contains(&"optional") {
            self.client().set_session_optional();
        }
        if words.contains(&"prefer-read-index") {
            self.client().prefer_read_index();
        }
        if words.contains(&"deferred") {
            self.client().defer_session();
        }
    }

    /// Who the members are: `members <from> <member>… epoch=N`.
    fn members(&mut self, words: &[&str]) {
        let members = words[2..]
            .iter()
            .filter(|word| word.starts_with('s'))
            .map(|word| Contact { id: word[1..].parse().unwrap(), data: address(word) });
        let (cluster, epoch) = (value(words, "cluster", 1), value(words, "epoch", 0));
        let list = MemberList::new(cluster, epoch, value(words, "leader", 0), members).unwrap();
        let (now, nonce) = (self.now, value(words, "nonce", self.question));
        self.client().receive(now, address(words[1]), &list.emit(nonce));
    }

    /// A packet comes: `<what> <from> <tag> ...`.
    fn packet(&mut self, words: &[&str]) {
        let from = address(words[1]);
        let number = match words.get(2) {
            Some(&"opening") => self.nonce,
            Some(&"closing") => self.closing,
            Some(&tag) => {
                tag.parse().ok().and_then(|tag| self.numbers.get(&tag)).copied().unwrap_or(0)
            }
            None => 0,
        };
        // A stale read has no session, and its attempt is part of its number.
        let number = number | value(words, "attempt", 0u64) << 48;
        let session = value(words, "session", if number >> 56 == 0xFF { 0 } else { self.session });
        let form = match self.mode.unwrap() {
            Mode::Plain => AnswerForm::Plain { request_id: low_16(number) },
            _ if words[2] == "opening" => AnswerForm::Extended { session: 0, number },
            _ => AnswerForm::Extended { session, number },
        };
        let datagram = match words[0] {
            "opened" => {
                self.session = value(words, "session", 7);
                let granted = if words.contains(&"ordered") { 1 << 16 } else { 0 };
                let window = value(words, "window", 4_096) | granted;
                let reply = OpeningReply { window, expiry_ms: 60_000 };
                // HC7b: the session is the index of its opening XOR the cluster's id.
                let executed = self.session ^ value(words, "cluster", 1);
                answer::opened(self.session, self.nonce, executed, reply).to_vec()
            }
            "answer" => part(form, words, 0, &bytes(&words[4..])),
            "part" => part(form, words, words[4].parse::<u16>().unwrap() - 1, &bytes(&words[5..])),
            "refuse" => {
                let retry_after_us = value(words, "retry_us", 0);
                form.refusal(Refusal { reason: reason(words[3]), retry_after_us }).to_vec()
            }
            "drop" => AnswerForm::Plain { request_id: low_16(number) }
                .refusal(Refusal::new(Reason::Overload))
                .to_vec(),
            "gap" => r2p2::ordered::gap_report(session, number, value(words, "count", 1)).to_vec(),
            "ack" => answer::ack(low_16(number)).to_vec(),
            "wanted" => {
                let ranges = words[3..].iter().map(|word| {
                    let (first, count) = word.split_once('+').unwrap();
                    let first: u16 = first.parse().unwrap();
                    first..first + count.parse::<u16>().unwrap()
                });
                let mut payload = [0; 100];
                let len = emit_wanted(ranges, &mut payload);
                [&*answer::wanted(session, number), &payload[..len]].concat()
            }
            other => panic!("unknown command {other}"),
        };
        let now = self.now;
        self.client().receive(now, from, &datagram);
    }

    /// Time passes, from deadline to deadline.
    fn wait(&mut self, until: Instant) -> String {
        let mut printed = String::new();
        while let Some(next) = self.client().deadline().filter(|&next| next < until) {
            self.now = next.max(self.now + Duration::from_micros(1));
            let now = self.now;
            self.client().tick(now);
            self.drain(&mut printed);
        }
        self.now = until;
        self.client().tick(until);
        self.drain(&mut printed);
        printed
    }

    fn drain(&mut self, printed: &mut String) {
        let at = format!("{:.1}ms", self.now.as_secs_f64() * 1e3);
        let client = self.client.as_mut().unwrap();
        while let Some(packet) = client.poll_transmit() {
            let datagram = [packet.head, packet.tail].concat();
            let parsed = Packet::parse(&datagram).unwrap();
            match parsed.extension {
                Some(extension) if extension.flags.opens => self.nonce = extension.number,
                Some(extension) if extension.flags.closes => self.closing = extension.number,
                Some(extension) if extension.flags.members => self.question = extension.number,
                _ => {}
            }
            writeln!(printed, "{at} -> {} {}", name(packet.to), describe(&datagram)).unwrap();
        }
        while let Some(event) = client.poll_event() {
            match event {
                Event::Answered { tag, executed, body, from, .. } => writeln!(
                    printed,
                    "{at} answered {tag} executed={executed} by {} {}",
                    name(from),
                    text(&body)
                ),
                Event::Refused { tag, reason, .. } => {
                    writeln!(printed, "{at} refused {tag} {reason:?}")
                }
                Event::Unknown { tag, .. } => writeln!(printed, "{at} unknown {tag}"),
                Event::NotSent { tag, .. } => writeln!(printed, "{at} not sent {tag}"),
                other => writeln!(printed, "{at} {other:?}"),
            }
            .unwrap();
        }
    }

    fn client(&mut self) -> &mut Client {
        self.client.as_mut().unwrap()
    }
}

/// Packet `index` of the answer that the words describe.
fn part(form: AnswerForm, words: &[&str], index: u16, body: &[u8]) -> Vec<u8> {
    let form: Form = form.response(value(words, "executed", 0));
    let fragment = form.fragment(index, body.len()).unwrap();
    [&*fragment.head, &body[fragment.range]].concat()
}

fn policy(word: &str) -> Policy {
    match word {
        "write" => Policy::Replicated,
        "read" => Policy::ReplicatedRead,
        "fixed" => Policy::Fixed,
        "any" => Policy::Unrestricted,
        other => panic!("unknown policy {other}"),
    }
}

fn reason(word: &str) -> Reason {
    match word {
        "overload" => Reason::Overload,
        "unknown-session" => Reason::UnknownSession,
        "above-window" => Reason::AboveWindow,
        "changes-state" => Reason::ChangesState,
        "too-large" => Reason::TooLarge,
        "no-leader" => Reason::NoLeader,
        "not-kept" => Reason::NotKept,
        "failed" => Reason::Failed,
        "reply-too-long" => Reason::ReplyTooLong,
        other => panic!("unknown reason {other}"),
    }
}

fn low_16(number: u64) -> u16 {
    u16::try_from(number & 0xFFFF).unwrap()
}
