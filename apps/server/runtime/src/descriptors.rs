//! File descriptors, and the open file descriptions that they share.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::abi::{
    EBADF, EINVAL, EMFILE, ENOTTY, O_ACCMODE, O_APPEND, O_CLOEXEC, O_NONBLOCK, O_PATH, Result,
    ensure,
};
use crate::fs::InodeId;
use crate::kernel::Kernel;
use crate::net::Socket;
use crate::poll::Epoll;
use crate::process::Process;
use crate::scheduler::ThreadId;
use crate::sys::{read_u32, write_u32};
use crate::time::{Period, Timer};

pub(crate) type DescriptionId = usize;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Descriptor {
    pub(crate) id: DescriptionId,
    pub(crate) closes_on_exec: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Device {
    Null,
    Zero,
    Random,
    /// The node's log.
    Log,
}

#[derive(Debug)]
pub(crate) enum Kind {
    File {
        inode: InodeId,
        offset: u64,
    },
    /// `last` is the name that was listed last, and `count` the number of listed entries.
    Directory {
        inode: InodeId,
        last: Vec<u8>,
        count: u64,
    },
    /// Any other inode that was opened with `O_PATH`.
    Path {
        inode: InodeId,
    },
    /// `had_partner` says whether the other end has been open since this one was opened.
    Fifo {
        inode: InodeId,
        had_partner: bool,
    },
    Device(Device),
    /// Pipes are sockets too.
    Socket(Box<Socket>),
    Event {
        count: u64,
        is_semaphore: bool,
    },
    Timer {
        period: Period,
        count: u64,
        clock: u64,
    },
    Signals {
        mask: u64,
    },
    Epoll(Box<Epoll>),
}

impl Kind {
    pub(crate) fn inode(&self) -> Option<InodeId> {
        let (Self::File { inode, .. }
        | Self::Directory { inode, .. }
        | Self::Path { inode }
        | Self::Fifo { inode, .. }) = *self
        else {
            return None;
        };
        Some(inode)
    }

    pub(crate) fn is_pipe(&self) -> bool {
        matches!(self, Self::Fifo { .. }) || matches!(self, Self::Socket(it) if it.is_pipe())
    }
}

#[derive(Debug)]
pub(crate) struct Description {
    pub(crate) kind: Kind,
    pub(crate) flags: u64,
    pub(crate) references: u32,
    /// Unlike its ID, this number is never reused.
    pub(crate) serial: u64,
    /// The threads to wake at its next change.
    pub(crate) waiters: Vec<ThreadId>,
    /// The epoll instances that watch it, each with the descriptor that was registered.
    pub(crate) watchers: Vec<(DescriptionId, u32)>,
}

impl Kernel {
    fn descriptor(&mut self, fd: u64) -> Result<&mut Descriptor> {
        self.processes[self.process]
            .descriptors
            .get_mut(fd as u32 as usize)
            .and_then(Option::as_mut)
            .ok_or(EBADF)
    }

    pub(crate) fn description(&mut self, fd: u64) -> Result<DescriptionId> {
        self.descriptor(fd).map(|descriptor| descriptor.id)
    }

    pub(crate) fn has_serial(&mut self, fd: u64, serial: u64) -> bool {
        self.description(fd).is_ok_and(|id| self.descriptions[id].serial == serial)
    }

    /// Creates a description with one reference.
    pub(crate) fn add_description(&mut self, kind: Kind, flags: u64) -> DescriptionId {
        let flags = flags & (O_ACCMODE | O_APPEND | O_NONBLOCK | O_PATH);
        self.last_serial += 1;
        self.descriptions.insert(Description {
            kind,
            flags,
            references: 1,
            serial: self.last_serial,
            waiters: Vec::new(),
            watchers: Vec::new(),
        })
    }

    pub(crate) fn open_description(&mut self, kind: Kind, flags: u64) -> Result {
        let id = self.add_description(kind, flags);
        self.install(id, flags, 0)
    }

    /// The lowest free descriptor from `lowest` on.
    pub(crate) fn free_descriptor(&self, lowest: usize) -> Result<usize> {
        let process = &self.processes[self.process];
        (lowest.max(process.used_below)..process.files_max as usize)
            .find(|&fd| process.descriptors.get(fd).is_none_or(Option::is_none))
            .ok_or(EMFILE)
    }

    /// Gives a reference to a new descriptor. It releases the reference if there is none.
    pub(crate) fn install(&mut self, id: DescriptionId, flags: u64, lowest: usize) -> Result {
        let fd = self.free_descriptor(lowest).inspect_err(|_| self.release(id))?;
        let Process { descriptors, used_below, .. } = &mut self.processes[self.process];
        if lowest <= *used_below {
            *used_below = fd + 1;
        }
        descriptors.resize(descriptors.len().max(fd + 1), None);
        descriptors[fd] = Some(Descriptor { id, closes_on_exec: flags & O_CLOEXEC != 0 });
        Ok(fd as u64)
    }

    pub(crate) fn release(&mut self, id: DescriptionId) {
        self.descriptions[id].references -= 1;
        if self.descriptions[id].references > 0 {
            return;
        }
        self.leave_epolls(id);
        self.notify(id);
        match self.descriptions.remove(id).map(|description| description.kind) {
            Some(Kind::Socket(socket)) => self.close_socket(id, *socket),
            Some(Kind::Timer { mut period, .. }) => {
                self.clock.set(Timer::Descriptor(id), &mut period, Period::default())
            }
            kind => {
                if let Some(Kind::Fifo { inode, .. }) = kind {
                    self.close_fifo(inode, id);
                }
                if let Some(inode) = kind.and_then(|kind| kind.inode()) {
                    self.unlock_description(inode, id);
                    self.fs.release(inode);
                }
            }
        }
    }

    pub(crate) fn close(&mut self, fd: u64) -> Result {
        let id = self.description(fd)?;
        let (process, fd) = (&mut self.processes[self.process], fd as u32 as usize);
        (process.descriptors[fd], process.used_below) = (None, process.used_below.min(fd));
        self.descriptions[id].kind.inode().inspect(|&inode| self.unlock_process(inode));
        self.release(id);
        Ok(0)
    }

    pub(crate) fn close_where(&mut self, mut is_closed: impl FnMut(u64, &mut Descriptor) -> bool) {
        for fd in 0..self.processes[self.process].descriptors.len() as u64 {
            if self.descriptor(fd).is_ok_and(|descriptor| is_closed(fd, descriptor)) {
                let _ = self.close(fd);
            }
        }
    }

    pub(crate) fn close_range(&mut self, first: u64, last: u64, flags: u64) -> u64 {
        self.close_where(|fd, descriptor| {
            let is_in_range = (first as u32..=last as u32).contains(&(fd as u32));
            descriptor.closes_on_exec |= is_in_range;
            is_in_range && flags & 4 == 0
        });
        0
    }

    pub(crate) fn duplicate(&mut self, fd: u64, flags: u64, lowest: u64) -> Result {
        let id = self.description(fd)?;
        self.descriptions[id].references += 1;
        self.install(id, flags, lowest as u32 as usize)
    }

    pub(crate) fn duplicate_to(&mut self, fd: u64, target: u64, flags: u64) -> Result {
        self.description(fd)?;
        ensure(u64::from(target as u32) < self.processes[self.process].files_max, EBADF)?;
        if fd as u32 == target as u32 {
            return Ok(u64::from(target as u32));
        }
        let _ = self.close(target);
        self.duplicate(fd, flags, target)
    }

    pub(crate) fn fcntl(&mut self, fd: u64, command: u64, argument: u64) -> Result {
        let id = self.description(fd)?;
        let flags = &mut self.descriptions[id].flags;
        match command as u32 {
            0 => return self.duplicate(fd, 0, argument),
            1030 => return self.duplicate(fd, O_CLOEXEC, argument),
            1 => return Ok(self.descriptor(fd)?.closes_on_exec.into()),
            2 => self.descriptor(fd)?.closes_on_exec = argument & 1 != 0,
            3 => return Ok(*flags),
            4 => *flags = *flags & !(O_APPEND | O_NONBLOCK) | argument & (O_APPEND | O_NONBLOCK),
            command @ (5..=7 | 36..=38) => return self.lock_range(id, command, argument),
            // F_SETOWN, F_GETOWN and F_ADD_SEALS
            8 | 9 | 1033 => {}
            1031 | 1032 => return Ok(crate::net::LOCAL_CAPACITY as u64),
            other => return self.unsupported(format_args!("fcntl command {other}"), EINVAL),
        }
        Ok(0)
    }

    pub(crate) fn ioctl(&mut self, fd: u64, request: u64, argument: u64) -> Result {
        let id = self.description(fd)?;
        let Description { kind, flags, .. } = &mut self.descriptions[id];
        match (request as u32, kind) {
            // FIONBIO, FIONCLEX, FIOCLEX and FIOASYNC
            (0x5421, _) => {
                *flags =
                    *flags & !O_NONBLOCK | if read_u32(argument)? == 0 { 0 } else { O_NONBLOCK }
            }
            (0x5450 | 0x5451, _) => self.descriptor(fd)?.closes_on_exec = request & 1 != 0,
            (0x5452, _) => {}
            // FIONREAD and SIOCOUTQ
            (0x541b, Kind::Socket(_)) => return write_u32(argument, self.unread(id)? as u32),
            (0x541b, Kind::Fifo { inode, .. }) => {
                return write_u32(argument, self.fifos[inode].bytes.len() as u32);
            }
            (0x541b, &mut Kind::File { inode, offset }) => {
                let offset =
                    if self.is_corrected { offset } else { offset.min(self.fs[inode].size) };
                return write_u32(argument, self.fs[inode].size.wrapping_sub(offset) as u32);
            }
            (0x5411, Kind::Socket(_)) => return write_u32(argument, 0),
            // SIOCGIFCONF lists no interfaces.
            (0x8912, Kind::Socket(_)) => return write_u32(argument, 0),
            _ => return Err(ENOTTY),
        }
        Ok(0)
    }
}
