//! Hashes that members of different versions compare, in addition to those that `topology`, `gossip` and `rendezvous`
//! pin in their own tests. The values were computed by a Python program.

use std::num::NonZeroU32;
use std::sync::Arc;

use gristmill_core::membership::{
    BUCKETS, Body, Config, Effect, Input, JoinAnswer, Membership, Message, Record, Stage, TableDigest, Verdict,
};
use gristmill_core::topology::Topology;
use gristmill_core::{Member, Outbox, RequestId, Timestamp};
use gristmill_messages::{Incarnation, MemberId, TopologyVersion};

#[test]
fn digests_of_member_tables_never_change() {
    let claimed = |verdict| record(3, Stage::Up).claimed(verdict, MemberId::new(2));
    for (record, golden) in [
        (record(3, Stage::Joining), 0x2e21_438d_b35c_eeac),
        (record(3, Stage::Up), 0x14c8_50e9_0484_b08f),
        (record(3, Stage::Leaving), 0xa04d_5b6f_ff1f_d13b),
        (claimed(Verdict::Suspect), 0x086c_a6eb_c000_e321),
        (claimed(Verdict::Dead), 0),
        (record(3, Stage::Removed), 0),
    ] {
        let mut membership = pair();
        let before = membership.digest().get();
        receive(&mut membership, &[record.own_part(), record.clone()], Body::Gossip);
        assert_eq!(membership.digest().get().wrapping_sub(before), golden, "{record:?}");
    }
    let alone = Membership::new(Config::lan(), member(1), 1);
    assert_eq!(alone.digest().get(), 0xee48_5119_ec7f_02bd, "{:?}", alone.me());
}

#[test]
fn buckets_of_members_never_change() {
    let effects = receive(&mut pair(), &[], Body::Compare { buckets: vec![TableDigest::new(0); BUCKETS] });
    let sync = Body::Sync { complete: (1 << 36) | (1 << 37) };
    assert!(effects.iter().any(|it| matches!(it, Effect::Send { message, .. } if message.body == sync)), "{effects:?}");
}

#[test]
fn the_view_after_a_partition_never_changes() {
    let mut membership = Membership::new(Config::lan(), member(9), 1);
    let was = MemberId::new(1);
    let members = [3, 1, 2].map(MemberId::new).into();
    let request = RequestId::new(1);
    handle(&mut membership, Input::Return { through: vec![member(2).address], was, members });
    let effects = handle(&mut membership, Input::JoinRequested { request, joiner: record(4, Stage::Joining) });
    let answer = JoinAnswer::CutOff { was, view: 0xf6f6_9082_5ab8_d3e5 };
    assert!(effects.contains(&Effect::AnswerJoin { request, answer }), "{effects:?}");
}

#[test]
fn the_hash_of_a_handover_never_changes() {
    let topology = Topology::new(TopologyVersion::new(1), vec![member(1)], vec![MemberId::new(9)]);
    assert_eq!(topology.with_leaving(vec![member(3), member(2)]).handover_hash().get(), 0x89ee_2d9f_a383_f1b6);
}

fn member(id: u128) -> Member {
    let member = Member::new(MemberId::new(id), format!("host:{id}"), ["b".into(), "a".into()]);
    Member { weight: NonZeroU32::MIN.saturating_add(4), ..member }
}

fn record(id: u128, stage: Stage) -> Record {
    Record::new(member(id), Incarnation::new(7), stage)
}

/// Member 1, which knows member 2.
fn pair() -> Membership {
    let mut membership = Membership::new(Config::lan(), member(1), 1);
    handle(&mut membership, Input::Start { seeds: vec![] });
    receive(&mut membership, &[record(2, Stage::Up)], Body::Gossip);
    membership
}

fn receive(membership: &mut Membership, records: &[Record], body: Body) -> Vec<Effect> {
    let updates = records.iter().cloned().map(Arc::new).collect();
    let message = Message { updates, digest: membership.digest(), body };
    handle(membership, Input::Received { from: MemberId::new(2), message })
}

fn handle(membership: &mut Membership, input: Input) -> Vec<Effect> {
    let mut out = Outbox::new();
    membership.handle(Timestamp::ZERO, input, &mut out);
    out.drain_effects().collect()
}
