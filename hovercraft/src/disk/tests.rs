use raft_core::ids::{Incarnation, NodeId};

use super::*;
use crate::limits::Limits;
use crate::wire::{MemberAddress, WrappedHashKey};

fn configuration(epoch: u64) -> Configuration<GroupConfig> {
    let member =
        |id| Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation::from_wire(9) };
    let address = |id| MemberAddress {
        id: NodeId::new(id).unwrap(),
        data: ([10, 0, 0, id], 8_000).into(),
        admin: ([10, 0, 1, id], 9_000).into(),
    };
    Configuration {
        epoch: LogIndex::from_wire(epoch),
        voters: (1..=3).map(member).collect(),
        outgoing: Vec::new(),
        learners: Vec::new(),
        data: GroupConfig {
            limits: Limits::default(),
            addresses: (1..=3).map(address).collect(),
            name: "orders".into(),
            wrapped_hash_key: WrappedHashKey::default(),
        },
    }
}

#[test]
fn a_membership_is_read_as_it_was_written() {
    for adopted in [None, Some(configuration(7))] {
        let written =
            Membership { cluster_id: 5, origin: 1 << 60, birth: configuration(0), adopted };
        let bytes = written.to_bytes();
        assert_eq!(Membership::from_bytes(&bytes), Ok(written));
        for len in (0..bytes.len()).filter(|len| *len != whole_birth(&bytes)) {
            assert_eq!(Membership::from_bytes(&bytes[..len]), Err(NoMembership), "{len} bytes");
        }
        assert_eq!(Membership::from_bytes(&[&bytes[..], &[0]].concat()), Err(NoMembership));
    }
}

/// Where a membership without a second configuration ends.
fn whole_birth(bytes: &[u8]) -> usize {
    20 + usize::try_from(u32::from_be_bytes(bytes[16..20].try_into().unwrap())).unwrap()
}
