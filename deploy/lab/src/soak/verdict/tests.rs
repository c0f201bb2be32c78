//! Verdicts on synthetic samples: tables that fill up pass, and leaks fail.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::*;
use crate::soak::sample::FreeBuffers;

const TEN_MINUTES: Parameters =
    Parameters { wire: "af_packet", nodes: 3, minutes: 10, rate: 1_000, seed: 1 };

/// A healthy run of [`TEN_MINUTES`] in which node 2 is killed at half time.
fn healthy(seed: u64) -> Observations {
    let mut random = StdRng::seed_from_u64(seed);
    let mut observed = Observations::default();
    for node in 1..=3 {
        let mut times = vec![(Phase::RestBefore, 0)];
        times.extend((0..300).step_by(10).map(|seconds| (Phase::AllAlive, seconds)));
        if node != 2 {
            times.extend((300..600).step_by(10).map(|seconds| (Phase::OneDead, seconds)));
            times.push((Phase::RestAfter, 600));
        }
        for (phase, seconds) in times {
            let is_loaded = matches!(phase, Phase::AllAlive | Phase::OneDead);
            let [unordered, receive, transmit] =
                [40, 20, 20].map(|most| if is_loaded { random.random_range(0..most) } else { 0 });
            // Tables fill during the first 100 seconds of each half.
            let filled = u64::from((seconds % 300).min(100)) * 20_000;
            let base = if phase == Phase::AllAlive { 80_000_000 } else { 85_000_000 };
            let values = PerMetric {
                resident_bytes: Some(base + filled + random.random_range(0..300_000)),
                body_bytes: Some(4_000_000 + random.random_range(0..300_000)),
                unordered: Some(unordered),
                receive_buffers: Some(receive),
                transmit_buffers: Some(transmit),
            };
            let free = FreeBuffers {
                receive_buffers: Some(1_728 - receive),
                transmit_buffers: Some(3_264 - transmit),
            };
            let applied = u64::from(seconds) * 990;
            observed.samples.push(Sample { phase, seconds, node, applied, values, free });
        }
    }
    ["loss", "loss", "stop"].into_iter().for_each(|fault| observed.count(fault));
    observed
}

/// A healthy run with `change` applied to the samples of these phases.
fn changed(phases: &[Phase], change: impl Fn(&mut Sample)) -> Observations {
    let mut observed = healthy(1);
    observed.samples.iter_mut().filter(|sample| phases.contains(&sample.phase)).for_each(change);
    observed
}

const LOADED: &[Phase] = &[Phase::AllAlive, Phase::OneDead];

/// Seconds since the warm-up of the sample's half ended.
fn warm(sample: &Sample) -> u64 {
    u64::from(sample.seconds % 300).saturating_sub(100)
}

fn add(amount: u64, value: &mut Option<u64>) {
    *value = value.map(|value| value + amount);
}

fn leak_of_16_bytes_per_request() -> Observations {
    changed(LOADED, |sample| add(warm(sample) * 16_000, &mut sample.values.resident_bytes))
}

fn trends(report: &Report) -> impl Iterator<Item = &Trend> {
    report.halves.iter().flat_map(|half| &half.nodes).flat_map(|node| &node.metrics)
}

#[track_caller]
fn passes(observed: Observations) -> Report {
    let report = judge(TEN_MINUTES, observed);
    assert!(report.passed && report.failures.is_empty(), "{report}");
    assert!(report.to_string().ends_with("\nPASSED: nothing grows\n"), "{report}");
    report
}

/// Asserts that the run fails, and for no other reason than this one.
#[track_caller]
fn fails(observed: Observations, reason: &str) {
    let report = judge(TEN_MINUTES, observed);
    assert!(!report.passed && !report.failures.is_empty(), "{report}");
    assert!(report.failures.iter().all(|failure| failure.contains(reason)), "{report}");
    assert!(report.to_string().contains("\nFAILED:\n"), "{report}");
}

#[test]
fn a_healthy_run_passes_with_every_metric_judged() {
    for seed in 1..=5 {
        let report = passes(healthy(seed));
        assert_eq!(report.halves.each_ref().map(|half| half.nodes.len()), [3, 2]);
        assert_eq!(trends(&report).filter(|trend| trend.judged).count(), 5 * Metric::ALL.len());
    }
}

#[test]
fn growing_memory_fails() {
    fails(leak_of_16_bytes_per_request(), "resident_bytes grows");
    let bodies = |sample: &mut Sample| add(warm(sample) * 9_000, &mut sample.values.body_bytes);
    fails(changed(&[Phase::OneDead], bodies), "one-dead: body_bytes grows");
}

#[test]
fn growing_queues_and_buffer_counts_fail() {
    let requests = |sample: &mut Sample| add(warm(sample), &mut sample.values.unordered);
    fails(changed(&[Phase::AllAlive], requests), "unordered grows");
    let lost = |sample: &Sample| u64::from(sample.seconds / 3);
    let receive = |sample: &mut Sample| add(lost(sample), &mut sample.values.receive_buffers);
    fails(changed(LOADED, receive), "receive_buffers grows");
    let transmit = |sample: &mut Sample| add(lost(sample), &mut sample.values.transmit_buffers);
    fails(changed(LOADED, transmit), "transmit_buffers grows");
}

#[test]
fn buffers_and_requests_that_are_held_after_the_load_fail() {
    let after = |change: fn(&mut Sample)| changed(&[Phase::RestAfter], change);
    fails(after(|sample| add(20, &mut sample.values.receive_buffers)), "receive_buffers at rest");
    fails(after(|sample| add(1, &mut sample.values.unordered)), "unordered at rest");

    let ring = || after(|sample| add(256, &mut sample.values.transmit_buffers));
    fails(ring(), "transmit_buffers at rest");
    assert!(judge(Parameters { wire: "vhost", ..TEN_MINUTES }, ring()).passed);
}

#[test]
fn a_node_that_does_not_answer_fails() {
    let mut observed = healthy(1);
    observed.samples.retain(|sample| {
        sample.phase != Phase::OneDead || sample.node != 3 || sample.seconds <= 310
    });
    fails(observed, "answered too seldom");
}

#[test]
fn spikes_during_faults_are_not_growth() {
    passes(changed(LOADED, |sample| {
        if sample.seconds % 100 == 90 && sample.seconds > 200 && sample.node == 3 {
            sample.values.unordered = Some(1_000);
        }
    }));
}

#[test]
fn low_throughput_fails() {
    let slow = |sample: &mut Sample| sample.applied = u64::from(sample.seconds) * 10;
    fails(changed(&[Phase::AllAlive], slow), "requests applied in");
}

#[test]
fn a_failure_during_the_run_fails() {
    let mut observed = healthy(1);
    observed.failures.push("node 2 exited".to_owned());
    fails(observed, "node 2 exited");
}

#[test]
fn memory_is_not_judged_in_a_short_run() {
    let report = judge(Parameters { minutes: 1, ..TEN_MINUTES }, leak_of_16_bytes_per_request());
    let memory: Vec<&Trend> = trends(&report).filter(|trend| trend.metric.is_memory()).collect();
    assert!(!memory.is_empty() && memory.iter().all(|trend| !trend.judged && !trend.grows));
}

#[test]
fn a_node_on_kernel_udp_has_no_pools_to_judge() {
    let mut observed = healthy(1);
    for sample in &mut observed.samples {
        (sample.values.receive_buffers, sample.values.transmit_buffers) = (None, None);
        sample.free = FreeBuffers::default();
    }
    assert!(passes(observed).rest.iter().all(|rest| rest.metric == Metric::Unordered));
}

#[test]
fn the_json_report_has_its_released_keys() {
    let report = serde_json::to_value(passes(healthy(1))).unwrap();
    assert_eq!(report["faults"], json!({"loss": 2, "stop": 1}));
    let metrics = "body_bytes receive_buffers resident_bytes transmit_buffers unordered";
    for (pointer, expected) in [
        ("", "bounds eras failures faults minutes nodes passed rate rest samples seed wire"),
        ("/bounds", metrics),
        ("/bounds/unordered", "least per_hour"),
        ("/eras/0", "era nodes"),
        ("/eras/0/nodes/0", "applied metrics node samples seconds"),
        ("/eras/0/nodes/0/metrics/0", "grows judged max metric min rise samples slope_per_hour"),
        ("/rest/0", "after before left metric node of"),
        ("/samples/0", "applied era free node numbers t"),
        ("/samples/0/numbers", metrics),
        ("/samples/0/free", "receive_buffers transmit_buffers"),
    ] {
        let object = report.pointer(pointer).unwrap().as_object().unwrap();
        let mut keys: Vec<&str> = object.keys().map(String::as_str).collect();
        keys.sort_unstable();
        assert_eq!(keys.join(" "), expected, "{pointer}");
    }
}
