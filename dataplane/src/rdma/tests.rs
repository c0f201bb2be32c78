//! Failures of connections on the simulated fabric, and the selection of ports. `tests/backend_contract` checks the rest.

use std::fs;
use std::sync::Mutex;

use super::*;
use crate::sim::{SimNetwork, SimQueue, Weather};

const LIFE: Duration = Duration::from_millis(80);

/// Two peers whose kernel path is a simulated network.
struct Pair {
    fabric: Fabric,
    network: Arc<Mutex<SimNetwork>>,
    peers: [(Rdma<SimQueue>, Connector); 2],
    received: Vec<Vec<u8>>,
}

fn address(peer: u8) -> SocketAddr {
    ([10, 0, 0, 1 + peer], 8_000).into()
}

impl Pair {
    fn connected() -> Self {
        let (fabric, network) =
            (Fabric::default(), Arc::new(Mutex::new(SimNetwork::new(1, Weather::CALM))));
        let peers = [0, 1].map(|peer| {
            let endpoint = network.lock().unwrap().add_endpoint(address(peer), &[]);
            Rdma::new(SimQueue::new(&network, endpoint), fabric.device(), LIFE)
        });
        let mut pair = Self { fabric, network, peers, received: Vec::new() };
        pair.connect();
        assert_eq!(pair.states(), [Some(State::Up); 2]);
        pair
    }

    fn connect(&mut self) {
        let [(_, first), (_, second)] = &self.peers;
        first
            .connect(address(1), |offer| {
                second.accept(address(0), offer.to_string().parse().unwrap())
            })
            .unwrap();
        self.run(LIFE / 2);
    }

    fn states(&self) -> [Option<State>; 2] {
        [self.peers[0].1.state(address(1)), self.peers[1].1.state(address(0))]
    }

    fn run(&mut self, time: Duration) {
        for _ in 0..time.as_millis() {
            let later = self.peers[0].0.now() + Duration::from_millis(1);
            self.network.lock().unwrap().advance_to(later);
            for (queue, _) in &mut self.peers {
                queue.receive(&mut |arrival| self.received.push(arrival.bytes.to_vec()));
            }
        }
    }

    fn send(&mut self, bytes: &[u8]) {
        assert!(self.peers[0].0.send(address(1), bytes, &[]));
        self.peers[0].0.flush();
    }

    /// The first peer's packets through the ring and through the kernel.
    fn sent(&self) -> (u64, u64) {
        (self.peers[0].0.posted.sent, self.peers[0].0.kernel.counters().sent)
    }
}

#[test]
fn l3_a_link_that_goes_down_is_replaced_by_udp_until_it_is_connected_again() {
    let mut pair = Pair::connected();
    pair.send(b"ring");
    pair.fabric.set_down(true);
    pair.send(b"lost");
    pair.run(LIFE * 3 / 4);
    assert_eq!(pair.peers[0].1.maintain(), [(address(1), State::Unreachable)]);
    pair.send(b"udp");
    pair.connect();
    pair.send(b"L2");
    assert_eq!(pair.sent(), (2, 2), "a connection that has not worked carries nothing");
    pair.fabric.set_down(false);
    pair.connect();
    pair.send(b"again");
    pair.run(LIFE);
    assert_eq!((pair.sent(), pair.states()), ((3, 2), [Some(State::Up); 2]));
    assert_eq!(pair.received, [&b"ring"[..], b"udp", b"L2", b"again"]);
}

#[test]
fn a_write_that_is_cut_off_delivers_its_whole_records_and_ends_the_connection() {
    let mut pair = Pair::connected();
    pair.fabric.cut_writes_after(6);
    pair.peers[0].0.send(address(1), b"whole", &[]);
    pair.send(&[9; 100]);
    pair.run(3 * LIFE);
    assert_eq!(pair.received, [b"whole"]);
    assert_eq!(pair.peers[1].1.maintain(), [(address(0), State::Damaged)]);
    pair.run(3 * LIFE);
    assert_eq!(pair.states(), [None; 2], "the idle writer notices too");
}

#[test]
fn r2_a_peer_that_does_not_read_blocks_nothing_and_loses_nothing() {
    let mut pair = Pair::connected();
    for _ in 0..300 {
        pair.send(&[1; 1_008]);
    }
    assert_eq!((pair.sent(), pair.peers[0].0.full), ((256, 44), 44));
    pair.run(LIFE);
    pair.send(b"more");
    assert_eq!((pair.received.len(), pair.sent().0), (300, 257));
}

#[test]
fn c1_connections_are_replaced_and_released_without_limit() {
    let mut pair = Pair::connected();
    for _ in 0..CONNECTIONS_MAX + 2 {
        pair.connect();
        assert_eq!(pair.peers.each_ref().map(|(_, connector)| connector.maintain().len()), [1; 2]);
    }
    assert_eq!(pair.states(), [Some(State::Up); 2]);
    let refused = pair.peers[0].1.connect("[ff00:1::1]:1".parse().unwrap(), Ok).unwrap_err();
    assert!(refused.to_string().contains("not a unicast address"), "{refused}");
}

#[test]
fn the_active_port_and_the_roce_v2_gid_of_the_own_address_are_selected() {
    let root = tempfile::tempdir().unwrap();
    let find = |choice, own: [u8; 4]| Port::find(root.path(), choice, Some(own.into()));
    assert!(find("", [0; 4]).unwrap_err().cause.contains("no RDMA device"));
    let write = |file: &str, text: &str| {
        let path = root.path().join("sys/class/infiniband/mlx5_0/ports").join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{text}\n")).unwrap();
    };
    for (port, state) in [(1, "1: DOWN"), (2, "4: ACTIVE")] {
        write(&format!("{port}/state"), state);
        write(&format!("{port}/link_layer"), "Ethernet");
    }
    let (v1, v2) = ("IB/RoCE v1", "RoCE v2");
    let gids = [
        ("fe80::1", v2),
        ("fd00::1", v2),
        ("::ffff:a00:1", v1),
        ("::ffff:a00:1", v2),
        ("::ffff:a00:2", v2),
        ("::", v2),
    ];
    for (index, (gid, kind)) in gids.into_iter().enumerate() {
        write(&format!("2/gids/{index}"), gid);
        write(&format!("2/gid_attrs/types/{index}"), kind);
    }
    let selected = |choice, own| {
        find(choice, own).map(|port| (port.number, port.gid.map(|(index, _)| index))).unwrap()
    };
    assert_eq!(selected("mlx5_0", [10, 0, 0, 2]), (2, Some(4)));
    assert_eq!(selected("", [10, 9, 9, 9]), (2, Some(3)));
    assert_eq!(selected("mlx5_0:2:0", [10, 0, 0, 2]), (2, Some(0)));
    assert_eq!(selected("mlx5_0:1", [10, 0, 0, 2]), (1, None));
    for (choice, remedy) in
        [("mlx4_0", "these: mlx5_0"), ("mlx5_0:3", "these: 1, 2"), ("mlx5_0:x", "mlx5_0:PORT")]
    {
        assert!(find(choice, [0; 4]).unwrap_err().remedy.contains(remedy), "{choice}");
    }
}

#[test]
fn without_a_name_the_device_with_the_own_address_or_else_an_active_one_is_selected() {
    let root = tempfile::tempdir().unwrap();
    let write = |file: String, text: &str| {
        let path = root.path().join("sys/class/infiniband").join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{text}\n")).unwrap();
    };
    for (device, kind, state, layer, gid) in [
        ("efa_0", "7: unspecified", "4: ACTIVE", "Unknown", "fe80::1"),
        ("mlx5_0", "1: CA", "1: DOWN", "Ethernet", "::ffff:a00:1"),
        ("mlx5_1", "1: CA", "4: ACTIVE", "Ethernet", "::ffff:a01:1"),
        ("mlx5_2", "1: CA", "4: ACTIVE", "Ethernet", "::ffff:a02:1"),
        ("mlx5_3", "1: CA", "4: ACTIVE", "InfiniBand", "fe80::2"),
    ] {
        write(format!("{device}/node_type"), kind);
        let files = ["state", "link_layer", "gids/0", "gid_attrs/types/0"];
        for (file, text) in files.into_iter().zip([state, layer, gid, "RoCE v2"]) {
            write(format!("{device}/ports/1/{file}"), text);
        }
    }
    // Loopback stands in for an IPoIB interface.
    write("mlx5_3/device/net/lo/mtu".to_owned(), "2044");
    let device = |own: [u8; 4]| Port::find(root.path(), "", Some(own.into())).unwrap().device;
    let addresses = [[10, 2, 0, 1], [192, 0, 2, 1], [127, 0, 0, 1]];
    assert_eq!(addresses.map(device), ["mlx5_2", "mlx5_1", "mlx5_3"]);
    assert!(Port::find(root.path(), "efa_0", None).unwrap_err().cause.contains("EFA"));
}
