use proptest::prelude::*;

use super::*;
use crate::net::table::TableWriter;

const OWN: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 1), 8_000);
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

/// A writer whose gateway and only resolved neighbour is [`NEIGHBOUR`].
fn addressing(vlan: Option<u16>, offload: Offload) -> Addressing {
    let plain = StackConfig::new(MacAddress([2, 0, 0, 0, 0, 1]), OWN, 24);
    let config = StackConfig { vlan, gateway: Some(NEIGHBOUR), ..plain };
    let mut table = TableWriter::new(config.prefix);
    table.set(table.bucket(NEIGHBOUR).start, NEIGHBOUR, MacAddress([2, 0, 0, 0, 0, 2]));
    Addressing::new(&config, config.subnet(), table.reader(), offload)
}

fn destination() -> impl Strategy<Value = SocketAddrV4> {
    let valid = ["10.0.0.2:7", "192.0.2.7:65535", "239.1.2.3:8000"];
    let refused =
        ["10.0.0.2:0", "10.0.0.1:7", "10.0.0.3:7", "10.0.0.255:7", "0.0.0.0:7", "240.0.0.1:7"];
    prop::sample::select([&valid[..], &refused].concat()).prop_map(|text| text.parse().unwrap())
}

proptest! {
    /// A source address of its own makes `write_as` take the general path.
    #[test]
    fn a_frame_in_one_pass_equals_the_general_one(
        to in destination(),
        vlan in prop::option::of(Just(7)),
        [ipv4, udp, inserts_tag] in any::<[bool; 3]>(),
        head in prop::collection::vec(any::<u8>(), 0..150),
        tail in prop::collection::vec(any::<u8>(), 0..150),
    ) {
        let mut addressing = addressing(vlan, Offload { ipv4, udp, vlan: inserts_tag });
        let mut out = vec![0xee; HEADERS_MAX + head.len() + tail.len()];
        prop_assert_eq!(addressing.write_frame(&to, [&head, &tail], &mut out[1..]), None);
        let len = addressing.write_frame(&to, [&head, &tail], &mut out);
        let counts: u64 = addressing.counters().iter().map(|(_, count)| count).sum();
        let addressed = addressing.counters().of(AddressingEvent::Addressed);
        prop_assert_eq!([counts, addressed], [u64::from(len.is_some()); 2]);

        let (payload, mut headers) = (addressing.payload(&head, &tail, 1).unwrap(), [0; HEADERS_MAX]);
        let general = addressing.write_as(Some(OWN), to.into(), payload, &mut headers);
        let general = general.ok().map(|len| [&headers[..len], &head, &tail].concat());
        prop_assert_eq!(len.map(|len| out[..len].to_vec()), general);
    }
}
