//! The algebraic laws of merging records, including records that no correct member writes.

use gristmill_core::Member;
use gristmill_core::MemberStatus::{Dead, Removed};
use gristmill_core::membership::{Claim, Record, Stage, Verdict};
use gristmill_messages::{Incarnation, MemberId};
use proptest::prelude::*;

/// Few values for each part, so that equal and conflicting parts are common.
fn record() -> impl Strategy<Value = Record> {
    let stage = prop_oneof![Just(Stage::Joining), Just(Stage::Up), Just(Stage::Leaving), Just(Stage::Removed)];
    let verdict = prop_oneof![4 => Just(Verdict::Suspect), 1 => Just(Verdict::Dead)];
    let claims = proptest::option::of((verdict, proptest::collection::vec(1..8_u128, 1..6)));
    (0..3_u64, stage, claims, 0..2_u16).prop_map(|(incarnation, stage, claims, port)| {
        let member = Member::new(MemberId::new(9), format!("host:{port}"), []);
        let own = Record::new(member, Incarnation::new(incarnation), stage);
        let (verdict, accusers) = claims.unwrap_or((Verdict::Suspect, Vec::new()));
        accusers.into_iter().fold(own, |record, by| record.claimed(verdict, MemberId::new(by)))
    })
}

fn merged(one: &Record, other: &Record) -> Record {
    let merged = one.merged(other);
    assert_ne!(merged.as_ref(), Some(one), "a merge without changes returns None");
    merged.unwrap_or_else(|| one.clone())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4000, failure_persistence: None, ..ProptestConfig::default() })]

    // proves MG-2.4
    #[test]
    fn merge_is_commutative_associative_and_idempotent(a in record(), b in record(), c in record()) {
        let both = merged(&a, &b);
        prop_assert_eq!(&both, &merged(&b, &a));
        prop_assert_eq!(merged(&both, &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&both, &b), both);
    }

    // proves MG-3.1
    #[test]
    fn death_and_removal_are_final(a in record(), b in record()) {
        let both = merged(&a, &b).status();
        prop_assert!(a.status() != Removed || both == Removed);
        prop_assert!(a.status() != Dead || matches!(both, Dead | Removed));
    }

    // proves MG-2.3
    #[test]
    fn versions_never_go_back(a in record(), b in record()) {
        let both = merged(&a, &b);
        prop_assert!((both.stage(), both.incarnation()) >= (a.stage(), a.incarnation()));
        prop_assert!(both.accusers().len() <= Claim::MAX_ACCUSERS);
    }

    // proves MG-2.2
    #[test]
    fn the_next_incarnation_refutes_suspicions(a in record(), b in record()) {
        let known = merged(&a, &b);
        let refuted = merged(&known, &known.rewritten(known.stage(), known.incarnation()));
        prop_assert!(known.is_gone() || refuted.status() == known.stage().into());
    }
}
