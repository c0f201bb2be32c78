//! Receive timestamps from `SO_TIMESTAMPING` (Documentation/networking/timestamping.rst in Linux).
//!
//! A software timestamp is on the wall clock. A hardware timestamp is on the NIC's PTP hardware clock (PHC). Both
//! clocks are compared with the queue's clock after each burst, and `conversion.rs` converts the timestamps.
//!
//! Invariants:
//! - T1. The NIC is never reconfigured. Its timestamps are used only if it already takes one of every packet.
//! - T2. A packet gets no timestamp rather than a doubtful one.

mod conversion;

use core::time::Duration;
use std::fs::File;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::thread;

use rustix::time::{ClockId, DynamicClockId, Timespec, clock_gettime, clock_gettime_dynamic};

use self::conversion::{Conversion, Reading, choose};
use super::ffi::{self, BURST, Readiness, Received};
use super::receive::Inbox;
use crate::clock::Clock;
use crate::interface::{hardware_clock, interface_of};
use crate::timestamps::{Timestamp, Timestamps};

/// The attempts to read a clock without an interruption.
const READINGS: usize = 3;

/// The longest wait for the kernel to start taking timestamps, and for one test packet.
const START_MAX: Duration = Duration::from_secs(2);
const LOOPBACK_MAX: Duration = Duration::from_millis(20);

/// Converts the timestamps of one socket.
#[derive(Debug)]
pub(super) struct Timestamping {
    clock: Clock,
    wall: Conversion,
    /// The PHC's device file.
    nic: Option<(File, Conversion)>,
    pub(super) best: Timestamps,
}

impl Timestamping {
    /// For `socket`, which is bound to `own` and has `SO_TIMESTAMPING` set.
    pub(super) fn start(
        clock: Clock,
        socket: BorrowedFd<'_>,
        own: IpAddr,
        inbox: &mut Inbox,
    ) -> Self {
        let nic = interface_of(own).and_then(|name| {
            let device = File::open(format!("/dev/ptp{}", hardware_clock(socket, &name)?)).ok()?;
            let first = compare(clock, || device_time(&device))?;
            Some((device, Conversion::of_nic(first)))
        });
        // Without a working loopback interface there is no test, and the counts show whether timestamps arrive.
        let has_started = wait_for_kernel(clock, own, inbox).unwrap_or(true);
        let best = match nic {
            Some(_) => Timestamps::Nic,
            None if has_started => Timestamps::Kernel,
            None => Timestamps::User,
        };
        Self { clock, wall: Conversion::of_wall(compare(clock, wall_time)), nic, best }
    }

    /// The timestamp of `burst[place]`. Call it for each place in order, right after the burst was read.
    pub(super) fn of(&mut self, burst: &[Received], place: usize) -> Option<Timestamp> {
        if place == 0 {
            let is_short = burst.len() < BURST;
            self.wall.begin_burst(compare(self.clock, wall_time), is_short);
            if let Some((device, nic)) = &mut self.nic {
                nic.begin_burst(compare(self.clock, || device_time(device)), is_short);
            }
        }
        let Received { stamp, hardware_stamp, .. } = burst[place];
        let nic = self.nic.as_ref().and_then(|(_, nic)| nic.convert(hardware_stamp?));
        choose(nic, stamp.and_then(|stamp| self.wall.convert(stamp)))
    }
}

fn wall_time() -> Option<Duration> {
    duration(clock_gettime(ClockId::Realtime))
}

fn device_time(device: &File) -> Option<Duration> {
    duration(clock_gettime_dynamic(DynamicClockId::Dynamic(device.as_fd())).ok()?)
}

fn duration(time: Timespec) -> Option<Duration> {
    time.try_into().ok()
}

/// Reads another clock between two readings of `clock`. Returns `None` if each attempt failed or took too long.
fn compare(clock: Clock, other: impl Fn() -> Option<Duration>) -> Option<Reading> {
    (0..READINGS).find_map(|_| Reading::between(clock.now(), other()?, clock.now()))
}

/// Waits until a packet on loopback gets a timestamp, and returns whether one did. The first socket that asks for
/// software timestamps enables them for the whole machine, from a work queue (`net_enable_timestamp`).
fn wait_for_kernel(clock: Clock, own: IpAddr, inbox: &mut Inbox) -> io::Result<bool> {
    let socket = UdpSocket::bind((own, 0))?;
    socket.connect(socket.local_addr()?)?;
    ffi::stamp(socket.as_fd())?;
    let until = clock.now() + START_MAX;
    while clock.now() < until {
        socket.send(&[0])?;
        ffi::wait_for(core::iter::once(socket.as_fd()), Readiness::Readable, LOOPBACK_MAX);
        if inbox.discard(socket.as_fd())?.iter().any(|received| received.stamp.is_some()) {
            return Ok(true);
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Queue;
    use crate::udp::{Udp, UdpConfig};

    /// More than one burst waits, and each datagram of it keeps its own time.
    #[test]
    fn packets_that_waited_have_the_time_of_their_arrival() {
        let open = || Udp::open(UdpConfig::new("127.79.0.9:0".parse().unwrap())).unwrap();
        let (mut sender, udp) = (open(), open());
        let to = udp.own();
        let mut queue: Box<dyn Queue> = Box::new(udp);
        assert_eq!(queue.enable_timestamps(), Timestamps::Kernel);
        let mut sent = Vec::new();
        for _ in 0..BURST + 8 {
            sent.push(queue.now());
            // Three packets of one length form a GRO batch.
            for _ in 0..3 {
                sender.send(to, b"x", &[]);
            }
            sender.flush();
            thread::sleep(Duration::from_micros(200));
        }
        queue.wait(Duration::from_secs(30));
        thread::sleep(Duration::from_millis(50));
        let (read_at, mut stamps) = (queue.now(), Vec::new());
        while stamps.len() < 3 * sent.len() {
            assert!(queue.now() < read_at + Duration::from_secs(30), "{} arrived", stamps.len());
            queue.receive_timestamped(&mut |_, stamp| stamps.push(stamp.unwrap()));
        }
        for (sent, stamps) in sent.iter().zip(stamps.chunks(3)) {
            for stamp in stamps {
                assert_eq!(stamp.source, Timestamps::Kernel);
                assert!(stamp.at + conversion::READING_MAX >= *sent, "{stamp:?} {sent:?}");
            }
        }
        assert!(stamps[0].at + Duration::from_millis(49) <= read_at, "{:?} {read_at:?}", stamps[0]);
    }
}
