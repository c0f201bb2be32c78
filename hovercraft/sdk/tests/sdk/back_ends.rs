//! Clients and embedded nodes on DPDK and AF_XDP, in network namespaces.

use std::time::Instant;

use hovercraft_engine::admin_client::bootstrap::bootstrap;
use hovercraft_sdk::client::*;
use hovercraft_sdk::node::Embedded;
use hovercraft_testkit::processes::{Network, patient};
use hovercraft_testkit::{Builder, PATIENCE};

use crate::support::*;

/// `None` if this machine cannot create namespaces.
fn in_namespaces(cluster: Builder) -> Option<Builder> {
    cluster.namespaces_without_faults().inspect_err(|why| testing::skip(why)).ok()
}

/// Sends a write of several packets, and returns the reply.
fn write(client: &mut Client<impl Queue>) -> String {
    client.call(Kind::Write, &[7; 3_000]).unwrap().body.text().into_owned()
}

#[track_caller]
fn assert_refused<T>(result: Result<T, impl ToString>, text: &str) {
    let error = result.err().unwrap().to_string();
    assert!(error.contains(text), "{error}");
}

/// Starts the only member twice in this process. A new client writes to it each time.
fn serves_and_restarts<Q: Queue>(
    cluster: &Cluster,
    on_back_end: impl Fn(Embedded) -> Embedded,
    connect: impl Fn() -> Client<Q>,
) {
    for count in ["1", "2"] {
        let node = on_back_end(feed().embedded(cluster).id(1)).start().unwrap();
        if count == "1" {
            let keys = cluster.load_keys().unwrap().map(|file| file.keys());
            #[expect(clippy::disallowed_methods, reason = "the test runs in real time")]
            let end = Instant::now() + PATIENCE;
            bootstrap(&cluster.groups[0], keys.as_ref(), PATIENCE, end).unwrap();
        }
        node.wait_ready(PATIENCE).unwrap();
        assert_eq!(write(&mut connect()), count);
        node.shutdown().unwrap();
    }
}

#[cfg(feature = "xdp")]
mod xdp {
    use super::*;

    #[test]
    fn a_client_has_its_interface_until_it_is_dropped() {
        let Some(cluster) = in_namespaces(cluster()).map(Builder::start) else { return };
        let builder = patient(&cluster.config());
        assert_refused(builder.connect_xdp("none0"), "none0");
        for (interface, count) in [("eth0", "1"), ("", "2")] {
            let mut client = builder.connect_xdp(interface).unwrap();
            assert_eq!(write(&mut client), count);
            cluster.network().run(Network::CLIENT, "ip link show eth0 | grep -q xdp");
            assert_refused(builder.connect_xdp("eth0"), "only one XDP program");
        }
    }

    #[test]
    fn an_embedded_node_serves_and_restarts() {
        let Some(cluster) = in_namespaces(cluster().nodes(1)).map(Builder::create) else { return };
        cluster.edit("10.77.0.1:", "10.77.0.100:");
        let connect = || {
            cluster.network().run(Network::CLIENT, "ip link show eth0 | grep -q xdp");
            cluster.network().on_host(1, || cluster.client())
        };
        serves_and_restarts(&cluster.config(), |node| node.xdp("eth0"), connect);
    }
}

#[cfg(feature = "dpdk")]
mod dpdk {
    use std::net::Ipv4Addr;
    use std::{env, thread};

    use hovercraft_sdk::testing::TestCluster;

    use super::*;

    /// Runs `test` in a process of its own on the clients' host, because the EAL starts only once. It gets the cluster
    /// and the arguments of an EAL with two ports.
    fn with_two_ports(
        members: u8,
        prepare: impl FnOnce(Builder) -> TestCluster,
        test: impl FnOnce(&Cluster, &[&str]),
    ) {
        if let Some(file) = env::var_os(ALONE) {
            let words = format!(
                "--lcores (0,1)@(0-{}) --no-huge -m 256 --no-pci --no-shconf --no-telemetry \
                 --vdev net_af_packet0,iface=dpdk0 --vdev net_af_packet1,iface=dpdk1",
                thread::available_parallelism().unwrap().get().min(64) - 1
            );
            return test(&Cluster::load(file.as_ref()).unwrap(), &Vec::from_iter(words.split(' ')));
        }
        let Some(cluster) = in_namespaces(cluster().nodes(members)).map(prepare) else { return };
        for name in ["dpdk0", "dpdk1"] {
            cluster.network().connect(Network::CLIENT, name, Ipv4Addr::new(10, 78, 0, 1), name);
            let release = format!("ip address flush dev {name}; ip link set {name} arp off");
            cluster.network().run(Network::CLIENT, &release);
        }
        run_again(cluster.path("cluster.ron").as_os_str());
    }

    #[test]
    fn each_client_has_a_port_until_it_is_dropped() {
        with_two_ports(3, Builder::start, |cluster, eal| {
            let (builder, eal) = (patient(cluster), || eal.iter().copied());
            let host = |number| Ipv4Addr::new(10, 77, 0, number).into();
            assert_refused(builder.connect_dpdk(eal(), [10, 99, 0, 1].into()), "no route to");
            let mut first = builder.connect_dpdk(eal(), host(50)).unwrap();
            assert_refused(builder.connect_dpdk(eal(), host(51)), "its own device");
            assert_refused(builder.connect_dpdk(["-l", "0"], host(51)), "the same arguments");
            let mut second = builder.connect_dpdk_port(eal(), "net_af_packet1", host(51)).unwrap();
            assert_eq!([write(&mut first), write(&mut second)], ["1", "2"]);
            drop(first);
            let mut again = builder.connect_dpdk(eal(), host(50)).unwrap();
            assert_eq!([write(&mut again), write(&mut second)], ["3", "4"]);
        });
    }

    #[test]
    fn an_embedded_node_serves_a_client_of_its_process_and_restarts() {
        let create = |builder: Builder| {
            let cluster = builder.create();
            cluster.edit(&cluster.data(1).to_string(), "10.77.0.50:8000");
            cluster.edit("10.77.0.1:", "10.77.0.100:");
            cluster
        };
        with_two_ports(1, create, |cluster, eal| {
            let eal = || eal.iter().copied();
            let connect = || patient(cluster).connect_dpdk(eal(), [10, 77, 0, 51].into()).unwrap();
            serves_and_restarts(cluster, |it| it.dpdk(eal()).dpdk_port("net_af_packet1"), connect);
        });
    }
}
