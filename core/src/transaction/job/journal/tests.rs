use super::*;
use crate::transaction::stored::format::encoded;

fn journal(records: &[Step]) -> Journal {
    Journal::new(records.iter().map(|record| (Bytes::new(), encoded(record))).collect()).unwrap()
}

/// As version 0.1.2 records it.
fn result(name: &str) -> Step {
    Step { name: name.into(), ..Step::default() }
}

fn deadline(name: &str) -> Step {
    Step { is_deadline: true, ..result(name) }
}

fn sequential(name: &str) -> Step {
    Step { kind: StepKind::Work.into(), ..result(name) }
}

fn concurrent(name: &str) -> Step {
    Step { is_concurrent: true, ..sequential(name) }
}

/// Opens a step, and returns whether it may proceed at once.
fn reach(journal: &mut Journal, name: &str) -> bool {
    let step = journal.open(name, StepKind::Work).unwrap();
    match journal.replay(&step) {
        Replay::New => journal.order.may_begin(name),
        Replay::Recorded => journal.order.may_return(name),
        Replay::TimedOut(_) => false,
    }
}

#[test]
fn sequential_steps_never_wait() {
    let mut journal = journal(&[sequential("a"), sequential("b")]);
    for name in ["a", "b", "new"] {
        assert!(reach(&mut journal, name));
        journal.close(name).unwrap();
    }
    assert_eq!(journal.expected.divergence(), None);
}

#[test]
fn results_return_in_order_before_a_step_begins() {
    let mut journal = journal(&[result("removed"), concurrent("b"), concurrent("a")]);
    assert_eq!(["new", "a", "b"].map(|name| reach(&mut journal, name)), [false; 3]);
    assert_eq!(journal.order.release(), ["b"]);
    assert_eq!(["a", "b"].map(|name| journal.order.may_return(name)), [false, true]);
    assert_eq!(journal.order.release(), ["a"]);

    // The function no longer polls `a`.
    assert_eq!(journal.order.release(), ["new"]);
    assert!(journal.order.may_begin("new"));
    assert!(!journal.order.may_return("a"));
    assert_eq!(journal.order.release(), ["a"]);
}

#[test]
fn race_of_waits_in_an_old_journal_keeps_its_winner() {
    let mut journal = journal(&[deadline("a"), deadline("b"), result("b"), result("a")]);
    assert_eq!(["b", "a"].map(|name| reach(&mut journal, name)), [false; 2]);
    assert_eq!(journal.order.release(), ["b"]);
}

#[test]
fn race_in_an_old_journal_reaches_its_loser() {
    let mut journal = journal(&[result("winner"), result("loser")]);
    // Like `select!`, this polls no branch after one that is ready.
    assert!(!["winner", "loser"].iter().any(|name| reach(&mut journal, name)));
    assert_eq!(journal.order.release(), ["winner"]);
    assert_eq!(journal.expected.divergence(), None);
}

#[test]
fn loser_of_a_recorded_result_needs_no_record() {
    let mut journal = journal(&[concurrent("winner")]);
    assert_eq!(["winner", "loser"].map(|name| reach(&mut journal, name)), [false; 2]);
    journal.order.release();
    assert!(journal.order.may_return("winner"));
    journal.close("loser").unwrap();
    assert_eq!(journal.take_timeouts(Duration::ZERO), []);
}

#[test]
fn timeout_is_stored_before_the_next_step_begins() {
    let mut journal = Journal::default();
    reach(&mut journal, "a");
    journal.close("a").unwrap();
    let timeout = journal.take_timeouts(Duration::from_millis(500)).remove(0);
    assert_eq!(encoded(&timeout), b"\x0a\x01a\x10\xff\xff\xff\xff\x0f\x22\x03500"[..]);

    assert!(!reach(&mut journal, "b"));
    assert!(journal.order.release().is_empty());
    journal.order.recorded(&timeout, 0);
    assert_eq!(journal.order.release(), ["b"]);
}

#[test]
fn timeout_overrides_a_result_and_is_recorded_once() {
    let mut journal = journal(&[result("a"), Step { number: !0, value: "500".into(), ..result("a") }]);
    let step = journal.open("a", StepKind::Work).unwrap();
    assert_eq!(journal.replay(&step), Replay::TimedOut(Duration::from_millis(10_500)));
    journal.close("a").unwrap();
    assert_eq!(journal.take_timeouts(Duration::from_millis(500)), []);
    assert_eq!(journal.expected.divergence(), None);
}

#[test]
fn timeout_of_a_replayed_result_is_an_error() {
    let mut journal = journal(&[concurrent("a")]);
    reach(&mut journal, "a");
    assert_eq!(journal.close("a"), Err(DroppedResult));
}

#[test]
fn shorter_loop_and_skipped_wait_diverge() {
    let mut journal = journal(&[result("mail"), Step { number: 1, ..result("mail") }, deadline("reply")]);
    reach(&mut journal, "mail");
    let expected = "the replay did not reach the recorded steps `mail` (reached 1 of 2 times), `reply`";
    assert_eq!(journal.expected.divergence().unwrap(), expected);
    assert!(!journal.expected.has_mismatch());
}

#[test]
fn wait_that_became_a_step_diverges_unless_removed() {
    let mut journal = journal(&[deadline("a"), deadline("b")]);
    journal.expected.remove("a");
    reach(&mut journal, "a");
    reach(&mut journal, "b");
    assert_eq!(journal.expected.divergence().unwrap(), "`b` is recorded as a wait, but is now a step");
}

#[test]
fn stored_kind_and_concurrency_never_change() {
    assert_eq!(encoded(&concurrent("a")), b"\x0a\x01a\x28\x01\x30\x01"[..]);
    assert_eq!([StepKind::Update, StepKind::Wait].map(i32::from), [2, 3]);
}

fn limit() -> Step {
    Step { kind: StepKind::Wait.into(), value: "[]".into(), ..concurrent("limit") }
}

fn payment(value: &'static str) -> Step {
    Step { value: value.into(), ..concurrent("pay") }
}

/// Replays a race between that call and its time limit, and returns the winner.
fn race(journal: &mut Journal) -> String {
    journal.expect_call(&JobId::new(), "pay", &ClusterIdentity::new("account", "alice"), "pay");
    reach(journal, "pay");
    journal.open("limit", StepKind::Wait).unwrap();
    assert!(!journal.order.may_return("limit"));
    let winner = journal.order.release().remove(0);
    assert!(journal.order.may_return(&winner));
    for name in [&winner, "pay", "limit"] {
        journal.close(name).unwrap();
    }
    winner
}

#[test]
fn reversal_lets_a_successful_call_win() {
    let paid = payment(r#"{"Ok":1}"#);
    let mut lost = journal(&[limit(), paid.clone()]);
    assert_eq!(race(&mut lost), "limit");
    assert_eq!(lost.take_reversal(), Some(limit()));

    let mut reversed = journal(&[limit(), paid, limit()]);
    assert_eq!(race(&mut reversed), "pay");
    assert_eq!(reversed.take_reversal(), None);
    assert_eq!(reversed.expected.divergence(), None);
}

#[test]
fn result_that_is_recorded_after_its_race_reverses_it() {
    let mut journal = journal(&[limit()]);
    race(&mut journal);
    journal.stored(&payment(r#"{"Ok":1}"#), 1);
    assert_eq!(journal.take_reversal(), Some(limit()));
}

#[test]
fn refused_call_reverses_no_race() {
    let mut journal = journal(&[limit(), payment(r#"{"Err":"1"}"#)]);
    race(&mut journal);
    assert_eq!(journal.take_reversal(), None);
}

#[test]
fn wait_whose_condition_was_met_stays_the_winner() {
    let mut journal = journal(&[Step { value: "[null]".into(), ..limit() }, payment(r#"{"Ok":1}"#)]);
    race(&mut journal);
    assert_eq!(journal.take_reversal(), None);
}

#[test]
fn race_with_a_third_result_is_not_reversed() {
    let mut journal = journal(&[limit(), concurrent("other"), payment(r#"{"Ok":1}"#)]);
    reach(&mut journal, "other");
    race(&mut journal);
    assert_eq!(journal.take_reversal(), None);
}

#[test]
fn call_of_an_earlier_race_reverses_no_later_one() {
    let mut journal = journal(&[limit(), Step { name: "mail".into(), ..payment(r#"{"Ok":1}"#) }]);
    journal.expect_call(&JobId::new(), "mail", &ClusterIdentity::new("mailer", "main"), "send");
    journal.open("mail", StepKind::Work).unwrap();
    journal.close("mail").unwrap();
    race(&mut journal);
    assert_eq!(journal.take_reversal(), None);
}

#[test]
fn race_is_final_once_any_attempt_has_reached_another_step() {
    let records = [limit(), payment(r#"{"Ok":1}"#), sequential("mail")];
    let mut reached = journal(&records[..2]);
    race(&mut reached);
    reach(&mut reached, "mail");
    assert_eq!(reached.take_reversal(), None);

    let mut recorded = journal(&records);
    race(&mut recorded);
    assert_eq!(recorded.take_reversal(), None);
}

fn journal_in_order(records: &[(&str, u32)]) -> Journal {
    let steps = records.iter().map(|&(name, number)| Step { number, is_in_order: true, ..concurrent(name) });
    journal(&Vec::from_iter(steps))
}

fn replay_result(journal: &mut Journal, name: &str) {
    journal.open(name, StepKind::Work).unwrap();
    assert!(!journal.order.may_return(name));
    assert_eq!(journal.order.release(), [name]);
    assert!(journal.order.may_return(name));
    journal.close(name).unwrap();
}

#[test]
fn branch_that_a_timer_holds_up_has_passed_its_patches() {
    let mut journal = journal_in_order(&[("first", 0), ("second", 0), ("other branch", 0)]);
    replay_result(&mut journal, "other branch");
    journal.open("unrecorded", StepKind::Work).unwrap();
    journal.order.release();

    for name in ["first", "second"] {
        assert_eq!(journal.patch(name), Patch::Skipped);
        replay_result(&mut journal, name);
    }
    assert!(matches!(journal.patch("last"), Patch::New(_)));
}

#[test]
fn older_records_behind_a_timer_count_for_patches() {
    let newer = Step { is_in_order: true, ..concurrent("other branch") };
    let mut journal = journal(&[concurrent("first"), concurrent("second"), newer]);
    replay_result(&mut journal, "other branch");
    journal.order.release();

    replay_result(&mut journal, "first");
    assert_eq!(journal.patch("between"), Patch::Skipped);
    replay_result(&mut journal, "second");
    assert!(matches!(journal.patch("last"), Patch::New(_)));
}

#[test]
fn dropped_step_counts_for_patches_but_not_for_divergence() {
    let mut journal = journal_in_order(&[("poll", !0), ("poll", !1), ("removed", !0), ("+patch other", !0)]);
    assert_eq!(journal.expected.divergence(), None);
    assert_eq!(journal.unreached_names(), ["poll", "removed"]);
    journal.remove_step("removed");

    for _ in 0..2 {
        assert_eq!(journal.patch("warning"), Patch::Skipped);
        journal.open("poll", StepKind::Work).unwrap();
        journal.close("poll").unwrap();
    }
    assert!(matches!(journal.patch("warning"), Patch::New(_)));
}
