use std::time::Instant;

use hovercraft_engine::admin_client::sample::{NodeSample, cluster_quantile_us};

use super::screen::frame;
use super::*;
use crate::report::QueueStatus;
use hovercraft_health::fixtures::status;

fn sample(at: Instant, applied: [u64; 2], answered: [u64; 3]) -> Sample {
    let bounds = [1e-4, 1e-3, f64::INFINITY];
    let queue = QueueStatus { id: 2, depth: 17, applied: 1, matched: 2, lag: 3 };
    let leader =
        crate::report::NodeStatus { queue: vec![queue], ..status(1, "leader", applied[0]) };
    let node = |id, status| NodeSample::new(id, status, bounds.into_iter().zip(answered).collect());
    let follower = status(2, "follower", applied[1]);
    Sample::new(at, vec![node(1, Some(leader)), node(2, Some(follower)), node(3, None)])
}

#[test]
fn rates_and_quantiles_are_of_the_time_between_two_samples() {
    let begin = Instant::now();
    let first = sample(begin, [400, 300], [0, 50, 50]);
    let second = sample(begin + Duration::from_secs(2), [1_000, 900], [10, 60, 150]);
    let shown = rows(Some(&first), &second);
    assert_eq!((shown[0].applied_per_s, shown[0].answers_per_s), (Some(300.0), Some(50.0)));
    assert_eq!((shown[0].p50_us, shown[1].queue, shown[1].lag), (Some(1e3), Some(17), Some(100)));
    assert_eq!(shown[2].cells()[..3], ["3", "no answer", "-"]);
    let only = rows(None, &second);
    assert_eq!((only[0].applied_per_s, only[0].p99_us), (None, None), "one look has no rates");
    // A node that came back counts from nothing.
    let restarted = sample(begin + Duration::from_secs(2), [1_000, 900], [4, 4, 4]);
    assert_eq!(rows(Some(&first), &restarted)[0].answers_per_s, Some(2.0));
    assert_eq!(exit_code(&shown), SOME_SILENT);
}

#[test]
fn the_cluster_quantile_weighs_members_by_their_replies() {
    let before = sample(Instant::now(), [0, 0], [0, 0, 0]);
    let mut now = sample(Instant::now(), [0, 0], [0, 10, 10]);
    now.nodes[0].answered = vec![(1e-4, 80), (1e-3, 80), (f64::INFINITY, 80)];
    let latency = |share| cluster_quantile_us(&before, &now, share);
    assert_eq!((latency(0.5), latency(0.99)), (Some(100.0), Some(1e3)));
}

#[test]
fn a_frame_has_everybody_and_says_who_leads() {
    let begin = Instant::now();
    let shown = rows(None, &sample(begin, [1_000, 990], [1, 2, 3]));
    let text = frame("g0", &shown, (200, 50));
    let lines: Vec<&str> = text.split("\r\n").collect();
    assert!(lines[0].contains("group g0: node 1 leads"), "{lines:#?}");
    let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(words(lines[1])[..4], ["node", "role", "term", "commit"]);
    assert_eq!(words(lines[2])[1..7], ["1", "leader", "3", "1000", "1000", "0"]);
    assert!(lines[2].starts_with("\x1b[1m"), "it is marked");
    assert_eq!(words(lines[3])[..6], ["2", "follower", "3", "1000", "990", "10"]);
    assert!(lines[4].starts_with("\x1b[31m") && lines[4].contains("no answer"));
    assert!(lines[5].starts_with("q quits"));
}

#[test]
fn lines_end_before_the_edge_of_any_terminal() {
    let begin = Instant::now();
    let now =
        sample(begin + Duration::from_secs(1), [u64::MAX / 2, 1 << 50], [0, 1 << 40, 1 << 41]);
    let shown = rows(Some(&sample(begin, [0, 0], [0, 0, 0])), &now);
    for width in [200, 100, 80, 60, 40, 10] {
        let text = frame("g0", &shown, (width, 24));
        for escape in ["\x1b[H", "\x1b[K", "\x1b[J", "\x1b[0m", "\x1b[1m", "\x1b[31m"] {
            assert!(text.contains(escape));
        }
        let bare = text.replace("\x1b[31m", "").replace("\x1b[0m", "").replace("\x1b[1m", "");
        let bare = bare.replace("\x1b[K", "").replace("\x1b[H", "").replace("\x1b[J", "");
        let longest = bare.split("\r\n").map(str::len).max().unwrap();
        assert!(longest <= width, "{longest} in {width}: {bare}");
        assert!(width < 60 || bare.contains("answers/s  ") && bare.contains("leader"), "{bare}");
    }
    assert_eq!(frame("g0", &shown, (80, 4)).matches("\r\n").count(), 3, "rows fit, too");
}

#[test]
fn nothing_is_no_less_than_zero() {
    assert!(frame("g0", &[], (80, 24)).contains("connecting, 0 answers/s"));
}
