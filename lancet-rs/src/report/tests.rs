//! The report says what was measured, in both forms.

use serde_json::Value;

use super::*;
use crate::measure::Ending;

fn origin(has_writes: bool) -> Origin {
    let command = "lancet --rate 100".to_owned();
    Origin { has_writes, open: None, plain_rps_max: None, seed: 7, command }
}

/// Two phases of a second: 100 answers at 1 ms, then 50 answers at 2 ms, one of each other ending, and a silent half.
fn report(late: u64) -> Report {
    let phases = Phases::parse("before:1s,leader killed:1s").unwrap();
    let mut measures = Measures::new(&phases, Duration::from_secs(1));
    for place in 0..2_u64 {
        let phase = &mut measures.phases[usize::try_from(place).unwrap()];
        for request in 0..100 / (place + 1) {
            phase.counts.scheduled += 1;
            phase.end(Ending::Answered);
            phase.from_schedule.record((place + 1) * 1_000_000);
            phase.from_send.record(900_000);
            phase.pacing.record(late);
            measures.writes.mark(place * 1_000_000_000 + request * 10_000_000);
        }
    }
    let second = &mut measures.phases[1];
    for ending in [Ending::Refused, Ending::Unknown, Ending::Unsent] {
        second.counts.scheduled += 1;
        second.end(ending);
    }
    (second.counts.nacks, second.counts.retries) = (7, 8);
    Report::new(&phases, &measures, origin(true))
}

#[test]
fn the_json_has_the_promised_fields() {
    let json: Value = serde_json::from_str(&report(1_000).json().unwrap()).unwrap();
    let [before, killed] = [0, 1].map(|place| &json["phases"][place]);
    assert_eq!(before["name"], "before");
    assert_eq!((&before["offered_rps"], &before["achieved_rps"]), (&100.0.into(), &100.0.into()));
    assert_eq!((&killed["offered_rps"], &killed["achieved_rps"]), (&53.0.into(), &50.0.into()));
    assert_eq!(before["longest_write_gap_ms"], 10.0);
    // The second phase is silent from its 490th millisecond on.
    assert_eq!(killed["longest_write_gap_ms"], 510.0);
    assert_eq!(json["longest_write_gap_ms"], 510.0);
    assert_eq!(json["operations"], 153);
    assert_eq!(
        (&killed["nacks"], &killed["retries"], &killed["unknown"]),
        (&7.into(), &8.into(), &1.into())
    );
    let close = |value: &Value, wanted: f64| (value.as_f64().unwrap() / wanted - 1.0).abs() < 0.002;
    assert!(close(&before["p50_us"], 1_000.0) && close(&killed["p999_us"], 2_000.0));
    assert!(close(&json["total"]["p50_us"], 1_000.0) && close(&json["total"]["p99_us"], 2_000.0));
    assert!(close(&json["total"]["from_send_p99_us"], 900.0));
    assert_eq!(json["command"], "lancet --rate 100");
    assert_eq!(json["seed"], 7);
    assert!(json["version"].as_str().unwrap().starts_with("lancet "));
    let warnings = json["warnings"].as_array().unwrap();
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].as_str().unwrap().starts_with("leader killed: 3 of 53 requests were not"));
}

#[test]
fn the_table_has_a_line_for_each_phase_and_the_total() {
    let table = report(1_000).table();
    let lines: Vec<Vec<&str>> = table
        .lines()
        .map(|line| line.split("  ").filter(|cell| !cell.is_empty()).map(str::trim).collect())
        .collect();
    assert_eq!(lines[0], HEADINGS);
    assert_eq!(
        lines[2],
        [
            "leader killed",
            "53",
            "50",
            "2.00 ms",
            "> 2.00 ms",
            "> 2.00 ms",
            "7",
            "8",
            "1",
            "1",
            "1",
            "510.00 ms"
        ]
    );
    assert_eq!(lines[3][..3], ["total", "76", "75"]);
    assert_eq!(lines.len(), 5, "four rows and a warning");
}

#[test]
fn r1_a_generator_that_does_not_keep_up_says_so() {
    let late = report(5_000_000);
    assert_eq!(late.warnings.len(), 3);
    assert!(late.table().contains("warning: before: the generator did not keep up"));
    assert!(late.table().contains("p99 lateness is 5.00 ms"));
}

#[test]
fn r1_packets_lost_on_this_machine_are_said() {
    let phases = Phases::single("run", Duration::from_secs(1));
    let mut measures = Measures::new(&phases, Duration::ZERO);
    let lost = PacketCounts { lost_receiving: 3, lost_sending: 2, ..PacketCounts::default() };
    (0..2).for_each(|_| measures.packets += lost);
    let report = Report::new(&phases, &measures, origin(true));
    assert!(
        report.warnings[0].starts_with("6 packets were dropped at the generator's own sockets")
    );
    assert!(report.warnings[1].starts_with("the system failed to send 4 packets"));
    let json: Value = serde_json::from_str(&report.json().unwrap()).unwrap();
    assert_eq!(json["packets"]["lost_receiving"], 6);
}

#[test]
fn r1_a_rate_that_is_not_the_services_is_said() {
    let phases = Phases::single("run", Duration::from_secs(1));
    let mut measures = Measures::new(&phases, Duration::ZERO);
    measures.phases[0].counts.answered = 31_000;
    measures.answered_late = 9_000;
    measures.answered_until = 1_250_000_000;
    let origin = Origin { plain_rps_max: Some(25_000.0), ..origin(true) };
    let report = Report::new(&phases, &measures, origin);
    assert_eq!(report.total.achieved_rps, 24_800.0);
    assert!(report.warnings[0].contains("25000 requests per second"), "{:?}", report.warnings);
    assert!(report.warnings[1].contains("9000 of 31000 replies"), "{:?}", report.warnings);
}

#[test]
fn slow_replies_lower_the_throughput_only_with_a_backlog() {
    let achieved = |mean_ms: u64, late, until_ms: u64, open| {
        let phases = Phases::single("run", Duration::from_secs(10));
        let mut measures = Measures::new(&phases, Duration::ZERO);
        for _ in 0..10_000 {
            measures.phases[0].end(Ending::Answered);
            measures.phases[0].from_schedule.record(mean_ms * 1_000_000);
        }
        (measures.answered_late, measures.answered_until) = (late, until_ms * 1_000_000);
        Report::new(&phases, &measures, Origin { open, ..origin(true) }).total.achieved_rps
    };
    assert_eq!(achieved(100, 110, 10_480, None), 1_000.0, "a steady service with a long tail");
    assert_eq!(
        achieved(1_250, 2_000, 12_500, None),
        800.0,
        "a service that manages 800 requests/s"
    );
    assert_eq!(achieved(2_500, 2_000, 12_500, Some(2_000)), 800.0, "the same in a closed loop");
}

#[test]
fn without_writes_there_is_no_gap() {
    let phases = Phases::single("run", Duration::from_secs(1));
    let measures = Measures::new(&phases, Duration::ZERO);
    let report = Report::new(&phases, &measures, origin(false));
    assert_eq!(report.longest_write_gap_ms, None);
    assert_eq!(report.total.p50_us, None);
    assert!(report.table().lines().nth(1).unwrap().ends_with('-'));
}

#[test]
fn r3_a_closed_loop_says_what_it_does_not_know() {
    let phases = Phases::single("run", Duration::from_secs(1));
    let measures = Measures::new(&phases, Duration::ZERO);
    let report = Report::new(&phases, &measures, Origin { open: Some(64), ..origin(true) });
    assert!(
        report
            .table()
            .contains("\nnote: closed loop: 64 requests in flight, latency measured from")
    );
    let json: Value = serde_json::from_str(&report.json().unwrap()).unwrap();
    assert_eq!((&json["open"], &json["interrupted_at_seconds"]), (&64.into(), &Value::Null));
}

#[test]
fn r3_an_interrupted_run_is_counted_until_its_end() {
    let phases = Phases::parse("a:1s,b:1s,c:1s").unwrap();
    let mut measures = Measures::new(&phases, Duration::ZERO);
    for (place, answers) in [(0, 100), (1, 50)] {
        let phase = &mut measures.phases[place];
        for _ in 0..answers {
            phase.counts.scheduled += 1;
            phase.end(Ending::Answered);
        }
    }
    measures.stopped_at = Some(1_500_000_000);
    let report = Report::new(&phases, &measures, origin(true));
    let lines: Vec<_> =
        report.phases.iter().map(|line| (line.seconds, line.achieved_rps)).collect();
    assert_eq!(lines, [(1.0, 100.0), (0.5, 100.0)]);
    assert_eq!((report.total.seconds, report.total.achieved_rps), (1.5, 100.0));
    assert_eq!(report.interrupted_at_seconds, Some(1.5));
    assert!(report.table().contains("\nnote: interrupted after 1.5 s: "));
}

#[test]
fn times_choose_their_unit() {
    assert_eq!(
        [None, Some(12.34), Some(1_500.0), Some(2e6)].map(span),
        ["-", "12.3 us", "1.50 ms", "2.00 s"]
    );
}
