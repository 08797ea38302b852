//! Snapshots, and the reads that run on them.

use super::Verdict::Read;
use super::*;

impl Activation {
    /// Returns the loaded snapshot too.
    fn with_snapshot(mut self) -> (Self, Snapshot) {
        let loaded = Snapshot::new("loaded");
        self.0.set_snapshot(loaded.clone());
        (self, loaded)
    }

    /// A turn that saves the name of its caller as the state, and does more. Returns its snapshot.
    fn change_and(&mut self, caller: Text, more: impl FnOnce(&mut Transaction<Text>)) -> Snapshot {
        let snapshot = Snapshot::new(caller);
        self.turn(caller, |turn| {
            turn.set_snapshot(snapshot.clone());
            turn.save(state(caller), vec![]);
            more(turn);
        });
        snapshot
    }

    fn change(&mut self, caller: Text) -> Snapshot {
        self.change_and(caller, |_| {})
    }

    fn change_with_sql(&mut self, caller: Text) -> Snapshot {
        self.change_and(caller, |turn| turn.execute("INSERT", 6).unwrap())
    }

    fn view(&mut self) -> Effects {
        self.step(Input::Read("read"))
    }

    fn stored_snapshot(&self) -> Option<Snapshot> {
        self.0.stored_snapshot(|| NOW).cloned()
    }

    fn reject_statement(&mut self) -> Effects {
        self.not_confirmed(CommitError::Statement("unique", TurnOutcome::Rejected(Rejection::default())))
    }
}

fn in_memory(snapshot: &Snapshot) -> Box<Transaction<Text>> {
    let mut transaction = Box::<Transaction<Text>>::default();
    transaction.set_snapshot(snapshot.clone());
    transaction
}

#[test]
fn read_of_a_stored_snapshot_does_not_wait() {
    let (mut alice, loaded) = Activation::loaded().with_snapshot();
    assert_eq!(alice.stored_snapshot(), Some(loaded.clone()));
    assert_eq!(alice.view(), [Reply("read", Read(loaded))]);
}

#[test]
fn read_waits_for_the_last_finished_turn() {
    let (mut alice, _) = Activation::loaded().with_snapshot();
    let a = alice.change("a");
    alice.prepare();
    assert_eq!((alice.stored_snapshot(), alice.view()), (None, vec![]));
    let b = alice.change("b");
    assert_eq!(alice.view(), []);
    let c = alice.change("c");
    assert_eq!(alice.stored(), [Reply("a", Confirmed), Reply("read", Read(a)), Prepare]);
    alice.prepare();
    assert_eq!(alice.stored(), [Reply("b", Confirmed), Reply("read", Read(b)), Reply("c", Confirmed)]);
    assert_eq!(alice.stored_snapshot(), Some(c));
}

#[test]
fn read_passes_a_running_turn_and_its_marker() {
    let (mut alice, loaded) = Activation::with_call(&call("alice", NOW - 5_000)).with_snapshot();
    assert_eq!(alice.step(Input::Ticket), [Pause, Prepare]);
    alice.prepare();
    assert_eq!(alice.view(), [Reply("read", Read(loaded.clone()))]);
    alice.stored();
    assert!(matches!(alice.step(Input::Ticket)[..], [RunTurn(_)]));
    assert_eq!(alice.stored_snapshot(), Some(loaded.clone()));
    assert_eq!(alice.view(), [Reply("read", Read(loaded))]);
    alice.change("a");
    let [Commit(write)] = &alice.prepare()[..] else { panic!("no commit") };
    assert_eq!(write.rows, [(inbox_key(1), RowChange::Remove)], "the turn still belongs to its call");
}

#[test]
fn read_passes_a_turn_that_needs_a_third_commit() {
    let (mut alice, _) = Activation::loaded().with_snapshot();
    alice.change("a");
    alice.prepare();
    let b = alice.change("b");
    alice.change_with_sql("sql");
    assert_eq!(alice.view(), []);
    assert_eq!(alice.stored(), [Reply("a", Confirmed), Prepare]);
    alice.prepare();
    assert_eq!(alice.stored(), [Reply("b", Confirmed), Reply("read", Read(b)), Prepare]);
}

#[test]
fn failed_turn_keeps_the_snapshot_without_a_reload() {
    for outcome in
        [TurnOutcome::Rejected(Rejection::default()), TurnOutcome::Failed("bug".into()), TurnOutcome::Interrupted]
    {
        let (mut alice, loaded) = Activation::loaded().with_snapshot();
        let mut transaction = in_memory(&Snapshot::new("a"));
        transaction.save(state("a"), vec![]);
        assert_eq!(alice.step(Input::TurnEnded("a", outcome, Some(transaction))), [Reply("a", Confirmed)]);
        assert_eq!(alice.stored_snapshot(), Some(loaded));
    }
}

#[test]
fn rejected_sql_restores_the_snapshot_for_reads_and_turns() {
    let (mut alice, _) = Activation::loaded().with_snapshot();
    let a = alice.change("a");
    alice.change_with_sql("sql");
    assert_eq!(alice.view(), []);
    alice.prepare();
    alice.stored();
    alice.prepare();
    assert_eq!(alice.reject_statement(), [Reply("sql", Failed("unique")), Reply("read", Read(a.clone()))]);
    assert_eq!(alice.0.snapshot(), Some(&a));
}

#[test]
fn read_does_not_wait_for_the_refusal_of_rejected_sql() {
    let (mut alice, loaded) = Activation::with_call(&call("alice", NOW)).with_snapshot();
    alice.step(Input::Ticket);
    alice.change_with_sql("sql");
    alice.prepare();
    assert_eq!(alice.view(), []);
    assert_eq!(alice.reject_statement(), [Reply("read", Read(loaded)), Prepare]);
}

#[test]
fn stale_activation_does_not_read_after_rejected_sql() {
    let (mut alice, _) = Activation::loaded().with_snapshot();
    alice.change_with_sql("sql");
    alice.prepare();
    alice.view();
    assert_eq!(alice.load(LOADED + 1), [Deactivate]);
    assert_eq!(alice.reject_statement(), [Reply("sql", Aborted), Reply("read", Aborted)]);
}

#[test]
fn failed_commit_gives_no_snapshot_to_a_read() {
    for error in [CommitError::Conflict, CommitError::NotStored, CommitError::Unknown] {
        let (mut alice, _) = Activation::loaded().with_snapshot();
        alice.change("a");
        alice.prepare();
        alice.view();
        let effects = alice.not_confirmed(error("lost"));
        assert_eq!(effects, [Deactivate, Reply("a", Failed("lost")), Reply("read", Failed("lost"))]);
        assert_eq!((alice.stored_snapshot(), alice.view()), (None, vec![Reply("read", Aborted)]));
    }
}

#[test]
fn deleting_turn_gives_no_snapshot_to_a_read() {
    let (mut alice, _) = Activation::loaded().with_snapshot();
    alice.change_and("a", |turn| turn.delete_grain(vec![]));
    assert_eq!(alice.view(), []);
    alice.prepare();
    alice.step(Input::Scanned(Scan::Commit, Ok(vec![])));
    assert_eq!(alice.stored(), [Deactivate, Reply("a", Confirmed), Reply("read", Aborted)]);
    assert_eq!(alice.stored_snapshot(), None);
}

#[test]
fn close_answers_waiting_reads_and_aborts_new_ones() {
    let (mut alice, _) = Activation::loaded().with_snapshot();
    let a = alice.change("a");
    alice.view();
    alice.step(Input::Close);
    assert_eq!(alice.view(), [Reply("read", Aborted)]);
    alice.prepare();
    assert_eq!(alice.stored(), [Reply("a", Confirmed), Reply("read", Read(a))]);
}

#[test]
fn change_in_memory_needs_no_commit() {
    let (mut alice, _) = Activation::loaded().with_snapshot();
    let a = Snapshot::new("a");
    assert!(alice.0.end_turn_in_memory(&mut in_memory(&a), || NOW));
    assert_eq!(alice.stored_snapshot(), Some(a));
}

#[test]
fn change_in_memory_waits_for_earlier_commits() {
    let (mut alice, _) = Activation::loaded().with_snapshot();
    let b = Snapshot::new("b");
    alice.change("a");
    alice.prepare();
    let mut transaction = in_memory(&b);
    assert!(!alice.0.end_turn_in_memory(&mut transaction, || NOW));
    assert_eq!([alice.step(Input::TurnEnded("b", returned(), Some(transaction))), alice.view()], [[], []]);
    assert_eq!(alice.stored(), [Reply("a", Confirmed), Reply("b", Confirmed), Reply("read", Read(b))]);
}

#[test]
fn change_in_memory_by_a_durable_call_is_committed() {
    let (mut alice, _) = Activation::with_call(&call("alice", NOW)).with_snapshot();
    let a = Snapshot::new("a");
    alice.step(Input::Ticket);
    let mut transaction = in_memory(&a);
    assert!(!alice.0.end_turn_in_memory(&mut transaction, || NOW));
    assert_eq!(alice.step(Input::TurnEnded("a", returned(), Some(transaction))), [Prepare]);
    assert_eq!(alice.view(), []);
    assert_eq!(alice.prepare(), [Commit(changes(LOADED, 1, vec![(inbox_key(0), RowChange::Remove)]))]);
    assert_eq!(alice.stored(), [Reply("a", Confirmed), Reply("read", Read(a))]);
}

#[test]
fn read_starts_the_check_for_a_late_commit() {
    let (mut alice, loaded) = Activation::loaded().with_snapshot();
    let mut out = Outbox::new();
    let later = Environment { now: NOW + 2_000, is_alive: &|_| false, last_departure: u64::MAX, horizon: &|| None };
    assert_eq!(alice.0.stored_snapshot(|| later.now), None);
    alice.0.handle(later, Input::Read("read"), &mut out);
    assert_eq!(Vec::from_iter(out.drain_effects()), [Effect::Load(Load::Check(0)), Reply("read", Read(loaded))]);
    assert_eq!(alice.step(Input::Loaded(Load::Check(0), Ok(Some(LOADED + 1)))), [Deactivate]);
    assert_eq!(alice.view(), [Reply("read", Aborted)]);
}
