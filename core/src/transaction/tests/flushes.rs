//! Changes that are written behind, and their flushes.

use core::time::Duration;

use super::*;
use crate::transaction::recovery::{self, Durability};
use crate::transaction::write_behind::Effect::{Encode, SetTimer};
use crate::transaction::write_behind::Input::{Changed, Encoded, Parked, Timer};
use crate::transaction::write_behind::{Change, Flush, FlushStep};

impl Activation {
    /// Has a change that was written behind.
    fn unsaved() -> Self {
        let mut this = Self::loaded();
        this.0.enable_recovery(Durability::Stored);
        this.0.enable_write_behind(Duration::from_secs(1));
        assert_eq!(this.0.change_in_memory(Snapshot::new("a")), Change::First);
        let effects = this.step(Input::WriteBehind(Changed));
        assert!(matches!(effects[..], [Effect::WriteBehind(SetTimer(it))] if (700..=900).contains(&it.as_millis())));
        this
    }

    /// Has the flush of that change in flight.
    fn flushing() -> Self {
        let mut this = Self::unsaved();
        assert_eq!(this.step(Input::WriteBehind(Timer)), [Effect::WriteBehind(Encode)]);
        assert!(matches!(this.0.begin_flush(), Ok(Some(_))));
        let flush = Flush { state: state("a"), entries: vec![], wake_up: None };
        assert_eq!(this.step(Input::WriteBehind(Encoded(Ok(Some(Box::new(flush)))))), [Prepare]);
        assert_eq!(this.prepare(), [first_flush()]);
        this
    }
}

fn first_flush() -> Effect<Text, Text, Text> {
    Effect::Recovery(recovery::Effect::Commit(Box::new(saves(LOADED, 1, "a"))))
}

#[test]
fn flush_takes_the_latest_of_several_changes() {
    let mut alice = Activation::unsaved();
    let latest = Snapshot::new("b");
    assert_eq!(alice.0.change_in_memory(latest.clone()), Change::Coalesced);
    assert_eq!(alice.0.begin_flush(), Ok(Some(latest)));
}

#[test]
fn turn_commits_after_the_flush_before_it() {
    let mut alice = Activation::flushing();
    assert_eq!(alice.write("b"), []);
    assert_eq!(alice.0.unsaved_since(), Some(NOW));
    assert_eq!(alice.stored(), [Prepare]);
    assert_eq!(alice.0.unsaved_since(), None);
    assert_eq!(alice.prepare(), [Commit(saves(version(1), 2, "b"))]);
}

#[test]
fn failed_flush_undoes_a_turn_and_keeps_its_version() {
    let mut alice = Activation::flushing();
    alice.write("b");
    let effects = alice.not_confirmed(CommitError::Unknown("timeout"));
    assert!(
        matches!(effects[..], [Effect::Recovery(recovery::Effect::Backoff(_)), Reply("b", Failed("timeout"))]),
        "{effects:?}"
    );
    assert_eq!(alice.step(Input::Recovery(recovery::Input::Retry)), [first_flush()]);
}

#[test]
fn conflict_with_its_own_earlier_attempt_confirms_a_flush() {
    let mut alice = Activation::flushing();
    assert_eq!(alice.not_confirmed(CommitError::Conflict("conflict")), [Effect::Load(Load::Conflict)]);
    assert_eq!(alice.step(Input::Loaded(Load::Conflict, Ok(Some(version(1))))), []);
    assert_eq!(alice.0.unsaved_since(), None);
}

#[test]
fn conflict_with_another_writer_ends_the_activation() {
    let mut alice = Activation::flushing();
    alice.not_confirmed(CommitError::Conflict("conflict"));
    assert_eq!(alice.step(Input::Loaded(Load::Conflict, Ok(Some(LOADED + 1)))), [Deactivate]);
}

#[test]
fn parked_flush_replaces_only_versions_of_its_activation() {
    let flush = Activation::flushing().0.flush_to_park().unwrap();
    let step = |found| flush.step(&grain("alice"), found, NOW);
    for own in [LOADED, version(1)] {
        assert_eq!(step(Some(own)), FlushStep::Commit(saves(own, 2, "a").state.unwrap(), vec![]));
    }
    assert_eq!(step(Some(version(2))), FlushStep::Finish);
    assert_eq!(step(Some(LOADED + 1)), FlushStep::GiveUp);
    assert_eq!(step(None), FlushStep::GiveUp, "the grain was deleted");
}

#[test]
fn turn_behind_a_parked_flush_is_never_sent() {
    let mut alice = Activation::flushing();
    alice.write("b");
    alice.step(Input::Close);
    assert_eq!(alice.step(Input::WriteBehind(Parked)), []);
    assert_eq!(alice.stored(), [Reply("b", Aborted)]);
}

#[test]
fn turn_in_flight_is_fenced_unless_it_was_applied() {
    let mut alice = Activation::loaded();
    alice.0.enable_write_behind(Duration::from_secs(1));
    assert_eq!(alice.0.flush_to_park(), None);
    alice.write("a");
    alice.prepare();
    let flush = alice.0.flush_to_park().unwrap();
    let step = |found| flush.step(&grain("alice"), Some(found), NOW);
    assert_eq!(step(LOADED), FlushStep::Commit(changes(LOADED, 2, vec![]).state.unwrap(), vec![]));
    assert_eq!(step(version(1)), FlushStep::Finish);
}
