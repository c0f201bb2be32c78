//! The cost model of simulated experiments. The README of this crate describes its methods and errors.
//!
//! `hovercraft-bench --costs` writes [`Costs`] as JSON, and `hovercraft-sim experiment` reads it. All times are whole
//! nanoseconds. A turn is one iteration of a thread's poll loop.

use core::time::Duration;

use serde::{Deserialize, Serialize};

/// The costs of the reference machine, as JSON.
pub const REFERENCE: &str = include_str!("reference-costs.json");

/// The CPU costs of one machine, and the assumptions that complete them.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Costs {
    /// The machine, for the labels of plots.
    pub machine: String,
    /// The network half of a leader or of an unreplicated server.
    pub leader: Half,
    /// The network half of a follower.
    pub follower: Half,
    /// The application half, without the service time.
    pub application: Half,
    /// The DPDK back end on a ring, which replaces the NIC's driver.
    pub dpdk: Stack,
    /// The kernel UDP back end on loopback. A send includes the receiver's interrupt work.
    pub loopback: Stack,
    /// The CPU time for going to sleep on a socket and being woken.
    pub wake_up_ns: u32,
    /// The values that were not measured on this machine.
    pub assumed: Assumed,
}

/// What one half of a node does in a turn.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Work {
    /// Turns that began.
    pub turns: u32,
    /// Packets received from clients.
    pub requests: u32,
    /// Packets received from nodes and switches.
    pub messages: u32,
    /// Commands passed from the network half to the application half.
    pub commands: u32,
    /// Packets written. A packet for several nodes counts once.
    pub packets: u32,
    /// The network half's bytes in all those packets, or the bytes of the replies that the service wrote.
    pub bytes: u32,
}

/// The cost of each kind of [`Work`].
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Half {
    /// Per turn.
    pub turn_ns: u32,
    /// Per packet from a client.
    pub request_ns: u32,
    /// Per packet from a node or switch.
    pub message_ns: u32,
    /// Per command.
    pub command_ns: u32,
    /// Per packet written.
    pub packet_ns: u32,
    /// Per 1,000 bytes.
    pub kilobyte_ns: u32,
}

/// The costs of a back end.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Stack {
    /// Receiving a burst.
    pub receive: Transfer,
    /// Sending and flushing a burst.
    pub send: Transfer,
}

/// The cost of moving a burst of datagrams in one direction.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Transfer {
    /// Per poll, flush or system call.
    pub call_ns: u32,
    /// Per datagram.
    pub datagram_ns: u32,
    /// Per 1,000 bytes.
    pub kilobyte_ns: u32,
}

/// The values that need a NIC, a switch or Redis to measure. Edit them in the file to match a testbed.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Assumed {
    /// The latency between a host's memory and the switch, in one direction, without serialization.
    pub link_delay_ns: u32,
    /// The bytes that can wait for a link, in each direction.
    pub link_queue_bytes: u32,
    /// The NIC driver's CPU time per datagram, in each direction.
    pub driver_ns: u32,
    /// The share of a datagram's send cost on loopback that is the receiver's interrupt work.
    pub interrupt_percent: u8,
    /// The CPU time of a datagram that a BPF program sends, without the driver's.
    pub bpf_send_ns: u32,
    /// The CPU time of the ingress BPF program per datagram.
    pub bpf_receive_ns: u32,
    /// Redis's CPU time for a YCSB-E scan, without its records.
    pub scan_ns: u32,
    /// Redis's CPU time for each record of a scan.
    pub scan_record_ns: u32,
    /// Redis's CPU time for a YCSB-E insert.
    pub insert_ns: u32,
    /// The three times above for the `kv` service. Files of earlier releases get the default.
    #[serde(default = "kv_ns")]
    pub kv_ns: [u32; 3],
}

const fn kv_ns() -> [u32; 3] {
    [1_000, 1_550, 5_300]
}

impl Default for Assumed {
    fn default() -> Self {
        Self {
            link_delay_ns: 2_000,
            link_queue_bytes: 1_500_000,
            driver_ns: 20,
            interrupt_percent: 40,
            bpf_send_ns: 300,
            bpf_receive_ns: 150,
            scan_ns: 12_400,
            scan_record_ns: 4_900,
            insert_ns: 15_000,
            kv_ns: kv_ns(),
        }
    }
}

impl Work {
    /// Adds to [`Self::bytes`].
    pub fn add_bytes(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX));
    }
}

impl Half {
    /// The CPU time of this work.
    #[must_use]
    pub fn time(&self, work: &Work) -> Duration {
        let of = |count: u32, each: u32| Duration::from_nanos(u64::from(count) * u64::from(each));
        of(work.turns, self.turn_ns)
            + of(work.requests, self.request_ns)
            + of(work.messages, self.message_ns)
            + of(work.commands, self.command_ns)
            + of(work.packets, self.packet_ns)
            + of(work.bytes, self.kilobyte_ns) / 1_000
    }
}

impl Transfer {
    /// The CPU time of a call, without its datagrams.
    #[must_use]
    pub fn call(&self) -> Duration {
        Duration::from_nanos(self.call_ns.into())
    }

    /// The CPU time of one datagram with this payload.
    #[must_use]
    pub fn datagram(&self, bytes: usize) -> Duration {
        let of_bytes = bytes as u64 * u64::from(self.kilobyte_ns) / 1_000;
        Duration::from_nanos(u64::from(self.datagram_ns) + of_bytes)
    }
}
