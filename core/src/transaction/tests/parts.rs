use prost::Message as _;

use super::*;
use crate::transaction::atomic::{Answer, Mode, PartOptions};
use crate::transaction::recovery::{self, Durability, Resolution};

const CHECK: Effect<Text, Text, Text> = Effect::Load(Load::Check(0));

impl Activation {
    fn stored_struct(version: Option<u64>) -> Self {
        let mut this = Self::new();
        assert_eq!(this.step(Input::Loaded(this.0.begin_load(), Ok(version))), []);
        this.0.set_snapshot(Snapshot::new("old"));
        this.0.enable_recovery(Durability::Stored);
        this
    }

    /// Ends a part that changes nothing, and returns what it forwards.
    fn read_part(&mut self, mode: Mode) -> Effects {
        assert_eq!(self.turn("part", |turn| turn.set_part(PartOptions::new(mode, 1))), [Prepare]);
        self.prepare()
    }

    /// Has forwarded a part that changes the state to "new".
    fn forwarded() -> Self {
        let mut this = Self::stored_struct(Some(LOADED));
        this.turn("part", |turn| {
            turn.set_part(PartOptions::new(Mode::Commit, 1));
            turn.save(state("new"), vec![]);
            turn.set_snapshot(Snapshot::new("new"));
        });
        assert_eq!(this.prepare(), [Effect::Forward(Some(Box::new(saves(LOADED, 1, "new"))))]);
        this
    }

    /// Has fenced that part.
    fn fencing() -> Self {
        let mut this = Self::forwarded();
        let fence = Box::new(replaces(LOADED, NewState::Version(version(1) ^ 1)));
        let expected = [
            Reply("part", Failed("limit")),
            Reply("answer", Failed("limit")),
            Effect::Recovery(recovery::Effect::Fence(fence)),
        ];
        assert_eq!(this.answer(Answer::Unknown("limit")), expected);
        this
    }

    fn forwarded_write(&mut self) -> Write<Text> {
        let [Effect::Forward(Some(write))] = &self.prepare()[..] else { panic!("no write is forwarded") };
        Write::clone(write)
    }

    fn answer(&mut self, answer: Answer<Text>) -> Effects {
        self.step(Input::Answered("answer", answer))
    }

    fn state_in_memory(&self) -> Text {
        self.0.snapshot().unwrap().get::<Text>().unwrap()
    }
}

#[test]
fn part_waits_for_earlier_commits() {
    let mut alice = Activation::stored_struct(Some(LOADED));
    alice.write("a");
    alice.prepare();
    assert!(!alice.0.may_begin_part());
    alice.stored();
    assert!(alice.0.may_begin_part());
}

#[test]
fn turns_and_reads_wait_for_the_answer() {
    let mut alice = Activation::forwarded();
    assert!(alice.0.is_full());
    assert_eq!(alice.step(Input::Read("read")), []);

    let new = Verdict::Read(alice.0.snapshot().unwrap().clone());
    let expected = [Reply("part", Confirmed), Reply("read", new), Reply("answer", Confirmed)];
    assert_eq!(alice.answer(Answer::Succeeded), expected);
    assert_eq!(alice.state_in_memory(), "new");
    assert!(alice.0.may_begin_part());
}

#[test]
fn reads_pass_a_condition_and_its_fence() {
    let mut alice = Activation::stored_struct(Some(LOADED));
    alice.read_part(Mode::Commit);
    let expected = [Reply("read", Verdict::Read(alice.0.snapshot().unwrap().clone()))];
    assert!(alice.0.is_full());
    assert_eq!(alice.step(Input::Read("read")), expected);
    alice.answer(Answer::Unknown("limit"));
    assert_eq!(alice.step(Input::Read("read")), expected);
}

#[test]
fn condition_gets_a_record_for_an_older_member() {
    let mut alice = Activation::stored_struct(None);
    alice
        .turn("part", |turn| turn.set_part(PartOptions { checks_absence: false, ..PartOptions::new(Mode::Commit, 1) }));
    let new = NewState::Record(Record { version: version(1), schema: 0, data: Bytes::new() });
    let state = Some(StateChange { grain: grain("alice"), old: None, new });
    assert_eq!(alice.forwarded_write().state, state);
}

#[test]
fn part_without_a_record_is_fenced_by_a_row_outside_its_grain() {
    let mut alice = Activation::stored_struct(None);
    alice.turn("part", |turn| {
        turn.set_part(PartOptions::new(Mode::Commit, 1));
        turn.save(state("new"), vec![]);
    });
    let [(receipt, _)] = &alice.forwarded_write().rows[..] else { panic!("the write has no single receipt") };
    assert!(Table::Answers.of_slot(keys::slot(&grain("alice"))).contains(receipt));
    assert!(!Table::Answers.of_grain(&grain("alice")).contains(receipt));

    let Some(Effect::Recovery(recovery::Effect::Fence(fence))) = alice.answer(Answer::Unknown("limit")).pop() else {
        panic!("the part is not fenced");
    };
    assert_eq!(fence.state, None);
    assert!(matches!(&fence.rows[..], [(key, RowChange::Add(_))] if key == receipt), "{fence:?}");
}

#[test]
fn only_a_first_grain_without_a_record_stores_both_keys() {
    let keys = AtomicKeys::new(&grain("alice"), "pay", "key", &[1; 16], true).unwrap();
    let key = |version, position| {
        Activation::stored_struct(version).0.choose_key(&keys, PartOptions::new(Mode::Commit, position))
    };
    assert_eq!([key(Some(LOADED), 0), key(None, 1)], [keys.own.clone(), keys.own.clone()]);

    let refusal = key(None, 0).answer(TurnOutcome::Rejected(Rejection::default()), 0).unwrap();
    let both = [keys.own.row.clone(), keys.other.row.clone()];
    assert!(key(None, 0).rows().eq(&both));
    assert_eq!(StoredAnswer::decode(refusal).unwrap().refusals, both);
}

#[test]
fn refusal_undoes_the_part_and_checks_the_version() {
    let mut alice = Activation::forwarded();
    assert_eq!(alice.answer(Answer::Refused(Rejection::default())), [Reply("part", Aborted), CHECK]);
    assert_eq!(alice.state_in_memory(), "old");
    assert_eq!(alice.step(Input::Loaded(Load::Check(0), Ok(Some(LOADED)))), [Reply("answer", Confirmed)]);
}

#[test]
fn stale_grain_aborts_a_read_on_the_way_back() {
    let mut alice = Activation::stored_struct(Some(LOADED));
    assert_eq!(alice.read_part(Mode::Read), [Effect::Forward(None)]);
    assert!(alice.0.is_full());
    assert_eq!(alice.answer(Answer::Succeeded), [Reply("part", Aborted), CHECK]);
    assert_eq!(alice.step(Input::Loaded(Load::Check(0), Ok(Some(8)))), [Deactivate, Reply("answer", Aborted)]);
}

#[test]
fn stored_fence_undoes_the_part() {
    let mut alice = Activation::fencing();
    let undone = Effect::Recovery(recovery::Effect::Complete(Resolution::Undone));
    assert_eq!(alice.step(Input::Recovery(recovery::Input::Fenced)), [undone]);
    assert_eq!(alice.state_in_memory(), "old");
}

#[test]
fn reads_wait_while_neither_write_nor_fence_is_stored() {
    let mut alice = Activation::fencing();
    assert_eq!(alice.step(Input::Recovery(recovery::Input::FenceFailed)), [Effect::Load(Load::Doubt)]);
    alice.step(Input::Loaded(Load::Doubt, Ok(Some(LOADED))));
    assert_eq!(alice.step(Input::Read("read")), []);

    alice.step(Input::Loaded(Load::Doubt, Ok(Some(version(1)))));
    assert_eq!(alice.state_in_memory(), "new");
}

#[test]
fn closed_activation_still_fences() {
    let mut alice = Activation::forwarded();
    alice.step(Input::Close);
    let effects = alice.answer(Answer::Unknown("stopped"));
    assert!(matches!(effects.last(), Some(Effect::Recovery(recovery::Effect::Fence(_)))), "{effects:?}");
}

#[test]
fn results_outrank_a_late_refusal_under_the_other_key() {
    let keys = AtomicKeys::new(&grain("alice"), "pay", "key", &[1; 16], true).unwrap();
    for [stored, refused] in [[&keys.own, &keys.other], [&keys.other, &keys.own]] {
        let results = stored.answer(TurnOutcome::Returned { name: "".into(), data: Default::default() }, 0).unwrap();
        let refusal = refused.answer(TurnOutcome::Rejected(Rejection::default()), 0).unwrap();
        let mut alice = Activation::stored_struct(None);
        alice.step(Input::LookUp(vec![keys.own.clone(), keys.other.clone()]));
        alice.step(Input::Scanned(
            Scan::Answers,
            Ok(vec![(stored.row.clone(), results), (refused.row.clone(), refusal)]),
        ));
        assert_eq!(alice.0.choose_key(&keys, PartOptions::new(Mode::Commit, 0)).row, stored.row);
    }
}
