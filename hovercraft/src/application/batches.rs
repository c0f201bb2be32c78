//! Calls between two commands: the output hash, and batches for a service that works ahead (`Service::begin_batch`).
//!
//! Invariant:
//! - B1. A batch ends before any command that inspects or replaces the state.

use std::panic::{AssertUnwindSafe, catch_unwind};

use r2p2::service::{Context, Service, Upcoming};
use raft_core::ids::LogIndex;

use super::Application;
use crate::ring::Command;

impl<S: Service + 'static> Application<S> {
    /// Announces to the service the requests at the front of `waiting`, up to the index `up_to`. Returns how many
    /// commands must be handled before any other call to the service.
    pub fn announce_batch<'a>(
        &mut self,
        waiting: impl Iterator<Item = &'a Command> + Clone,
        up_to: Option<LogIndex>,
    ) -> usize {
        let is_within = |index| up_to.is_none_or(|last| index <= last);
        let batch = waiting.take_while(|command| match command {
            Command::Execute(execute) => is_within(execute.index),
            Command::Tell(tell) => is_within(tell.index),
            Command::Events(_)
            | Command::Query { .. }
            | Command::Snapshot(_)
            | Command::Install(_) => false, // B1
            Command::Also(_)
            | Command::Kept { .. }
            | Command::Wanted { .. }
            | Command::Refuse { .. } => true,
        });
        let mut requests = batch.clone().filter_map(upcoming).peekable();
        if requests.peek().is_some() {
            self.stop_on_panic(|service| service.begin_batch(&mut requests));
        }
        batch.count()
    }

    /// The service's output hash. `None` if it has none, has stopped, or panics now.
    #[inline]
    pub fn output_hash(&mut self) -> Option<u64> {
        self.stop_on_panic(|service| service.output_hash())?
    }

    /// Calls the service between two commands. A panic stops it, and the process keeps its state (A3).
    #[inline]
    fn stop_on_panic<T>(&mut self, call: impl FnOnce(&mut S) -> T) -> Option<T> {
        if self.stopped {
            return None;
        }
        let result = catch_unwind(AssertUnwindSafe(|| call(&mut self.service)));
        self.stopped = result.is_err();
        self.counters.panics += u64::from(self.stopped);
        result.ok()
    }
}

fn upcoming(command: &Command) -> Option<Upcoming<'_>> {
    let Command::Execute(execute) = command else { return None };
    let context = Context { index: execute.index.to_wire(), log_time_us: execute.stamp_us };
    Some(Upcoming { context, request: &execute.body, is_read: execute.read })
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use r2p2::buffer::Pool;
    use r2p2::service::{Outcome, Reply, RestoreError, Snapshot, SnapshotBytes};

    use super::*;
    use crate::application::ApplicationSettings;
    use crate::command::{AnswerTo, Execute};

    /// Log time and kind of what it was shown.
    struct Shown(Vec<(u64, bool)>);

    impl Service for Shown {
        fn execute(&mut self, _: &Context, _: &[u8], _: &mut Reply<'_>) -> Outcome {
            Outcome::Done
        }
        fn snapshot(&self) -> Box<dyn Snapshot> {
            Box::new(SnapshotBytes::default())
        }
        fn restore(&mut self, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
            Ok(())
        }
        fn begin_batch(&mut self, batch: &mut dyn Iterator<Item = Upcoming<'_>>) {
            self.0 = batch.map(|one| (one.context.log_time_us, one.is_read)).collect();
        }
    }

    #[test]
    fn b1_a_batch_ends_before_a_query_and_at_the_index_that_is_compared() {
        let body = Pool::new(1 << 20).copy(b"x").unwrap();
        let entry = |index, read| {
            Command::Execute(Execute {
                index: LogIndex::from_wire(index),
                replicated: true,
                stamp_us: 10 * index,
                read,
                body: body.clone(),
                keep: None,
                reply_keep_max: 0,
                reply_max: 8,
                answer: None,
            })
        };
        let to = AnswerTo::default();
        let query = Command::Query { body: body.clone(), to, refuse: false };
        let waiting = [entry(1, false), Command::Also(to), entry(2, true), query, entry(3, false)];
        let settings = ApplicationSettings {
            answer_ttl: Duration::from_secs(1),
            long_answer_bytes: 1 << 20,
            reply_max: 8,
            seed: 1,
        };
        let mut application = Application::new(Shown(Vec::new()), settings);
        assert_eq!(application.announce_batch(waiting.iter(), None), 3);
        assert_eq!(application.service().0, [(10, false), (20, true)]);
        assert_eq!(application.announce_batch(waiting.iter(), Some(LogIndex::from_wire(1))), 2);
        assert_eq!(application.service().0, [(10, false)]);
    }
}
