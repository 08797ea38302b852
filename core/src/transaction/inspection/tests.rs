use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::*;
use crate::outbox::Outbox;
use crate::transaction::stored::format::encoded;
use crate::transaction::stored::keys::{self, Table};
use crate::transaction::{Entry, Job, Request, Response, Rows, StoredCall, Upkeep};

const NOW: u64 = 1_000_000;

fn entry(table: Table, grain: (&str, &str), number: u64, change: impl FnOnce(&mut StoredCall)) -> Entry {
    let grain = ClusterIdentity::from(grain);
    let mut call = StoredCall { sent: NOW - 5, ..StoredCall::new(&grain, "pay", Bytes::new(), number.into()) };
    change(&mut call);
    Entry { key: table.key(&grain, &[&number.to_be_bytes()]), call, has_marker: false }
}

fn refused(kind: &str, number: u64, error: &str) -> Entry {
    entry(Table::DeadLetters, (kind, "a"), number, |call| {
        call.refusal = error.into();
        call.refused = NOW;
    })
}

fn summary(entries: impl IntoIterator<Item = Entry>) -> Summary {
    let mut summary = Summary::default();
    entries.into_iter().for_each(|entry| summary.add(&entry, NOW));
    summary.following(&Summary::default())
}

fn errors(summary: &Summary) -> Vec<(&str, bool, u64)> {
    let mut errors: Vec<_> = summary.groups.iter().map(|it| (&*it.error, it.is_prefix, it.count)).collect();
    errors.sort_unstable();
    errors
}

#[test]
fn errors_that_differ_in_details_share_a_group() {
    let text = |number| if number % 70 == 0 { "closed".into() } else { format!("no rate for order 1{number}") };
    let entries: Vec<_> = (0..140).map(|number| refused("payment", number, &text(number))).collect();
    let expected = [("closed", false, 2), ("no rate for order ", true, 138)];
    assert_eq!(errors(&summary(entries.clone())), expected);

    let mut merged = Summary::default();
    entries.chunks(2).for_each(|slot| merged.merge(summary(slot.to_vec())));
    assert_eq!(errors(&merged), expected);
}

#[test]
fn groups_are_bounded_and_count_each_call_once() {
    let error = |number: u64| format!("{number} {}", "é".repeat(number as usize % 300));
    let kinds = |count| (0..3_000).map(move |it| refused(&format!("kind {}", it % count), it, &error(it)));
    for count in [1, 20, 500] {
        let all = summary(kinds(count).chain([entry(Table::Inbox, ("late", "a"), 0, |_| {})]));
        assert!(all.groups.len() <= 34, "{} groups", all.groups.len());
        assert_eq!((all.count(Status::Refused), all.count(Status::Waiting)), (3_000, 1));
        assert!(all.groups.iter().any(|group| group.grain.kind == "late"));
    }
}

#[test]
fn large_and_old_backlogs_outrank_many_small_ones() {
    let small = |from: u64| (from..from + 500).map(|it| entry(Table::Inbox, ("account", &format!("{it}")), it, |_| {}));
    let large = (0..5_000).map(|number| entry(Table::Inbox, ("account", "hot"), number, |_| {}));
    let old = entry(Table::Inbox, ("account", "old"), 0, |call| call.sent = 7);
    let backlogs = summary(small(0).chain(large).chain(small(500)).chain([old])).backlogs;
    let first: Vec<_> = backlogs.iter().take(2).map(|it| (&*it.grain.identity, it.count, it.since)).collect();
    assert_eq!((first, backlogs.len()), (Vec::from([("hot", 5_000, NOW - 5), ("old", 1, 7)]), 10));
}

/// Runs one tick of a slot that has these rows.
fn tick(upkeep: &mut Upkeep, rows: &Rows, now: u64) {
    let mut out = Outbox::new();
    let mut response = Some(Response::Tick(None));
    while let Some(input) = response {
        upkeep.handle(now, input, &mut out);
        response = out.drain_effects().next().map(|request| match request {
            Request::Scan(ranges, limit) => {
                Response::Scanned(rows.iter().filter(|(key, _)| ranges[0].contains(key)).take(limit).cloned().collect())
            }
            Request::Load(_) => Response::Loaded(None),
            _ => Response::Committed,
        });
    }
}

#[test]
fn passes_report_a_backlog_and_its_trend() {
    let inbox = |numbers: core::ops::Range<u64>| -> Rows {
        let entries = numbers.map(|number| entry(Table::Inbox, ("account", "hot"), number, |_| {}));
        entries.map(|entry| (entry.key, encoded(&entry.call))).collect()
    };
    let mut upkeep = Upkeep::new(Job::Calls(Table::Inbox), keys::slot(&("account", "hot").into()), 0);
    let mut after = |rows: &Rows, ticks, now| {
        (0..ticks).for_each(|_| tick(&mut upkeep, rows, now));
        let (summary, at) = upkeep.summary();
        (summary.backlogs.first().map(|it| (it.count, it.change())), summary.count(Status::Waiting), at)
    };
    assert_eq!(after(&inbox(0..1_200), 1, NOW), (Some((499, None)), 499, None));
    assert_eq!(after(&inbox(0..1_200), 2, NOW), (Some((1_200, None)), 1_200, Some(NOW)));
    // An unfinished pass does not make the backlog seem to shrink.
    assert_eq!(after(&inbox(500..1_200), 1, NOW + 10_000), (Some((1_200, None)), 1_200, Some(NOW)));
    assert_eq!(after(&inbox(500..1_200), 1, NOW + 10_000), (Some((700, Some(-50.0))), 700, Some(NOW + 10_000)));
    assert_eq!(after(&inbox(500..9_000), 2, NOW + 20_000), (Some((998, Some(29.8))), 998, Some(NOW + 10_000)));
}

#[test]
fn backlog_does_not_delay_the_count_of_other_tables() {
    let calls = [(Table::Inbox, 5_000), (Table::DeadLetters, 140), (Table::Schedule, 3)].into_iter();
    let entries =
        calls.flat_map(|(table, count)| (0..count).map(move |it| entry(table, ("account", "hot"), it, |_| {})));
    let rows: Rows = entries.map(|entry| (entry.key, encoded(&entry.call))).collect();
    let counted = Job::CALLS.map(|job| {
        let mut upkeep = Upkeep::new(job, keys::slot(&("account", "hot").into()), 0);
        tick(&mut upkeep, &rows, NOW);
        assert_eq!(upkeep.uncounted_since(), Some(NOW));
        let (summary, at) = upkeep.summary();
        (summary.groups.iter().map(|group| group.count).sum::<u64>(), at)
    });
    assert_eq!(counted, [(499, None), (140, Some(NOW)), (3, Some(NOW))]);
}

#[test]
fn old_snapshot_does_not_defer_the_count_of_dead_letters() {
    let scans_again = Job::CALLS.map(|job| {
        let mut upkeep = Upkeep::new(job, 0, 0);
        let mut out = Outbox::new();
        for response in [Response::Tick(Some(0)), Response::Loaded(None), Response::Scanned(Rows::new())] {
            upkeep.handle(NOW, response, &mut out);
        }
        upkeep.handle(NOW + 600_000, Response::Tick(Some(0)), &mut out);
        upkeep.handle(NOW + 600_000, Response::Scanned(Rows::new()), &mut out);
        out.drain_effects().for_each(drop);
        upkeep.handle(NOW + 610_000, Response::Tick(Some(0)), &mut out);
        out.drain_effects().next().is_some()
    });
    assert_eq!(scans_again, [false, true, false]);
}

#[test]
fn backlog_in_two_tables_has_the_trend_of_the_larger_part() {
    let pass = |table, count: u64, now| {
        let mut summary = Summary::default();
        (0..count).for_each(|number| summary.add(&entry(table, ("account", "hot"), number, |_| {}), now));
        summary
    };
    let earlier = pass(Table::Inbox, 2_000, NOW).following(&Summary::default());
    let inbox = pass(Table::Inbox, 1_500, NOW + 10_000).following(&earlier);
    let schedule = pass(Table::Schedule, 700, NOW + 12_000).following(&Summary::default());
    for (mut all, other) in [(inbox.clone(), schedule.clone()), (schedule, inbox)] {
        all.merge(other);
        assert_eq!(Vec::from_iter(all.backlogs.iter().map(|it| (it.count, it.change()))), [(2_200, Some(-50.0))]);
    }
}

#[test]
fn wake_up_is_listed_only_if_it_is_itself_in_trouble() {
    let status = |next, failures, error: &str| {
        let entry = entry(Table::Schedule, ("order", "a"), 0, |call| {
            call.method = "+job".into();
            call.next = next;
            call.failures = failures;
            call.last_error = error.into();
        });
        let group = summary([entry.clone()]).groups.remove(0);
        (Item::of_call(&entry, NOW).is_some(), group.status(), group.method, group.error)
    };
    let row = |is_listed, status, method: &str, error: &str| (is_listed, status, method.into(), String::from(error));
    assert_eq!(status(NOW - 1, 0, ""), row(false, Status::Running, "", ""));
    assert_eq!(status(NOW + 1, 2, "job `ship`: `a`: b"), row(false, Status::Failing, "ship", "`a`: b"));
    assert_eq!(status(NOW + 1, 2, "unknown call"), row(true, Status::Failing, "+job", "unknown call"));
    assert_eq!(status(NOW - 60_000, 0, ""), row(true, Status::Waiting, "+job", ""));
}

#[test]
fn search_reads_only_the_jobs_of_grains_that_it_selects() {
    let wake_up = entry(Table::Schedule, ("order", "a"), 0, |call| {
        call.method = "+job".into();
        call.next = NOW;
    });
    let filter =
        |kind: &str, name: &str| Filter { kind: Some(kind.into()), name: Some(name.into()), ..Filter::default() };
    let filters = [Filter::default(), filter("order", "a"), filter("order", "b"), filter("cart", "a")];
    assert_eq!(filters.map(|filter| filter.needs_jobs_of(&wake_up)), [true, true, false, false]);
}

#[test]
fn each_condition_of_a_filter_excludes() {
    let item = Item::of_call(&refused("payment", 7, "no rate"), NOW).unwrap();
    let text = |text: &str| Some(String::from(text));
    let all = Filter {
        status: Some(Status::Refused.into()),
        is_job: Some(false),
        kind: text("payment"),
        name: text("a"),
        method: text("pay"),
        error: text("o ra"),
        id: Some(item.id.clone()),
        until: Some(NOW),
        holder: None,
    };
    assert!(all.matches(&item) && Filter::default().matches(&item));
    for other in [
        Filter { status: Some(Status::Failing.into()), ..all.clone() },
        Filter { is_job: Some(true), ..all.clone() },
        Filter { kind: text("pay"), ..all.clone() },
        Filter { name: text(""), ..all.clone() },
        Filter { method: text("p"), ..all.clone() },
        Filter { error: text("rates"), ..all.clone() },
        Filter { id: Some(Bytes::new()), ..all.clone() },
        Filter { until: Some(NOW - 1), ..all.clone() },
    ] {
        assert!(!other.matches(&item), "{other:?}");
    }
}

#[test]
fn cursor_continues_in_its_table_and_skips_earlier_ones() {
    let filter = Filter::default();
    let key = entry(Table::Schedule, ("a", "b"), 0, |_| {}).key;
    assert_eq!(filter.ranges(&key).unwrap(), [key.clone()..Table::Schedule.all().end, Table::Inbox.all()]);
    assert_eq!(Filter { status: Some(Status::Refused.into()), ..filter }.ranges(&key), None);
}

#[test]
fn filter_by_target_reads_each_schedule_once() {
    for name in [None, Some("b".into())] {
        let ranges = Filter { kind: Some("a".into()), name, ..Filter::default() }.ranges(&Bytes::new()).unwrap();
        for sender in [("a", "b"), ("a", "c"), ("ab", "b"), ("0", "b")] {
            let key = entry(Table::Schedule, sender, 0, |_| {}).key;
            assert_eq!(ranges.iter().filter(|range| range.contains(&key)).count(), 1, "{sender:?}");
        }
    }
}

#[test]
fn commands_that_would_strand_work_are_refused() {
    let items = |kind, method: &str, deaths| {
        [Table::Inbox, Table::Schedule, Table::DeadLetters].map(|table| {
            let entry = entry(table, (kind, "a"), 0, |call| {
                call.method = method.into();
                call.deaths = deaths;
            });
            Item::of_entry(&entry, NOW)
        })
    };
    let may_discard =
        |kind, method, deaths| items(kind, method, deaths).map(|item| item.check_discard(&Filter::default()).is_ok());
    let may_retry = |kind, method| items(kind, method, 0).map(|item| item.check_retry().is_ok());

    let topic = "gristmill/topic";
    assert_eq!(may_discard("order", "+job", 0), [false; 3]);
    assert_eq!(may_discard(topic, "resume", 0), [false; 3]);
    assert_eq!(may_discard(topic, "subscribe", 0), [false, false, true]);
    assert_eq!(may_discard(topic, "subscribe", 8), [false; 3]);
    assert_eq!(may_discard(topic, "unsubscribe", 8), [false, false, true]);
    assert_eq!(may_discard(topic, "publish", 0), [true; 3]);
    assert_eq!(may_discard("order", "resume", 0), [true; 3]);
    assert_eq!(may_retry(topic, "unsubscribe"), [true, true, false]);
    assert_eq!(may_retry("order", "unsubscribe"), [true; 3]);
}

#[test]
fn retry_of_a_due_wake_up_still_ends_the_backoffs() {
    let wake_up = entry(Table::Schedule, ("order", "a"), 0, |call| {
        call.method = "+job".into();
        call.next = NOW;
        call.failing_job = Some("ship".into());
    });
    let command = Command { calls: [Listed::new(&wake_up)].into(), discards: false };
    let (write, _) = command.write::<()>(None, [(wake_up.key.clone(), encoded(&wake_up.call))].into(), NOW);
    assert_eq!(write.rows, wake_up.end_backoffs(NOW));
}
