//! The rules that save reads: the key filter, wakes that carry their call, and cursors.

use alloc::collections::BTreeMap;
use alloc::format;

use super::*;
use crate::wall_time;

fn key(number: usize) -> IdempotencyKey {
    IdempotencyKey::new(&grain("alice"), "pay", &format!("{number}"), b"").unwrap()
}

fn scan(rows: &BTreeMap<Bytes, Bytes>, ranges: Vec<Range<Bytes>>, limit: usize) -> Rows {
    let scan = |range| rows.range(range).take(limit).map(|(key, value)| (key.clone(), value.clone()));
    ranges.into_iter().flat_map(scan).collect()
}

/// The answers of the keys below `count`.
fn stored_answers(count: usize) -> BTreeMap<Bytes, Bytes> {
    (0..count).map(|number| (key(number).row, key(number).answer(returned(), NOW).unwrap())).collect()
}

impl Activation {
    /// Handles a keyed call against these answers. Returns the number of lookups, and whether the method ran.
    fn keyed(&mut self, answers: &mut BTreeMap<Bytes, Bytes>, number: usize) -> (usize, bool) {
        self.keyed_with(answers, number, |bytes| bytes == 0)
    }

    /// The same, with a function that grants memory to the key filter.
    fn keyed_with(
        &mut self,
        answers: &mut BTreeMap<Bytes, Bytes>,
        number: usize,
        mut reserve: impl FnMut(usize) -> bool,
    ) -> (usize, bool) {
        let mut lookups = 0;
        while self.0.needs_lookup(&key(number)) {
            let effects = self.step(Input::LookUp(vec![key(number)]));
            let [Effect::Scan(Scan::Answers, ranges, limit)] = &effects[..] else { panic!("{effects:?}") };
            self.0.resize_key_filter(&mut reserve);
            self.step(Input::Scanned(Scan::Answers, Ok(scan(answers, ranges.clone(), *limit))));
            lookups += 1;
        }
        if self.step(Input::KeyedCall(key(number), "a")) != [Effect::RunKeyed("a")] {
            return (lookups, false);
        }
        self.write("a");
        let [Commit(write)] = &self.prepare()[..] else { panic!("no commit") };
        let [(row, RowChange::Add(answer))] = &write.rows[..] else { panic!("{write:?}") };
        assert_eq!(answers.insert(row.clone(), answer.clone()), None, "key {number} has run twice");
        self.stored();
        (lookups, true)
    }

    fn wake(&mut self, number: u64, call: &StoredCall) -> Effects {
        self.step(Input::Wake(Due { number, call: encoded(call), ..Due::default() }))
    }

    /// Runs the next durable call, and stores its turn.
    fn run_call(&mut self) {
        assert!(matches!(self.step(Input::Ticket)[..], [RunTurn(_)]));
        self.write("a");
        self.step(Input::Ticket);
        self.prepare();
        self.stored();
    }
}

fn numbered(number: u64) -> Bytes {
    Table::Inbox.key(&grain("alice"), &[&number.to_be_bytes()])
}

fn scans_inbox(effects: &Effects) -> bool {
    matches!(effects[..], [Effect::Scan(Scan::Inbox, ..)])
}

#[test]
fn new_keys_need_few_lookups_and_old_ones_are_found() {
    let mut answers = BTreeMap::new();
    for (first, most) in [(0, 5), (300, 20), (600, 35)] {
        let mut alice = Activation::loaded();
        let lookups: usize = (first..first + 300).map(|number| alice.keyed(&mut answers, number).0).sum();
        assert!(lookups <= most, "{lookups} lookups beside {first} answers");
        assert!((0..first + 300).all(|number| alice.keyed(&mut answers, number) == (1, false)));
    }
}

#[test]
fn full_key_filter_loses_no_answer() {
    let mut alice = Activation::loaded();
    let mut answers = BTreeMap::new();
    for number in 0..7_000 {
        assert!(alice.keyed(&mut answers, number).1);
        assert!(!alice.keyed(&mut answers, number / 2).1);
    }
}

#[test]
fn key_filter_grows_with_the_stored_answers() {
    for stored in [0, 2_040, 6_000] {
        let mut alice = Activation::loaded();
        let mut answers = stored_answers(stored);
        let mut keyed = |number| alice.keyed_with(&mut answers, number, |_| true);
        let lookups: usize = (stored..stored + 7_000).map(|number| keyed(number).0).sum();
        assert!(lookups < 7_000 / 20, "{lookups} lookups beside {stored} answers");
        assert!((0..stored + 7_000).step_by(7).all(|number| keyed(number) == (1, false)));
    }
}

#[test]
fn key_filter_shrinks_when_answers_have_expired() {
    let mut alice = Activation::loaded();
    let mut answers = stored_answers(5_000);
    let mut reserved = Vec::new();
    for number in 5_000..11_000 {
        if number == 5_200 {
            answers.clear();
        } else if answers.len() > 1_000 && number > 5_200 {
            answers.pop_first();
        }
        alice.keyed_with(&mut answers, number, |bytes| {
            reserved.push(bytes);
            true
        });
    }
    assert!((9_000..=24_000).contains(reserved.iter().max().unwrap()), "{reserved:?}");
    assert_eq!(reserved.last(), Some(&0));
}

#[test]
fn key_filter_without_memory_reads_few_answers_in_vain() {
    let mut alice = Activation::loaded();
    let answers = stored_answers(3_000);
    let mut read = 0;
    for number in 3_000..11_000 {
        assert!(alice.0.needs_lookup(&key(number)));
        let effects = alice.step(Input::LookUp(vec![key(number)]));
        let [Effect::Scan(Scan::Answers, ranges, limit)] = &effects[..] else { panic!("{effects:?}") };
        alice.0.resize_key_filter(|bytes| bytes == 0);
        let rows = scan(&answers, ranges.clone(), *limit);
        read += rows.len();
        alice.step(Input::Scanned(Scan::Answers, Ok(rows)));
    }
    assert!((4_000..4_400).contains(&read), "{read} answers were read");
}

#[test]
fn lookup_with_the_load_serves_the_first_calls() {
    let mut alice = Activation::new();
    let mut answers = stored_answers(2);
    let (ranges, limit) = alice.0.look_up_with_load(vec![key(1), key(2)]);
    alice.load(LOADED);
    alice.step(Input::Scanned(Scan::Answers, Ok(scan(&answers, ranges, limit))));
    assert_eq!(alice.keyed(&mut answers, 1), (0, false));
    assert_eq!(alice.keyed(&mut answers, 2), (0, true));
    assert_eq!(alice.keyed(&mut answers, 3), (0, true), "the filter is complete");
    assert_eq!(alice.keyed(&mut answers, 0), (1, false));
    assert_eq!(alice.keyed(&mut answers, 2), (1, false));
}

#[test]
fn lookup_with_the_load_may_have_no_result() {
    for has_loaded in [true, false] {
        let mut alice = Activation::new();
        let mut answers = stored_answers(10);
        alice.0.look_up_with_load(vec![key(0)]);
        if has_loaded {
            alice.load(LOADED);
        }
        assert_eq!(alice.keyed(&mut answers, 0), (1, false));
        alice.load(LOADED);
        assert!(alice.keyed(&mut answers, 10).1);
        assert!((0..=10).all(|number| alice.keyed(&mut answers, number) == (1, false)));
    }
}

#[test]
fn key_filter_reads_few_large_answers() {
    let mut alice = Activation::loaded();
    let answers = BTreeMap::from_iter((0..100).map(|number| (key(number).row, Bytes::from(vec![0; 100_000]))));
    let mut read = 0;
    for number in 100..200 {
        let effects = alice.step(Input::LookUp(vec![key(number)]));
        let [Effect::Scan(Scan::Answers, ranges, limit)] = &effects[..] else { panic!("{effects:?}") };
        let rows = scan(&answers, ranges.clone(), *limit);
        read += rows.len();
        alice.step(Input::Scanned(Scan::Answers, Ok(rows)));
    }
    assert_eq!(read, 4);
}

#[test]
fn key_filter_is_not_used_before_the_first_commit() {
    let mut alice = Activation::loaded();
    alice.step(Input::LookUp(vec![key(0)]));
    alice.step(Input::Scanned(Scan::Answers, Ok(vec![])));
    assert!(alice.0.needs_lookup(&key(1)), "a late commit may still add the answer");
    alice.write("a");
    alice.prepare();
    alice.stored();
    assert!(!alice.0.needs_lookup(&key(1)));
}

#[test]
fn wake_carries_only_the_sole_call_of_an_inbox() {
    let small = call("bob", NOW);
    let large = StoredCall { message: vec![0; 9_000].into(), ..call("bob", NOW) };
    let carried = Due { number: 5, call: encoded(&small), ..Due::default() };
    for (calls, is_first, due) in [
        (vec![&small], true, carried),
        (vec![&small], false, Due::default()),
        (vec![&small, &small], true, Due::default()),
        (vec![&large], true, Due::default()),
    ] {
        let mut alice = Activation::loaded();
        alice.turn("a", |turn| calls.iter().for_each(|call| _ = turn.push(Outgoing::Send((*call).clone()))));
        alice.prepare();
        let appended = (5..).take(calls.len()).map(|number| Appended { number, is_first }).collect();
        assert_eq!(alice.step(Input::Committed(Ok(appended))), [Reply("a", Confirmed), WakeGrain(grain("bob"), due)]);
    }
}

#[test]
fn carried_call_runs_without_a_scan() {
    let mut alice = Activation::loaded();
    let call = call("alice", NOW);
    assert_eq!(alice.wake(5, &call), [Enqueue]);
    assert_eq!(alice.step(Input::Ticket), [RunTurn(Box::new(call))]);
    alice.write("a");
    let rows = vec![(numbered(5), RowChange::Remove)];
    assert_eq!(alice.prepare(), [Commit(Write { rows, ..saves(LOADED, 1, "a") })]);
    assert_eq!(alice.stored(), [Reply("a", Confirmed)]);
}

#[test]
fn carried_call_that_may_have_run_is_read_instead() {
    assert!(scans_inbox(&Activation::loaded().wake(5, &call("alice", NOW - 1))), "older than the activation");
    let mut alice = Activation::loaded();
    let call = call("alice", NOW);
    alice.step(Input::Wake(Due::default()));
    alice.step(Input::Scanned(Scan::Inbox, Ok(vec![(numbered(5), encoded(&call))])));
    alice.run_call();
    assert!(scans_inbox(&alice.wake(5, &call)), "a scan has found it");
}

#[test]
fn scheduled_call_and_inbox_are_read_in_one_round_trip() {
    let cases = [([7; 16], NOW, true), ([7; 16], NOW + 1, false), (job::wake_up_id(), NOW, false)];
    for (id, time, needs_inbox) in cases {
        let calls = vec![DueCall { time, id: Bytes::copy_from_slice(&id) }];
        let effects = Activation::loaded().step(Input::Wake(Due { calls, ..Due::default() }));
        let scans = |table| effects.iter().any(|effect| matches!(effect, Effect::Scan(scan, ..) if *scan == table));
        assert_eq!([scans(Scan::Schedule), scans(Scan::Inbox)], [true, needs_inbox], "{id:?} at {time}");
    }
}

#[test]
fn inbox_scan_skips_handled_calls_behind_the_horizon() {
    let mut alice = Activation::loaded();
    let whole = Table::Inbox.of_grain(&grain("alice"));
    // The horizon, the row that the sweeper has seen, the start of the scan, and the row that it finds.
    for (horizon, seen, start, found) in [
        (Some(3), 0, whole.start.clone(), 10),
        (Some(20), 0, numbered(4), 11),
        (Some(20), 0, numbered(11), 12),
        (Some(20), 7, numbered(7), 7),
        (None, 0, whole.start.clone(), 30),
    ] {
        alice.1 = horizon;
        let effects = alice.step(Input::Wake(Due { number: seen, ..Due::default() }));
        let [Effect::Scan(Scan::Inbox, ranges, _)] = &effects[..] else { panic!("{effects:?}") };
        assert_eq!(ranges[..], [start..whole.end.clone()]);
        alice.step(Input::Scanned(Scan::Inbox, Ok(vec![(numbered(found), encoded(&call("alice", NOW)))])));
        alice.run_call();
    }
}

#[test]
fn batch_of_many_rows_makes_the_next_turn_wait() {
    let mut alice = Activation::loaded();
    for turn in 0..MAX_ROWS / 1_000 {
        assert!(!alice.0.is_full());
        let row = |row| Bytes::from(format!("C{turn} {row}"));
        alice.turn("a", |turn| (0..1_000).for_each(|number| turn.change_row(row(number), RowChange::Clear).unwrap()));
    }
    assert!(alice.0.is_full());
}

#[test]
fn expiry_reads_each_span_of_time_once() {
    const STEP: u64 = wall_time::millis(IndexScan::TIME_STEP);
    let mut upkeep = Upkeep::new(Job::Answers { retention: IndexScan::TIME_STEP }, 3, 0);
    let mut out = Outbox::new();
    let mut step = |now, response| {
        upkeep.handle(now, response, &mut out);
        out.drain_effects().collect::<Vec<_>>()
    };
    let reads = |times| [Request::ScanIndex(IndexScan::Answers { slot: 3, times, limit: 500 })];
    let answer = encoded(&StoredAnswer { answered: 7 * STEP + 1, ..StoredAnswer::default() });
    let page: Rows = (0..500).map(|number| (key(number).row, answer.clone())).collect();
    step(10 * STEP, Response::Tick(None));
    assert_eq!(step(10 * STEP, Response::Loaded(None)), reads(0..9 * STEP));
    assert!(
        matches!(&step(10 * STEP, Response::Scanned(page))[..], [Request::Commit(write)] if write.rows.len() == 500)
    );
    assert_eq!(step(10 * STEP, Response::Committed), reads(7 * STEP..9 * STEP));
    assert_eq!(step(10 * STEP, Response::Scanned(vec![])), []);
    assert_eq!(step(11 * STEP - 1, Response::Tick(None)), []);
    assert_eq!(step(11 * STEP, Response::Tick(None)), reads(9 * STEP..10 * STEP));
}
