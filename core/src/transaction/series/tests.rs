use super::*;
use crate::transaction::changes::{Changes, Stored};
use crate::transaction::inspection::{Filter, Item, Refusal};
use crate::work::recurrence::Rule;

const LABEL: [u8; 16] = [7; 16];
const NO_CALENDAR: Calendar = |_, _, _| Err(RecurrenceError::Unsupported);

fn grain(name: &str) -> ClusterIdentity {
    ClusterIdentity::new("account", name)
}

/// Alice calls bob every second.
fn series() -> StoredCall {
    let series = Series {
        label: Bytes::from_static(&LABEL),
        timetable: Timetable::new(Rule { count: 1_000, ..Rule::default() }, 0, NO_CALENDAR).unwrap(),
        call: StoredCall::new(&grain("bob"), "poll", Bytes::new(), 1),
        last_run: None,
    };
    stored(&series.schedule(&grain("alice"), 0, None))
}

fn stored(outgoing: &Outgoing) -> StoredCall {
    let (Outgoing::Send(call) | Outgoing::Schedule(_, call)) = outgoing else { panic!("{outgoing:?}") };
    StoredCall { next: call.due, ..call.clone() }
}

fn advance(call: &StoredCall, rows: Rows, now: u64) -> Vec<StoredCall> {
    Series::of(call).unwrap().advance(call, rows, now, NO_CALENDAR).unwrap().iter().map(stored).collect()
}

#[test]
fn run_has_the_same_id_after_a_restore() {
    let first = advance(&series(), Vec::new(), 1_000);
    assert_eq!(advance(&series(), Vec::new(), 1_900)[0].id, first[0].id);
    assert_ne!(advance(&first[1], Vec::new(), 2_000)[0].id, first[0].id);
}

#[test]
fn run_counts_as_waiting_behind_many_older_calls() {
    let series = advance(&series(), Vec::new(), 1_000).remove(1);
    let sends_run = |calls: usize, sent| {
        let call = StoredCall { sent, ..StoredCall::new(&grain("bob"), "pay", Bytes::new(), 2) };
        let row = |number: usize| (Table::Inbox.key(&grain("bob"), &[&number.to_be_bytes()]), encoded(&call));
        !advance(&series, (0..calls).map(row).collect(), 2_000)[0].is_series()
    };
    assert!(!sends_run(RUN_SCAN_LIMIT, 999));
    assert!(sends_run(RUN_SCAN_LIMIT, 1_001));
    assert!(sends_run(RUN_SCAN_LIMIT - 1, 999));
}

#[test]
fn resent_series_resumes_unless_it_was_replaced() {
    let resent = StoredCall { next: 0, ..series() };
    assert_eq!(advance(&resent, Vec::new(), 500), [series()]);
    let replacement = (Table::Schedule.key(&grain("alice"), &[&LABEL]), encoded(&series()));
    assert_eq!(advance(&resent, vec![replacement], 500), []);
}

#[test]
fn cancellation_removes_a_run_of_the_same_commit() {
    let key = Table::Schedule.key(&grain("alice"), &[&LABEL]);
    let mut changes = Changes::default();
    changes.schedule(keys::paired(&key), Stored::Unknown, StoredCall::new(&grain("alice"), "poll", Bytes::new(), 1));
    changes.schedule(key.clone(), Stored::Taken(1), series());
    changes.cancel(key, None);
    assert!(changes.schedule.values().all(|change| change.new.is_none()));
}

#[test]
fn discard_of_failing_calls_spares_the_series() {
    let item = |failures| {
        let key = Table::Schedule.key(&grain("alice"), &[&LABEL]);
        Item::of_entry(&Entry { key, call: StoredCall { failures, ..series() }, has_marker: false }, 0)
    };
    assert_eq!(item(0).grain, grain("bob"));
    assert_eq!(item(0).check_discard(&Filter::default()), Ok(()));
    assert_eq!(item(1).grain, grain("alice"));
    assert_eq!(item(1).check_discard(&Filter::default()), Err(Refusal::ContinuesSeries));

    let may_discard = |filter| item(1).check_discard(&filter).is_ok();
    assert!(!may_discard(Filter { kind: Some(item(1).grain.kind), ..Filter::default() }));
    assert!(may_discard(Filter { method: Some(item(1).method), ..Filter::default() }));
    assert!(may_discard(Filter { id: Some(item(1).id), ..Filter::default() }));
}

#[test]
fn series_says_that_it_waits_for_its_previous_run() {
    let [run, series] = advance(&series(), Vec::new(), 1_000).try_into().unwrap();
    let retry = (Table::Schedule.key(&grain("bob"), &[&run.id]), encoded(&run));
    let [waiting] = advance(&series, vec![retry], 2_000).try_into().unwrap();
    assert_eq!(Series::of(&waiting).unwrap().describe(&waiting), "every 1s; waits for its previous run");
}
