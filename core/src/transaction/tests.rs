mod flushes;
mod parts;
mod reads;
mod shortcuts;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::{ActivationEpoch, ClusterIdentity, MemberId, StableHasher};

use super::Effect::{Commit, Deactivate, Enqueue, Pause, Prepare, Reload, Reply, RunTurn, WakeGrain};
use super::Verdict::{Aborted, Confirmed, Failed};
use super::stored::format::encoded;
use super::stored::keys::Table;
use super::*;
use crate::Outbox;

/// A caller, a statement or an error.
type Text = &'static str;
type Effects = Vec<Effect<Text, Text, Text>>;

const NOW: u64 = 1_000_000;
const MEMBER: MemberId = MemberId::new(1);

/// The version of the record when the grain activates.
const LOADED: u64 = 7;

/// A machine, and the horizon of its backend.
struct Activation(Machine<Text, Text, Text>, Option<u64>);

impl Activation {
    fn new() -> Self {
        Self(Machine::new(Arc::new(grain("alice")), MEMBER, ActivationEpoch::new(1), 0), None)
    }

    fn loaded() -> Self {
        let mut this = Self::new();
        assert_eq!(this.load(LOADED), []);
        this
    }

    fn step(&mut self, input: Input<Text, Text, Text>) -> Effects {
        let mut out = Outbox::new();
        self.0.handle(
            Environment { now: NOW, is_alive: &|_| false, last_departure: u64::MAX, horizon: &|| self.1 },
            input,
            &mut out,
        );
        out.drain_effects().collect()
    }

    fn load(&mut self, version: u64) -> Effects {
        self.step(Input::Loaded(self.0.begin_load(), Ok(Some(version))))
    }

    fn turn(&mut self, caller: Text, change: impl FnOnce(&mut Transaction<Text>)) -> Effects {
        let mut transaction = Box::default();
        change(&mut transaction);
        self.step(Input::TurnEnded(caller, returned(), Some(transaction)))
    }

    /// A turn that saves the name of its caller as the state.
    fn write(&mut self, caller: Text) -> Effects {
        self.turn(caller, |turn| turn.save(state(caller), vec![]))
    }

    fn read(&mut self, caller: Text) -> Effects {
        self.step(Input::TurnEnded(caller, returned(), None))
    }

    fn prepare(&mut self) -> Effects {
        self.step(Input::Prepare)
    }

    fn stored(&mut self) -> Effects {
        self.step(Input::Committed(Ok(vec![])))
    }

    fn not_confirmed(&mut self, error: CommitError<Text>) -> Effects {
        self.step(Input::Committed(Err(error)))
    }

    /// Has a save in flight whose outcome is unknown.
    fn unsure() -> Self {
        let mut this = Self::loaded();
        assert_eq!(this.step(Input::Save("a", state("a"), vec![])), [Prepare]);
        assert_eq!(this.prepare(), [Commit(saves(LOADED, 1, "a"))]);
        assert_eq!(this.not_confirmed(CommitError::Unknown("timeout")), [Effect::Load(Load::Resolve)]);
        this
    }

    /// Has found this call in its inbox, and has a ticket in its mailbox.
    fn with_call(call: &StoredCall) -> Self {
        let mut this = Self::loaded();
        let inbox = Table::Inbox.of_grain(&grain("alice"));
        assert_eq!(this.step(Input::Wake(Due::default())), [Effect::Scan(Scan::Inbox, vec![inbox], 2)]);
        assert_eq!(this.step(Input::Scanned(Scan::Inbox, Ok(vec![(inbox_key(0), encoded(call))]))), [Enqueue]);
        this
    }
}

fn grain(name: &str) -> ClusterIdentity {
    ClusterIdentity::new("account", name)
}

fn returned() -> TurnOutcome {
    TurnOutcome::Returned { name: String::new(), data: Bytes::new().into() }
}

fn state(data: Text) -> NewData {
    NewData::Saved { schema: 1, data: data.into() }
}

/// The version that the activation's commit with this number gives.
fn version(number: u64) -> u64 {
    StableHasher::mix(number) >> 1
}

fn saves(old: u64, number: u64, data: Text) -> Write<Text> {
    replaces(old, NewState::Record(Record { version: version(number), schema: 1, data: data.into() }))
}

/// A commit that keeps the state.
fn changes(old: u64, number: u64, rows: Vec<(Bytes, RowChange)>) -> Write<Text> {
    Write { rows, ..replaces(old, NewState::Version(version(number))) }
}

fn replaces(old: u64, new: NewState) -> Write<Text> {
    Write { state: Some(StateChange { grain: grain("alice"), old: Some(old), new }), rows: vec![], statements: vec![] }
}

fn call(to: &str, sent: u64) -> StoredCall {
    StoredCall { sent, ..StoredCall::new(&grain(to), "pay", Bytes::new(), 1) }
}

/// The key of the first call in the inbox after this number of rewrites.
fn inbox_key(revision: usize) -> Bytes {
    (0..revision).fold(Table::Inbox.key(&grain("alice"), &[&[0; 8]]), |key, _| keys::next_revision(&key))
}

fn rewrites(revision: usize, call: &StoredCall) -> Vec<(Bytes, RowChange)> {
    vec![(inbox_key(revision), RowChange::Remove), (inbox_key(revision + 1), RowChange::Set(encoded(call)))]
}

#[test]
fn turns_during_a_commit_share_the_next() {
    let mut alice = Activation::loaded();
    assert_eq!(alice.write("a"), [Prepare]);
    assert_eq!(alice.prepare(), [Commit(saves(LOADED, 1, "a"))]);
    assert_eq!([alice.write("b"), alice.write("c")], [[], []]);
    assert_eq!(alice.stored(), [Reply("a", Confirmed), Prepare]);
    assert_eq!(alice.prepare(), [Commit(saves(version(1), 2, "c"))]);
    assert_eq!(alice.stored(), [Reply("b", Confirmed), Reply("c", Confirmed)]);
}

#[test]
fn read_waits_for_earlier_turns_only() {
    let mut alice = Activation::loaded();
    assert_eq!(alice.read("first"), [Reply("first", Confirmed)]);
    alice.write("a");
    alice.prepare();
    assert_eq!([alice.read("second"), alice.write("b")], [[], []]);
    assert_eq!(alice.stored(), [Reply("a", Confirmed), Reply("second", Confirmed), Prepare]);
}

#[test]
fn commit_without_state_gives_a_new_version() {
    let mut alice = Activation::loaded();
    let call = call("bob", NOW);
    let sent = vec![(Table::Inbox.key(&grain("bob"), &[]), RowChange::Append(encoded(&call)))];
    for (old, number) in [(LOADED, 1), (version(1), 2)] {
        assert_eq!(alice.turn("a", |turn| _ = turn.push(Outgoing::Send(call.clone()))), [Prepare]);
        assert_eq!(alice.prepare(), [Commit(changes(old, number, sent.clone()))]);
        assert_eq!(alice.stored(), [Reply("a", Confirmed), WakeGrain(grain("bob"), Due::default())]);
    }
}

#[test]
fn failed_turn_stores_nothing_and_reloads() {
    let mut alice = Activation::loaded();
    let mut transaction = Box::<Transaction<Text>>::default();
    transaction.save(state("a"), vec![]);
    let ended = Input::TurnEnded("a", TurnOutcome::Failed("bug".into()), Some(transaction));
    assert_eq!(alice.step(ended), [Reload, Reply("a", Confirmed)]);
}

#[test]
fn turn_with_sql_commits_alone() {
    let mut alice = Activation::loaded();
    alice.write("a");
    assert_eq!(alice.turn("sql", |turn| turn.execute("INSERT", 6).unwrap()), []);
    assert_eq!(alice.prepare(), [Commit(saves(LOADED, 1, "a"))]);
    assert_eq!(alice.stored(), [Reply("a", Confirmed), Prepare]);
    assert_eq!(alice.prepare(), [Commit(Write { statements: vec!["INSERT"], ..changes(version(1), 2, vec![]) })]);
}

#[test]
fn rejected_sql_fails_only_its_own_turn() {
    let mut alice = Activation::loaded();
    alice.turn("sql", |turn| turn.execute("INSERT", 6).unwrap());
    alice.prepare();
    let rejected = CommitError::Statement("unique", TurnOutcome::Rejected(Rejection::default()));
    assert_eq!(alice.not_confirmed(rejected), [Reply("sql", Failed("unique")), Reload]);
    assert_eq!(alice.write("b"), [Prepare]);
    assert_eq!(alice.prepare(), [Commit(saves(LOADED, 2, "b"))]);
}

#[test]
fn nothing_is_stored_on_top_of_a_failure() {
    for error in [CommitError::Conflict, CommitError::NotStored, CommitError::Unknown] {
        let mut alice = Activation::loaded();
        alice.write("a");
        alice.prepare();
        alice.write("b");
        assert_eq!(alice.not_confirmed(error("lost")), [Deactivate, Reply("a", Failed("lost")), Reply("b", Aborted)]);
        assert_eq!([alice.write("c"), alice.read("d")], [[Reply("c", Aborted)], [Reply("d", Aborted)]]);
    }
}

#[test]
fn load_of_another_version_deactivates() {
    let mut alice = Activation::loaded();
    assert_eq!(alice.load(LOADED), []);
    assert_eq!(alice.load(LOADED + 1), [Deactivate]);
    assert_eq!(alice.step(Input::Save("a", state("a"), vec![])), [Reply("a", Aborted)]);
    assert_eq!(alice.read("b"), [Reply("b", Aborted)]);
}

#[test]
fn load_may_overlap_a_local_commit() {
    for found in [LOADED, version(1)] {
        let mut alice = Activation::loaded();
        alice.write("a");
        alice.prepare();
        let load = alice.0.begin_load();
        alice.stored();
        assert_eq!(alice.step(Input::Loaded(load, Ok(Some(found)))), []);
        assert_eq!(alice.load(LOADED), [Deactivate], "a load that began after the commit");
    }
}

#[test]
fn unknown_save_is_resolved_by_the_version() {
    for (found, effects) in [
        (Ok(Some(version(1))), vec![Reply("a", Confirmed)]),
        (Ok(Some(LOADED)), vec![Reply("a", Failed("timeout"))]),
        (Ok(Some(LOADED + 1)), vec![Deactivate, Reply("a", Failed("timeout"))]),
        (Err("down"), vec![Deactivate, Reply("a", Failed("timeout"))]),
    ] {
        assert_eq!(Activation::unsure().step(Input::Loaded(Load::Resolve, found)), effects, "{found:?}");
    }
}

#[test]
fn late_applied_save_deactivates() {
    let mut alice = Activation::unsure();
    alice.step(Input::Loaded(Load::Resolve, Ok(Some(LOADED))));
    assert_eq!(alice.load(version(1)), [Deactivate]);
}

#[test]
fn durable_call_is_removed_with_its_changes() {
    let call = call("alice", NOW);
    let mut alice = Activation::with_call(&call);
    assert_eq!(alice.step(Input::Ticket), [RunTurn(Box::new(call))]);
    assert_eq!(alice.write("a"), [Prepare]);
    let rows = vec![(inbox_key(0), RowChange::Remove)];
    assert_eq!(alice.prepare(), [Commit(Write { rows, ..saves(LOADED, 1, "a") })]);
}

#[test]
fn old_call_is_marked_and_released_on_close() {
    let call = call("alice", NOW - 5_000);
    let marked = StoredCall { running_on: MEMBER.to_bytes().to_vec().into(), ..call.clone() };
    for (end, releases) in [(Input::Close, true), (Input::Abort, false)] {
        let mut alice = Activation::with_call(&call);
        assert_eq!(alice.step(Input::Ticket), [Pause, Prepare]);
        assert_eq!(alice.prepare(), [Commit(changes(LOADED, 1, rewrites(0, &marked)))]);
        assert_eq!(alice.stored(), []);
        assert_eq!(alice.step(Input::Ticket), [RunTurn(Box::new(marked.clone()))]);
        assert_eq!(alice.step(end), Vec::from_iter(releases.then_some(Prepare)));
        assert_eq!(alice.prepare(), Vec::from_iter(releases.then(|| Commit(Write::of_rows(rewrites(1, &call))))));
    }
}

#[test]
fn marker_of_a_lost_member_counts_as_a_crash() {
    let on = |member: MemberId| StoredCall { running_on: member.to_bytes().to_vec().into(), ..call("alice", NOW) };
    let mut alice = Activation::with_call(&on(MemberId::new(2)));
    assert_eq!(alice.step(Input::Ticket), [Pause, Prepare]);
    let last_error = "its process has ended while it was handled".into();
    let charged = StoredCall { deaths: 1, last_error, ..on(MEMBER) };
    assert_eq!(alice.prepare(), [Commit(changes(LOADED, 1, rewrites(0, &charged)))]);
}

/// Runs one tick over sorted rows. Returns the number of rows that it has read, and the grains that it has woken.
fn tick(sweeper: &mut Sweeper, rows: &[(Bytes, Bytes)]) -> (usize, Vec<ClusterIdentity>) {
    let mut read = 0;
    let mut woken = Vec::new();
    let mut out = Outbox::new();
    let mut next = Some(Response::Tick(None));
    while let Some(response) = next.take() {
        sweeper.handle(NOW, response, &mut out);
        for request in out.drain_effects() {
            match request {
                Request::Wake(grain, _) => woken.push(grain),
                Request::Scan(ranges, limit) => {
                    let scan = |Range { start, end }| {
                        let first = rows.partition_point(|(key, _)| *key < start);
                        rows.iter().skip(first).take_while(move |(key, _)| *key < end).take(limit).cloned()
                    };
                    let found: Rows = ranges.into_iter().flat_map(scan).collect();
                    read += found.len();
                    next = Some(Response::Scanned(found));
                }
                other => panic!("{other:?}"),
            }
        }
    }
    (read, woken)
}

#[test]
fn sweeper_tick_is_bounded_and_starves_nobody() {
    let names = (0..).map(|number: u32| grain(&alloc::format!("{number}")));
    let grains: Vec<_> = names.filter(|grain| keys::slot(grain) == 0).take(1_000).collect();
    let inbox = |grain, number: u64| (Table::Inbox.key(grain, &[&number.to_be_bytes()]), encoded(&call("any", 1)));
    let due = |grain, time: u64| (keys::due(&Table::Schedule.key(grain, &[&[0; 16]]), time), Bytes::new());
    let rows_of = |row: &dyn Fn(usize, u64) -> (Bytes, Bytes)| {
        let mut rows: Rows = (0..20_000).map(|number| row(number / 20, number as u64)).collect();
        rows.sort();
        rows
    };
    let inboxes = rows_of(&|position, number| inbox(&grains[position], number));
    let schedule = rows_of(&|position, number| due(&grains[position], number));

    let sweeps = [(Sweep::Inboxes, inboxes, 512, 8), (Sweep::Schedule, schedule, 128 + 16 * 512, 3)];
    for (sweep, rows, max_read, ticks) in sweeps {
        let mut sweeper = Sweeper::new(sweep, 0);
        let mut all = alloc::collections::BTreeSet::new();
        for _ in 0..ticks {
            let (read, woken) = tick(&mut sweeper, &rows);
            assert!(read <= max_read, "{read} rows");
            all.extend(woken.into_iter().map(|grain| grain.identity));
        }
        assert_eq!(all.len(), grains.len());
    }
}

#[test]
fn inboxes_that_never_drain_delay_no_other_kind() {
    let row = |kind, number: usize| {
        let grain = ClusterIdentity::new(kind, alloc::format!("{number:04}"));
        (Table::Inbox.key_in(0, &grain, &[&[1; 8]]), encoded(&call("any", 1)))
    };
    let sizes = [("a", 1), ("b", 2_000), ("c", 1), ("d", 700), ("e", 1)];
    let rows: Rows = sizes.iter().flat_map(|(kind, size)| (0..*size).map(|number| row(*kind, number))).collect();
    let mut sweeper = Sweeper::new(Sweep::Inboxes, 0);
    let mut all = alloc::collections::BTreeSet::new();
    for _ in 0..10 {
        let (read, woken) = tick(&mut sweeper, &rows);
        assert!(read <= 640, "{read} rows");
        assert!(["a", "c", "e"].iter().all(|kind| woken.iter().any(|grain| grain.kind == *kind)));
        all.extend(woken.into_iter().map(|grain| (grain.kind, grain.identity)));
    }
    assert_eq!(all.len(), rows.len());
}

#[test]
fn sweeper_leaves_a_recent_call_only_to_its_sender() {
    let is_woken = |sender, sent| {
        let rows = [(inbox_key(0), encoded(&StoredCall { sender, ..call("alice", sent) }))];
        let (_, woken) = tick(&mut Sweeper::new(Sweep::Inboxes, keys::slot(&grain("alice"))), &rows);
        !woken.is_empty()
    };
    assert!(is_woken(None, NOW));
    assert!(!is_woken(Some(grain("bob")), NOW - 499));
    assert!(is_woken(Some(grain("bob")), NOW - 500));
}

/// The wakes of the first tick are lost, as they are if a member's queue overflows.
#[test]
fn sweeper_follows_the_rate_at_which_calls_are_handled() {
    const HANDLED_PER_TICK: usize = 600;
    let row = |number: usize| {
        let scheduled = Table::Schedule.key_in(0, &grain(&alloc::format!("{number:04}")), &[&[0; 16]]);
        (keys::due(&scheduled, 1), Bytes::new())
    };
    let mut rows: Rows = (0..8_000).map(row).collect();
    let mut sweeper = Sweeper::new(Sweep::Schedule, 0);
    tick(&mut sweeper, &rows);
    for _ in 0..3 {
        assert_eq!(tick(&mut sweeper, &rows).0, 128, "no call is handled");
    }

    let mut queued = alloc::collections::BTreeSet::new();
    for _ in 0..20 {
        let (_, woken) = tick(&mut sweeper, &rows);
        queued.extend(woken.iter().map(|grain| row(grain.identity.parse().unwrap())));
        let handled: Vec<_> = (0..HANDLED_PER_TICK).map_while(|_| queued.pop_first()).collect();
        rows.retain(|row| handled.binary_search(row).is_err());
    }
    assert_eq!(rows.len(), 0);
}

/// Otherwise a late commit could move the call to a `D` row that the deletion has not read.
#[test]
fn deletion_depends_on_the_calls_that_it_has_read() {
    let scheduled = Table::Schedule.key(&grain("alice"), &[&[1; 16]]);
    let call_at = |next| vec![(scheduled.clone(), encoded(&StoredCall { next, ..call("alice", NOW) }))];
    let due = keys::due(&scheduled, NOW);
    for (case, checks, change) in [
        ("is listed", vec![vec![(due.clone(), Bytes::new())]], RowChange::Remove),
        ("has moved", vec![vec![], call_at(NOW + 1)], RowChange::Remove),
        ("has run", vec![vec![], vec![]], RowChange::Remove),
        ("has lost its row", vec![vec![], call_at(NOW)], RowChange::Clear),
    ] {
        let mut alice = Activation::loaded();
        assert_eq!(alice.turn("a", |turn| turn.delete_grain(vec![])), [Prepare]);
        assert!(matches!(alice.prepare()[..], [Effect::Scan(Scan::Commit, ..)]));
        for found in [call_at(NOW)].into_iter().chain(checks) {
            let effects = alice.step(Input::Scanned(Scan::Commit, Ok(found)));
            assert!(matches!(effects[..], [Effect::Scan(Scan::Commit, ..)]), "the call {case}");
        }
        let found = vec![(inbox_key(0), encoded(&call("alice", NOW)))];
        let rows =
            vec![(due.clone(), change), (inbox_key(0), RowChange::Remove), (scheduled.clone(), RowChange::Clear)];
        let deletes = Write { rows, ..replaces(LOADED, NewState::Nothing) };
        assert_eq!(alice.step(Input::Scanned(Scan::Commit, Ok(found))), [Commit(deletes)], "the call {case}");
    }
}

#[test]
fn single_call_that_replaces_a_series_is_reported() {
    let mut alice = Activation::loaded();
    let single = Outgoing::Schedule([7; 16], StoredCall { due: 2 * NOW, ..call("alice", NOW) });
    alice.turn("a", |turn| assert!(turn.push(single).is_ok()));
    alice.prepare();
    let stored = StoredCall { method: series::SERIES.into(), next: 3 * NOW, ..call("alice", 0) };
    let row = (Table::Schedule.key(&grain("alice"), &[&[7; 16]]), encoded(&stored));
    alice.step(Input::Scanned(Scan::Commit, Ok(vec![row])));
    alice.step(Input::Scanned(Scan::Commit, Ok(vec![])));

    let mut out = Outbox::new();
    let environment = Environment { now: NOW, is_alive: &|_| false, last_departure: u64::MAX, horizon: &|| None };
    alice.0.handle(environment, Input::Committed(Ok(vec![])), &mut out);
    let replaced = CallEvent::SeriesReplaced { grain: grain("alice"), method: "pay".into() };
    assert_eq!(out.drain_events().collect::<Vec<_>>(), [Event::Call(replaced)]);
}
