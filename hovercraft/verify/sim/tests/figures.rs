//! A small version of each figure's claim, and checks of the model against queueing theory.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use figures::costs::Costs;
use figures::{Experiment, Load, Point, Setting, Workload};
use hovercraft_sim::experiment::{Effort, reference_costs, run};

/// The experiment at place `at` of a series.
fn experiment(setting: Setting, figure: &str, label: &str, at: usize) -> Experiment {
    let figure = figures::all(setting).into_iter().find(|one| one.name == figure).unwrap();
    let mut series = figure.series.into_iter().find(|series| series.label == label).unwrap();
    series.experiments.remove(at)
}

fn paper(figure: &str, label: &str, at: usize) -> Experiment {
    experiment(Setting::Paper, figure, label, at)
}

fn points(experiment: &Experiment) -> Vec<Point> {
    run(experiment, &reference_costs(), Effort::Quick).unwrap()
}

fn with_load(mut experiment: Experiment, load: Load) -> Experiment {
    experiment.load = load;
    experiment
}

/// The highest rate with a p99 of 500 us.
fn under_slo(figure: &str, label: &str, at: usize) -> f64 {
    points(&with_load(paper(figure, label, at), Load::UnderSlo { p99_us: 500 }))[0].achieved_rps
}

fn closed(experiment: Experiment, clients: u32) -> Point {
    points(&with_load(experiment, Load::Closed { clients: vec![clients] }))[0]
}

fn capacity(figure: &str, label: &str, at: usize) -> f64 {
    closed(paper(figure, label, at), 200).achieved_rps
}

/// The capacity at 1 Gbit/s, where the links are the limit on any reference machine.
fn capacity_on_slow_links(figure: &str, label: &str, at: usize) -> f64 {
    let mut slow = paper(figure, label, at);
    slow.system.link_mbit = 1_000;
    closed(slow, 100).achieved_rps
}

#[track_caller]
fn assert_ratio(value: f64, other: f64, least: f64, most: f64) {
    assert!((least..=most).contains(&(value / other)), "{value} / {other} = {}", value / other);
}

/// Erlang's formula for the waiting time of an M/D/1 queue, in service times.
fn md1_wait(utilization: f64, quantile: f64) -> f64 {
    let share_within = |time: f64| {
        let terms = (0..).take_while(|&k| f64::from(k) <= time).map(|k: i32| {
            let x = utilization * (f64::from(k) - time);
            x.powi(k) * (-x).exp() / (1..=k).map(f64::from).product::<f64>()
        });
        (1.0 - utilization) * terms.sum::<f64>()
    };
    (0..).map(|step| f64::from(step) / 200.0).find(|&time| share_within(time) >= quantile).unwrap()
}

#[test]
fn a_server_without_costs_is_an_m_d_1_queue() {
    let mut server = paper("hovercraft-7", "unreplicated", 0);
    // A turn of the application half ends after 50 us, so each of these replies leaves at once.
    let Workload::Synthetic { service_us, .. } = &mut server.workload else { unreachable!() };
    *service_us = 100.0;
    let mut free = Costs::default();
    free.assumed.link_delay_ns = 0;
    let curve = run(&server, &free, Effort::Full).unwrap();
    for point in &curve[..5] {
        let utilization = point.offered_rps.unwrap() / 10_000.0;
        let expected = |quantile| 100.0 * (1.0 + md1_wait(utilization, quantile));
        assert_ratio(point.achieved_rps, point.offered_rps.unwrap(), 0.97, 1.03);
        assert_ratio(point.p50_us.unwrap(), expected(0.5), 0.95, 1.05);
        assert_ratio(point.p99_us.unwrap(), expected(0.99), 0.88, 1.12);
    }
}

#[test]
fn bursts_cost_the_leader_less_per_request_than_single_requests() {
    let [single, bursts] = [1, 32].map(|requests| {
        let load = Load::Bursts { requests, rate: 50_000 };
        points(&with_load(paper("hovercraft-8", "hovercraft", 0), load))[0]
    });
    assert_ratio(single.achieved_rps, 50_000.0, 0.98, 1.02);
    assert_ratio(bursts.achieved_rps, 50_000.0, 0.98, 1.02);
    assert_ratio(bursts.leader_busy_ns.unwrap(), single.leader_busy_ns.unwrap(), 0.1, 0.6);
}

#[test]
fn figure_7_replication_adds_little_latency_and_costs_little_throughput() {
    let [alone, replicated] =
        ["unreplicated", "hovercraft++"].map(|mode| points(&paper("hovercraft-7", mode, 0)));
    let added_us = replicated[1].p99_us.unwrap() - alone[1].p99_us.unwrap();
    assert!((4.0..68.0).contains(&added_us), "{added_us}");
    assert_ratio(replicated[3].achieved_rps, alone[3].achieved_rps, 0.9, 1.05);
}

#[test]
fn figure_8_request_size_limits_raft_and_not_hovercraft() {
    // At the paper's link rate, batching hides the difference.
    let rates = |mode| [0, 2].map(|at| capacity_on_slow_links("hovercraft-8", mode, at));
    let ([raft_short, raft_long], [short, long]) = (rates("raft"), rates("hovercraft"));
    assert_ratio(raft_short, short, 0.7, 1.3);
    // Every node receives each body once, but the leader of `raft` also sends it twice.
    assert_ratio(raft_long, long, 0.4, 0.7);
}

#[test]
fn figure_9_cluster_size_limits_raft_and_not_the_aggregator() {
    // At the paper's link rate, batching hides the difference.
    let rates = |mode| [0, 3].map(|at| capacity_on_slow_links("hovercraft-9", mode, at));
    let ([raft_3, raft_9], [three, nine]) = (rates("raft"), rates("hovercraft++"));
    assert_ratio(nine, three, 0.9, 1.1);
    assert_ratio(raft_9, raft_3, 0.2, 0.6);
}

#[test]
fn figure_10_reply_throughput_grows_with_the_nodes() {
    let [one, three, five] = ["unreplicated", "3 nodes", "5 nodes"]
        .map(|label| capacity_on_slow_links("hovercraft-10", label, 0));
    assert_ratio(one * 6_000.0 * 8.0, 1e9, 0.85, 1.0);
    assert_ratio(three, one, 2.5, 3.1);
    // Five nodes reach only about three times one link's rate, as in the progress case `slow-links`.
    assert_ratio(five, three, 1.1, 1.7);
}

#[test]
fn figure_11_jbsq_beats_random_and_one_server() {
    let [one, jbsq] = ["unreplicated", "jbsq"].map(|label| under_slo("hovercraft-11", label, 0));
    assert_ratio(jbsq, one, 1.5, 2.5);
    let [random, jbsq] = ["random", "jbsq"].map(|label| {
        let load = Load::Closed { clients: vec![16] };
        points(&with_load(paper("hovercraft-11", label, 0), load))[0]
    });
    assert!(
        jbsq.achieved_rps > random.achieved_rps && jbsq.p99_us < random.p99_us,
        "{jbsq:?} {random:?}"
    );
}

#[test]
fn figure_12_service_continues_after_the_leader_is_killed() {
    let timeline = points(&paper("hovercraft-12", "hovercraft++", 0));
    let (before, after) = (timeline[0], timeline[4]);
    assert!(before.seconds < Some(0.0) && after.seconds > Some(0.0));
    assert!(before.refused_rps == 0.0 && after.refused_rps > 0.0, "{timeline:?}");
    assert_ratio(after.achieved_rps, before.achieved_rps, 0.75, 1.0);
    // The middlebox admits 1,000 requests, which bounds the latency (Little's law).
    assert_ratio(after.p99_us.unwrap(), 1e9 / after.achieved_rps, 0.5, 1.5);
}

#[test]
fn figure_13_redis_scans_scale_with_the_nodes() {
    let [one, three, seven] = [0, 1, 3].map(|at| capacity("hovercraft-13", "hovercraft++", at));
    assert_ratio(three, one, 2.3, 3.0);
    assert_ratio(seven, one, 4.0, 7.0);
    assert!(capacity("hovercraft-13b", "hovercraft++", 0) > 2.0 * one, "a native scan is faster");
}

#[test]
fn electrode_5_and_6_the_kernel_parts_raise_throughput_and_lower_latency() {
    let [linux, tc, all] =
        ["Linux", "tc", "tc, fast_ack, quorum"].map(|label| paper("electrode-6", label, 0));
    let median = |experiment: &Experiment| closed(experiment.clone(), 1).p50_us.unwrap();
    assert!(median(&all) < median(&tc) && median(&tc) < median(&linux));
    assert_ratio(closed(all, 32).achieved_rps, closed(linux, 32).achieved_rps, 1.2, 3.0);
}

#[test]
fn electrode_8_the_kernel_parts_save_cpu_time() {
    let [linux, bpf] = ["Linux", "eBPF"].map(|label| {
        let load = Load::Paced { utilizations: vec![0.1] };
        points(&with_load(paper("electrode-8", label, 0), load))[0]
    });
    assert_eq!(linux.offered_rps, bpf.offered_rps);
    assert_ratio(bpf.leader_cpu_percent.unwrap(), linux.leader_cpu_percent.unwrap(), 0.3, 0.95);
    assert_ratio(bpf.follower_cpu_percent.unwrap(), linux.follower_cpu_percent.unwrap(), 0.3, 0.95);
}

fn program(arguments: &[&str], input: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hovercraft-sim"));
    command.args(["experiment", "--quick"]).args(arguments);
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn the_program_is_deterministic() {
    let load = Load::Closed { clients: vec![8] };
    let wanted = with_load(experiment(Setting::Shipped, "hovercraft-11", "random", 0), load);
    let input = serde_json::to_string(&wanted).unwrap();
    let printed = String::from_utf8(program(&[], &input).stdout).unwrap();
    assert_eq!(printed.trim(), serde_json::to_string(&points(&wanted)).unwrap());
}

#[test]
fn bad_input_is_named() {
    let good = serde_json::to_string(&paper("hovercraft-8", "raft", 0)).unwrap();
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let cases: [(&[&str], _, _); 4] = [
        (&[], "{}".to_owned(), "standard input is not an experiment"),
        (&[], good.replace("\"nodes\":3", "\"nodes\":0"), "nodes = 0: must be 1 to 9"),
        (&[], good.replace("\"p99_us\":500", "\"p99_us\":1"), "no rate has a p99 of at most 1 us"),
        (&["--costs", manifest], String::new(), "is not a costs file"),
    ];
    for (arguments, input, expected) in cases {
        let output = program(arguments, &input);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(expected), "{error}");
    }
}

#[test]
fn a_transaction_takes_two_round_trips_and_gains_from_the_offloads() {
    let linux = || paper("electrode-7", "5 nodes, Linux", 0);
    let request = closed(paper("electrode-5", "5 nodes, Linux", 0), 1).p50_us.unwrap();
    let ratio = closed(linux(), 1).p50_us.unwrap() / request;
    assert!((1.8..2.8).contains(&ratio), "{ratio}");
    let offloaded = closed(paper("electrode-7", "5 nodes, eBPF", 0), 8).achieved_rps;
    assert!(offloaded > 1.3 * closed(linux(), 8).achieved_rps);
}
