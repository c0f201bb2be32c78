//! The parameters and published numbers of each figure.
//!
//! The sources are HovercRaft (EuroSys 2020) and Electrode (NSDI 2023). A number that was read from a plot, or that
//! combines such a number with a percentage from the text, is marked as approximate.

use crate::experiment::{
    Backend, Experiment, KernelPart, Load, Mode, Replier, Setting, System, Workload,
};
use crate::figure::{Figure, Published, Quantity, Series};

const UNDER_SLO: Load = Load::UnderSlo { p99_us: 500 };

const MODES: [(&str, Mode); 4] = [
    ("unreplicated", Mode::Unreplicated),
    ("raft", Mode::Raft),
    ("hovercraft", Mode::Hovercraft),
    ("hovercraft++", Mode::HovercraftPlusPlus),
];

const ALL_PARTS: [KernelPart; 3] = [KernelPart::Tc, KernelPart::FastAck, KernelPart::Quorum];

/// 75 % reads. One request in ten takes ten times as long, and the mean is 10 us.
const BIMODAL: Workload = Workload::Synthetic {
    service_us: 10.0 / 1.9,
    slow_share: 0.1,
    request_bytes: 24,
    reply_bytes: 8,
    reads: 0.75,
};

/// All figures in one setting. Several figures can contain the same experiment.
#[must_use]
pub fn all(setting: Setting) -> Vec<Figure> {
    [
        hovercraft_7,
        hovercraft_7b,
        hovercraft_8,
        hovercraft_9,
        hovercraft_10,
        hovercraft_10b,
        hovercraft_11,
        hovercraft_11b,
        hovercraft_12,
        hovercraft_13,
        hovercraft_13b,
        electrode_5,
        electrode_6,
        electrode_7,
        electrode_8,
    ]
    .iter()
    .map(|figure| figure(setting))
    .collect()
}

const fn writes(service_us: f64, request_bytes: u32, reply_bytes: u32) -> Workload {
    Workload::Synthetic { service_us, slow_share: 0.0, request_bytes, reply_bytes, reads: 0.0 }
}

/// HovercRaft's testbed, with the leader as the only replier.
fn leader_replies(setting: Setting, mode: Mode, nodes: u8) -> System {
    let chooses = matches!(mode, Mode::Hovercraft | Mode::HovercraftPlusPlus);
    System {
        mode,
        nodes: if mode == Mode::Unreplicated { 1 } else { nodes },
        replier: chooses.then_some(Replier::Leader),
        bound: None,
        middlebox: None,
        backend: Backend::Dpdk,
        in_kernel: Vec::new(),
        link_mbit: 10_000,
        setting,
    }
}

/// HovercRaft's testbed in mode `hovercraft++` with balanced replies, or one unreplicated server.
fn balanced(setting: Setting, nodes: u8, bound: Option<u32>) -> System {
    if nodes == 1 {
        return leader_replies(setting, Mode::Unreplicated, 1);
    }
    System {
        replier: Some(match setting {
            Setting::Shipped => Replier::Jbsq,
            Setting::Paper => Replier::JbsqRotating,
        }),
        bound,
        ..leader_replies(setting, Mode::HovercraftPlusPlus, nodes)
    }
}

/// Electrode's testbed and workload. The mode is `hovercraft`, because only that mode has fast acknowledgements.
/// Without multicast, a client sends a copy of each request to each node.
fn electrode(setting: Setting, nodes: u8, parts: &[KernelPart], load: Load) -> Experiment {
    let system = System {
        backend: Backend::Kernel,
        in_kernel: parts.to_vec(),
        link_mbit: 25_000,
        ..leader_replies(setting, Mode::Hovercraft, nodes)
    };
    experiment(system, writes(0.0, 24, 8), load)
}

fn experiment(system: System, workload: Workload, load: Load) -> Experiment {
    Experiment { system, workload, load }
}

fn series(label: &str, experiments: Vec<Experiment>, published: Vec<Published>) -> Series {
    Series { label: label.to_owned(), experiments, published }
}

fn about(x: Option<f64>, quantity: Quantity, value: f64) -> Published {
    Published { x, quantity, value, is_approximate: true }
}

/// An approximate throughput, given in thousands of requests per second.
fn thousands(x: Option<f64>, value: f64) -> Published {
    about(x, Quantity::Throughput, value * 1e3)
}

fn exactly(published: Published) -> Published {
    Published { is_approximate: false, ..published }
}

fn hovercraft_7(setting: Setting) -> Figure {
    let of_mode = |(label, mode)| {
        let system = leader_replies(setting, mode, 3);
        let idle_us = if mode == Mode::Unreplicated { 10.0 } else { 35.0 };
        series(
            label,
            vec![experiment(system, writes(1.0, 24, 8), Load::Curve)],
            vec![about(Some(0.0), Quantity::P99, idle_us), thousands(None, 1_000.0)],
        )
    };
    Figure {
        name: "hovercraft-7",
        title: "Latency and throughput: 3 nodes, 1 us of service",
        claim: "All modes reach almost 1 million requests/s. Up to 950,000, replication adds at most 68 us.",
        x: Quantity::Throughput,
        y: vec![Quantity::P99],
        series: MODES.map(of_mode).into(),
    }
}

/// Without a service time, the limit is the replication itself.
fn hovercraft_7b(setting: Setting) -> Figure {
    let of_mode = |(label, mode)| {
        let run = experiment(leader_replies(setting, mode, 3), writes(0.0, 24, 8), Load::Curve);
        series(label, vec![run], Vec::new())
    };
    Figure {
        name: "hovercraft-7b",
        title: "Latency and throughput: 3 nodes, no service time",
        claim: "The paper has no such experiment.",
        series: MODES.map(of_mode).into(),
        ..hovercraft_7(setting)
    }
}

fn hovercraft_8(setting: Setting) -> Figure {
    const SIZES: [u32; 3] = [24, 64, 512];
    let of_mode = |(label, mode)| {
        let system = leader_replies(setting, mode, 3);
        let run = |bytes| experiment(system.clone(), writes(1.0, bytes, 8), UNDER_SLO);
        // The text gives changes. The rate at 24 bytes is that of figure 9, or of figure 7 for one server.
        let rates = match mode {
            Mode::Unreplicated => [1_000.0; 3],
            Mode::Raft => [985.0, 965.0, 512.0],
            Mode::Hovercraft | Mode::HovercraftPlusPlus => [985.0; 3],
        };
        let published = SIZES.into_iter().zip(rates);
        let published = published.map(|(bytes, rate)| thousands(Some(bytes.into()), rate));
        series(label, SIZES.map(run).into(), published.collect())
    };
    Figure {
        name: "hovercraft-8",
        title: "Throughput with a p99 of 500 us, by request size",
        claim: "Raft loses 2 % at 64 bytes and 48 % at 512 bytes. Request size does not affect the other modes.",
        x: Quantity::RequestBytes,
        y: vec![Quantity::Throughput],
        series: MODES.map(of_mode).into(),
    }
}

fn hovercraft_9(setting: Setting) -> Figure {
    const NODES: [u8; 4] = [3, 5, 7, 9];
    let of_mode = |((label, mode), rates): ((&str, Mode), [f64; 4])| {
        let system = |nodes| leader_replies(setting, mode, nodes);
        let run = |nodes| experiment(system(nodes), writes(1.0, 24, 8), UNDER_SLO);
        let published = NODES.into_iter().zip(rates);
        let published = published.map(|(nodes, rate)| thousands(Some(nodes.into()), rate));
        series(label, NODES.map(run).into(), published.collect())
    };
    let rates = [
        (MODES[1], [985.0, 860.0, 660.0, 560.0]),
        (MODES[2], [985.0, 985.0, 860.0, 785.0]),
        (MODES[3], [985.0; 4]),
    ];
    Figure {
        name: "hovercraft-9",
        title: "Throughput with a p99 of 500 us, by cluster size",
        claim: "With 9 nodes, Raft loses 43 % and HovercRaft loses less. Cluster size does not affect HovercRaft++.",
        x: Quantity::Nodes,
        y: vec![Quantity::Throughput],
        series: rates.map(of_mode).into(),
    }
}

fn hovercraft_10(setting: Setting) -> Figure {
    let of_size = |(label, nodes, rate)| {
        let system = balanced(setting, nodes, Some(128));
        let run = experiment(system, writes(1.0, 24, 6_000), Load::Curve);
        series(label, vec![run], vec![thousands(None, rate)])
    };
    let sizes = [("unreplicated", 1, 185.0), ("3 nodes", 3, 535.0), ("5 nodes", 5, 710.0)];
    Figure {
        name: "hovercraft-10",
        title: "Balanced replies of 6 kB in mode hovercraft++",
        claim: "The text says that 3 and 5 nodes reach almost 3 and 5 times one server. The plot shows 2.9 and 3.8.",
        x: Quantity::Throughput,
        y: vec![Quantity::P99],
        series: sizes.map(of_size).into(),
    }
}

fn hovercraft_11(setting: Setting) -> Figure {
    let of_system = |(label, system, rate)| {
        let run = experiment(system, BIMODAL, Load::Curve);
        series(label, vec![run], vec![thousands(None, rate)])
    };
    let random = System { replier: Some(Replier::Random), ..balanced(setting, 3, Some(32)) };
    let systems = [
        ("unreplicated", balanced(setting, 1, None), 83.0),
        ("random", random, 157.0),
        ("jbsq", balanced(setting, 3, Some(32)), 171.0),
    ];
    Figure {
        name: "hovercraft-11",
        title: "Balanced reads: 3 nodes, 75 % reads, bimodal service times with a mean of 10 us",
        claim: "JBSQ beats random choice. The text gives a gain of 57 % over one server, and the plot shows more.",
        x: Quantity::Throughput,
        y: vec![Quantity::P99],
        series: systems.map(of_system).into(),
    }
}

fn hovercraft_10b(setting: Setting) -> Figure {
    let title = "Throughput with a p99 of 500 us and balanced replies of 6 kB";
    Figure { name: "hovercraft-10b", title, ..under_slo(hovercraft_10(setting)) }
}

fn hovercraft_11b(setting: Setting) -> Figure {
    let title = "Throughput with a p99 of 500 us and balanced reads";
    Figure { name: "hovercraft-11b", title, ..under_slo(hovercraft_11(setting)) }
}

/// Replaces each curve by a search for its highest rate within the limit. The steps of a curve are too coarse for that.
fn under_slo(mut figure: Figure) -> Figure {
    for series in &mut figure.series {
        for run in &mut series.experiments {
            run.load = UNDER_SLO;
            series.published.iter_mut().for_each(|it| it.x = Some(run.system.nodes.into()));
        }
    }
    Figure { x: Quantity::Nodes, y: vec![Quantity::Throughput], ..figure }
}

fn hovercraft_12(setting: Setting) -> Figure {
    let system = System { middlebox: Some(1_000), ..balanced(setting, 3, Some(32)) };
    // The paper offers 165,000 requests/s, and its figure 11 shows about 171,000 under the SLO.
    let load = Load::LeaderKilled { utilization: 165.0 / 171.0 };
    let published = vec![
        exactly(thousands(Some(-1.0), 165.0)),
        exactly(thousands(Some(1.0), 160.0)),
        about(Some(1.0), Quantity::Refused, 5_000.0),
        about(Some(1.0), Quantity::P99, 13_000.0),
    ];
    let runs = vec![experiment(system, BIMODAL, load)];
    Figure {
        name: "hovercraft-12",
        title: "Leader failure under the load of figure 11, with a middlebox limit of 1,000",
        claim: "Throughput falls from 165,000 to 160,000 requests/s, and the middlebox refuses the rest.",
        x: Quantity::Seconds,
        y: vec![Quantity::P99, Quantity::Throughput, Quantity::Refused],
        series: vec![series("hovercraft++", runs, published)],
    }
}

fn hovercraft_13(setting: Setting) -> Figure {
    let run = |nodes| experiment(balanced(setting, nodes, None), Workload::YcsbE, UNDER_SLO);
    let published = vec![
        thousands(Some(1.0), 36.0),
        thousands(Some(3.0), 84.0),
        thousands(Some(5.0), 112.0),
        exactly(thousands(Some(7.0), 142.0)),
    ];
    let runs = [1, 3, 5, 7].map(run).into();
    Figure {
        name: "hovercraft-13",
        title: "YCSB-E on Redis with a p99 of 500 us (1 node is unreplicated)",
        claim: "Seven nodes reach 4 times the throughput of one unreplicated server.",
        x: Quantity::Nodes,
        y: vec![Quantity::Throughput],
        series: vec![series("hovercraft++", runs, published)],
    }
}

/// The paper's Redis runs inside the node and scans in native code, as `kv` does.
fn hovercraft_13b(setting: Setting) -> Figure {
    let run = |nodes| experiment(balanced(setting, nodes, None), Workload::YcsbEOnKv, UNDER_SLO);
    Figure {
        name: "hovercraft-13b",
        title: "YCSB-E on the kv service with a p99 of 500 us (1 node is unreplicated)",
        claim: "With a native scan, the throughput still grows with the nodes.",
        x: Quantity::Nodes,
        y: vec![Quantity::Throughput],
        series: vec![series("hovercraft++", [1, 3, 5, 7].map(run).into(), Vec::new())],
    }
}

/// One of Electrode's curves. `rate` is its highest throughput in thousands of requests per second.
fn closed(
    setting: Setting,
    label: &str,
    nodes: u8,
    parts: &[KernelPart],
    rate: Option<f64>,
) -> Series {
    let clients = vec![1, 2, 4, 8, 16, 32, 64, 128, 256];
    let run = electrode(setting, nodes, parts, Load::Closed { clients });
    let published = rate.map(|rate| thousands(None, rate));
    series(label, vec![run], published.into_iter().collect())
}

fn electrode_5(setting: Setting) -> Figure {
    let of_size = |(nodes, linux, kernel): (u8, f64, f64)| {
        let label = |stack| format!("{nodes} nodes, {stack}");
        [
            closed(setting, &label("Linux"), nodes, &[], Some(linux)),
            closed(setting, &label("eBPF"), nodes, &ALL_PARTS, Some(kernel)),
        ]
    };
    let sizes = [(3, 56.0, 76.0), (5, 32.0, 65.0), (7, 25.0, 56.0)];
    Figure {
        name: "electrode-5",
        title: "Kernel UDP with and without eBPF, in a closed loop",
        claim: "With 3, 5 and 7 replicas, eBPF raises throughput by 34.9, 104.8 and 128.4 %. With two clients, \
                it lowers p50 by 12.5, 20.0 and 25.6 %, and p99 by 11.8, 24.7 and 41.7 %.",
        x: Quantity::Throughput,
        y: vec![Quantity::P50, Quantity::P99],
        series: sizes.into_iter().flat_map(of_size).collect(),
    }
}

fn electrode_6(setting: Setting) -> Figure {
    let steps = [
        ("Linux", 0, Some(32.0)),
        ("tc", 1, Some(42.0)),
        ("tc, fast_ack", 2, None),
        ("tc, fast_ack, quorum", 3, Some(65.0)),
    ];
    let of_step = |(label, parts, rate)| closed(setting, label, 5, &ALL_PARTS[..parts], rate);
    Figure {
        name: "electrode-6",
        title: "The eBPF parts, added one by one: 5 nodes",
        claim: "The broadcast raises throughput by 31.7 %. Fast acknowledgements lower p50 by 4.3 to 12.7 %. \
                Waiting for the quorum raises throughput by another 57.7 %.",
        x: Quantity::Throughput,
        y: vec![Quantity::P50],
        series: steps.map(of_step).into(),
    }
}

fn electrode_7(setting: Setting) -> Figure {
    let of_size = |(nodes, linux, kernel): (u8, f64, f64)| {
        [("Linux", &[][..], linux), ("eBPF", &ALL_PARTS, kernel)].map(|(stack, parts, rate)| {
            let label = format!("{nodes} nodes, {stack}");
            let mut series = closed(setting, &label, nodes, parts, Some(rate));
            series.experiments.iter_mut().for_each(|it| it.workload = Workload::RetwisAddUser);
            series
        })
    };
    let sizes = [(3, 7.1, 9.4), (5, 4.4, 7.9), (7, 3.2, 6.9)];
    Figure {
        name: "electrode-7",
        title: "Retwis with and without eBPF, in a closed loop (a request is a whole transaction)",
        claim: "With 3 to 7 replicas, eBPF raises throughput by 32.3 to 112.9 %, and lowers one client's mean latency \
                by 5.9 to 19.3 %. The paper uses two-phase commit. Here a transaction is one read and one commit.",
        x: Quantity::Throughput,
        y: vec![Quantity::P50],
        series: sizes.into_iter().flat_map(of_size).collect(),
    }
}

fn electrode_8(setting: Setting) -> Figure {
    let of_parts = |(label, parts): (&str, &[KernelPart])| {
        let utilizations = vec![0.2, 0.4, 0.6, 0.8, 0.95];
        let run = electrode(setting, 5, parts, Load::Paced { utilizations });
        series(label, vec![run], Vec::new())
    };
    Figure {
        name: "electrode-8",
        title: "CPU use at evenly spaced arrivals: 5 nodes",
        claim: "eBPF lowers the leader's CPU use by 22.7 to 38.0 %, and a follower's by 16.0 to 35.7 %.",
        x: Quantity::Throughput,
        y: vec![Quantity::LeaderCpu, Quantity::FollowerCpu],
        series: vec![of_parts(("Linux", &[])), of_parts(("eBPF", &ALL_PARTS))],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_have_the_same_series_and_published_numbers() {
        let outline = |setting| {
            let mut outline = Vec::new();
            for figure in all(setting) {
                for series in figure.series {
                    let mut runs = series.experiments.iter();
                    assert!(runs.all(|run| run.system.setting == setting));
                    let count = series.experiments.len();
                    outline.push((figure.name, series.label, count, series.published));
                }
            }
            outline
        };
        assert_eq!(outline(Setting::Shipped), outline(Setting::Paper));
    }

    #[test]
    fn each_published_number_belongs_to_an_axis_of_its_figure() {
        for figure in all(Setting::Paper) {
            for published in figure.series.iter().flat_map(|series| &series.published) {
                let quantity = published.quantity;
                assert!(
                    quantity == figure.x || figure.y.contains(&quantity),
                    "{}: {published:?}",
                    figure.name
                );
            }
        }
    }
}
