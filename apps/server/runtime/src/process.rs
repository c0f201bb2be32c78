//! Creates and ends threads and processes. Each process is a real one, and each thread only a set of registers.

use alloc::vec::Vec;

use crate::abi::{EAGAIN, ECHILD, EINVAL, RAX, RSP, Result, SIGCHLD, Stop, ensure};
use crate::descriptors::Descriptor;
use crate::entry;
use crate::fs::InodeId;
use crate::kernel::Kernel;
use crate::memory::Memory;
use crate::posix_timers::PosixTimers;
use crate::scheduler::ThreadId;
use crate::sessions::ResourceLimits;
use crate::signals::{Action, IGNORE, Info};
use crate::sys::ffi::USER_END;
use crate::sys::{write_u32, write_words};
use crate::time::{NEVER, Period, Timer};

/// The ID of the server's first process.
pub(crate) const FIRST_ID: u32 = 100;
const PROCESSES_MAX: usize = 2_048;
const THREADS_MAX: usize = 32_768;

const SA_NOCLDWAIT: u64 = 2;
const CLONE_VM: u64 = 0x100;
const CLONE_VFORK: u64 = 0x4000;
const CLONE_THREAD: u64 = 0x1_0000;
const CLONE_SETTLS: u64 = 0x8_0000;
const CLONE_PARENT_SETTID: u64 = 0x10_0000;
const CLONE_CHILD_CLEARTID: u64 = 0x20_0000;
const CLONE_CHILD_SETTID: u64 = 0x100_0000;
/// An option of a wait for stopped children only, beyond those of Linux.
const NO_EXITS: u64 = 1 << 32;
/// The flags of `vfork`.
pub(crate) const VFORK: u64 = CLONE_VM | CLONE_VFORK;

pub(crate) type ProcessId = usize;

#[derive(Clone, Debug, Default)]
pub(crate) struct Process {
    /// The ID that the server sees.
    pub(crate) id: u32,
    pub(crate) group: u32,
    pub(crate) parent: Option<ProcessId>,
    /// The wait status, once it has ended.
    pub(crate) status: Option<u32>,
    /// The parent's thread that waits in `vfork` until this process executes a program or ends.
    pub(crate) vfork_waiter: Option<ThreadId>,
    /// The threads that wait for one of its children.
    child_waiters: Vec<ThreadId>,
    /// The index of the real process's turn. It differs between nodes.
    pub(crate) turn: usize,
    /// The thread whose extended state is in the real process's CPU.
    pub(crate) loaded: Option<ThreadId>,
    pub(crate) memory: Memory,
    pub(crate) descriptors: Vec<Option<Descriptor>>,
    /// All descriptors below this one are in use.
    pub(crate) used_below: usize,
    pub(crate) directory: InodeId,
    pub(crate) umask: u32,
    pub(crate) executable: Vec<u8>,
    pub(crate) actions: Vec<Action>,
    pub(crate) pending: Vec<Info>,
    pub(crate) alarm: Period,
    pub(crate) cpu_time: u64,
    /// The soft limit on open files.
    pub(crate) files_max: u64,
    pub(crate) resource_limits: ResourceLimits,
    pub(crate) session: u32,
    /// The signal that it gets when its parent ends, or 0.
    pub(crate) parent_death_signal: u8,
    pub(crate) timers: PosixTimers,
}

impl Kernel {
    pub(crate) fn first_process(&self) -> Option<ProcessId> {
        self.processes.find(|process| process.id == FIRST_ID)
    }

    pub(crate) fn clone_task(
        &mut self,
        [flags, stack, parent_id_at, child_id_at, tls]: [u64; 5],
    ) -> Result {
        // The progress of a `vfork` is its child's ID.
        if let child @ 1.. = self.call().progress {
            return self.await_vfork(child);
        }
        ensure(
            self.threads.len() < THREADS_MAX && (flags & CLONE_SETTLS == 0 || tls < USER_END),
            EAGAIN,
        )?;
        let is_thread = flags & CLONE_THREAD != 0;
        if !is_thread && (flags & VFORK == CLONE_VM || flags & 0x7e02_1000 != 0) {
            return self.unsupported(format_args!("clone with the flags {flags:#x}"), EINVAL);
        }
        ensure(is_thread || self.processes.len() < PROCESSES_MAX, EAGAIN)?;
        if !is_thread && flags & CLONE_VFORK == 0 {
            self.reserve_memory(self.processes[self.process].memory.charged)?;
        }
        self.choose_id();
        let process = if is_thread { self.process } else { self.fork() };
        let (components, parent) = (self.components(), self.me());
        let (mut registers, fs_base, mask, alternate) =
            (parent.registers, parent.fs_base, parent.signals.mask, parent.signals.stack);
        registers.general[RAX] = 0;
        if stack != 0 {
            registers.general[RSP] = stack;
        }
        let thread = self.add_thread(process, registers);
        if self.is_corrected && !is_thread {
            // The new process moves from the end of the queue to its front.
            self.runnable.rotate_right(1);
        }
        let (child, chosen) =
            (&mut self.threads[thread], |flag, value| if flags & flag == 0 { 0 } else { value });
        child.extended.save(components);
        child.fs_base = if flags & CLONE_SETTLS == 0 { fs_base } else { tls };
        (child.signals.mask, child.signals.stack) =
            (mask, if is_thread { (0, 0) } else { alternate });
        child.set_id_at = chosen(CLONE_CHILD_SETTID, child_id_at);
        child.clear_id_at = chosen(CLONE_CHILD_CLEARTID, child_id_at);
        let id = child.id;
        let _ = write_u32(chosen(CLONE_PARENT_SETTID, parent_id_at), id);
        if is_thread || flags & CLONE_VFORK == 0 {
            return Ok(id.into());
        }
        // The child has a copy of the memory, where Linux would share it.
        self.processes[process].vfork_waiter = Some(self.thread);
        self.call().progress = id.into();
        self.await_vfork(id.into())
    }

    fn await_vfork(&mut self, child: u64) -> Result {
        let is_waiting = self.processes.find(|it| it.vfork_waiter == Some(self.thread)).is_some();
        self.me().is_blocked = is_waiting;
        if is_waiting { Err(Stop::Blocked) } else { Ok(child) }
    }

    pub(crate) fn end_vfork(&mut self) {
        self.processes[self.process].vfork_waiter.take().inspect(|&thread| self.wake(thread));
    }

    /// Copies the current process. Its first thread must be added next.
    fn fork(&mut self) -> ProcessId {
        let is_used =
            |turn| self.processes.iter().any(|(_, it)| it.turn == turn && it.status.is_none());
        let Some(turn) =
            (1..entry::TURNS).find(|&turn| !is_used(turn) && entry::is_turn_free(turn))
        else {
            unreachable!("there are twice as many turns as processes")
        };
        let child = Process {
            id: self.last_id,
            parent: Some(self.process),
            turn,
            vfork_waiter: None,
            child_waiters: Vec::new(),
            loaded: None,
            pending: Vec::new(),
            alarm: Period::default(),
            parent_death_signal: 0,
            timers: PosixTimers::default(),
            ..self.processes[self.process].clone()
        };
        for descriptor in child.descriptors.iter().flatten() {
            self.descriptions[descriptor.id].references += 1;
        }
        entry::fork_process(turn);
        self.processes.insert(child)
    }

    pub(crate) fn exit_thread(&mut self, status: u64) -> Result {
        if self.threads.iter().all(|(id, it)| id == self.thread || it.process != self.process) {
            return self.exit_process(status);
        }
        let at = self.me().clear_id_at;
        if at != 0 && write_u32(at, 0).is_ok() {
            self.futex_wake(at, false, 1, u32::MAX);
        }
        self.remove_thread(self.thread);
        Err(Stop::Diverted)
    }

    pub(crate) fn exit_process(&mut self, status: u64) -> Result {
        self.end_process((status as u32 & 0xff) << 8);
        Err(Stop::Diverted)
    }

    /// Ends the current process with a wait status.
    pub(crate) fn end_process(&mut self, status: u32) {
        self.check_copies();
        let me = self.process;
        if self.processes[me].id == FIRST_ID {
            return self.end_server(status);
        }
        self.threads
            .select(|it| it.process == me)
            .into_iter()
            .for_each(|thread| self.remove_thread(thread));
        self.close_where(|_, _| true);
        self.end_vfork();
        self.clock.set(Timer::Alarm(me), &mut self.processes[me].alarm, Period::default());
        self.delete_timers();
        self.undo_semaphores(self.processes[me].id);
        self.fs.needs_collection = true;
        for child in self.processes.select(|it| it.parent == Some(me)) {
            self.processes[child].parent = None;
            if let signal @ 1.. = self.processes[child].parent_death_signal {
                self.signal_process(child, Info::sent(signal, 0, self.processes[me].id));
            }
            self.processes[child].status.inspect(|_| drop(self.processes.remove(child)));
        }
        let process = &mut self.processes[me];
        (process.memory, process.status, self.leaving) =
            (Memory::default(), Some(status), Some(process.turn));
        let (info, parent) = (child_info(process.id, status), process.parent);
        let action = parent.map(|it| self.processes[it].actions[usize::from(SIGCHLD) - 1]);
        if action.is_none_or(|it| it.handler == IGNORE || it.flags & SA_NOCLDWAIT != 0) {
            self.processes.remove(me);
        }
        if let Some(parent) = parent {
            self.signal_process(parent, info);
            core::mem::take(&mut self.processes[parent].child_waiters)
                .into_iter()
                .for_each(|it| self.wake(it));
        }
    }

    /// Ends all processes, and keeps the files. The first real process runs this, and stays to serve the node.
    pub(crate) fn end_server(&mut self, status: u32) {
        if let Some(first) = self.first_process() {
            self.process = first;
            self.unmap_all();
        }
        let living = self.processes.iter().filter(|(_, it)| it.turn != 0 && it.status.is_none());
        living.for_each(|(_, process)| entry::dismiss(process.turn));
        (self.threads, self.processes, self.runnable, self.futexes, self.clock.timers) =
            Default::default();
        (self.descriptions, self.connections, self.listeners, self.waiting, self.segments) =
            Default::default();
        (self.fs.locks, self.semaphores, self.fifos) = Default::default();
        (self.exit, self.have_listeners_changed) = (Some(status), true);
    }

    /// Finds a child that has ended. `target` is as in `wait4`.
    fn await_child(&mut self, target: i32, options: u64) -> Result<Option<(u32, u32)>> {
        const NO_HANG: u64 = 1;
        const NO_REAP: u64 = 0x100_0000;
        let group =
            if target == 0 { self.processes[self.process].group } else { target.unsigned_abs() };
        let is_target = |it: &Process| {
            if target > 0 { it.id == group } else { target == -1 || it.group == group }
        };
        let mut children =
            self.processes.select(|it| it.parent == Some(self.process) && is_target(it));
        if self.is_corrected {
            children.retain(|&it| options & NO_EXITS == 0 || self.processes[it].status.is_none());
            children.sort_by_key(|&it| self.processes[it].id);
        }
        ensure(!children.is_empty(), ECHILD)?;
        for child in children {
            if let Process { id, status: Some(status), .. } = self.processes[child] {
                (options & NO_REAP == 0).then(|| self.processes.remove(child));
                return Ok(Some((id, status)));
            }
        }
        if options & NO_HANG != 0 {
            return Ok(None);
        }
        let waiters = &mut self.processes[self.process].child_waiters;
        waiters.extend((!waiters.contains(&self.thread)).then_some(self.thread));
        Err(self.block(NEVER))
    }

    pub(crate) fn wait4(
        &mut self,
        target: u64,
        status_at: u64,
        options: u64,
        usage_at: u64,
    ) -> Result {
        let Some((id, status)) = self.await_child(target as i32, options & !NO_EXITS)? else {
            return Ok(0);
        };
        write_u32(status_at, status).and(write_words(usage_at, [0; 18])).map(|_| id.into())
    }

    pub(crate) fn waitid(&mut self, kind: u64, id: u64, info_at: u64, options: u64) -> Result {
        let target =
            *[-1, id as i32, (id as i32).wrapping_neg()].get(kind as u32 as usize).ok_or(EINVAL)?;
        let lacks_exits = self.is_corrected && options & 4 == 0;
        let child = self
            .await_child(target, options as u32 as u64 | if lacks_exits { NO_EXITS } else { 0 })?;
        write_words(info_at, child.map_or([0; 16], |(id, status)| child_info(id, status).words()))
    }
}

fn child_info(id: u32, status: u32) -> Info {
    let (code, status) = if status & 0x7f == 0 { (1, status >> 8) } else { (2, status) };
    Info { status: status.into(), ..Info::sent(SIGCHLD, code, id) }
}
