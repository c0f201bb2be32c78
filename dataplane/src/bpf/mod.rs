//! Attaches BPF programs to a network interface, and maps the memory that they share with this process (`datagram.h`).
//!
//! Invariants:
//! - B1. Programs stop running when the process ends, even if it is killed. They are attached with BPF links, or
//!   through `clsact.rs`.
//! - B2. Shared memory is read and written without a system call or a lock.

mod clsact;
#[allow(unsafe_code, reason = "maps an array; see its header")]
mod ffi;

use core::net::{IpAddr, SocketAddr};
use core::sync::atomic::AtomicU64;
use core::time::Duration;
use std::io;
use std::os::fd::AsFd;
use std::sync::{Mutex, MutexGuard, PoisonError};

use aya::Ebpf;
pub use aya::include_bytes_aligned;
use aya::maps::Map;
use aya::programs::tc::TcAttach;
use aya::programs::{LinkOrder, ProgramError, SchedClassifier, TcAttachType, Xdp, XdpMode};
use rustix::thread::{CapabilitySet, capabilities};
use rustix::time::{ClockId, clock_gettime};

use self::clsact::Filter;
use crate::interface::{interface_number, interface_of, is_ethernet, is_virtual};

/// The hook at which a BPF function runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Hook {
    /// XDP, in the NIC's driver if possible, and otherwise in generic mode.
    Xdp,
    /// tc ingress, after other tc programs and before the firewall.
    Ingress,
    /// tc egress, after the firewall and before other tc programs.
    Egress,
}

/// A compiled program.
#[derive(Debug)]
pub struct Object {
    /// The object file, included with [`include_bytes_aligned`].
    pub bytes: &'static [u8],
    /// Its functions, in the order in which they are attached.
    pub functions: &'static [(&'static str, Hook)],
    /// The size of its map `shared`, in 64-bit words.
    pub words: usize,
}

/// A loaded and attached program.
#[derive(Debug)]
pub struct Program {
    object: &'static Object,
    address: IpAddr,
    /// Whether its ingress function runs before other tc programs.
    is_first: bool,
    shared: ffi::Mapped,
    attached: Mutex<Attached>,
}

#[derive(Debug)]
struct Attached {
    /// The clsact filters, on kernels without tcx.
    filters: Vec<Filter>,
    loaded: Ebpf,
    /// The index of each interface, and the number of functions that are attached to it.
    interfaces: Vec<(u32, usize)>,
}

impl Program {
    /// Loads the program and attaches it to the interface that has `address`. The shared memory starts zeroed.
    ///
    /// # Errors
    ///
    /// Fails if the kernel refuses the program. The message lists the required kernel version and capabilities.
    ///
    /// # Panics
    ///
    /// Panics if the size of the object's map differs from [`Object::words`].
    pub fn attach(object: &'static Object, address: IpAddr) -> io::Result<Self> {
        Self::start(object, address, false)
    }

    /// Like [`Self::attach`], but [`Hook::Ingress`] runs before other tc programs. Use this for a function that changes
    /// only packets that the program itself created, and must see all of them.
    ///
    /// # Errors
    ///
    /// See [`Self::attach`].
    pub fn attach_first(object: &'static Object, address: IpAddr) -> io::Result<Self> {
        Self::start(object, address, true)
    }

    fn start(object: &'static Object, address: IpAddr, is_first: bool) -> io::Result<Self> {
        // Check first: under a seccomp filter, as in the systemd units, the attempt would kill the process.
        if !capabilities(None)?.effective.contains(CapabilitySet::NET_ADMIN) {
            let lacks = io::Error::from(io::ErrorKind::PermissionDenied);
            return Err(io::Error::new(lacks.kind(), refused(&lacks)));
        }
        let mut loaded = Ebpf::load(object.bytes).map_err(|error| refused(&error))?;
        for &(name, hook) in object.functions {
            let function = loaded.program_mut(name).ok_or(io::ErrorKind::NotFound)?;
            let done = match hook {
                Hook::Xdp => function.try_into().and_then(Xdp::load),
                Hook::Ingress | Hook::Egress => function.try_into().and_then(SchedClassifier::load),
            };
            done.map_err(|error| refused(&error))?;
        }
        let Some(Map::Array(array)) = loaded.map("shared") else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let size = array.info().map_err(|error| refused(&error))?.value_size();
        assert_eq!(size as usize, object.words * 8, "C and Rust share one layout");
        let shared = ffi::Mapped::new(array.fd().as_fd(), object.words)?;
        let attached = Mutex::new(Attached { filters: Vec::new(), loaded, interfaces: Vec::new() });
        let program = Self { object, address, is_first, shared, attached };
        program.renew().map(|_| program)
    }

    /// The memory that the program shares with this process.
    #[must_use]
    #[inline]
    pub fn shared(&self) -> &[AtomicU64] {
        &self.shared
    }

    /// Attaches the program again if its interface was recreated. Returns the interface's name.
    ///
    /// # Errors
    ///
    /// Fails if no Ethernet interface has the address, or if the kernel refuses.
    pub fn renew(&self) -> io::Result<String> {
        let none = || io::Error::other(format!("no interface has the address {}", self.address));
        let interface = interface_of(self.address).ok_or_else(none)?;
        if !is_ethernet(&interface) {
            return Err(io::Error::other(format!("{interface} is not an Ethernet interface")));
        }
        let number = interface_number(&interface)?;
        let Attached { filters, loaded, interfaces } = &mut *self.attached();
        let place = interfaces.iter().position(|one| one.0 == number).unwrap_or_else(|| {
            interfaces.push((number, 0));
            interfaces.len() - 1
        });
        while let Some(&(name, hook)) = self.object.functions.get(interfaces[place].1) {
            let function = loaded.program_mut(name).ok_or(io::ErrorKind::NotFound)?;
            let is_first = self.is_first || hook == Hook::Egress;
            filters.extend(link(function, hook, &interface, is_first)?);
            interfaces[place].1 += 1;
        }
        Ok(interface)
    }

    /// Whether it is attached through the clsact qdisc, because the kernel has no tcx.
    #[must_use]
    pub fn uses_clsact(&self) -> bool {
        !self.attached().filters.is_empty()
    }

    fn attached(&self) -> MutexGuard<'_, Attached> {
        self.attached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Attaches a function. Returns the clsact filter, if one was needed.
fn link(
    function: &mut aya::programs::Program,
    hook: Hook,
    to: &str,
    is_first: bool,
) -> io::Result<Option<Filter>> {
    let refuse = |error: ProgramError| refused(&error);
    let index = interface_number(to)?;
    let direction = match hook {
        Hook::Ingress => TcAttachType::Ingress,
        Hook::Egress => TcAttachType::Egress,
        Hook::Xdp => {
            let function: &mut Xdp = function.try_into().map_err(refuse)?;
            // In driver mode, a veth drops `XDP_TX` frames unless its peer also has an XDP program.
            if is_virtual(to) || function.attach(index, XdpMode::Driver).is_err() {
                function.attach(index, XdpMode::Skb).map_err(refuse)?;
            }
            return Ok(None);
        }
    };
    let function: &mut SchedClassifier = function.try_into().map_err(refuse)?;
    let order = if is_first { LinkOrder::first() } else { LinkOrder::last() };
    if function.attach(index, TcAttach::Tcx { attach_type: direction, order }).is_ok() {
        return Ok(None);
    }
    let filter = Filter::attach(function.fd().map_err(refuse)?, to, direction, is_first);
    filter.map(Some).map_err(|error| refused(&error))
}

/// Encodes an address and port as the BPF programs store them. Returns 0 for IPv6.
#[must_use]
#[inline]
pub fn word_of(address: SocketAddr) -> u64 {
    let SocketAddr::V4(address) = address else { return 0 };
    u64::from(address.ip().to_bits()) << 16 | u64::from(address.port())
}

/// The current time on the clock that BPF programs read (`CLOCK_MONOTONIC`).
#[must_use]
pub fn now() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

fn refused(error: &dyn core::error::Error) -> io::Error {
    let error = flatten_error(error);
    let takes = "BPF offload needs Linux 6.1, CAP_NET_ADMIN, CAP_BPF and CAP_PERFMON";
    io::Error::new(error.kind(), format!("{error}; {takes}"))
}

/// Flattens an error and its causes into one message. The innermost I/O error, which is the kernel's, determines the
/// kind.
pub(crate) fn flatten_error(error: &dyn core::error::Error) -> io::Error {
    let (mut text, mut kind) = (error.to_string(), io::ErrorKind::Other);
    for cause in core::iter::successors(error.source(), |cause| cause.source()) {
        kind = cause.downcast_ref().map_or(kind, io::Error::kind);
        let said = cause.to_string();
        if !text.contains(&said) {
            text = format!("{text}: {said}");
        }
    }
    io::Error::new(kind, shortened(&text))
}

/// Shortens the verifier's log, which has a line per instruction. Only its last lines explain the refusal.
fn shortened(text: &str) -> String {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    match lines.as_slice() {
        [first, .., a, b, c, d] => [*first, "...", a, b, c, d].join(" / "),
        few => few.join(" / "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verifier_log_becomes_one_line_with_its_end() {
        let instructions: String = (0..300).map(|at| format!("{at}: r0 = 0\n")).collect();
        let log = format!(
            "load failed\n{instructions}math with unbounded value\nprocessed 300 insns\n\n"
        );
        let said = flatten_error(&io::Error::other(log)).to_string();
        assert!(
            said.starts_with("load failed / ... / 298: ") && said.contains("unbounded"),
            "{said}"
        );
        assert_eq!(flatten_error(&io::Error::other("short")).to_string(), "short");
    }
}
