//! A group whose clients have keys (design HC16): strangers get nothing, and a reader changes nothing, whatever they send.

use core::net::SocketAddr;
use core::time::Duration;
use std::sync::OnceLock;

use hovercraft::access::{AccessList, ClientKey, KeyGrant, Right};
use hovercraft::wire::PACKET_MAX;
use r2p2::extension::Flags;
use r2p2::fragment::Form;
use r2p2::header::Policy;
use r2p2::signed::Sender;

use crate::draw::Draw;
use crate::group::{Group, settled};

/// Any packets of clients, with a reader's key or without, whole or damaged.
pub fn closed(bytes: &[u8]) -> bool {
    static GROUPS: OnceLock<[Group; 2]> = OnceLock::new();
    let (mut draw, key) = (Draw::new(bytes), ClientKey::new([1; 16]));
    let mut group =
        GROUPS.get_or_init(|| [0, 2].map(|which| with_reader(which, &key)))[draw.below(2)].clone();
    let executed = |group: &Group| {
        group.hosts.iter().map(|host| host.application.counters.executed).sum::<u64>()
    };
    let before = (executed(&group), group.hosts[0].gauges().commit);
    while !draw.is_empty() {
        let (mut packet, mut out) = ([0; PACKET_MAX], [0; PACKET_MAX]);
        let len = group.with_forger(0, |forger| forger.request(&mut draw, &mut packet));
        match (key.sign(Sender::Client, [&packet[..len], &[]], &mut out), draw.u8()) {
            (Some(signed), 64..) => to_all(&mut group, signed),
            (Some(signed), flipped @ 16..) => {
                let mut damaged = signed.to_vec();
                damaged[usize::from(draw.u16()) % signed.len()] ^= flipped;
                of_outsider(&mut group, &damaged);
            }
            _ => of_outsider(&mut group, &packet[..len]),
        }
    }
    assert_eq!(executed(&group), before.0, "a reader has written");
    group.hosts[0].gauges().commit > before.1
}

fn client() -> SocketAddr {
    SocketAddr::from(([10, 0, 2, 9], 4_000))
}

fn to_all(group: &mut Group, bytes: &[u8]) {
    for host in &mut group.hosts {
        host.receive(group.now, client(), true, bytes);
    }
    group.run(Duration::from_millis(5));
}

fn of_outsider(group: &mut Group, bytes: &[u8]) {
    for host in &mut group.hosts {
        let before = host.replica.counters().request_packets;
        host.receive(group.now, client(), false, bytes);
        assert!(host.replica.poll_output().is_none(), "a stranger is answered");
        assert_eq!(host.replica.counters().request_packets, before, "a stranger is heard");
    }
}

/// Closed to all but this key, which has a session.
fn with_reader(which: usize, key: &ClientKey) -> Group {
    let mut group = settled(which);
    let leader = group.leader().unwrap_or_default();
    let reader = KeyGrant { name: "reader".into(), key: key.clone(), may: Right::Read };
    let list = AccessList::new(vec![reader], Vec::new()).unwrap_or_default();
    for is_done in [false, true] {
        assert_eq!(group.hosts[leader].replica.change_access(group.now, &list), Ok(is_done));
        group.run(Duration::from_millis(100));
    }
    let (status, flags) =
        (group.hosts[leader].replica.status(), Flags { opens: true, ..Flags::NONE });
    let head =
        Form::Request { session: 0, number: 5, above_floor: 0, policy: Policy::Replicated, flags }
            .single();
    let before = group.sessions.len();
    let challenge = (status.log_time_us ^ status.cluster_id).to_be_bytes();
    to_all(
        &mut group,
        key.sign(Sender::Client, [&head, &challenge], &mut [0; PACKET_MAX]).unwrap_or_default(),
    );
    assert_eq!(group.sessions.len(), before + 1, "the reader has no session");
    group
}
