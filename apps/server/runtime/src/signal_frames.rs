//! Runs signal handlers on frames that have the layout of Linux.
//!
//! A frame has no x87 or AVX state, because the bytes of `xsave` differ between nodes. The kernel keeps that state.

use alloc::boxed::Box;

use crate::abi::{
    EPERM, FLAGS, INITIAL_FLAGS, RAX, RDI, RDX, RIP, RSI, RSP, Result, SIGSEGV, Stop, ensure,
};
use crate::call_names::{Syscall as S, syscall};
use crate::kernel::Kernel;
use crate::signals::{Action, IGNORE, Info, UNBLOCKABLE, bit};
use crate::sys::ffi::ExtendedState;
use crate::sys::{read_words, write_words};

// The frame, in words: the return address, `ucontext_t`, `siginfo_t`, and the area of `fxsave`.
const CONTEXT: usize = 1;
const GENERAL: usize = CONTEXT + 5;
const MASK: usize = GENERAL + 32;
const INFO: usize = MASK + 1;
const FLOATING: usize = INFO + 16;
const XMM: usize = FLOATING + 20;
const WORDS: usize = FLOATING + 64;

const SA_ONSTACK: u64 = 0x0800_0000;
const SA_RESTART: u64 = 0x1000_0000;
const SA_NODEFER: u64 = 0x4000_0000;
const SA_RESETHAND: u64 = 0x8000_0000;
/// A handler that leaves by `longjmp` never returns its frame. Only this many are remembered.
const NESTING_MAX: usize = 16;

/// Whether `SA_RESTART` applies to a call.
fn is_restartable(number: u64) -> bool {
    matches!(
        syscall(number),
        Some(
            S::read
                | S::readv
                | S::write
                | S::writev
                | S::recvfrom
                | S::recvmsg
                | S::sendto
                | S::sendmsg
                | S::sendfile
                | S::accept
                | S::accept4
                | S::wait4
                | S::waitid
                | S::open
                | S::openat
                | S::flock
                | S::fcntl
        )
    )
}

impl Kernel {
    /// Enters the handlers of pending signals. `interrupted` is the call that has returned `EINTR`. Returns whether the
    /// thread still exists.
    pub(crate) fn deliver_signals(&mut self, mut interrupted: Option<u64>) -> bool {
        loop {
            let mask = self.me().signals.mask;
            let Some(info) =
                (self.pending() & !mask != 0).then(|| self.take_signal(!mask)).flatten()
            else {
                let signals = &mut self.me().signals;
                signals.mask = signals.saved_mask.take().unwrap_or(mask);
                return true;
            };
            if self.is_ignored(self.process, info.signal) {
                continue;
            }
            let action = *self.action(info.signal);
            let registers = &mut self.me().registers.general;
            // A wait on a futex without a timeout is restarted too.
            let is_untimed_wait =
                |number| syscall(number) == Some(S::futex) && registers[crate::abi::R10] == 0;
            let restarted = interrupted
                .take()
                .filter(|&number| is_restartable(number) || is_untimed_wait(number));
            if let Some(number) = restarted.filter(|_| action.flags & SA_RESTART != 0) {
                (registers[RAX], registers[RIP]) = (number, registers[RIP] - 2);
            }
            if !self.run_action(info, action) {
                return false;
            }
        }
    }

    /// A fault cannot be blocked or ignored.
    pub(crate) fn signal_fault(&mut self, signal: u8, code: i32, address: u64) {
        let mut action = *self.action(signal);
        if action.handler == IGNORE || self.me().signals.mask & bit(signal) != 0 {
            action.handler = 0;
        }
        if action.handler == 0 {
            let (id, at) = (self.me().id, self.me().registers.general[RIP]);
            self.reply.notice(format_args!(
                "thread {id} has faulted at {at:#x} (signal {signal}, address {address:#x})"
            ));
        }
        self.run_action(Info { signal, code, source: address, status: 0 }, action);
    }

    fn run_action(&mut self, info: Info, action: Action) -> bool {
        let is_handled = action.handler != 0 && self.enter_handler(info, action).is_ok();
        if !is_handled {
            self.end_process(if action.handler == 0 { info.signal } else { SIGSEGV }.into());
        }
        is_handled
    }

    fn is_on_alternate_stack(&mut self) -> bool {
        let (start, size) = self.me().signals.stack;
        self.me().registers.general[RSP].wrapping_sub(start) < size
    }

    /// As `stack_t`.
    fn alternate_stack(&mut self) -> [u64; 3] {
        let (start, size) = self.me().signals.stack;
        [start, if size == 0 { 2 } else { self.is_on_alternate_stack().into() }, size]
    }

    fn enter_handler(&mut self, info: Info, action: Action) -> Result<()> {
        self.load_registers();
        let (stack, components) = (self.alternate_stack(), self.components());
        let thread = self.me();
        let switches = action.flags & SA_ONSTACK != 0 && stack[1] == 0;
        let top = if switches {
            stack[0] + stack[2]
        } else {
            thread.registers.general[RSP].wrapping_sub(128)
        };
        let at = (top.wrapping_sub(8 * WORDS as u64) & !15).wrapping_sub(8);
        let address = |word: usize| at + 8 * word as u64;
        let mut frame = [0; WORDS];
        frame[0] = action.restorer;
        frame[CONTEXT + 2..GENERAL].copy_from_slice(&stack);
        frame[GENERAL..GENERAL + 18].copy_from_slice(&thread.registers.general);
        frame[GENERAL + 18] = 0x33;
        frame[GENERAL + 23] = address(FLOATING);
        frame[MASK] = thread.signals.saved_mask.take().unwrap_or(thread.signals.mask);
        frame[INFO..FLOATING].copy_from_slice(&info.words());
        (frame[FLOATING], frame[FLOATING + 3]) = (0x37f, 0x1f80);
        frame[XMM..XMM + 32].copy_from_slice(&thread.registers.xmm);
        write_words(at, frame)?;

        let (mut extended, interrupted) =
            (Box::new(ExtendedState::INITIAL), &mut thread.signals.interrupted);
        extended.save(components);
        interrupted.drain(..interrupted.len().saturating_sub(NESTING_MAX));
        interrupted.push((at, extended));
        ExtendedState::INITIAL.load(components);
        let registers = &mut thread.registers.general;
        [registers[RDI], registers[RSI], registers[RDX]] =
            [info.signal.into(), address(INFO), address(CONTEXT)];
        [registers[RAX], registers[RSP], registers[RIP], registers[FLAGS]] =
            [0, at, action.handler, INITIAL_FLAGS];
        let own = if action.flags & SA_NODEFER == 0 { bit(info.signal) } else { 0 };
        thread.signals.mask |= (action.mask | own) & !UNBLOCKABLE;
        if action.flags & SA_RESETHAND != 0 {
            self.action(info.signal).handler = 0;
        }
        Ok(())
    }

    pub(crate) fn sigreturn(&mut self) -> Result {
        let components = self.components();
        let thread = self.me();
        let at = thread.registers.general[RSP].wrapping_sub(8);
        let frame = read_words::<WORDS>(at)?;
        thread.registers.general.copy_from_slice(&frame[GENERAL..GENERAL + 18]);
        // Only the arithmetic flags and the direction flag.
        thread.registers.general[FLAGS] = thread.registers.general[FLAGS] & 0xcd5 | INITIAL_FLAGS;
        thread.registers.xmm.copy_from_slice(&frame[XMM..XMM + 32]);
        thread.signals.mask = frame[MASK] & !UNBLOCKABLE;
        let interrupted = &mut thread.signals.interrupted;
        if let Some(index) = interrupted.iter().rposition(|it| it.0 == at) {
            interrupted[index].1.load(components);
            interrupted.truncate(index);
        }
        Err(Stop::Diverted)
    }

    pub(crate) fn sigaltstack(&mut self, new_at: u64, old_at: u64) -> Result {
        let old = self.alternate_stack();
        if new_at != 0 {
            ensure(old[1] != 1, EPERM)?;
            let [start, flags, size] = read_words(new_at)?;
            self.me().signals.stack = if flags & 2 == 0 { (start, size) } else { (0, 0) };
        }
        write_words(old_at, old)
    }
}
