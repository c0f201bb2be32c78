//! Runs the server's threads one at a time, in the order in which they became runnable (D2).
//!
//! Nothing can interrupt a thread that spins without system calls. Servers do that where they expect a short wait, as
//! PostgreSQL does until a new worker has attached itself. Under the corrected rules, a new process therefore runs
//! before all that were runnable, and the number of calls in a step never cuts a thread's streak short.

use alloc::boxed::Box;

use crate::abi::{
    EBADF, EINTR, ETIMEDOUT, R8, R9, R10, R11, RAX, RCX, RDI, RDX, RIP, RSI, Registers, Stop,
};
use crate::entry;
use crate::futex::Wait;
use crate::kernel::{Kernel, Phase};
use crate::process::{FIRST_ID, ProcessId};
use crate::protocol::{self as p, mix, put};
use crate::signals::ThreadSignals;
use crate::sys::ffi::{self, ExtendedState, USER_END};
use crate::sys::write_u32;
use crate::time::{NEVER, Timer};

/// A thread lets the others run after this many calls.
const STREAK_MAX: u32 = 2_000;
/// A step ends with the streak that reaches this many calls, so that a busy server gets new input and sees time pass.
const STEP_CALLS_MAX: u32 = 50_000;
/// The largest ID on Linux. libc keeps flags in the higher bits.
const ID_MAX: u32 = (1 << 22) - 1;

pub(crate) type ThreadId = usize;

/// Why the server has entered the kernel.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trap {
    /// A system call through a patched instruction.
    Patched,
    /// A system call that seccomp has stopped.
    Unpatched,
    Fault {
        signal: u8,
        code: i32,
        address: u64,
    },
    /// The node wants to undo the step.
    Interrupt,
}

/// What a process does after [`Kernel::schedule`].
#[derive(Debug)]
pub(crate) enum Next {
    /// It returns to the server.
    Return,
    Again,
    /// It gives the turn to another process, and waits.
    HandOver(usize),
    /// It gives the turn to another process, and exits.
    Exit(usize),
}

/// The state of a blocked call, which lasts until the call returns.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Call {
    pub(crate) deadline: Option<u64>,
    /// What earlier attempts have achieved, such as a number of bytes.
    pub(crate) progress: u64,
    /// The description that its first argument named when it blocked. The descriptor may name another client by now.
    pub(crate) serial: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Thread {
    /// The ID that the server sees.
    pub(crate) id: u32,
    pub(crate) process: ProcessId,
    pub(crate) registers: Registers,
    /// It is stale while the thread is its process's `loaded` one.
    pub(crate) extended: Box<ExtendedState>,
    pub(crate) fs_base: u64,
    pub(crate) is_blocked: bool,
    /// The call that `registers` describe has not returned yet.
    pub(crate) call: Option<Call>,
    pub(crate) futex: Wait,
    pub(crate) signals: ThreadSignals,
    /// Where its ID is written when it first runs, and cleared when it ends.
    pub(crate) set_id_at: u64,
    pub(crate) clear_id_at: u64,
}

impl Kernel {
    pub(crate) fn me(&mut self) -> &mut Thread {
        &mut self.threads[self.thread]
    }

    /// The state of the current call.
    pub(crate) fn call(&mut self) -> &mut Call {
        self.me().call.get_or_insert_default()
    }

    /// Chooses the ID of the next thread, and of its process if that is new.
    pub(crate) fn choose_id(&mut self) {
        loop {
            let id = if self.last_id < ID_MAX { self.last_id + 1 } else { FIRST_ID };
            self.last_id = id;
            if self.threads.find(|it| it.id == id).is_none()
                && self.processes.find(|it| it.id == id || it.group == id).is_none()
            {
                return;
            }
        }
    }

    /// Adds a thread with the ID that was chosen last.
    pub(crate) fn add_thread(&mut self, process: ProcessId, registers: Registers) -> ThreadId {
        let thread = self.threads.insert(Thread {
            id: self.last_id,
            process,
            registers,
            extended: Box::new(ExtendedState::INITIAL),
            fs_base: 0,
            is_blocked: false,
            call: None,
            futex: Wait::No,
            signals: ThreadSignals::default(),
            set_id_at: 0,
            clear_id_at: 0,
        });
        self.runnable.push_back(thread);
        thread
    }

    pub(crate) fn remove_thread(&mut self, thread: ThreadId) {
        self.wake(thread);
        self.leave_futex(thread);
        self.runnable.retain(|&other| other != thread);
        if let Some(Thread { process, .. }) = self.threads.remove(thread) {
            self.processes[process].loaded.take_if(|loaded| *loaded == thread);
        }
    }

    /// Makes a thread try its call again. It is harmless for any thread or stale ID.
    pub(crate) fn wake(&mut self, id: ThreadId) {
        if let Some(thread) = self.threads.get_mut(id).filter(|thread| thread.is_blocked) {
            thread.is_blocked = false;
            if let Some(deadline) =
                thread.call.and_then(|call| call.deadline).filter(|&it| it != NEVER)
            {
                self.clock.timers.remove(&(deadline, Timer::Thread(id)));
            }
            self.runnable.push_back(id);
        }
    }

    /// Blocks the current call, unless a signal or its deadline ends it. Only the first attempt sets the deadline.
    pub(crate) fn block(&mut self, deadline: u64) -> Stop {
        let deadline = *self.call().deadline.get_or_insert(deadline);
        if self.has_signal() {
            EINTR
        } else if deadline <= self.clock.now {
            // A thread that polls lets the others run.
            self.streak = STREAK_MAX;
            ETIMEDOUT
        } else {
            self.me().is_blocked = true;
            if deadline != NEVER {
                self.clock.timers.insert((deadline, Timer::Thread(self.thread)));
            }
            Stop::Blocked
        }
    }

    pub(crate) fn sched_yield(&mut self) -> u64 {
        self.streak = STREAK_MAX;
        0
    }

    /// Handles a trap of the current thread. Returns whether `frame` has that thread again.
    pub(crate) fn enter(&mut self, frame: &mut Registers, trap: Trap) -> bool {
        if matches!(trap, Trap::Interrupt) {
            self.interrupt();
            return false;
        }
        if !matches!(trap, Trap::Fault { .. }) {
            if matches!(trap, Trap::Unpatched) {
                frame.general[RIP] = self.patch(frame.general[RIP], frame.general[RAX]);
            }
            // `syscall` leaves the flags in r11. Some of them differ between CPU models.
            (frame.general[RCX], frame.general[R11]) = (frame.general[RIP], 0x246);
        }
        let thread = self.me();
        thread.registers = *frame;
        (self.step_calls, self.streak) = (self.step_calls + 1, self.streak + 1);
        match trap {
            Trap::Fault { signal, code, address } => self.fault(signal, code, address),
            _ => self.me().call = Some(Call::default()),
        }
        if !self.advance() {
            return false;
        }
        if self.streak >= STREAK_MAX || (!self.is_corrected && self.step_calls >= STEP_CALLS_MAX) {
            // A thread that spins may wait for one that sleeps, so time must pass.
            let now = self.clock.read();
            self.fire_timers(now);
            self.runnable.push_back(self.thread);
            return false;
        }
        self.fill_frame(frame);
        true
    }

    /// Prepares the return to the current thread.
    fn fill_frame(&mut self, frame: &mut Registers) {
        self.load_registers();
        *frame = self.me().registers;
        // A jump to an address that is not canonical would fault in the gate, and not in the server.
        if frame.general[RIP] >= USER_END {
            frame.general[RIP] = 0;
        }
    }

    /// Ends the step as soon as the current call returns.
    pub(crate) fn end_step(&mut self) {
        (self.step_calls, self.streak) = (STEP_CALLS_MAX, STREAK_MAX);
    }

    /// Executes the current thread's call, if it has one, and delivers its signals. Returns whether it can run.
    fn advance(&mut self) -> bool {
        let mut interrupted = None;
        if let Some(&Thread { call: Some(call), id, ref registers, .. }) =
            self.threads.get(self.thread)
        {
            let (number, id) = (registers.general[RAX], u64::from(id));
            let arguments = [RDI, RSI, RDX, R10, R8, R9].map(|index| registers.general[index]);
            let result = if call.serial.is_some_and(|it| !self.has_serial(arguments[0], it)) {
                Some(call.progress).filter(|&done| done > 0).ok_or(EBADF)
            } else {
                self.dispatch(number, arguments)
            };
            self.check_copies();
            let result = match result {
                Err(Stop::Blocked) => return false,
                Err(Stop::Diverted) => None,
                Err(Stop::Error(error)) => Some(u64::from(error).wrapping_neg()),
                Ok(value) => Some(value),
            };
            let (call, value) = (id << 32 | number & 0xffff_ffff, result.unwrap_or(0));
            self.reply.call_hash = mix(mix(self.reply.call_hash, call), value);
            if self.reply.has_calls {
                put(
                    &mut self.reply.others,
                    p::CALL,
                    call,
                    value,
                    &self.reply.call_hash.to_le_bytes(),
                );
            }
            if let Some(thread) = self.threads.get_mut(self.thread) {
                thread.call = None;
                thread.registers.general[RAX] = result.unwrap_or(thread.registers.general[RAX]);
            }
            interrupted = (result == Some(-4_i64 as u64)).then_some(number);
        }
        self.threads.get(self.thread).is_some() && self.deliver_signals(interrupted)
    }

    /// Does the next piece of work in the process with the turn `own`.
    pub(crate) fn schedule(&mut self, own: usize, frame: &mut Registers) -> Next {
        if self.leaving.take_if(|&mut turn| turn == own).is_some() {
            return Next::Exit(0);
        }
        match self.phase {
            Phase::Idle => match self.receive() {
                p::RUN => self.execute(),
                _ => self.phase = Phase::Received,
            },
            Phase::Received if own != 0 => return Next::HandOver(0),
            Phase::Received => self.execute(),
            Phase::Visiting(_) => return self.visit(own),
            Phase::Running if self.step_calls >= STEP_CALLS_MAX => self.finish(),
            Phase::Running => {
                if let Some(&thread) = self.runnable.front() {
                    return self.run(thread, own, frame);
                } else if !self.fire_timers_within_step() {
                    self.finish();
                }
            }
        }
        Next::Again
    }

    fn run(&mut self, thread: ThreadId, own: usize, frame: &mut Registers) -> Next {
        let process = self.threads[thread].process;
        if self.processes[process].turn != own {
            return Next::HandOver(self.processes[process].turn);
        }
        self.runnable.pop_front();
        (self.thread, self.process, self.streak) = (thread, process, 0);
        let (at, id) = (core::mem::take(&mut self.me().set_id_at), self.me().id);
        let _ = write_u32(at, id);
        if !self.advance() {
            return Next::Again;
        }
        self.fill_frame(frame);
        Next::Return
    }

    /// The mask for `xsave`. Without AVX-512, saved state has the same layout on all CPUs.
    pub(crate) fn components(&self) -> u8 {
        entry::features().0 & if self.is_cpu_native { 0xe7 } else { 0x07 }
    }

    /// Puts the current thread's extended state and thread-local base into the CPU.
    pub(crate) fn load_registers(&mut self) {
        if self.processes[self.process].loaded != Some(self.thread) {
            self.unload_registers(self.process);
            self.processes[self.process].loaded = Some(self.thread);
            let thread = &self.threads[self.thread];
            thread.extended.load(self.components());
            ffi::set_fs(thread.fs_base, entry::features().1);
        }
    }

    /// Saves the extended state that the CPU holds. This must run in that process.
    pub(crate) fn unload_registers(&mut self, process: ProcessId) {
        if let Some(thread) = self.processes[process].loaded.take() {
            let components = self.components();
            self.threads[thread].extended.save(components);
        }
    }
}
