use super::*;

#[test]
fn ranks_have_no_rounding_errors() {
    let ranks =
        [(100, 0.99), (1_000, 0.999), (101, 0.99), (24, 0.5), (7, 0.0), (7, 1.0), (100, 0.07)];
    assert_eq!(ranks.map(|(count, quantile)| rank(count, quantile)), [99, 999, 100, 12, 1, 7, 7]);
}

#[test]
fn equal_batches_give_the_binomial_interval() {
    // 2.093 standard deviations are 20.8 ranks.
    let tails = [Tail { above: 5, count: 500 }; BATCHES];
    assert_eq!(interval_ranks(&tails, 0.99), [Some(9_879), Some(9_921)]);
}

#[test]
fn a_tail_in_a_single_batch_has_no_upper_bound() {
    let mut tails = [Tail { above: 0, count: 500 }; BATCHES];
    tails[7].above = 100;
    assert_eq!(interval_ranks(&tails, 0.99), [Some(9_690), None]);
}

#[test]
fn an_upper_bound_needs_the_stated_number_of_samples() {
    let upper = |count: u64| {
        let size = |batch: u64| count / 20 + u64::from(batch < count % 20);
        let tails: Vec<_> = (0..20).map(|batch| Tail { above: 0, count: size(batch) }).collect();
        interval_ranks(&tails, 0.99)[1]
    };
    let needed = samples_needed(0.99);
    assert_eq!((upper(needed - 1), upper(needed)), (None, Some(needed)));
    assert_eq!(interval_ranks(&[Tail { above: 9, count: 900 }], 0.99), [None; 2]);
}

#[test]
fn drift_is_a_trend_that_is_significant_and_large() {
    let of = |value: fn(f64) -> f64| trend(&core::array::from_fn(|index| value(index as f64)));
    assert!(of(|index| 100.0 + 5.0 * index).drifts && of(|index| 200.0 - 5.0 * index).drifts);
    assert!(!of(|index| 100.0 + 0.1 * index).drifts, "significant, but small");
    assert!(!of(|index| 100.0 + 50.0 * (index * 7.0 % 5.0)).drifts, "noise");
    assert!(of(|index| if index < 10.0 { 1.0 } else { f64::INFINITY }).drifts);
    let constant = of(|_| f64::INFINITY);
    assert_eq!((constant.ratio, constant.drifts), (1.0, false));
}

#[test]
fn distance_and_dispersion_of_known_samples() {
    let quantiles: Vec<f64> = (0..1_000).map(|at| -((f64::from(at) + 0.5) / 1e3).ln()).collect();
    assert!(distance_to_exponential(&quantiles) < 0.000_6);
    assert!((distance_to_exponential(&[1.0; 50]) - 0.632).abs() < 0.001);
    assert_eq!((dispersion(&[10; 5]), dispersion(&[0, 20]), dispersion(&[0, 0])), (0.0, 20.0, 0.0));
}
