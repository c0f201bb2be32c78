//! What a node has to do after an entry: wake proxies through the event stream, and set the timer.
//!
//! The machine appends these actions to the entry's reply, and the node removes them. They are equal on all nodes.
//!
//! ```text
//! for each proxy to wake: its name 8 · reason 1
//! their count 4 · the timer's log time 8, or all ones
//! ```

/// The ID of the service's event stream. An event's key is a proxy's name in big endian, and its body is a reason.
pub const STREAM: u64 = 1;

/// The proxy has new messages.
pub const READ: u8 = 0;
/// A blocked client of the proxy can be served or has timed out, which takes a write from that proxy.
pub const WRITE: u8 = 1;

const WAKE_BYTES: usize = 9;

/// The actions of one entry.
#[derive(Clone, Copy, Debug)]
pub struct Actions<'a> {
    wakes: &'a [[u8; WAKE_BYTES]],
    timer_us: u64,
}

impl<'a> Actions<'a> {
    /// Splits the server's answer into the reply and the actions.
    #[must_use]
    pub fn split(answer: &'a [u8]) -> Option<(&'a [u8], Self)> {
        let (front, &timer) = answer.split_last_chunk()?;
        let (front, &count) = front.split_last_chunk()?;
        let len = usize::try_from(u32::from_be_bytes(count)).ok()?.checked_mul(WAKE_BYTES)?;
        let (reply, wakes) = front.split_at(front.len().checked_sub(len)?);
        Some((reply, Self { wakes: wakes.as_chunks().0, timer_us: u64::from_be_bytes(timer) }))
    }

    /// The key and the body of each event.
    pub fn events(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        self.wakes.iter().map(|wake| wake.split_at(WAKE_BYTES - 1))
    }

    /// The log time at which the machine next needs an entry.
    #[must_use]
    pub fn timer_us(&self) -> Option<u64> {
        Some(self.timer_us).filter(|&due| due != u64::MAX)
    }
}

pub(crate) fn put(wakes: &[(u64, u8)], timer_us: Option<u64>, out: &mut Vec<u8>) {
    for (proxy, reason) in wakes {
        out.extend_from_slice(&proxy.to_be_bytes());
        out.push(*reason);
    }
    out.extend_from_slice(&u32::try_from(wakes.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(&timer_us.unwrap_or(u64::MAX).to_be_bytes());
}
