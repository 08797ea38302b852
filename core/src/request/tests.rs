use alloc::string::ToString;
use alloc::vec::Vec;

use gristmill_messages::remote::not_delivered::Reason;
use proptest::collection::vec as many;
use proptest::prelude::*;

use super::*;

const DEADLINE: Timestamp = Timestamp::from_millis(5_000);
const LOW: u64 = 0;
const HIGH: u64 = u64::MAX;

fn at(milliseconds: u64) -> Timestamp {
    Timestamp::from_millis(milliseconds)
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn plain() -> Request {
    Request::new(DEADLINE, RetryPolicy::lan(), false)
}

fn idempotent() -> Request {
    Request::new(DEADLINE, RetryPolicy::lan(), true)
}

fn not_delivered(reason: NotDeliveredReason) -> Failure {
    Failure::NotDelivered(reason, "why".into())
}

fn unknown() -> Failure {
    Failure::UnknownOutcome("connection lost".into())
}

fn back_off(after: u64) -> Effect {
    Effect::Retry { after: ms(after), refresh: false }
}

fn deadline_passed(sent: bool) -> Effect {
    Effect::GiveUp(Failure::DeadlinePassed { sent })
}

#[test]
fn backoff_restarts_when_the_topology_changes() {
    let mut request = idempotent();
    for _ in 0..2 {
        for after in [50, 100, 200] {
            assert_eq!(request.handle(at(0), unknown(), LOW, || true), back_off(after));
        }
        request.topology_changed();
    }
    assert_eq!(request.attempts(), 7);
}

fn every_reason() -> [NotDeliveredReason; 13] {
    use NotDeliveredReason::{
        Blocked, Expired, Malformed, NoSuchActivation, NotStarted, Overloaded, ShuttingDown, Stopping, TryAgain,
        Unauthorized, UnknownActor, Unreachable, Unspecified,
    };
    [
        Unspecified,
        NoSuchActivation,
        Stopping,
        Overloaded,
        Expired,
        UnknownActor,
        ShuttingDown,
        NotStarted,
        Malformed,
        Unauthorized,
        Blocked,
        Unreachable,
        TryAgain,
    ]
}

// proves VA-3.2
#[test]
fn backoff_doubles_up_to_the_maximum() {
    let waits = |random: u64| -> Vec<u128> {
        let mut request = Request::new(at(600_000), RetryPolicy::lan(), false);
        (0..8)
            .map(|_| match request.handle(at(0), not_delivered(NotDeliveredReason::Unreachable), random, || true) {
                Effect::Retry { after, refresh: false } => after.as_millis(),
                other => panic!("{other:?}"),
            })
            .collect()
    };
    assert_eq!(waits(LOW), [50, 100, 200, 400, 800, 1_000, 1_000, 1_000]);
    assert_eq!(waits(HIGH), [99, 199, 399, 799, 1_599, 1_999, 1_999, 1_999], "one nanosecond below the ceiling");
    assert_eq!(waits(1 << 63), [75, 150, 300, 600, 1_200, 1_500, 1_500, 1_500], "the middle");
}

#[test]
fn stale_reference_is_first_retried_at_once() {
    for reason in [NotDeliveredReason::NoSuchActivation, NotDeliveredReason::Stopping] {
        let mut request = plain();
        let at_once = Effect::Retry { after: Duration::ZERO, refresh: true };
        assert_eq!(request.handle(at(0), not_delivered(reason), LOW, || true), at_once);
        let later = Effect::Retry { after: ms(100), refresh: true };
        assert_eq!(request.handle(at(1), not_delivered(reason), LOW, || true), later);
        assert_eq!(request.attempts(), 3);
    }
}

#[test]
fn reference_is_dropped_only_when_stale() {
    let stale = [NotDeliveredReason::NoSuchActivation, NotDeliveredReason::Stopping, NotDeliveredReason::ShuttingDown];
    for reason in every_reason() {
        if let Effect::Retry { refresh, .. } = plain().handle(at(0), not_delivered(reason), LOW, || true) {
            assert_eq!(refresh, stale.contains(&reason), "{reason}");
        }
    }
    let not_owner = plain().handle(at(0), Failure::Unresolved(Unresolved::NotOwner), LOW, || true);
    assert_eq!(not_owner, Effect::Retry { after: ms(50), refresh: true });
}

// proves VA-3.4
#[test]
fn final_failures_are_not_retried() {
    let failures = [
        not_delivered(NotDeliveredReason::UnknownActor),
        not_delivered(NotDeliveredReason::Malformed),
        not_delivered(NotDeliveredReason::Unauthorized),
        not_delivered(NotDeliveredReason::Expired),
        Failure::Unresolved(Unresolved::UnknownKind),
        Failure::Unresolved(Unresolved::ActivationFailed("no database".into())),
    ];
    for failure in failures {
        assert_eq!(idempotent().handle(at(0), failure.clone(), LOW, || true), Effect::GiveUp(failure));
    }
}

// proves VA-3.4
#[test]
fn unresolved_identity_is_retried_until_the_deadline() {
    let curable = [
        Unresolved::Unavailable("no disk".into()),
        Unresolved::ShuttingDown,
        Unresolved::NotStarted,
        Unresolved::Overloaded,
        Unresolved::Unreachable("refused".into()),
    ];
    for reason in curable {
        let mut request = plain();
        let failure = Failure::Unresolved(reason);
        assert_eq!(request.handle(at(0), failure.clone(), LOW, || true), back_off(50));
        assert_eq!(request.handle(at(4_960), failure.clone(), LOW, || true), Effect::GiveUp(failure));
    }
}

#[test]
fn unknown_outcome_is_retried_only_if_idempotent() {
    assert_eq!(plain().handle(at(0), unknown(), LOW, || true), Effect::GiveUp(unknown()));
    assert_eq!(idempotent().handle(at(0), unknown(), LOW, || true), back_off(50));
}

#[test]
fn later_failures_do_not_hide_an_unknown_outcome() {
    let later = [
        not_delivered(NotDeliveredReason::Malformed),
        Failure::Unresolved(Unresolved::UnknownKind),
        not_delivered(NotDeliveredReason::Overloaded),
        not_delivered(NotDeliveredReason::Expired),
        Failure::UnknownOutcome("again".into()),
    ];
    for failure in later {
        let mut request = idempotent();
        assert_eq!(request.handle(at(0), unknown(), LOW, || true), back_off(50));
        assert_eq!(request.handle(at(4_990), failure, LOW, || true), Effect::GiveUp(unknown()));
    }
    let mut request = idempotent();
    assert_eq!(request.handle(at(0), unknown(), LOW, || true), back_off(50));
    let failure = Failure::DeadlinePassed { sent: false };
    assert_eq!(request.handle(DEADLINE, failure, LOW, || true), deadline_passed(true));
}

// proves VA-3.3 as far as the decision goes
#[test]
fn passed_deadline_says_whether_the_message_was_sent() {
    for sent in [true, false] {
        assert_eq!(plain().handle(DEADLINE, Failure::DeadlinePassed { sent }, LOW, || true), deadline_passed(sent));
    }
    let stopping = not_delivered(NotDeliveredReason::Stopping);
    assert_eq!(plain().handle(DEADLINE, stopping, LOW, || true), deadline_passed(false));
    assert_eq!(
        plain().handle(DEADLINE, Failure::Unresolved(Unresolved::Unavailable("no disk".into())), LOW, || true),
        deadline_passed(false)
    );
    assert_eq!(idempotent().handle(DEADLINE, unknown(), LOW, || true), deadline_passed(true));
}

#[test]
fn last_retry_of_an_unavailable_grain_has_time() {
    let activation = Failure::Unresolved(Unresolved::Unavailable("no disk".into()));
    for (failure, too_late) in [(activation, 4_900), (not_delivered(NotDeliveredReason::TryAgain), 4_945)] {
        assert!(matches!(plain().handle(at(too_late - 1), failure.clone(), LOW, || true), Effect::Retry { .. }));
        assert_eq!(plain().handle(at(too_late), failure.clone(), LOW, || true), Effect::GiveUp(failure));
    }
}

#[test]
fn waits_end_before_the_deadline() {
    let mut request = plain();
    let failure = not_delivered(NotDeliveredReason::NotStarted);
    assert_eq!(request.handle(at(4_949), failure.clone(), LOW, || true), back_off(50));
    assert_eq!(request.handle(at(4_950), failure.clone(), LOW, || true), Effect::GiveUp(failure));
}

#[test]
fn attempts_are_few_and_spread_over_the_time() {
    for random in [LOW, HIGH] {
        let mut request = plain();
        let mut now = at(0);
        let mut waits = Vec::new();
        while let Effect::Retry { after, .. } =
            request.handle(now, not_delivered(NotDeliveredReason::Unreachable), random, || true)
        {
            now = now + after;
            waits.push(after);
        }
        assert!((6..=9).contains(&request.attempts()), "{} attempts", request.attempts());
        assert!(waits.is_sorted() && DEADLINE.since(now) <= ms(1_000), "{waits:?}");
    }
}

#[test]
fn retries_after_overload_are_budgeted() {
    let overloaded = not_delivered(NotDeliveredReason::Overloaded);
    assert!(overloaded.is_overload() && !not_delivered(NotDeliveredReason::Unreachable).is_overload());
    assert_eq!(plain().handle(at(0), overloaded.clone(), LOW, || false), Effect::GiveUp(overloaded));

    let mut budget = RetryBudget::default();
    let mut left = |now: Timestamp, requests: u64| (0..).take_while(|_: &u32| budget.withdraw(now, requests)).count();
    assert_eq!([left(at(0), 0), left(at(0), 0)], [100, 0]);
    assert_eq!(left(at(0), 50), 10, "a fifth of the requests");
    assert_eq!(left(at(3_000), 50), 30, "ten a second");
    assert_eq!(left(at(3_000_000), 1_000_000), 1_000, "the balance is capped");
}

#[test]
fn invalid_policy_is_refused() {
    for policy in [RetryPolicy::lan(), RetryPolicy::test()] {
        assert_eq!(policy.validate(), Ok(()));
    }
    assert_eq!(RetryPolicy { min: Duration::ZERO, max: ms(1) }.validate(), Err(InvalidPolicy::NoWait));
    let error = RetryPolicy { min: ms(2), max: ms(1) }.validate().expect_err("min above max");
    assert_eq!(error.to_string(), "the minimum retry backoff, 2ms, exceeds the maximum, 1ms");
}

#[test]
fn reasons_round_trip() {
    let mut known = 0;
    for number in 0..100 {
        let Ok(reason) = Reason::try_from(number) else { continue };
        assert_eq!(Reason::from(NotDeliveredReason::from(reason)), reason);
        known += 1;
    }
    assert_eq!(known, 11);
    assert_eq!(Reason::from(NotDeliveredReason::Unreachable), Reason::Unspecified);
}

fn any_failure() -> impl Strategy<Value = Failure> {
    prop_oneof![
        proptest::sample::select(every_reason().to_vec()).prop_map(not_delivered),
        proptest::sample::select(alloc::vec![Unresolved::NotOwner, Unresolved::Overloaded])
            .prop_map(Failure::Unresolved),
        Just(unknown()),
    ]
}

proptest! {
    // No wait reaches the deadline or leaves the policy, a request that may have run is not run again unless it is
    // idempotent, and the failure never denies that it may have run.
    #[test]
    fn requests_meet_deadlines_and_report_unknown_outcomes(
        failures in many((any_failure(), any::<u64>(), 0..400_u64), 300),
        idempotent: bool,
    ) {
        let policy = RetryPolicy::lan();
        let mut request = Request::new(DEADLINE, policy, idempotent);
        let mut now = at(0);
        let mut maybe_ran = false;
        let mut ended = false;
        for (made, (failure, random, took)) in (1_u32..).zip(failures) {
            prop_assert_eq!(request.attempts(), made);
            now = now + ms(took);
            maybe_ran |= failure == unknown();
            match request.handle(now, failure, random, || true) {
                Effect::Retry { after, refresh } => {
                    prop_assert!(now + after < DEADLINE);
                    prop_assert!((policy.min..=policy.max).contains(&after) || (after.is_zero() && refresh));
                    prop_assert!(idempotent || !maybe_ran);
                    now = now + after;
                }
                Effect::GiveUp(failure) => {
                    let sent = matches!(failure, Failure::UnknownOutcome(_) | Failure::DeadlinePassed { sent: true });
                    prop_assert!(sent || !maybe_ran);
                    ended = true;
                    break;
                }
            }
        }
        prop_assert!(ended);
    }
}
