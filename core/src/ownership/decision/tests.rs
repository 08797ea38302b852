use alloc::vec;
use core::time::Duration;

use super::Decision::{Accept, CountConflict, ShareChallenge, Wait, Yield};
use super::*;
use crate::ownership::record::Owner;

const RENEW: Decision = Decision::Claim { starts_generation: false, counts_conflict: false };
const RENEW_IN_CONFLICT: Decision = Decision::Claim { starts_generation: false, counts_conflict: true };
const NEW_GENERATION: Decision = Decision::Claim { starts_generation: true, counts_conflict: false };
const NEW_GENERATION_IN_CONFLICT: Decision = Decision::Claim { starts_generation: true, counts_conflict: true };

/// The record of a cluster with this one member.
fn record(id: &str) -> Owners {
    Owners { members: vec![Owner { id: id.into(), address: "a:1".into() }], ..Owners::default() }
}

#[test]
fn each_situation_has_its_decision() {
    let own = &record("5");
    let older = &record("3");
    let younger = &record("7");
    let empty = &Owners::default();
    let challenged = |by: &str, owners: &Owners| Owners { challenged_by: by.into(), ..owners.clone() };
    let in_conflict = |owners: &Owners| Owners { conflicts: 2, ..owners.clone() };
    let with_witness = |owners: &Owners| Owners { has_witness: true, ..owners.clone() };
    let own_challenged = &challenged("6", own);
    let own_in_conflict = &in_conflict(own);
    let own_witness = &with_witness(own);
    let older_witness = &with_witness(older);
    let by_me = &challenged("5", older);
    let by_other = &challenged("6", older);
    let empty_in_conflict = &in_conflict(empty);
    let unknown = &Phase::Unknown;
    let deadline = Timestamp::from_millis(4000);
    let challenge = Challenge::new("5".into(), Timestamp::ZERO, Duration::from_secs(1));
    let challenging = &Phase::Challenging(challenge);

    let owner = Situation {
        now: Timestamp::from_millis(3999),
        phase: &Phase::Owning,
        stored: own,
        own,
        is_joined: true,
        is_maintainer: true,
        is_split_off: false,
        is_displaced: false,
        is_quiet: false,
        may_be_dead: false,
        has_discarded: false,
    };
    let follower = Situation { is_maintainer: false, ..owner };
    let outsider = Situation { stored: older, is_joined: false, ..owner };
    let dead = Situation { may_be_dead: true, ..outsider };
    let vacant = Situation { stored: empty, ..outsider };
    let elder = Situation { stored: younger, ..outsider };
    let witnessed = Situation { own: own_witness, stored: older_witness, ..outsider };
    let challenger = Situation { phase: challenging, stored: by_me, ..outsider };
    let conflicted = Situation { stored: own_in_conflict, ..owner };

    let cases = [
        ("may be dead", dead, Wait),
        ("may be dead, has discarded", Situation { has_discarded: true, ..dead }, CountConflict),
        ("may be dead, own record", Situation { may_be_dead: true, has_discarded: true, ..owner }, Wait),
        ("follower", follower, Accept),
        ("follower, challenged", Situation { stored: own_challenged, ..follower }, Accept),
        ("unverified follower", Situation { phase: unknown, ..follower }, Accept),
        ("unverified follower, challenged", Situation { phase: unknown, stored: own_challenged, ..follower }, RENEW),
        ("owner", owner, RENEW),
        ("owner, challenged", Situation { stored: own_challenged, ..owner }, RENEW),
        ("owner, never a conflict", Situation { is_quiet: true, ..owner }, RENEW),
        ("conflicts continue", conflicted, RENEW),
        ("conflicts have ceased", Situation { is_quiet: true, ..conflicted }, NEW_GENERATION),
        ("split off", Situation { is_split_off: true, is_quiet: true, ..conflicted }, RENEW_IN_CONFLICT),
        ("no owners", vacant, RENEW),
        ("no owners, displaced", Situation { is_displaced: true, ..vacant }, NEW_GENERATION),
        ("no owners, conflicts", Situation { stored: empty_in_conflict, ..vacant }, NEW_GENERATION),
        ("both use the witness", Situation { is_displaced: true, ..witnessed }, NEW_GENERATION),
        ("the owners were evicted", witnessed, Decision::Claim { starts_generation: false, counts_conflict: false }),
        ("only the owners use the witness", Situation { own, ..witnessed }, Decision::Challenge),
        ("only the member uses the witness", Situation { stored: older, ..witnessed }, Decision::Challenge),
        ("younger owners", elder, RENEW_IN_CONFLICT),
        ("younger owners, displaced", Situation { is_displaced: true, ..elder }, NEW_GENERATION_IN_CONFLICT),
        ("younger owners, unverified", Situation { phase: unknown, ..elder }, Decision::Challenge),
        ("older owners", outsider, Decision::Challenge),
        ("older owners, follower", Situation { is_maintainer: false, ..outsider }, Decision::Challenge),
        ("older owners, challenged", Situation { stored: by_other, ..outsider }, ShareChallenge),
        ("challenge is pending", challenger, Wait),
        ("challenge is answered", Situation { stored: older, now: deadline, ..challenger }, Yield),
        ("challenge has expired", Situation { now: deadline, ..challenger }, NEW_GENERATION),
        ("challenge is replaced", Situation { stored: by_other, now: deadline, ..challenger }, ShareChallenge),
    ];
    for (name, situation, decision) in cases {
        assert_eq!(decide(situation), decision, "{name}");
    }
}
