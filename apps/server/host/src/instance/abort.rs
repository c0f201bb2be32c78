//! Steps that can be interrupted and undone.

use std::time::Duration;

use super::Instance;
use crate::process::Watch;
use crate::protocol::{self as p, put};
use crate::{Error, Step};

impl Instance {
    /// Whether the next [`Self::run_watched`] can be undone. It cannot while the server can write to large files
    /// through a mapping, or if its runtime is that of release 0.2.0.
    #[must_use]
    pub fn can_undo(&self) -> bool {
        self.flags & p::CAN_UNDO != 0
    }

    /// Like [`Self::run`]. With `is_undoable`, it records how the step changes files. That value must be equal on all
    /// instances, because such a step also ends when the server maps a large file for writing.
    ///
    /// While the step runs, `interrupts` is called once per `interval`. If it ever returns true for a step that can be
    /// undone, the step may end at any instruction, and [`Self::undo`] must follow.
    ///
    /// # Errors
    ///
    /// As [`Self::run`].
    pub fn run_watched(
        &mut self,
        log_time_us: u64,
        is_undoable: bool,
        interval: Duration,
        interrupts: &mut dyn FnMut() -> bool,
    ) -> Result<Step, Error> {
        let (can_undo, mut is_wanted) = (is_undoable && self.can_undo(), false);
        let mut look = || {
            is_wanted |= interrupts() && can_undo;
            is_wanted
        };
        put(&mut self.message, p::RUN, log_time_us, is_undoable.into(), &[]);
        self.exchange(Some(Watch::new(interval, &mut look)))?;
        if self.flags & p::IS_INTERRUPTED != 0 && !is_wanted {
            return Err(Error::new("a signal from outside has interrupted the server"));
        }
        Ok(self.step)
    }

    /// Kills the server, and takes back the last [`Self::run_watched`]. The result equals that of [`Self::skip`] in
    /// place of that call. Only if [`Self::can_undo`] held before it.
    ///
    /// # Errors
    ///
    /// As [`Self::run`].
    pub fn undo(&mut self) -> Result<Step, Error> {
        self.message.truncate(4);
        self.command(p::ABORT, 1).map(|()| self.step)
    }

    /// Kills the server without running it, and drops its inputs and the files in /dev/shm. Only if [`Self::can_undo`].
    ///
    /// # Errors
    ///
    /// As [`Self::run`].
    pub fn skip(&mut self) -> Result<Step, Error> {
        self.message.truncate(4);
        self.command(p::ABORT, 0).map(|()| self.step)
    }
}
