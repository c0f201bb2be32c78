//! The queues of a port.
//!
//! Safety rules:
//! - A queue uses its port only while it holds the guard from [`Visitor::enter`]. Code that stops, closes or removes
//!   the port first shuts the gate, which waits until all queues have left.
//! - Each queue of a port is represented by one value, which each call borrows mutably. So two threads never use a
//!   queue at the same time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use dpdk_sys as sys;

use crate::dpdk::packet::{BURST, Burst, Mbuf};
use crate::dpdk::port::gate::{Gate, Visitor};
use crate::dpdk::port::sharing::ControlFrames;

/// Packets that one queue has counted, on a cache line of its own. Only the queue's thread writes them.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(in crate::dpdk::port) struct Counts {
    pub(in crate::dpdk::port) offered: AtomicU64,
    pub(in crate::dpdk::port) passed: AtomicU64,
}

#[inline]
fn add(total: &AtomicU64, more: usize) {
    total.store(total.load(Ordering::Relaxed).wrapping_add(more as u64), Ordering::Relaxed);
}

/// The receive queue of a port.
#[derive(Debug)]
pub struct RxQueue {
    visitor: Visitor,
    counts: Arc<Counts>,
    source: Source,
}

/// Where a receive queue gets its frames.
#[derive(Debug)]
pub(in crate::dpdk::port) enum Source {
    Device,
    /// A bond's active members. Frames also arrive at the others, and would be delivered as new after a failover, hours
    /// late (HC8). So they are discarded.
    Bond,
    /// An isolated device, and the kernel. The mutex is never locked. It keeps [`RxQueue`] `Sync`, as it was released.
    Shared(Box<Mutex<ControlFrames>>),
}

/// A transmit queue of a port.
#[derive(Debug)]
pub struct TxQueue {
    visitor: Visitor,
    queue: u16,
    counts: Arc<Counts>,
}

/// Creates the only handles to a port's queues: one receive queue, and a transmit queue per element of `transmit`.
pub(in crate::dpdk::port) fn queues(
    gate: &Arc<Gate>,
    (receive, source): (&Arc<Counts>, Source),
    transmit: &[Arc<Counts>],
) -> (RxQueue, Vec<TxQueue>) {
    let queue = |(queue, counts)| TxQueue {
        visitor: Gate::visitor(gate),
        queue,
        counts: Arc::clone(counts),
    };
    let receive = RxQueue { visitor: Gate::visitor(gate), counts: Arc::clone(receive), source };
    (receive, (0..).zip(transmit).map(queue).collect())
}

impl RxQueue {
    /// Receives up to [`BURST`] frames into an empty burst, and returns their number. Returns `None` if it is unknown
    /// whether frames are waiting: the device is unavailable, or only a standby member of a bond had frames.
    #[inline(always)]
    pub fn receive(&mut self, burst: &mut Burst) -> Option<usize> {
        let inside = self.visitor.enter()?;
        let port = inside.port();
        let mut is_known = true;
        match &mut self.source {
            Source::Device => {}
            // SAFETY: inside the gate, the bond and its members are started. Only `self` receives from them.
            Source::Bond => is_known = unsafe { sys::shim_bond_discard(port) } == 0,
            Source::Shared(control) => {
                if take_control_frame(control, burst) {
                    add(&self.counts.passed, 1);
                    return Some(1);
                }
            }
        }
        // SAFETY: inside the gate, the port is started and has this queue. Only `self` receives from it. DPDK gives up
        // the packets that it writes.
        let count = unsafe { burst.fill(|packets, count| sys::rx_burst(port, 0, packets, count)) };
        add(&self.counts.passed, count);
        (is_known || count > 0).then_some(count)
    }
}

/// Moves the kernel's next control frame into a burst. Returns false if there is none.
#[inline(never)]
fn take_control_frame(control: &mut Mutex<ControlFrames>, burst: &mut Burst) -> bool {
    let control = control.get_mut().unwrap_or_else(PoisonError::into_inner);
    control.next().is_some_and(|frame| burst.push(frame).is_ok())
}

impl TxQueue {
    /// Transmits frames from the front of a burst, and returns how many the device accepted. Returns 0 while the device
    /// is unavailable.
    #[inline]
    pub fn transmit(&mut self, burst: &mut Burst) -> usize {
        let Some(inside) = self.visitor.enter() else { return 0 };
        let (port, queue) = (inside.port(), self.queue);
        add(&self.counts.offered, burst.len());
        // SAFETY: inside the gate, the port is started and has this queue. Only `self` transmits on it. DPDK owns the
        // packets that it reports as accepted.
        let count =
            unsafe { burst.hand_over(|packets, count| sys::tx_burst(port, queue, packets, count)) };
        add(&self.counts.passed, count);
        count
    }

    /// Calls the driver without a frame. A bond sends its LACP frames only during such calls.
    pub(in crate::dpdk) fn transmit_none(&mut self) {
        let Some(inside) = self.visitor.enter() else { return };
        let mut none = [core::ptr::null_mut()];
        // SAFETY: as in `transmit`. The array has no packet.
        unsafe { sys::tx_burst(inside.port(), self.queue, none.as_mut_ptr(), 0) };
    }

    /// Transmits one frame.
    ///
    /// # Errors
    ///
    /// Returns the frame if the queue is full or the device is unavailable.
    pub fn transmit_one(&mut self, frame: Mbuf) -> Result<(), Mbuf> {
        let mut burst = Burst::default();
        burst.push(frame)?;
        self.transmit(&mut burst);
        burst.pop().map_or(Ok(()), Err)
    }
}

const _: () = assert!(BURST <= 64, "drivers take bursts of this size");
