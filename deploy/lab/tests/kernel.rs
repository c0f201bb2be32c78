//! Real nodes with programs in the kernel: these do the work, and say so; under faults nothing is lost.

use std::time::Instant;

use crate::support::{alone, client, in_full, real, wait_for, wait_until, with_leader};
use crate::torment::survives;
use aya::programs::tc::TcAttach;
use aya::programs::{LinkOrder, SchedClassifier, TcAttachType};
use hovercraft_lab::cluster::{Lab, Plan};
use hovercraft_lab::kernel::Part;
use hovercraft_lab::network::namespaces_possible;
use hovercraft_lab::torment::draw::Kind;
use hovercraft_lab::wire::Wire;
use hovercraft_testkit::PATIENCE;

const LOAD: &str = "--open 2 --sessions 1 --phases run:500ms --workload stss_0_0_0";
const OF_NODES: &[Part] = &[Part::Tc, Part::Quorum, Part::FastAck];

fn plan(test: &str, wire: Wire, parts: &[Part]) -> Option<Plan> {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let release: Vec<u32> = release.split('.').map_while(|one| one.parse().ok()).collect();
    if namespaces_possible().is_err() || release < vec![6, 1] {
        testing::skip(format_args!("{test}: programs in the kernel take root and Linux 6.1"));
        return None;
    }
    Some(Plan { in_kernel: parts.to_vec(), idle: "sleep".to_owned(), ..real(test, wire)? })
}

/// The output of a client's program, which must succeed.
fn run(lab: &Lab, name: &str, arguments: &str) -> String {
    client(&lab.view, name, arguments).succeeds().stdout
}

/// Waits until `hovercraft-ctl status` succeeds and contains `text`, which an election can delay. Returns its output.
fn status_with(lab: &Lab, text: &str) -> String {
    let status = || Some(client(&lab.view, "hovercraft-ctl", "status"));
    wait_for(text, || status().filter(|it| it.is_success() && it.stdout.contains(text))).stdout
}

fn loaded(plan: Plan) -> Lab {
    let (lab, _) = with_leader(&Plan { service: "synthetic".to_owned(), ..plan });
    run(&lab, "lancet", LOAD);
    lab
}

/// Of all nodes together.
fn total(lab: &Lab, name: &str) -> u64 {
    let of = |node| lab.view.status(node).unwrap().more["counters"]["backend"][name].as_u64();
    lab.view.nodes().map(|node| of(node).unwrap()).sum()
}

/// A node is killed: the kernel has none of its programs any more.
fn leaves_nothing(lab: &Lab) {
    let (_, node) = lab.view.state.nodes[0];
    let files = std::fs::read_dir(format!("/proc/{}/fdinfo", node.pid)).unwrap();
    let said: String =
        files.filter_map(|file| std::fs::read_to_string(file.ok()?.path()).ok()).collect();
    let ids: Vec<u32> = said
        .lines()
        .filter_map(|line| line.strip_prefix("prog_id:")?.trim().parse().ok())
        .collect();
    let is_loaded =
        || aya::programs::loaded_programs().flatten().any(|one| ids.contains(&one.id()));
    assert!(is_loaded(), "{said}");
    node.signal(libc::SIGKILL).unwrap();
    // A kernel worker frees them, which takes seconds on a busy machine.
    wait_until("the end of the programs", || !is_loaded());
}

#[test]
fn the_kernel_does_what_is_left_to_it() {
    let _alone = alone();
    let Some(plan) = plan("kernel", Wire::Udp, OF_NODES) else { return };
    let lab = loaded(Plan { nodes: 5, unicast: true, ..plan });
    status_with(&lab, "node 5: in the kernel: fast_ack, quorum, tc\n");
    let begin = Instant::now();
    for name in ["tc_copies", "acks_kept", "quorums", "fast_acks"] {
        // A stall can take up the whole of one load.
        while total(&lab, name) == 0 {
            assert!(begin.elapsed() < PATIENCE, "{name}");
            run(&lab, "lancet", LOAD);
        }
    }
    leaves_nothing(&lab);
    lab.down().unwrap();
}

#[test]
fn the_switch_in_xdp_aggregates_while_its_process_stands_still() {
    let _alone = alone();
    let Some(plan) = plan("in-xdp", Wire::Udp, &[Part::Switch]) else { return };
    let lab = loaded(Plan { aggregated: true, ..plan });
    let heard = || {
        lab.view.status(1).unwrap().more["counters"]["replica"]["aggregates_received"]
            .as_u64()
            .unwrap()
    };
    let (_, switch) = lab.view.aggregator().unwrap();
    let in_use = || {
        let status = |node| lab.view.status(node).ok();
        lab.view.nodes().filter_map(status).any(|status| !status.more["aggregator"].is_null())
    };
    let aggregates = |_| {
        // Only the process can configure the switch. A leader that gave the switch up retries after a pause that doubles.
        let serves = |_| {
            run(&lab, "lancet", LOAD);
            in_use()
        };
        assert!(in_use() || (0..120).any(serves), "no leader uses the switch");
        switch.signal(libc::SIGSTOP).unwrap();
        let before = heard();
        run(&lab, "lancet", LOAD);
        let after = heard();
        switch.signal(libc::SIGCONT).unwrap();
        after > before + 10
    };
    // A stalled leader gives the switch up, and that attempt shows nothing.
    assert!((0..5).any(aggregates));
    lab.down().unwrap();
}

#[test]
fn a_node_that_cannot_serves_and_says_so() {
    let _alone = alone();
    let Some(plan) = plan("fallback", Wire::Xdp, OF_NODES) else { return };
    let lab = loaded(plan);
    let status = status_with(&lab, "node 1: not in the kernel, its log says why: ");
    let log = std::fs::read_to_string(lab.view.path.join("node-1.log")).unwrap();
    assert!(log.contains("packets bypass tc"), "{log}");
    let metrics = lab.view.ask(1, "GET", "/metrics").unwrap().body;
    assert!(String::from_utf8_lossy(&metrics).contains("hovercraft_in_kernel{part=\"tc\"} 0"));
    assert!(status.contains("node 1: in the kernel: af_xdp"), "{status}");
    leaves_nothing(&lab);
    lab.down().unwrap();
}

#[test]
fn a_node_says_when_another_program_keeps_packets_from_its_own() {
    testing::needs!("clang");
    let _alone = alone();
    let Some(plan) = plan("bypassed", Wire::Udp, &[Part::Quorum]) else { return };
    let lab = loaded(plan);
    let source = "__attribute__((section(\"classifier\"))) int accept(void *packet) { return 0; }";
    let compile = format!("echo '{source}' | clang -O2 -target bpf -c -o - -x c -");
    let object = std::process::Command::new("sh").args(["-c", &compile]).output().unwrap().stdout;
    let mut other = aya::Ebpf::load(&object).unwrap();
    let accept: &mut SchedClassifier = other.program_mut("accept").unwrap().try_into().unwrap();
    accept.load().unwrap();
    let namespace = lab.view.state.namespaces.as_ref().unwrap().node(1).unwrap();
    let attach = || {
        hovercraft_lab::ffi::enter_network(std::os::fd::AsFd::as_fd(&namespace)).unwrap();
        accept.attach(
            c"eth0",
            TcAttach::Tcx { attach_type: TcAttachType::Ingress, order: LinkOrder::first() },
        )
    };
    let attached = std::thread::scope(|scope| scope.spawn(attach).join().unwrap());
    if let Err(why) = attached {
        return testing::skip(format_args!("this test needs tcx: {why}"));
    }
    let becomes = |in_use: u64| {
        wait_until("the offload", || total(&lab, "in_kernel_quorum") == in_use);
    };
    becomes(2);
    drop(other);
    becomes(3);
    let log = std::fs::read_to_string(lab.view.path.join("node-1.log")).unwrap();
    assert!(log.contains("another tc program"), "{log}");
    lab.down().unwrap();
}

#[test]
fn offloads_survive_chaos_with_3_nodes() {
    offloads_survive_chaos(3);
}

#[test]
fn offloads_survive_chaos_with_5_nodes() {
    offloads_survive_chaos(5);
}

#[test]
fn offloads_survive_chaos_with_7_nodes() {
    offloads_survive_chaos(7);
}

fn offloads_survive_chaos(nodes: u8) {
    if !in_full() {
        return testing::skip("torments with programs in the kernel: runs with --long");
    }
    let _alone = alone();
    let kinds = [Kind::PauseLeader, Kind::Partial, Kind::Kill, Kind::Transfer, Kind::Replace];
    let on_udp = OF_NODES.chunks(1).chain([OF_NODES]).map(|parts| (Wire::Udp, parts));
    for (wire, parts) in on_udp.chain([(Wire::Xdp, &[][..])]) {
        let Some(of_nodes) = plan("parts", wire, parts) else { return };
        survives(Plan { nodes, ..of_nodes }, &kinds);
    }
    let Some(switch) = plan("switch", Wire::Xdp, &[Part::Switch]) else { return };
    survives(
        Plan { nodes, aggregated: true, admitted: Some(20), ..switch },
        &[Kind::Aggregator, Kind::PauseLeader, Kind::Kill],
    );
}
