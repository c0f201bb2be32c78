//! A bond of two `net_null` devices, with DPDK's bonding driver.

use core::time::Duration;
use std::process::Command;
use std::{env, thread};

use dataplane::backend::Queue;
use dataplane::dpdk::port::Device;
use dataplane::dpdk::{Dpdk, DpdkConfig, Eal};

use super::host::{address, group};

const CHILD: &str = "HOVERCRAFT_TEST_CHILD";

/// The first device never receives a frame, and the second one always does.
const EAL: &str = "--no-huge -m 128 --no-pci --no-shconf --no-telemetry --lcores 0@0 \
    --vdev net_null0,no-rx=1 --vdev net_null1";

/// The test needs an EAL of its own, so it runs in a child process.
#[test]
fn frames_on_the_standby_link_discard_no_reply() {
    if !dpdk_sys::SHIM_HAS_BONDS {
        return testing::skip(format_args!("this DPDK has no bonding driver"));
    }
    if env::var_os(CHILD).is_none() {
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(["--exact", thread::current().name().unwrap()]).env(CHILD, "1");
        return assert!(child.status().unwrap().success());
    }
    let eal = Eal::start(&Vec::from_iter(EAL.split(' ').map(str::to_owned))).unwrap();
    let key = if eal.version().as_str() < "DPDK 23.11" { "slave" } else { "member" };
    let line = format!("net_bonding0,mode=1,{key}=net_null0,{key}=net_null1,primary=net_null0");
    let config = DpdkConfig {
        hold_for: Duration::from_secs(600),
        ..DpdkConfig::new(address(1), 24, Device::Added(line))
    };
    let mut bond = Dpdk::open(&eal, config).unwrap();
    let mut application = bond.transmit_queue().unwrap();
    assert_eq!(application.send_all(&[group(); 500], b"reply", &[]), 500);
    application.flush();
    // The bond transmits once it has polled its members' links.
    let end = bond.now() + Duration::from_secs(30);
    while bond.port_stats().sent < 500 {
        assert!(bond.now() < end, "the replies were lost");
        bond.receive(&mut |_| ());
    }
    assert!(bond.port_stats().received > 0, "no frame arrived on the standby link");
    assert_eq!(bond.counters().dropped_send, 0);
}
