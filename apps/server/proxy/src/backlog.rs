//! Finds out whether the cluster is silent only because its nodes execute a slow entry or replay their logs.
//!
//! The nodes keep all sessions open meanwhile, so the proxy waits without a limit. It asks `/readyz`, which needs no
//! key and no answer from the service.

use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use hovercraft_health::check::Check;
use hovercraft_health::failed_checks;
use hovercraft_health::readiness::Fault;

/// The time without an answer after which the nodes are asked, and the interval between two questions.
const ASK_AFTER: Duration = Duration::from_millis(500);

/// The timeout of a question.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What a majority of the voters is busy with.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Cause {
    Replay,
    Entry(u64),
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replay => f.write_str("the nodes are starting, and replay their logs"),
            Self::Entry(index) => write!(
                f,
                "the server is busy with log entry {index}. `hovercraft-ctl server status` shows for how long, and \
                 `hovercraft-ctl server abort` ends it"
            ),
        }
    }
}

impl Cause {
    fn parse(readiness: &str) -> Option<Self> {
        let faults = failed_checks::parse(readiness);
        if faults.iter().any(|fault| fault.check() == Check::Replay) {
            return Some(Self::Replay);
        }
        faults.iter().find_map(Fault::entry).map(Self::Entry)
    }

    /// A minority that is busy does not explain the silence of the others.
    fn of_majority(answers: &[Option<Self>]) -> Option<Self> {
        let busy = || answers.iter().flatten().copied();
        busy().max().filter(|_| busy().count() > answers.len() / 2)
    }

    /// Asks all voters at once. It blocks.
    pub(crate) fn find(voters: &[SocketAddr]) -> Option<Self> {
        let ask = |admin| match hovercraft_http::Request::new(admin, "GET", "/readyz?json", TIMEOUT)
            .send()
        {
            Err(hovercraft_http::Error::Status { text, .. }) => Self::parse(&text),
            _ => None,
        };
        let answers: Vec<_> = thread::scope(|scope| {
            let spawn = |&admin| thread::Builder::new().spawn_scoped(scope, move || ask(admin));
            let threads: Vec<_> = voters.iter().map(spawn).collect();
            threads.into_iter().map(|it| it.ok()?.join().ok()?).collect()
        });
        Self::of_majority(&answers)
    }
}

/// Asks the voters on a thread of its own, which ends after this is dropped.
#[derive(Debug)]
pub(crate) struct Backlog {
    pub(crate) voters: Vec<SocketAddr>,
    questions: SyncSender<Vec<SocketAddr>>,
    answers: Receiver<Option<Cause>>,
    asked_at: Instant,
    /// The last cause that was logged, until the wait ends.
    logged: Option<Cause>,
}

impl Backlog {
    pub(crate) fn new(voters: Vec<SocketAddr>) -> io::Result<Self> {
        let ((questions, asked), (found, answers)) =
            (mpsc::sync_channel::<Vec<_>>(0), mpsc::channel());
        let run = move || asked.iter().try_for_each(|voters| found.send(Cause::find(&voters)));
        thread::Builder::new().name("backlog".to_owned()).spawn(run)?;
        Ok(Self { voters, questions, answers, asked_at: Instant::now(), logged: None })
    }

    /// Whether the log already explains the present wait.
    pub(crate) fn is_logged(&self) -> bool {
        self.logged.is_some()
    }

    /// Takes the time since which the proxy waits for the cluster. Returns whether a new answer excuses that wait.
    pub(crate) fn excuses(&mut self, now: Instant, waits_since: Option<Instant>) -> bool {
        let found = self.answers.try_recv().ok().flatten();
        let Some(since) = waits_since else {
            self.logged.take().inspect(|_| log!("the cluster answers again"));
            return false;
        };
        if now >= since.max(self.asked_at) + ASK_AFTER {
            self.asked_at = now;
            // The thread may still be busy with the last question.
            let _ = self.questions.try_send(self.voters.clone());
        }
        if let Some(cause) = found.filter(|&cause| self.logged.replace(cause) != Some(cause)) {
            log!("clients are waiting with their connections open, because {cause}");
        }
        found.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_majority_excuses_the_wait() {
        let [slow, replays, leaderless] = [
            "[-]application-thread failed: stalled for 2.0 s: executing entry 71\nreadyz check failed",
            "[-]replay failed: starting for 3.0 s, replaying its log up to 90: executing entry 5\nreadyz check failed",
            "[-]leader failed: no leader is known\nreadyz check failed",
        ]
        .map(Cause::parse);
        assert_eq!(Cause::of_majority(&[slow, None, replays]), Some(Cause::Entry(71)));
        assert_eq!(Cause::of_majority(&[replays, replays, None]), Some(Cause::Replay));
        assert_eq!(Cause::of_majority(&[slow, leaderless, None]), None);
    }

    #[test]
    fn the_cause_does_not_depend_on_the_wording() {
        let parse = |fault| {
            Cause::parse(&format!(r#"{{"failed":[{{"check":"","trouble":"","fault":{fault}}}]}}"#))
        };
        let slow = r#"{"application-thread-stuck":{"stalled_ms":2000,"work":{"entry":71}}}"#;
        let replays = r#"{"starting":{"elapsed_ms":3000,"replay_end":90,"entry":5}}"#;
        assert_eq!(parse(slow), Some(Cause::Entry(71)));
        assert_eq!(parse(replays), Some(Cause::Replay));
        assert_eq!(parse(r#""no-leader""#), None);
    }
}
