use alloc::vec;

use super::*;
use crate::transaction::stored::format::encoded;

/// Takes the name and the method of each part. `has` is a read.
fn step(parts: &[(&str, &'static str)]) -> AtomicStep {
    let part = |&(name, method): &(&str, &'static str)| {
        let grain = ClusterIdentity::new("card", name);
        StepPart { grain, method, arguments: b"{}".into(), is_read: method == "has" }
    };
    AtomicStep::new(parts.iter().map(part).collect())
}

fn transfer() -> AtomicStep {
    step(&[("c", "spend"), ("b", "add")])
}

/// The answers that a [`transfer`] has stored.
fn answers(error: &str) -> Rows {
    let hash = transfer().hash_of_call();
    let answer = StoredAnswer { hash, data: "[1,9]".into(), error: error.into(), ..StoredAnswer::default() };
    transfer().answer_rows("key").into_iter().map(|row| (row.start, encoded(&answer))).collect()
}

#[test]
fn recorded_parts_never_change() {
    let expected =
        RecordedParts { visits: 0x8812_7e6b_6861_e511, methods: 0xa0f8_a545_1fe4_5e94, order: vec![1, 0], call: 0 };
    assert_eq!(transfer().recorded_parts(), expected);
}

#[test]
fn record_without_parts_has_the_order_of_the_replay() {
    assert_eq!(transfer().order_of(None), Some(vec![1, 0]));
}

#[test]
fn stored_call_with_other_changes_fits_only_itself() {
    let changed = step(&[("c", "spend"), ("b", "bonus")]);
    let parts = changed.unrecorded_call("key", answers("")).unwrap().parts;
    assert_eq!(changed.order_of(parts.as_ref()), None);
    assert_eq!(transfer().order_of(parts.as_ref()), Some(vec![1, 0]));
}

#[test]
fn stored_call_with_the_same_changes_is_not_restricted() {
    let found = step(&[("c", "spend"), ("b", "add"), ("a", "has")]).unrecorded_call("key", answers(""));
    assert_eq!(found, Some(UnrecordedCall { reply: "[1,9]".into(), parts: None }));
}

#[test]
fn stored_refusal_is_no_unrecorded_call() {
    assert_eq!(transfer().unrecorded_call("key", answers("FAILED_PRECONDITION")), None);
}
