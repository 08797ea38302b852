use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::num::NonZeroU32;

use gristmill_messages::{MemberId, TopologyHash, TopologyVersion, cluster};
use proptest::collection::vec as many;
use proptest::prelude::*;

use super::*;
use crate::{KindName, Timestamp};

fn id(n: u128) -> MemberId {
    MemberId::new(n)
}

fn member(n: u128) -> Member {
    Member::new(id(n), &*format!("10.0.0.{n}:7700"), [KindName::new("greeter")])
}

fn at(milliseconds: u64) -> Timestamp {
    Timestamp::from_millis(milliseconds)
}

fn ids(members: &[Member]) -> Vec<u128> {
    members.iter().map(|member| member.id.bits()).collect()
}

#[test]
fn golden_hashes_never_change() {
    assert_eq!(Topology::default().hash().to_string(), "cbf29ce484222325");
    let two = Topology::new(TopologyVersion::new(7), vec![member(2), member(1)], vec![id(9)]);
    assert_eq!(two.hash().to_string(), "23ff0cc69c88187d");
    let mut heavy = member(1);
    heavy.weight = NonZeroU32::new(3).expect("not zero");
    heavy.kinds = Arc::new(["b", "a"].map(KindName::new).into());
    assert_eq!(Topology::new(TopologyVersion::new(1), vec![heavy], vec![]).hash().to_string(), "66f3e0f66ede0e3d");
}

#[test]
fn hash_matches_the_documented_byte_layout() {
    let mut bytes = vec![];
    bytes.extend(5_u128.to_be_bytes());
    bytes.extend(13_u64.to_be_bytes());
    bytes.extend(b"10.0.0.5:7700");
    bytes.extend(1_u64.to_be_bytes());
    bytes.extend(7_u64.to_be_bytes());
    bytes.extend(b"greeter");
    bytes.extend(1_u64.to_be_bytes());
    let fnv = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let expected = bytes.iter().fold(0xcbf2_9ce4_8422_2325, fnv);
    let topology = Topology::new(TopologyVersion::new(1), vec![member(5)], vec![id(9), id(7)]);
    assert_eq!(topology.hash(), TopologyHash::new(expected));
    let mut content = expected.to_be_bytes().to_vec();
    content.extend([7_u128, 9].map(u128::to_be_bytes).as_flattened());
    let expected = content.iter().fold(0xcbf2_9ce4_8422_2325, fnv);
    assert_eq!(topology.content_hash(), TopologyHash::new(expected));
}

#[test]
fn blocked_ids_affect_only_the_content_hash() {
    let blocking = |blocked: &[u128]| {
        let blocked = blocked.iter().copied().map(id).collect();
        Topology::new(TopologyVersion::new(1), vec![member(5)], blocked)
    };
    assert_eq!(blocking(&[]).hash(), blocking(&[7]).hash());
    let hashes = [blocking(&[]), blocking(&[7]), blocking(&[9]), blocking(&[7, 9])].map(|it| it.content_hash());
    assert_eq!(BTreeSet::from(hashes).len(), 4);
}

#[test]
fn every_attribute_of_a_member_is_in_the_hash() {
    let hash = |member: Member| Topology::new(TopologyVersion::new(1), vec![member], vec![]).hash();
    let plain = hash(member(1));
    assert_ne!(plain, hash(member(2)));
    assert_ne!(plain, hash(Member { address: "10.0.0.2:7700".into(), ..member(1) }));
    assert_ne!(plain, hash(Member { kinds: Arc::default(), ..member(1) }));
    assert_ne!(plain, hash(Member { weight: NonZeroU32::new(2).expect("not zero"), ..member(1) }));
    let run_together = Member { kinds: Arc::new(["gree", "ter"].map(KindName::new).into()), ..member(1) };
    assert_ne!(plain, hash(run_together));
}

#[test]
fn a_member_is_found_by_its_id() {
    let topology = Topology::new(TopologyVersion::new(3), vec![member(3), member(1), member(2)], vec![id(9), id(9)]);
    assert_eq!(ids(topology.members()), [1, 2, 3]);
    assert_eq!(topology.member(id(2)), Some(&member(2)));
    assert_eq!(topology.member(id(9)), None);
    assert_eq!(topology.blocked(), [id(9)]);
    assert!(!topology.is_empty());
    assert!(Topology::default().is_empty());
}

#[test]
fn blocked_member_is_not_active() {
    let topology = Topology::new(TopologyVersion::new(1), vec![member(1), member(2)], vec![id(2)]);
    assert_eq!(ids(topology.members()), [1]);
}

fn topology(members: impl IntoIterator<Item = u128>, blocked: &[u128]) -> Topology {
    let blocked = blocked.iter().copied().map(id).collect();
    Topology::new(TopologyVersion::new(1), members.into_iter().map(member).collect(), blocked)
}

// proves MG-4.1, CX-1.2
#[test]
fn update_distinguishes_joins_leaves_and_deaths() {
    let updated = topology([1, 2, 3], &[]).updated(vec![member(4), member(1)], vec![], vec![id(77), id(3)], at(200));
    let expected = TopologyUpdated {
        topology: Arc::new(Topology::new(TopologyVersion::new(2), vec![member(1), member(4)], vec![id(3), id(77)])),
        joined: vec![member(4)],
        left: vec![member(2)],
        dead: vec![member(3)],
        blocked: vec![id(3), id(77)],
        observed_at: at(200),
    };
    assert_eq!(updated, Some(expected));
}

// proves MG-4.1
#[test]
fn equal_content_yields_no_update() {
    assert_eq!(topology([1, 2], &[7]).updated(vec![member(2), member(1)], vec![], vec![id(7)], at(1)), None);
    assert!(topology([1, 2], &[]).updated(vec![member(2), member(1)], vec![], vec![id(7)], at(1)).is_some());
}

// proves CX-2.2
#[test]
fn changed_kinds_are_an_update() {
    let before = topology([1], &[]);
    let changed = Member { kinds: Arc::new([KindName::new("account")].into()), ..member(1) };
    let after = before.updated(vec![changed.clone()], vec![], vec![], at(1)).expect("an update");
    assert_ne!(before.hash(), after.topology.hash());
    assert_eq!((after.joined, after.left, after.dead), (vec![], vec![], vec![]));
    assert_eq!(after.topology.members(), [changed]);
}

#[test]
fn topology_round_trips() {
    let topology = Topology::new(TopologyVersion::new(7), vec![member(2), member(1)], vec![id(9)]);
    let wire = cluster::ClusterTopology::from(&topology);
    assert_eq!(wire.topology_hash, topology.hash().get());
    assert_eq!(Topology::try_from(wire), Ok(topology));
}

#[test]
fn invalid_topology_is_rejected_with_the_reason() {
    let good = cluster::ClusterTopology::from(&Topology::new(TopologyVersion::new(7), vec![member(1)], vec![id(9)]));

    let mut wire = good.clone();
    wire.members = vec![wire.members[0].clone(); Topology::MAX_MEMBERS + 1];
    assert_eq!(Topology::try_from(wire), Err(InvalidTopology::TooManyMembers { count: 65_537 }));

    let mut wire = good.clone();
    wire.blocked = vec![wire.blocked[0].clone(); Topology::MAX_BLOCKED + 1];
    assert_eq!(Topology::try_from(wire), Err(InvalidTopology::TooManyBlocked { count: 65_537 }));

    let mut wire = good.clone();
    wire.members[0].kinds = vec!["k".to_string(); Topology::MAX_KINDS + 1];
    assert_eq!(Topology::try_from(wire), Err(InvalidTopology::TooManyKinds { member: id(1), count: 1025 }));

    for spoil in [
        (|wire: &mut cluster::ClusterTopology| wire.members[0].id.push('x')) as fn(&mut cluster::ClusterTopology),
        |wire| wire.blocked[0].clear(),
    ] {
        let mut wire = good.clone();
        spoil(&mut wire);
        assert!(matches!(Topology::try_from(wire), Err(InvalidTopology::Id(_))));
    }

    let mut wire = good.clone();
    wire.members[0].weight = 2;
    let refused = Topology::try_from(wire);
    assert!(matches!(refused, Err(InvalidTopology::HashMismatch { stated, .. }) if stated.get() == good.topology_hash));
}

proptest! {
    // proves VA-1.1 as far as the topology goes: members that see the same content compute from the same value.
    #[test]
    fn member_order_does_not_matter(mut numbers in many(1..50_u128, 0..20), swaps in any::<u64>()) {
        let ordered = Topology::new(TopologyVersion::new(1), numbers.iter().copied().map(member).collect(), vec![]);
        let len = numbers.len().max(1);
        for n in 0..numbers.len() {
            numbers.swap(n, (swaps >> (n % 60)) as usize % len);
        }
        let shuffled = Topology::new(TopologyVersion::new(1), numbers.into_iter().map(member).collect(), vec![]);
        prop_assert_eq!(ordered, shuffled);
    }
}
