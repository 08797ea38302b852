use alloc::string::ToString as _;
use alloc::vec;
use core::time::Duration;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(4);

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
    let limits = [1, 2, 3, 9, u32::MAX].map(|attempt| wait_limit(attempt, TIMEOUT).as_millis());
    assert_eq!(limits, [250, 1_000, 3_000, 3_000, 3_000]);
    assert_eq!([0, 100].map(|remaining| wait_limit(1, Duration::from_millis(remaining)).as_millis()), [0, 75]);
}

#[test]
fn waits_are_whole_milliseconds() {
    let mut limit = WaitLimit::new(1, Duration::from_micros(203_900));
    limit.waited(Duration::from_micros(40_900), false);
    assert_eq!(limit.next_step(Duration::MAX), Some(Duration::from_millis(113)));
    assert_eq!([limit.probe_timeout(), limit.hop_timeout()], [54, 291].map(Duration::from_millis));
}

#[test]
fn wait_for_the_backend_does_not_count_towards_the_limit() {
    let total_wait = |commit_latency, has_stalled| {
        let mut limit = WaitLimit::new(1, TIMEOUT);
        while let Some(step) = limit.next_step(Duration::from_millis(commit_latency)) {
            limit.waited(step, has_stalled);
        }
        limit.waited.as_millis()
    };
    assert_eq!(total_wait(0, false), 250);
    assert!((550..1_000).contains(&total_wait(150, false)));
    assert_eq!([total_wait(0, true), total_wait(9_000, false)], [3_000; 2]);
}

#[test]
fn digest_never_changes() {
    let alice = grain("account", "alice");
    let bob = grain("account", "bob");
    let parts = [(&alice, "withdraw", &br#"{"cents":5}"#[..]), (&bob, "deposit", br#"{"cents":5}"#)];
    assert_eq!(u128::from_be_bytes(digest(parts.into_iter())), 0x99d4_25fc_d946_dc93_7dcc_ce81_fd55_8a7d);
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

#[test]
fn abort_and_cancellation_wait_for_no_check() {
    assert_eq!(Returned::Abort.pass_back(Mode::Commit, false, false), PassBack::AtOnce);
    assert_eq!(Returned::Failure.pass_back(Mode::Commit, false, false), PassBack::Unchanged);
    assert_eq!(Returned::Failure.pass_back(Mode::Commit, false, true), PassBack::Cancelled);
    assert_eq!(Returned::Results.pass_back(Mode::Commit, false, true), PassBack::WithLease);
}

#[test]
fn only_a_denial_hides_that_a_call_is_stored() {
    let returned = [Returned::Results, Returned::Failure, Returned::Refusal(Default::default()), Returned::Denial];
    let expected = [PassBack::WithLease, PassBack::Unconfirmed, PassBack::Unconfirmed, PassBack::Unchanged];
    assert_eq!(returned.map(|it| it.pass_back(Mode::Duplicate, true, false)), expected);
}

#[test]
fn wait_continues_while_the_next_grain_makes_progress() {
    let total_wait = |stage| {
        let mut limit = WaitLimit::new(1, TIMEOUT);
        loop {
            match limit.next_step(Duration::ZERO) {
                Some(step) => limit.waited(step, false),
                None if limit.extend(stage) => {}
                None => return limit.waited.as_millis(),
            }
        }
    };
    let stages = [Stage::Waiting, Stage::Running, Stage::Forwarded, Stage::Storing];
    assert_eq!(stages.map(total_wait), [250, 3_750, 3_750, 500]);
}

#[test]
fn hop_outlasts_a_cancellation() {
    let hop_timeout = |remaining| WaitLimit::new(1, Duration::from_millis(remaining)).hop_timeout().as_millis();
    assert_eq!([0, 160, 4_000].map(hop_timeout), [100, 250, 4_000]);
}

#[test]
fn commit_is_retried_only_if_statements_are_reordered() {
    let writes = [1, 0, 1].map(|count| Write { statements: vec![(); count], ..Write::of_rows(vec![]) });
    let order = |arguments| CommitOrder::new(&writes, arguments);
    assert_eq!(order(&[2, 0, 1]), CommitOrder { positions: vec![1, 2, 0], retries_in_visit_order: true });
    assert_eq!(order(&[1, 0, 2]), CommitOrder { positions: vec![1, 0, 2], retries_in_visit_order: false });
    assert_eq!(order(&[]), CommitOrder { positions: vec![0, 1, 2], retries_in_visit_order: false });
}
