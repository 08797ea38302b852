//! Membership messages across the wire, as bytes.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::Member;
use gristmill_core::membership::{
    BUCKETS, Body, Claim, JoinAnswer, Message, PingOutcome, ProbeSequence, Record, Stage, TableDigest, Verdict,
    WireError,
};
use gristmill_messages::membership as wire;
use gristmill_messages::{Incarnation, MemberId};
use proptest::prelude::*;
use prost::Message as _;
use wire::MemberStatus;

fn record() -> impl Strategy<Value = Arc<Record>> {
    let stage = prop_oneof![Just(Stage::Joining), Just(Stage::Up), Just(Stage::Leaving), Just(Stage::Removed)];
    let verdict = prop_oneof![Just(Verdict::Suspect), Just(Verdict::Dead)];
    let claim = proptest::option::of((verdict, proptest::collection::vec(any::<u128>(), 1..6)));
    let kinds = proptest::collection::btree_set("[a-z]{1,8}", 0..4);
    (any::<u128>(), "[a-z]{1,9}:[1-9][0-9]{0,3}", kinds, 1..9_u32, any::<u64>(), stage, claim).prop_map(
        |(id, address, kinds, weight, incarnation, stage, claim)| {
            let mut member = Member::new(MemberId::new(id), address, kinds.into_iter().map(Into::into));
            member.weight = weight.try_into().unwrap();
            let own = Record::new(member, Incarnation::new(incarnation), stage);
            let (verdict, accusers) = claim.unwrap_or((Verdict::Suspect, Vec::new()));
            accusers.into_iter().fold(own, |record, by| record.claimed(verdict, MemberId::new(by))).into()
        },
    )
}

fn body() -> impl Strategy<Value = Body> {
    let outcome = prop_oneof![Just(PingOutcome::Reached), Just(PingOutcome::Silent), Just(PingOutcome::Refused)];
    (0..7, any::<u64>(), any::<u128>(), outcome, any::<bool>()).prop_map(|(kind, number, target, outcome, refused)| {
        let sequence = ProbeSequence::new(number);
        let target = MemberId::new(target);
        match kind {
            0 => Body::Ping { sequence },
            1 => Body::PingAck { sequence },
            2 => Body::PingRequest { sequence, target, refused },
            3 => Body::PingReport { sequence, target, outcome },
            4 => Body::Compare { buckets: vec![TableDigest::new(number); BUCKETS] },
            5 => Body::Sync { complete: number },
            _ => Body::Gossip,
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn messages_round_trip(
        updates in proptest::collection::vec(record(), 0..6),
        digest in any::<u64>(),
        body in body(),
    ) {
        let message = Message { updates, digest: TableDigest::new(digest), body };
        let bytes = wire::MembershipMessage::from(&message).encode_to_vec();
        prop_assert_eq!(wire::MembershipMessage::decode(bytes.as_slice()).unwrap().try_into(), Ok(message));
    }

    #[test]
    fn join_answers_round_trip(records in proptest::collection::vec(record(), 0..6), millis in any::<u32>()) {
        let retry_after = Duration::from_millis(millis.into());
        let blocked = JoinAnswer::Blocked { reason: "dead".into(), retry_after };
        let cut_off = JoinAnswer::CutOff { was: MemberId::new(u128::MAX - 7), view: u64::from(millis) };
        let accepted = JoinAnswer::Accepted { records };
        for answer in [accepted, JoinAnswer::NotReady, cut_off, JoinAnswer::ShuttingDown, blocked] {
            prop_assert_eq!(JoinAnswer::try_from(wire::JoinResponse::from(&answer)), Ok(answer));
        }
    }

    #[test]
    fn join_request_carries_no_claims(joiner in record()) {
        prop_assert_eq!(Record::try_from(wire::JoinRequest::from(&*joiner)), Ok(joiner.own_part()));
    }

    #[test]
    fn junk_is_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(message) = wire::MembershipMessage::decode(bytes.as_slice()) {
            let _ = Message::try_from(message);
        }
        if let Ok(response) = wire::JoinResponse::decode(bytes.as_slice()) {
            let _ = JoinAnswer::try_from(response);
        }
    }
}

#[test]
fn invalid_records_are_refused_with_the_reason() {
    let decoded = |change: &dyn Fn(&mut wire::MemberRecord)| {
        let mut record = wire::MemberRecord {
            member_id: vec![1; 16].into(),
            address: "a:1".into(),
            status: MemberStatus::Up.into(),
            ..wire::MemberRecord::default()
        };
        change(&mut record);
        Message::try_from(wire::MembershipMessage { updates: vec![record], ..Default::default() }).map(drop)
    };
    assert_eq!(decoded(&|_| {}), Ok(()));
    assert!(matches!(decoded(&|record| record.member_id = vec![1; 15].into()), Err(WireError::Id(_))));
    for address in ["", "host", ":7", "host:", "host:007", "host:+7", "host:65536"] {
        assert_eq!(decoded(&|record| record.address = address.into()), Err(WireError::Address(address.into())));
    }
    let too_long = |field, length, limit| Err(WireError::TooLong { field, length, limit });
    assert_eq!(decoded(&|record| record.address = "a".repeat(513)), too_long("address", 513, 512));
    assert_eq!(decoded(&|record| record.kinds = vec!["a".into(); 1025]), too_long("kinds", 1025, 1024));
    assert_eq!(decoded(&|record| record.kinds = vec!["a".repeat(257)]), too_long("kind", 257, 256));
    assert_eq!(decoded(&|record| record.asserted_by = vec![2; 80].into()), too_long("asserted_by", 80, 64));
    let dead = i32::from(MemberStatus::Dead);
    assert_eq!(decoded(&|record| record.status = dead), Err(WireError::Value { field: "status", value: dead }));
    let claimed = |verdict: MemberStatus, length: usize| {
        decoded(&move |record| {
            record.verdict = verdict.into();
            record.asserted_by = vec![2; length].into();
        })
    };
    assert_eq!(claimed(MemberStatus::Dead, 16), Ok(()));
    assert!(matches!(claimed(MemberStatus::Suspect, 24), Err(WireError::Id(_))));
    assert!(matches!(claimed(MemberStatus::Suspect, 0), Err(WireError::Missing(_))));
    assert!(matches!(claimed(MemberStatus::Unknown, 16), Err(WireError::Missing(_))));
    assert!(matches!(claimed(MemberStatus::Up, 16), Err(WireError::Value { field: "verdict", .. })));
}

#[test]
fn the_table_of_ten_thousand_members_fits_into_a_frame() {
    // As in a large cluster: long host names, two dozen kinds, and as many accusers as a record can name.
    let record = |number: u128| {
        let address = format!("worker-{number:05}.grains.svc.production.cluster.local:7700");
        let kinds = (0..24).map(|kind| format!("warehouse.inventory.shelf-{kind:02}").into());
        let member = Member::new(MemberId::new((1_790_000_000_000 + number) << 80 | number), address, kinds);
        let own = Record::new(member, Incarnation::new(1 << 40), Stage::Up);
        let accusers = (1..=Claim::MAX_ACCUSERS as u128).map(MemberId::new);
        Arc::new(accusers.fold(own, |record, by| record.claimed(Verdict::Suspect, by)))
    };
    let answer = JoinAnswer::Accepted { records: (0..10_000).map(record).collect() };
    let bytes = wire::JoinResponse::from(&answer).encode_to_vec();
    let frame = 16 << 20;
    assert!(bytes.len() < frame * 6 / 10, "{} bytes", bytes.len());
    assert_eq!(JoinAnswer::try_from(wire::JoinResponse::decode(bytes.as_slice()).unwrap()), Ok(answer));
}
