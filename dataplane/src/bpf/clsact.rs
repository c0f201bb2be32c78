//! Attaches a tc program on kernels without tcx (before Linux 6.6), as a filter of the clsact qdisc.
//!
//! Such a filter stays when its process is killed. Two things make that harmless:
//! - The filter is only a trampoline, whose target goes away with the process (`trampoline.bpf.c`).
//! - Its handle is reserved by an abstract Unix socket. The next process that gets the socket replaces the leftover
//!   filter, so leftovers do not accumulate.

use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use aya::maps::ProgramArray;
use aya::programs::tc::{self, NlOptions, SchedClassifierLink, TcAttach, TcHandle};
use aya::programs::{Link as _, ProgramFd, SchedClassifier, TcAttachType};
use aya::{Ebpf, include_bytes_aligned};

use super::flatten_error;
use crate::interface::interface_number;

/// The upper half of our filters' handles: "HC".
const HANDLE: u16 = 0x4843;

/// The maximum number of our filters on one interface.
const FILTERS_MAX: u16 = 256;

/// Priorities to try. Filters with one priority must be of one kind, so another program's filter can block one.
const FIRST: [u16; 3] = [1, 2, 3];
const LAST: [u16; 3] = [65_000, 65_001, 65_002];

/// A filter. It is removed when this is dropped.
#[derive(Debug)]
pub(super) struct Filter {
    _trampoline: Ebpf,
    /// Released after the filter is gone.
    _handle: UnixDatagram,
}

impl Filter {
    /// Runs a loaded program on the interface, before other filters or after them.
    pub(super) fn attach(
        program: &ProgramFd,
        interface: &str,
        direction: TcAttachType,
        is_first: bool,
    ) -> io::Result<Self> {
        let index = interface_number(interface)?;
        // The qdisc usually exists already. If it cannot be added, attaching fails below.
        let _exists = tc::qdisc_add_clsact(index);
        let (handle, reserved) = reserve(index)?;
        for direction in [TcAttachType::Ingress, TcAttachType::Egress] {
            remove(index, direction, handle)?;
        }
        let mut loaded = Ebpf::load(include_bytes_aligned!("trampoline.bpf.o"))
            .map_err(|error| flatten_error(&error))?;
        let map = loaded.map_mut("target").ok_or(io::ErrorKind::NotFound)?;
        let set = ProgramArray::try_from(map).and_then(|mut target| target.set(0, program, 0));
        set.map_err(|error| flatten_error(&error))?;
        let trampoline = loaded.program_mut("hovercraft").ok_or(io::ErrorKind::NotFound)?;
        let trampoline: &mut SchedClassifier =
            trampoline.try_into().map_err(|error| flatten_error(&error))?;
        trampoline.load().map_err(|error| flatten_error(&error))?;
        let mut attach = |priority| {
            let options = NlOptions { priority, handle, ..NlOptions::default() };
            trampoline.attach(index, TcAttach::Netlink { parent: direction.into(), options })
        };
        let [best, others @ ..] = if is_first { FIRST } else { LAST };
        let attached =
            others.into_iter().fold(attach(best), |result, next| result.or_else(|_| attach(next)));
        attached.map_err(|error| flatten_error(&error))?;
        // The older ingress qdisc takes the place of clsact. It accepts an egress filter, and runs it on ingress.
        if direction == TcAttachType::Egress && remove(index, TcAttachType::Ingress, handle)? {
            return Err(io::Error::other(format!(
                "{interface} has an ingress qdisc, which runs no egress filter; move its filters to a clsact qdisc"
            )));
        }
        Ok(Self { _trampoline: loaded, _handle: reserved })
    }
}

/// The lowest handle that no running process uses. Abstract sockets belong to a network namespace, as interfaces do.
fn reserve(interface: u32) -> io::Result<(TcHandle, UnixDatagram)> {
    for number in 1..=FILTERS_MAX {
        let name =
            SocketAddr::from_abstract_name(format!("hovercraft/clsact/{interface}/{number}"))?;
        match UnixDatagram::bind_addr(&name) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            result => return result.map(|socket| (TcHandle::new(HANDLE, number), socket)),
        }
    }
    Err(io::Error::other(format!("the interface already has {FILTERS_MAX} HovercRaft filters")))
}

/// Removes the filters with this handle, and returns whether there was one.
fn remove(interface: u32, direction: TcAttachType, handle: TcHandle) -> io::Result<bool> {
    let mut found = false;
    for priority in FIRST.into_iter().chain(LAST) {
        let filter =
            SchedClassifierLink::attached(interface, direction.into(), priority, handle, None)?;
        found |= filter.detach().is_ok();
    }
    Ok(found)
}
