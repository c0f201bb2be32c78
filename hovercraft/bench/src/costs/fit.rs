//! Finds the costs that best explain the times of turns: least squares without negative costs.

use figures::costs::{Half, Work};

use super::Sample;

const KINDS: usize = 6;

/// Sweeps of the coordinate descent. Some kinds of work nearly always occur together, so it converges slowly.
const SWEEPS: u32 = 20_000;

fn counts(work: &Work) -> [f64; KINDS] {
    let &Work { turns, requests, messages, commands, packets, bytes, .. } = work;
    let mut counts = [turns, requests, messages, commands, packets, bytes].map(f64::from);
    counts[KINDS - 1] /= 1e3;
    counts
}

/// Rounds to whole nanoseconds. A negative time is a measurement error, and becomes 0.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(super) fn whole(ns: f64) -> u32 {
    ns.round() as u32
}

/// Fits the costs. Each squared error is divided by its turn's time, so that long turns do not dominate.
pub(super) fn fit(samples: &[Sample]) -> Half {
    let (mut products, mut targets) = ([[0.0; KINDS]; KINDS], [0.0; KINDS]);
    for (work, time) in samples {
        let (counts, ns) = (counts(work), (time.as_secs_f64() * 1e9).max(1.0));
        for ((row, target), count) in products.iter_mut().zip(&mut targets).zip(counts) {
            *target += count;
            row.iter_mut().zip(counts).for_each(|(sum, other)| *sum += count * other / ns);
        }
    }
    let mut costs = [0.0; KINDS];
    for _ in 0..SWEEPS {
        for (kind, row) in products.iter().enumerate().filter(|(kind, row)| row[*kind] > 0.0) {
            let explained: f64 = row.iter().zip(costs).map(|(product, cost)| product * cost).sum();
            costs[kind] = (costs[kind] + (targets[kind] - explained) / row[kind]).max(0.0);
        }
    }
    let mut half = Half::default();
    [
        half.turn_ns,
        half.request_ns,
        half.message_ns,
        half.command_ns,
        half.packet_ns,
        half.kilobyte_ns,
    ] = costs.map(whole);
    half
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_costs_are_recovered_and_work_that_never_occurs_costs_nothing() {
        let mut known = Half::default();
        (known.turn_ns, known.request_ns, known.message_ns) = (70, 110, 45);
        (known.packet_ns, known.kilobyte_ns) = (200, 300);
        let sample = |at: u32| {
            let mut work = Work::default();
            (work.turns, work.requests, work.messages) = (1, at % 7, at % 5);
            (work.packets, work.bytes) = (at % 3, at % 11 * 100);
            (work, known.time(&work))
        };
        assert_eq!(fit(&(0..500).map(sample).collect::<Vec<_>>()), known);
    }
}
