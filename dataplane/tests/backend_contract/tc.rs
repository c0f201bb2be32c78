//! The order of tc programs, and their end. These tests use tcx where the kernel has it, and clsact on Linux 6.1
//! (deploy/tests/nics.sh).

use core::net::Ipv4Addr;
use core::sync::atomic::Ordering::Relaxed;
use core::time::Duration;
use std::io::{BufRead as _, BufReader};
use std::net::UdpSocket;
use std::process::{Command, Stdio};

use dataplane::bpf::{Hook, Object, Program};

use super::namespaces::Bridged;
use super::skipped;

const OWN: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

/// `TC_ACT_OK`, which ends the chain as Cilium's programs do, and `TC_ACT_SHOT`.
const ACCEPT: u64 = 0;
const DROP: u64 = 2;

const INGRESS: &[(&str, Hook)] = &[("filter", Hook::Ingress)];

fn object(functions: &'static [(&'static str, Hook)]) -> &'static Object {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/backend_contract/filter.bpf.in");
    let mut clang = Command::new("clang");
    clang.args(["-O2", "-g", "-target", "bpf", "-mcpu=v3", "-c", "-o", "-", "-x", "c", source]);
    let output =
        clang.arg(format!("-I/usr/include/{}-linux-gnu", std::env::consts::ARCH)).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Box::leak(Box::new(Object { bytes: output.stdout.leak(), functions, words: 2 }))
}

/// Whether one of so many datagrams from the second host reaches the first.
fn arrives(bridged: &Bridged, tries: u32) -> bool {
    let receiver = bridged.host(0).inside(|| UdpSocket::bind((OWN, 0))).unwrap();
    let sender = bridged.host(1).inside(|| UdpSocket::bind("10.77.0.2:0")).unwrap();
    receiver.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    (0..tries).any(|_| {
        sender.send_to(b"x", receiver.local_addr().unwrap()).unwrap();
        receiver.recv(&mut [0]).is_ok()
    })
}

#[test]
fn only_a_program_that_is_attached_first_runs_before_one_that_ends_the_chain() {
    testing::needs!("clang");
    let bridged = match Bridged::new(2) {
        Ok(bridged) => bridged,
        Err(why) => return skipped("the order of tc programs", &why),
    };
    let (host, object) = (bridged.host(0), object(INGRESS));
    let other = host.inside(|| Program::attach_first(object, OWN.into())).unwrap();
    other.shared()[0].store(ACCEPT, Relaxed);
    let last = host.inside(|| Program::attach(object, OWN.into())).unwrap();
    let first = host.inside(|| Program::attach_first(object, OWN.into())).unwrap();
    first.shared()[0].store(u64::MAX, Relaxed);
    assert!(arrives(&bridged, 300));
    assert_eq!(
        [&first, &other, &last].map(|one| one.shared()[1].load(Relaxed) > 0),
        [true, true, false]
    );
    host.inside(|| drop((first, other, last)));
}

#[test]
fn b1_the_program_of_a_killed_process_stops_and_its_filter_is_reused() {
    testing::needs!("clang");
    const CHILD: &str = "HOVERCRAFT_TEST_DROPS_ALL";
    if std::env::var_os(CHILD).is_some() {
        let program = Program::attach(object(INGRESS), OWN.into()).unwrap();
        program.shared()[0].store(DROP, Relaxed);
        println!("attached");
        // Until it is killed, or the test has ended.
        return drop(std::io::stdin().read_line(&mut String::new()));
    }
    let bridged = match Bridged::new(2) {
        Ok(bridged) => bridged,
        Err(why) => return skipped("the end of tc programs", &why),
    };
    for _ in 0..2 {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["tc::b1_", "--nocapture"])
            .env(CHILD, "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = bridged.host(0).inside(|| command.spawn()).unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().ends_with("attached")));
        assert!(!arrives(&bridged, 3));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(arrives(&bridged, 300), "the program outlived its process");
    }
    let show = || Command::new("tc").args(["filter", "show", "dev", "net", "ingress"]).output();
    let filters = String::from_utf8(bridged.host(0).inside(show).unwrap().stdout).unwrap();
    assert!(filters.matches("handle 0x4843").count() <= 1, "{filters}");
}

#[test]
fn an_egress_program_never_runs_on_an_ingress_qdisc() {
    testing::needs!("clang");
    let bridged = match Bridged::new(2) {
        Ok(bridged) => bridged,
        Err(why) => return skipped("tc programs beside an ingress qdisc", &why),
    };
    let (host, object) = (bridged.host(0), object(&[("filter", Hook::Egress)]));
    let tc = |arguments: &str| {
        let output = host.inside(|| Command::new("tc").args(arguments.split(' ')).output());
        assert!(output.unwrap().status.success(), "tc {arguments}");
    };
    let attach = || host.inside(|| Program::attach(object, OWN.into()));
    tc("qdisc add dev net ingress");
    // tcx needs no qdisc.
    let program = attach().unwrap_or_else(|error| {
        assert!(error.to_string().contains("has an ingress qdisc"), "{error}");
        tc("qdisc delete dev net ingress");
        attach().unwrap()
    });
    program.shared()[0].store(DROP, Relaxed);
    assert!(arrives(&bridged, 300));
    host.inside(|| drop(program));
}
