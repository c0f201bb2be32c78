//! The rates of open-loop experiments, which follow from a measured capacity.

/// The p99 limit, in microseconds, of the search that sets the rate of [`crate::Load::LeaderKilled`].
pub const LEADER_KILLED_P99_US: u32 = 500;

/// The rates of a [`crate::Load::Curve`], in ascending order, for a system that saturates at `capacity_rps`.
///
/// The steps narrow towards the capacity, where latency changes fastest. `is_quick` selects fewer steps.
#[must_use]
pub fn curve_rates(capacity_rps: f64, is_quick: bool) -> Vec<f64> {
    let fractions: &[f64] = if is_quick {
        &[0.05, 0.5, 0.8, 0.95]
    } else {
        &[0.02, 0.2, 0.4, 0.6, 0.7, 0.8, 0.87, 0.92, 0.95, 0.98, 1.0]
    };
    fractions.iter().map(|fraction| fraction * capacity_rps).collect()
}
