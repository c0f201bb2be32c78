//! Fault injection on the links between the switch's ports, controlled through `/faults`.
//!
//! | request | response |
//! |---|---|
//! | `GET /faults` | [`Table`]: each link's rule and frame counters |
//! | `POST /faults?set=RULE,…` | the same, after exactly these rules have become active |
//!
//! A rule is `FROM.TO.CUT.LOSS.DELAY.JITTER`. `FROM` and `TO` are port positions on the command line, from 0. `CUT` is
//! `none`, `groups` or `all`. `LOSS` is per mille. `DELAY` and `JITTER` are microseconds.
//!
//! Invariants:
//! - O1. The forwarding thread reads updates from a bounded ring between two turns, without a lock.
//! - O2. A success response is sent after the rule is active, so the rule applies to every frame that arrives later.

use core::fmt;
use core::str::FromStr;
use core::time::Duration;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use crossbeam_channel::{self as channel, Receiver, Sender};
use dataplane::dpdk::forward::Switch;
use dataplane::dpdk::packet::Mbuf;
use dataplane::net::{Counts, Cut, Faults, Rule, WayCounts};
use hovercraft_engine::http::{Answer, Request, Status, json};
use serde::Serialize;

/// Maximum number of delayed frames.
pub(super) const HELD_MAX: u32 = 8_192;

/// Timeout for the forwarding thread to apply an update.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum delay and maximum jitter. A frame that is later than this is effectively lost.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// All links, as `GET /faults` reports them.
#[derive(Debug, Serialize)]
struct Table {
    /// The port names, by position.
    ports: Vec<String>,
    ways: Vec<Link>,
}

/// The link from one port to another, with its rule and frame counters.
#[derive(Debug, Serialize)]
struct Link {
    from: usize,
    to: usize,
    cut: &'static str,
    loss_per_mille: u16,
    delay_us: u64,
    jitter_us: u64,
    passed_frames: u64,
    cut_frames: u64,
    lost_frames: u64,
    delayed_frames: u64,
    crowded_frames: u64,
}

/// A new rule for a link.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Update {
    from: usize,
    to: usize,
    rule: Rule,
}

/// The handler of `/faults`.
#[derive(Debug)]
pub(super) struct Control {
    ports: Vec<String>,
    counts: Arc<Counts>,
    send: Sender<Update>,
    followed: Arc<AtomicU64>,
    /// The active rule of each link, and the number of updates sent.
    given: Mutex<(Vec<Rule>, u64)>,
}

/// The forwarding thread's side of the updates.
#[derive(Debug)]
pub(super) struct Updates {
    take: Receiver<Update>,
    followed: Arc<AtomicU64>,
}

/// Why a rule is invalid.
#[derive(Debug, Eq, PartialEq)]
struct NoRule(String);

impl Control {
    /// Enables fault injection on a switch. All ports must have been added.
    pub(super) fn inject(switch: &mut Switch, seed: u64) -> (Arc<Self>, Updates) {
        let ports: Vec<String> = switch.ports().map(|port| port.name().to_owned()).collect();
        let room = usize::try_from(HELD_MAX).unwrap_or(usize::MAX);
        let faults = Faults::new(ports.len(), room, seed);
        let made = Self::new(ports, faults.counts());
        switch.inject(faults);
        made
    }

    fn new(ports: Vec<String>, counts: Arc<Counts>) -> (Arc<Self>, Updates) {
        let ways = ports.len() * ports.len();
        let (send, take) = channel::bounded(ways);
        let followed = Arc::new(AtomicU64::new(0));
        let updates = Updates { take, followed: Arc::clone(&followed) };
        let given = Mutex::new((vec![Rule::default(); ways], 0));
        (Arc::new(Self { ports, counts, send, followed, given }), updates)
    }

    pub(super) fn answer(&self, method: &str, request: &Request<'_>) -> Answer {
        match method {
            "GET" => self.table(),
            "POST" => {
                let Some(rules) = request.field("set") else {
                    return Answer::text(Status::BadRequest, "POST /faults?set=RULE,…");
                };
                match self.set(rules) {
                    Ok(true) => self.table(),
                    Ok(false) => {
                        let text = "the forwarding thread did not apply the rules in time";
                        Answer::text(Status::ServiceUnavailable, text)
                    }
                    Err(error) => Answer::text(Status::BadRequest, &error.to_string()),
                }
            }
            _ => Answer::text(Status::MethodNotAllowed, "use GET or POST"),
        }
    }

    /// Sets these rules and clears all others. Returns whether the thread applied them in time.
    fn set(&self, rules: &str) -> Result<bool, NoRule> {
        let ports = self.ports.len();
        let mut wanted = vec![Rule::default(); ports * ports];
        for text in rules.split(',').filter(|text| !text.is_empty()) {
            let Update { from, to, rule } = text.parse()?;
            if from >= ports || to >= ports || from == to {
                return Err(NoRule(format!("{text}: there are {ports} ports, numbered from 0")));
            }
            wanted[from * ports + to] = rule;
        }
        let mut given = self.given.lock().unwrap_or_else(PoisonError::into_inner);
        let (rules, count) = &mut *given;
        let deadline = Instant::now() + TIMEOUT;
        for (link, (old, new)) in rules.iter_mut().zip(wanted).enumerate() {
            if *old == new {
                continue;
            }
            let update = Update { from: link / ports, to: link % ports, rule: new };
            if self.send.send_deadline(update, deadline).is_err() {
                return Ok(false);
            }
            *old = new;
            *count += 1;
        }
        while self.followed.load(Ordering::Acquire) < *count {
            if Instant::now() > deadline {
                return Ok(false);
            }
            thread::sleep(Duration::from_micros(100));
        }
        Ok(true)
    }

    fn table(&self) -> Answer {
        let given = self.given.lock().unwrap_or_else(PoisonError::into_inner);
        let ports = self.ports.len();
        let ways = (0..ports * ports).map(|link| (link / ports, link % ports));
        let ways = ways.filter(|(from, to)| from != to).map(|(from, to)| {
            Link::new(from, to, given.0[from * ports + to], self.counts.read(from, to))
        });
        json(&Table { ports: self.ports.clone(), ways: ways.collect() })
    }
}

impl Updates {
    /// Applies pending updates. Call this between two turns.
    #[inline]
    pub(super) fn follow(&self, faults: &mut Faults<Mbuf>) {
        self.follow_with(|Update { from, to, rule }| faults.set(from, to, rule));
    }

    fn follow_with(&self, mut set: impl FnMut(Update)) {
        while let Ok(update) = self.take.try_recv() {
            set(update);
            self.followed.fetch_add(1, Ordering::Release);
        }
    }
}

impl Link {
    fn new(from: usize, to: usize, rule: Rule, counts: WayCounts) -> Self {
        let microseconds = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let cut = match rule.cut {
            Cut::Nothing => "none",
            Cut::Groups => "groups",
            Cut::All => "all",
        };
        Self {
            from,
            to,
            cut,
            loss_per_mille: rule.loss,
            delay_us: microseconds(rule.delay),
            jitter_us: microseconds(rule.jitter),
            passed_frames: counts.passed,
            cut_frames: counts.cut,
            lost_frames: counts.lost,
            delayed_frames: counts.delayed,
            crowded_frames: counts.crowded,
        }
    }
}

impl FromStr for Update {
    type Err = NoRule;

    fn from_str(text: &str) -> Result<Self, NoRule> {
        let wrong = |what: &str| NoRule(format!("{text}: {what}"));
        let words: Vec<&str> = text.split('.').collect();
        let &[from, to, cut, loss, delay, jitter] = words.as_slice() else {
            return Err(wrong("a rule is FROM.TO.CUT.LOSS.DELAY.JITTER"));
        };
        let place = |word: &str| word.parse().map_err(|_| wrong("a port must be a number"));
        let time = |word: &str| {
            let time = word.parse().map(Duration::from_micros).ok();
            time.filter(|&time| time <= DELAY_MAX)
                .ok_or_else(|| wrong("DELAY and JITTER must be at most 60000000 us"))
        };
        let cut = match cut {
            "none" => Cut::Nothing,
            "groups" => Cut::Groups,
            "all" => Cut::All,
            _ => return Err(wrong("CUT must be none, groups or all")),
        };
        let loss = loss.parse().ok().filter(|&loss| loss <= 1_000);
        let loss = loss.ok_or_else(|| wrong("LOSS must be 0 to 1000 per mille"))?;
        let rule = Rule { cut, loss, delay: time(delay)?, jitter: time(jitter)? };
        Ok(Self { from: place(from)?, to: place(to)?, rule })
    }
}

impl fmt::Display for NoRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn control(ports: usize) -> (Arc<Control>, Updates, Faults<u8>) {
        let faults = Faults::new(ports, 4, 1);
        let names = (0..ports).map(|port| format!("p{port}")).collect();
        let (control, updates) = Control::new(names, faults.counts());
        (control, updates, faults)
    }

    fn asked(control: &Control, method: &str, target: &str) -> (Status, String) {
        let head = format!("{method} {target} HTTP/1.1\r\n\r\n");
        let answer = control.answer(method, &Request::parse(&head).unwrap());
        (answer.status, String::from_utf8(answer.body).unwrap())
    }

    #[test]
    fn o2_rules_are_in_force_when_the_answer_comes() {
        let (control, updates, mut faults) = control(3);
        let thread = thread::spawn(move || {
            let mut set = 0;
            while set < 3 {
                updates.follow_with(|Update { from, to, rule }| {
                    faults.set(from, to, rule);
                    set += 1;
                });
            }
            assert_eq!(faults.pass(0, 1, false, Duration::ZERO, 7), Some(7), "taken back");
            assert_eq!(faults.pass(1, 2, true, Duration::ZERO, 7), None);
        });
        let (status, text) = asked(&control, "POST", "/faults?set=0.1.all.0.0.0");
        assert_eq!(status, Status::Ok);
        assert!(text.contains(r#""from":0,"to":1,"cut":"all","loss_per_mille":0"#), "{text}");
        let (status, text) = asked(&control, "POST", "/faults?set=1.2.groups.20.1500.700");
        assert_eq!(status, Status::Ok);
        let wanted =
            r#""from":1,"to":2,"cut":"groups","loss_per_mille":20,"delay_us":1500,"jitter_us":700"#;
        assert!(text.contains(wanted), "{text}");
        assert!(text.contains(r#""from":0,"to":1,"cut":"none""#), "{text}");
        thread.join().unwrap();
        let (_, text) = asked(&control, "GET", "/faults");
        assert!(
            text.starts_with(r#"{"ports":["p0","p1","p2"],"ways":[{"from":0,"to":1,"#),
            "{text}"
        );
        let counted = r#""jitter_us":700,"passed_frames":0,"cut_frames":1,"#;
        assert!(text.contains(counted), "{text}");
    }

    #[test]
    fn a_thread_that_does_not_follow_is_told_of() {
        let (control, _updates, _faults) = control(2);
        let (status, text) = asked(&control, "POST", "/faults?set=0.1.all.0.0.0");
        assert_eq!(
            (status, text.trim()),
            (Status::ServiceUnavailable, "the forwarding thread did not apply the rules in time")
        );
    }

    #[test]
    fn what_is_no_rule_is_refused_and_changes_nothing() {
        let (control, updates, _faults) = control(2);
        for (rules, why) in [
            ("0.1.all.0.0", "FROM.TO.CUT.LOSS.DELAY.JITTER"),
            ("0.2.all.0.0.0", "there are 2 ports"),
            ("1.1.all.0.0.0", "there are 2 ports"),
            ("0.x.all.0.0.0", "a number"),
            ("0.1.some.0.0.0", "none, groups or all"),
            ("0.1.all.0.0.0,0.1.none.1001.0.0", "0 to 1000"),
            ("0.1.none.0.60000001.0", "60000000"),
            ("0.1.none.0.0.-1", "60000000"),
        ] {
            let (status, text) = asked(&control, "POST", &format!("/faults?set={rules}"));
            assert!(status == Status::BadRequest && text.contains(why), "{rules}: {text}");
        }
        assert_eq!(asked(&control, "POST", "/faults").0, Status::BadRequest);
        assert_eq!(asked(&control, "PUT", "/faults?set=").0, Status::MethodNotAllowed);
        updates.follow_with(|update| panic!("{update:?}"));
    }
}
