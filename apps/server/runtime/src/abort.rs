//! Interrupts a step, and takes it back (design HC29). `fs/undo.rs` does that for the files.

use crate::abi::SIGKILL;
use crate::kernel::Kernel;
use crate::protocol as p;

/// What a step changes that outlasts the server's end and its next start, apart from files.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BeforeStep {
    clock: [u64; 2],
    hashes: [u64; 2],
    last_serial: u64,
}

impl Kernel {
    /// Call this before each command. Only an undo leaves the last step open.
    pub(crate) fn commit_step(&mut self) {
        self.fs.commit();
        self.before_step = BeforeStep {
            clock: [self.clock.now, self.clock.step_us],
            hashes: [self.reply.output_hash, self.reply.call_hash],
            last_serial: self.last_serial,
        };
    }

    /// Ends the step where the server is. The node must undo it next.
    pub(crate) fn interrupt(&mut self) {
        self.reply.is_interrupted = true;
        self.finish();
    }

    /// The flags of [`p::DONE`] that concern aborts.
    pub(crate) fn abort_flags(&mut self) -> u64 {
        let is_interrupted = core::mem::take(&mut self.reply.is_interrupted);
        (if is_interrupted { p::IS_INTERRUPTED } else { 0 })
            | if self.can_undo() { p::CAN_UNDO } else { 0 }
    }

    /// Kills the server, and returns to the state at the last [`Self::commit_step`].
    pub(crate) fn abort_step(&mut self) {
        self.end_server(SIGKILL.into());
        self.restore_files();
        let BeforeStep { clock, hashes, last_serial } = self.before_step;
        [self.clock.now, self.clock.step_us] = clock;
        [self.reply.output_hash, self.reply.call_hash] = hashes;
        self.last_serial = last_serial;
        self.finish();
    }
}
