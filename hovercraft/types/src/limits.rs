//! The limits in the replicated configuration. They take effect when an entry is applied (design HC7a).
//!
//! An entry is subject to the limits of the configuration at its own index, not the newest one in the log.
//! [`Limits::check`] rejects limits under which a sessionless request could be executed twice.

use core::time::Duration;

use thiserror::Error;

/// Limits that are the same on every node of a cluster.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Limits {
    /// How long a request body may wait to be ordered (HC8).
    pub unordered_expiry: Duration,
    /// The maximum lifetime of a packet in the network.
    pub packet_life: Duration,
    /// How long after its entry a sessionless request may still get a reply. Long replies are kept as long (HC3c).
    pub answer_ttl: Duration,
    /// How long sessionless request IDs are remembered, in log time (HC7c). If `copies_within` is zero, an identical
    /// request within this window is a duplicate.
    pub plain_window: Duration,
    /// The time within which network duplicates of a packet reach a node. An identical standard R2P2 request that
    /// arrives later is a new request. Zero means that sessionless clients retry.
    pub copies_within: Duration,
    /// A session expires after this much log time without an applied entry (HC7b).
    pub session_expiry: Duration,
    /// The maximum number of request IDs in `plain_window`.
    pub plain_ids_max: u32,
    /// The maximum number of sessions.
    pub sessions_max: u32,
    /// How many request numbers above a session's floor may be in use.
    pub session_window: u32,
    /// The longest reply that snapshots keep for retries, in bytes. Each node keeps longer ones locally.
    pub reply_keep_max: u32,
    /// The size of the reply cache for all sessions and IDs, in bytes (HC12). See [`Self::replies_max`].
    pub replies_bytes_max: u64,
    /// The longest request body, in bytes.
    pub request_max: u32,
    /// The longest reply, in bytes. A longer one is replaced by the refusal "reply too long".
    pub reply_max: u32,
}

/// An invalid limit, with its value, its bound and a remedy.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("{field} = {value}: must be {bound}; {remedy}")]
pub struct LimitError {
    /// The name of the field in the configuration file.
    pub field: &'static str,
    /// Its value. Durations are in milliseconds.
    pub value: u64,
    /// The bound that it violates.
    pub bound: LimitBound,
    /// How to fix it.
    pub remedy: &'static str,
}

/// A bound on a limit.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum LimitBound {
    /// The minimum.
    #[error("at least {0}")]
    AtLeast(u64),
    /// The maximum.
    #[error("at most {0}")]
    AtMost(u64),
}

/// The maximum number of packets in a message. The header field has 16 bits, but longer messages are not useful.
pub const PACKETS_MAX: u32 = 1_024;

/// Added to a duration to round it up to whole milliseconds.
const ROUND_UP: Duration = Duration::from_nanos(999_999);

/// Payload of one packet of a session's reply, in bytes.
const RESPONSE_PAYLOAD: u32 = 1_432;

impl Default for Limits {
    fn default() -> Self {
        Self {
            unordered_expiry: Duration::from_millis(400),
            packet_life: Duration::from_millis(100),
            answer_ttl: Duration::from_millis(400),
            plain_window: Duration::from_secs(1),
            copies_within: Duration::from_micros(400),
            session_expiry: Duration::from_secs(60),
            plain_ids_max: 262_144,
            sessions_max: 1_024,
            session_window: 4_096,
            reply_keep_max: 1_024,
            replies_bytes_max: 256 << 20,
            request_max: 262_144,
            reply_max: PACKETS_MAX * RESPONSE_PAYLOAD,
        }
    }
}

impl Limits {
    /// The largest value of each size that [`Self::cover`] compares. This is not a valid set of limits.
    #[doc(hidden)]
    pub const LARGEST: Self = Self {
        unordered_expiry: Duration::ZERO,
        packet_life: Duration::ZERO,
        answer_ttl: Duration::ZERO,
        plain_window: Duration::ZERO,
        copies_within: Duration::ZERO,
        session_expiry: Duration::ZERO,
        plain_ids_max: u32::MAX,
        sessions_max: u32::MAX,
        session_window: u32::MAX,
        reply_keep_max: u32::MAX,
        replies_bytes_max: u64::MAX,
        request_max: 0,
        reply_max: 0,
    };

    /// These limits, raised until they cover `other`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_sizes_of(&self, other: &Self) -> Self {
        Self {
            plain_ids_max: self.plain_ids_max.max(other.plain_ids_max),
            sessions_max: self.sessions_max.max(other.sessions_max),
            session_window: self.session_window.max(other.session_window),
            reply_keep_max: self.reply_keep_max.max(other.reply_keep_max),
            replies_bytes_max: self.replies_bytes_max.max(other.replies_bytes_max),
            ..*self
        }
    }

    /// Adapts these limits to a cluster that currently has `in_force`. A `copies_within` of zero stays zero, because
    /// the cluster's sessionless clients retry.
    #[must_use]
    pub fn under_rules_of(&self, in_force: &Self) -> Self {
        let repeat = in_force.copies_within.is_zero();
        Self { copies_within: if repeat { Duration::ZERO } else { self.copies_within }, ..*self }
    }

    /// The number of replies that are cached, whatever their lengths. Further replies count as too long (HC7d).
    #[must_use]
    #[inline]
    pub fn replies_max(&self) -> u64 {
        self.replies_bytes_max / u64::from(self.reply_keep_max.max(1))
    }

    /// Whether tables, rings and cached replies need no more memory under `other` than under these limits.
    ///
    /// A node checks this before it reads a snapshot, because snapshots can be forged if there is no cluster key
    /// (HC13).
    #[must_use]
    pub fn cover(&self, other: &Self) -> bool {
        let sizes = |of: &Self| {
            let numbers = [of.plain_ids_max, of.sessions_max, of.session_window, of.reply_keep_max];
            numbers.map(u64::from)
        };
        let within = |(own, others): (u64, u64)| others <= own;
        sizes(self).into_iter().zip(sizes(other)).all(within)
            && other.replies_bytes_max <= self.replies_bytes_max
    }

    /// Checks that the limits are in range and preserve HC7.
    ///
    /// # Errors
    ///
    /// [`LimitError`] for the first bound that is violated.
    pub fn check(&self) -> Result<(), LimitError> {
        let at_least = |field, value: u64, bound: u64, remedy| {
            let error = LimitError { field, value, bound: LimitBound::AtLeast(bound), remedy };
            if value < bound { Err(error) } else { Ok(()) }
        };
        let at_most = |field, value: u64, bound: u64, remedy| {
            let error = LimitError { field, value, bound: LimitBound::AtMost(bound), remedy };
            if value > bound { Err(error) } else { Ok(()) }
        };
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        // Round up to whole milliseconds.
        let late = self.unordered_expiry.saturating_add(self.packet_life);
        let late = ms(late.saturating_add(self.answer_ttl).saturating_add(ROUND_UP));
        at_least("unordered_expiry", ms(self.unordered_expiry), 10, "raise it")?;
        at_least("answer_ttl", ms(self.answer_ttl), 10, "raise it")?;
        at_least(
            "plain_window",
            ms(self.plain_window),
            late,
            "raise it, or lower unordered_expiry, packet_life or answer_ttl, whose sum it must reach",
        )?;
        at_least(
            "session_expiry",
            ms(self.session_expiry),
            10 * ms(self.plain_window),
            "raise it to ten times plain_window",
        )?;
        at_most("plain_window", ms(self.plain_window), 3_600_000, "lower it")?;
        at_most(
            "copies_within",
            ms(self.copies_within.saturating_add(ROUND_UP)),
            ms(self.packet_life.saturating_add(ROUND_UP)),
            "lower it, or raise packet_life",
        )?;
        at_most("session_expiry", ms(self.session_expiry), 86_400_000, "lower it")?;
        at_least("plain_ids_max", self.plain_ids_max.into(), 1, "raise it")?;
        at_most("plain_ids_max", self.plain_ids_max.into(), 1 << 24, "lower it")?;
        at_least("sessions_max", self.sessions_max.into(), 1, "raise it")?;
        at_most("sessions_max", self.sessions_max.into(), 1 << 20, "lower it")?;
        at_least("session_window", self.session_window.into(), 1, "raise it")?;
        at_most("session_window", self.session_window.into(), 32_768, "lower it")?;
        let kept = u64::from(self.sessions_max) * u64::from(self.session_window);
        at_most("session_window * sessions_max", kept, 1 << 28, "lower one of them")?;
        at_least("request_max", self.request_max.into(), 1, "raise it")?;
        at_most("request_max", self.request_max.into(), (PACKETS_MAX * 1_440).into(), "lower it")?;
        at_least("reply_max", self.reply_max.into(), 8, "raise it")?;
        at_most(
            "reply_max",
            self.reply_max.into(),
            (PACKETS_MAX * RESPONSE_PAYLOAD).into(),
            "lower it",
        )?;
        at_most("reply_keep_max", self.reply_keep_max.into(), self.reply_max.into(), "lower it")?;
        let longest = self.reply_keep_max.into();
        at_least("replies_bytes_max", self.replies_bytes_max, longest, "raise it")?;
        at_most("replies_bytes_max", self.replies_bytes_max, 1 << 40, "lower it")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_hold_together() {
        assert_eq!(Limits::default().check(), Ok(()));
    }

    #[test]
    fn hc7a_a_window_shorter_than_what_may_come_late_is_refused() {
        let limits = Limits { answer_ttl: Duration::from_millis(501), ..Limits::default() };
        let error = limits.check().unwrap_err();
        assert_eq!((error.field, error.bound), ("plain_window", LimitBound::AtLeast(1_001)));
    }

    #[test]
    fn hc7a_parts_of_milliseconds_count() {
        let [unordered_expiry, packet_life, answer_ttl] =
            [400_900, 100_900, 498_300].map(Duration::from_micros);
        let limits = Limits { unordered_expiry, packet_life, answer_ttl, ..Limits::default() };
        let error = limits.check().unwrap_err();
        assert_eq!((error.field, error.bound), ("plain_window", LimitBound::AtLeast(1_001)));
    }

    #[test]
    fn hc7a_sessions_outlive_ten_plain_windows() {
        let limits = Limits { session_expiry: Duration::from_millis(9_999), ..Limits::default() };
        assert_eq!(limits.check().unwrap_err().field, "session_expiry");
    }
}
