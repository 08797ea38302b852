use alloc::format;
use alloc::vec::Vec;

use super::Cause::*;
use super::*;

#[rustfmt::skip]
const CAUSES: [Cause; 20] = [
    StopRequested, Stopped, Idle, MemoryPressure, Moved, MemberLeaves, Deleted, CommitFailed, Panicked, TurnTimeout,
    Discarded, Killed, DrainTimeout, ReloadFailed, CutOff, Abandoned, Interrupted, Fenced, StorageConflict,
    ImmediateShutdown,
];

fn after(causes: &[Cause]) -> Ending {
    let mut ending = Ending::new(false);
    ending.require_hook();
    for cause in causes {
        ending.end(*cause, Start::Deferred);
    }
    ending
}

fn triples() -> impl Iterator<Item = [Cause; 3]> {
    CAUSES.into_iter().flat_map(|a| CAUSES.into_iter().flat_map(move |b| CAUSES.map(|c| [a, b, c])))
}

/// A host relies on these, and does not check each column separately.
#[test]
fn columns_of_each_rule_fit_together() {
    for rule in CAUSES.map(Cause::rule) {
        assert_eq!(rule.hook == Hook::Runs, rule.phase < Phase::LastTurn, "{rule:?}");
        if rule.unsaved == Unsaved::GivenUp {
            assert!(rule.phase == Phase::Aborted && matches!(rule.memory, Memory::Lost(_)), "{rule:?}");
        }
    }
}

#[test]
fn no_cause_undoes_a_restriction_in_any_order() {
    for causes in triples() {
        let mut ending = after(&causes);
        let rules = causes.map(Cause::rule);
        assert_eq!(Some(ending.phase()), rules.iter().map(|rule| rule.phase).max(), "{causes:?}");
        assert_eq!(Some(ending.unsaved()), rules.iter().map(|rule| rule.unsaved).max(), "{causes:?}");
        assert_eq!(ending.loss().is_some(), rules.iter().any(|it| matches!(it.memory, Memory::Lost(_))), "{causes:?}");
        assert_eq!(ending.begin_hook(), rules.iter().all(|rule| rule.hook == Hook::Runs), "{causes:?}");
    }
}

#[test]
fn repeated_cause_changes_nothing() {
    for [a, b, c] in triples() {
        assert_eq!(after(&[a, b, c, a, b, c]), after(&[a, b, c]));
    }
}

#[test]
fn eviction_during_a_move_loses_the_memory() {
    let ending = after(&[Moved, Fenced]);
    assert!(ending.is_moving());
    assert_eq!(ending.loss(), Some(DropCause::Halted));
    assert_eq!(ending.cause(), Some(Fenced));
    assert_eq!(ending.hook(), HookProgress::Due);
}

#[test]
fn grain_that_is_cut_off_moves_without_a_drain() {
    assert!(after(&[CutOff]).is_moving());
    assert!(!after(&[Idle, CutOff]).is_moving());
}

#[test]
fn request_resets_a_moving_grain_until_its_hook_begins() {
    assert!(after(&[Moved, StopRequested]).is_reset());
    assert!(after(&[StopRequested, Moved]).is_reset());

    let mut ending = after(&[Moved]);
    assert!(ending.begin_hook());
    ending.end(StopRequested, Start::Deferred);
    assert!(ending.is_moving());
}

#[test]
fn local_grain_never_moves() {
    let mut ending = Ending::new(true);
    ending.end(MemberLeaves, Start::Now);
    assert!(!ending.is_moving());
}

#[test]
fn abort_keeps_the_reason_of_an_earlier_drain() {
    assert_eq!(after(&[Idle, Moved, DrainTimeout]).reason(), DeactivationReason::Idle);
    assert_eq!(after(&[StopRequested, Moved]).reason(), DeactivationReason::OwnershipMoved);
    assert_eq!(after(&[Idle, Discarded]).reason(), DeactivationReason::Discarded);
    assert_eq!(after(&[Fenced]).reason(), DeactivationReason::Unresponsive);
}

/// The lines of the page "What can be lost" that name a cause in a comment.
fn documented(cause: impl core::fmt::Debug) -> Vec<&'static str> {
    let name = format!("{cause:?}");
    let names_cause = |line: &&str| {
        let comment = line.split_once("<!--").and_then(|(_, rest)| rest.split_once("-->"));
        comment.is_some_and(|(names, _)| names.split_whitespace().any(|other| other == name))
    };
    include_str!("../../../../docs/semantics/losses.md").lines().filter(names_cause).collect()
}

#[test]
fn reference_has_the_rule_of_each_cause() {
    for cause in CAUSES {
        let rule = cause.rule();
        let memory = match rule.memory {
            Memory::Moves => "kept",
            Memory::Dropped => "lost unless moving",
            Memory::Reset | Memory::Lost(_) => "lost",
        };
        let unsaved = if rule.unsaved == Unsaved::Flushed { "kept" } else { "lost" };
        let hook = if rule.hook == Hook::Runs { "runs" } else { "skipped" };

        let [row] = documented(cause)[..] else { panic!("docs/semantics/losses.md must name {cause:?} once") };
        // A deletion also removes what it has flushed, so it has no row.
        assert!(cause == Deleted || row.ends_with(&format!("| {memory} | {unsaved} | {hook} |")), "{rule:?}: {row}");
    }
}

#[test]
fn reference_has_each_cause_of_a_dropped_parcel() {
    use DropCause::*;
    for cause in [NoOwner, OlderOwner, NotFetched, GracePeriod, Halted, Outdated] {
        // A new variant fails to compile here.
        let (NoOwner | OlderOwner | NotFetched | GracePeriod | Halted | Outdated) = cause;
        assert_eq!(documented(cause).len(), 1, "{cause:?}");
    }
}
