//! What one instance of a typed service has counted about its methods. None of it is replicated state.

use alloc::string::String;
use alloc::vec::Vec;

/// The upper bounds of the buckets of [`MethodCounts::durations`], in nanoseconds. A last bucket has the rest.
pub const DURATION_BOUNDS_NS: [u64; 12] = [
    300,
    1_000,
    3_000,
    10_000,
    30_000,
    100_000,
    300_000,
    1_000_000,
    3_000_000,
    10_000_000,
    100_000_000,
    1_000_000_000,
];

/// The counts of all methods, and the last faults.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct CallReport {
    /// One element for each call of the service.
    pub methods: Vec<MethodCounts>,
    /// The number of rejections for each reason, including those of requests that name no method.
    pub rejections: Vec<(&'static str, u64)>,
    /// The last rejection.
    pub last_rejection: Option<Fault>,
    /// The last timer that has panicked.
    pub last_timer_panic: Option<Fault>,
}

/// The counts of one method.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct MethodCounts {
    /// The method's name.
    pub name: &'static str,
    /// All calls.
    pub calls: u64,
    /// The calls that returned an error or were rejected.
    pub errors: u64,
    /// The calls in each bucket of [`DURATION_BOUNDS_NS`]. A timed call also counts for the untimed ones before it.
    pub durations: [u64; DURATION_BOUNDS_NS.len() + 1],
    /// The sum of those durations.
    pub duration_sum_ns: u64,
}

/// A call or a timer that has failed.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Fault {
    /// Its log index.
    pub index: u64,
    /// Its log time in microseconds.
    pub log_time_us: u64,
    /// The method and the cause, in one line.
    pub text: String,
}
