//! Ids, names, members and topologies.

use std::collections::BTreeSet;
use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;
use std::time::Duration;

use gristmill::{
    ActivationEpoch, ActivationId, Address, ClusterIdentity, InvalidId, InvalidIdentity, KindName, Member, MemberId,
    MemberStatus, Timestamp, Topology, TopologyHash, TopologyUpdated, TopologyVersion,
};

use crate::is;

#[test]
fn ids_survive_text_and_bytes() {
    let id: MemberId = MemberId::new(0x00ff_0000_0000_0000_0000_0000_0000_0abc_u128);
    let (bits, bytes): (u128, [u8; 16]) = (id.bits(), id.to_bytes());
    assert_eq!((bits, MemberId::try_from(bytes.as_slice())), (id.bits(), Ok(id)));
    assert_eq!(id.to_string(), "00ff0000000000000000000000000abc");
    assert_eq!(id.to_string().parse::<MemberId>(), Ok(id));
    let invalid: InvalidId = "abc".parse::<MemberId>().unwrap_err();
    assert_eq!(invalid, InvalidId::new(invalid.what, "abc"));
    let InvalidId { what, value } = invalid;
    is::<(&'static str, String)>((what, value));

    let activation: ActivationId = ActivationId::new(NonZeroU64::MIN);
    assert_eq!((ActivationId::try_from(1), activation.get()), (Ok(activation), 1_u64));
    let (epoch, version) = (ActivationEpoch::new(1_u64), TopologyVersion::new(1_u64));
    assert_eq!((epoch.next().get(), version.next().get()), (2_u64, 2_u64));
    assert_eq!((TopologyHash::new(10).get(), TopologyHash::new(10).to_string()), (10_u64, "000000000000000a".into()));
}

#[test]
fn a_grain_has_a_kind_and_a_name() {
    let grain: ClusterIdentity = ClusterIdentity::new("account", String::from("alice"));
    let ClusterIdentity { kind, identity } = grain.clone();
    assert_eq!(
        (&*kind, &*identity, ClusterIdentity::from((kind.clone(), identity.clone()))),
        ("account", "alice", grain.clone())
    );
    assert_eq!((grain.to_string(), ClusterIdentity::from(&grain)), ("account/alice".into(), grain.clone()));
    let valid: Result<(), InvalidIdentity> = grain.validate();
    assert_eq!((valid, ClusterIdentity::MAX_BYTES), (Ok(()), 1024_usize));
    // Members of all versions have to agree on the owner.
    assert_eq!(grain.stable_hash(), 12_546_850_704_056_145_800);
}

#[test]
fn names_are_text() {
    let address: Address = Address::new("host:1");
    assert!(address.is_host_and_port() && !Address::from("host").is_host_and_port());
    assert_eq!(
        (address.as_str(), address.to_string(), Address::from("host:1".to_owned())),
        ("host:1", "host:1".into(), address.clone())
    );
    let kind: KindName = KindName::new("account");
    assert_eq!((kind.as_str(), KindName::from("account")), ("account", kind.clone()));
    assert!(BTreeSet::from([kind]).contains("account"), "it borrows as str");
}

#[test]
fn a_time_is_since_an_origin() {
    let time: Timestamp = Timestamp::ZERO + Duration::from_millis(5);
    assert_eq!((time, time), (Timestamp::from_millis(5), Timestamp::new(Duration::from_millis(5))));
    let (since_origin, since): (Duration, Duration) = (time.since_origin(), time.since(Timestamp::default()));
    assert_eq!(since_origin, since);
}

fn member(id: u128) -> Member {
    let member: Member = Member::new(MemberId::new(id), "host:1", [KindName::new("account")]);
    let kinds: Arc<BTreeSet<KindName>> = Arc::clone(&member.kinds);
    let same = Member { id: MemberId::new(id), address: "host:1".into(), kinds, weight: NonZeroU32::MIN };
    assert_eq!(member, same);
    member
}

#[test]
fn a_topology_is_a_value_with_a_hash() {
    let _limits: [usize; 3] = [Topology::MAX_MEMBERS, Topology::MAX_BLOCKED, Topology::MAX_KINDS];
    let empty = Topology::default();
    assert!(empty.is_empty());
    let updated: Option<TopologyUpdated> =
        empty.updated(vec![member(1), member(2)], vec![member(3)], vec![MemberId::new(4)], Timestamp::ZERO);
    let topology: Arc<Topology> = updated.unwrap().topology;
    let made = Topology::new(TopologyVersion::new(1), vec![member(2), member(1)], vec![MemberId::new(4)]);
    assert_eq!(*topology, made.with_leaving(vec![member(3)]));
    let (members, leaving, blocked): (&[Member], &[Member], &[MemberId]) =
        (topology.members(), topology.leaving(), topology.blocked());
    assert_eq!((members.len(), leaving.len(), blocked.len()), (2, 1, 1));
    let found: Option<&Member> = topology.member(MemberId::new(1));
    assert!(found.is_some() && topology.is_blocked(MemberId::new(4)));
    let version: TopologyVersion = topology.version();
    let hashes: [TopologyHash; 3] = [topology.hash(), topology.content_hash(), topology.handover_hash()];
    // Members of all versions have to agree on them.
    let expected = [5_806_371_629_498_963_438, 15_461_605_636_337_183_534, 15_461_608_934_872_068_167];
    assert_eq!((version.get(), hashes.map(TopologyHash::get)), (1, expected));
}

#[test]
fn a_member_has_only_these_states() {
    for (status, text) in [
        (MemberStatus::Joining, "joining"),
        (MemberStatus::Up, "up"),
        (MemberStatus::Leaving, "leaving"),
        (MemberStatus::Suspect, "suspect"),
        (MemberStatus::Dead, "dead"),
        (MemberStatus::Removed, "removed"),
    ] {
        match status {
            MemberStatus::Joining | MemberStatus::Up | MemberStatus::Leaving => {}
            MemberStatus::Suspect | MemberStatus::Dead | MemberStatus::Removed => {}
        }
        assert_eq!(status.to_string(), text);
    }
}
