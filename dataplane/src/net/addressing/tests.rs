use proptest::prelude::*;

use super::*;
use crate::net::table::TableWriter;

const OWN: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 1), 8_000);
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

/// A writer whose gateway and only resolved neighbour is [`NEIGHBOUR`].
fn addressing(vlan: Option<u16>, offload: Offload) -> (Addressing, TableWriter<Ipv4Addr>) {
    let plain = StackConfig::new(MacAddress([2, 0, 0, 0, 0, 1]), OWN, 24);
    let config = StackConfig { vlan, gateway: Some(NEIGHBOUR), ..plain };
    let mut table = TableWriter::new(config.prefix);
    table.set(table.bucket(NEIGHBOUR).start, NEIGHBOUR, MacAddress([2, 0, 0, 0, 0, 2]));
    (Addressing::new(&config, config.subnet(), table.reader(), offload), table)
}

/// The destination MAC and IP addresses of a frame to a host.
fn addresses_in_frame(addressing: &mut Addressing, to: Ipv4Addr) -> Option<([u8; 6], Ipv4Addr)> {
    let mut out = [0; HEADERS_MAX];
    addressing.write_frame(SocketAddrV4::new(to, 7), [&[], &[]], &mut out)?;
    Some((*out.first_chunk()?, (*out[30..].first_chunk::<4>()?).into()))
}

#[test]
fn a4_a_cached_template_follows_the_table_and_keeps_its_entry_in_use() {
    let (mut addressing, mut table) = addressing(None, Offload::default());
    let place = table.bucket(NEIGHBOUR).start;
    let mut mac = || addresses_in_frame(&mut addressing, NEIGHBOUR).map(|(mac, _)| mac);
    for _ in 0..2 {
        assert_eq!(mac(), Some([2, 0, 0, 0, 0, 2]));
        assert!(table.take_use(place));
    }
    assert!(mac().is_some());
    table.set(place, NEIGHBOUR, MacAddress([2, 0, 0, 0, 0, 9]));
    assert_eq!(mac(), Some([2, 0, 0, 0, 0, 9]));
    table.clear(place);
    assert_eq!(mac(), None);
}

#[test]
fn hosts_that_share_a_place_in_the_cache_get_their_own_frames() {
    let (mut addressing, _table) = addressing(None, Offload::default());
    for to in [NEIGHBOUR, Ipv4Addr::new(192, 0, 0, 2), Ipv4Addr::new(239, 0, 0, 2), NEIGHBOUR] {
        assert_eq!(addresses_in_frame(&mut addressing, to).map(|(_, ip)| ip), Some(to));
    }
    assert_eq!(addresses_in_frame(&mut addressing, Ipv4Addr::UNSPECIFIED), None);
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
        let (mut addressing, _table) = addressing(vlan, Offload { ipv4, udp, vlan: inserts_tag });
        let mut out = vec![0xee; HEADERS_MAX + head.len() + tail.len()];
        prop_assert_eq!(addressing.write_frame(to, [&head, &tail], &mut out[1..]), None);
        let len = addressing.write_frame(to, [&head, &tail], &mut out);
        let counts: u64 = addressing.counters().iter().map(|(_, count)| count).sum();
        let addressed = addressing.counters().of(AddressingEvent::Addressed);
        prop_assert_eq!([counts, addressed], [u64::from(len.is_some()); 2]);

        let (payload, mut headers) = (addressing.payload(&head, &tail, 1).unwrap(), [0; HEADERS_MAX]);
        let general = addressing.write_as(Some(OWN), to.into(), payload, &mut headers);
        let general = general.ok().map(|len| [&headers[..len], &head, &tail].concat());
        prop_assert_eq!(len.map(|len| out[..len].to_vec()), general);
    }
}
