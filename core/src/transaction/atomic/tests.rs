use alloc::string::ToString as _;
use alloc::vec;

use super::*;

fn grain(kind: &str, name: &str) -> ClusterIdentity {
    ClusterIdentity::new(kind, name)
}

#[test]
fn grains_are_ordered_by_the_bytes_of_kind_and_name() {
    let grains = [grain("seat", "9"), grain("seat", "10"), grain("seat-row", "1"), grain("account", "zoe")];
    assert_eq!(order(&grains.each_ref()), Ok(vec![3, 1, 0, 2]));
}

#[test]
fn repeated_and_excess_grains_are_rejected() {
    let grains = [grain("a", "x"), grain("b", "x"), grain("a", "x")];
    assert_eq!(order(&grains.each_ref()), Err(InvalidParts::Repeated(grain("a", "x"))));

    let many: Vec<_> = (0..=MAX_PARTS).map(|number| grain("a", &number.to_string())).collect();
    let mut many: Vec<_> = many.iter().collect();
    assert_eq!(order(&many), Err(InvalidParts::TooMany(17)));
    many.pop();
    assert!(order(&many).is_ok());
}

#[test]
fn wait_limit_grows_within_the_deadline() {
    assert_eq!([1, 2, 3, 9, u32::MAX].map(|attempt| wait_limit(attempt, 4_000)), [250, 1_000, 3_000, 3_000, 3_000]);
    assert_eq!([0, 100].map(|remaining| wait_limit(1, remaining)), [0, 75]);
}

#[test]
fn digest_never_changes() {
    let alice = grain("account", "alice");
    let bob = grain("account", "bob");
    let parts = [(&alice, "withdraw", &br#"{"cents":5}"#[..]), (&bob, "deposit", br#"{"cents":5}"#)];
    assert_eq!(u128::from_be_bytes(digest(parts.into_iter())), 0x99d4_25fc_d946_dc93_7dcc_ce81_fd55_8a7d);
}

#[test]
fn derived_key_never_changes() {
    assert_eq!(derived_key("order-17", &[7; 16]), "\u{1}gristmill/scoped/6a5fbd2d36faffd2d2023599e520793f");
}

#[test]
fn only_the_owner_shares_its_key_with_other_calls() {
    let keys = |digest, is_owner| Keys::new(&grain("a", "x"), "add", "k", &[digest; 16], is_owner).unwrap();
    assert_eq!(keys(1, true).own.answer_row(), keys(2, true).own.answer_row());
    assert_ne!(keys(1, false).own.answer_row(), keys(2, false).own.answer_row());
    assert_eq!(keys(1, true).other, keys(1, false).own);
    assert_eq!(keys(1, true).turn_id, keys(1, false).turn_id);
    assert_ne!(keys(1, true).turn_id, keys(2, true).turn_id);
}

#[test]
fn each_answer_gets_the_results() {
    let write = |name, data: &'static str| {
        let answer = encoded(&StoredAnswer { hash: 7, data: data.into(), ..StoredAnswer::default() });
        Write::<()>::of_rows(vec![(Table::Answers.key(&grain("account", name), &[b"k"]), RowChange::Add(answer))])
    };
    let mut writes = [write("alice", ""), write("bob", "")];
    assert_eq!(complete(&mut writes, &["1".into(), "null".into()]), "[1,null]");
    assert_eq!(writes, [write("alice", "[1,null]"), write("bob", "[1,null]")]);
}
