//! The rules of the sections "State" and "Turns" that hold for each turn, whichever operation has caused it.

use gristmill_testkit::internal::{Event, Version};

use crate::change::{ExecutionId, Grain};
use crate::feature::{Feature, Verdict, ensure, rules};
use crate::grains::Execution;
use crate::grains::profile::next::Profile;
use crate::history::History;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[],
    final_operations: &[],
    rules: rules![
        commit_is_never_overwritten,
        error_undoes_its_turn,
        message_follows_the_commit_of_its_sender,
        old_version_keeps_an_unknown_field,
    ],
    expected_counts: &[
        "turn: Refusal",
        "turn: Failure",
        "turn: Panic",
        "turn: commit lost",
        "turn: keeps an unknown field",
    ],
};

fn commit_is_never_overwritten(history: &History) -> Verdict {
    for grain in Grain::STORED {
        let mut log: &[ExecutionId] = &[];
        for state in history.states(grain) {
            if state.data.is_some() {
                ensure!(state.log.starts_with(log), "at {:?}, {grain:?} replaces {log:?} by {:?}", state.at, state.log);
                for added in &state.log[log.len()..] {
                    ensure!(
                        history.committed_at(*added) == Some(state.at),
                        "{added:?} is stored again at {:?}",
                        state.at
                    );
                }
            }
            log = &state.log;
        }
    }
    Ok(())
}

fn error_undoes_its_turn(history: &History) -> Verdict {
    for execution in history.observed::<Execution>() {
        let is_committed = history.committed_at(execution.id).is_some();
        if let Some(error) = execution.error {
            history.count(format!("turn: {error:?}"));
            ensure!(!is_committed, "{execution:?} is committed despite its {error:?}");
            let successor = history.observed::<Execution>().find(|next| next.previous == Some(execution.id));
            ensure!(successor.is_none(), "{successor:?} sees {execution:?} despite its {error:?}");
        } else if !is_committed && !history.may_stay_in_memory(execution) {
            history.count("turn: commit lost");
        }
    }
    Ok(())
}

fn message_follows_the_commit_of_its_sender(history: &History) -> Verdict {
    for execution in history.observed::<Execution>() {
        let Some(sender) = execution.change.id.sender else { continue };
        let sender = history.execution(sender);
        let is_unsaved = sender.error.is_none() && history.may_stay_in_memory(sender);
        let sent = if is_unsaved { Some(sender.at) } else { history.committed_at(sender.id) };
        ensure!(sent.is_some_and(|sent| sent < execution.at), "{execution:?}, but its sender commits at {sent:?}");
    }
    Ok(())
}

fn old_version_keeps_an_unknown_field(history: &History) -> Verdict {
    let upgrades = history.events.iter().filter(|event| matches!(event.value, Event::Started(Version::Next)));
    let processes: Vec<_> = upgrades.map(|event| event.process).collect();
    let Some(state) = history.states(Grain::Profile).next_back() else { return Ok(()) };

    let Profile { log, upgraded } = state.decode();
    let expected: Vec<_> =
        log.iter().copied().filter(|id| processes.contains(&history.execution(*id).process)).collect();
    ensure!(upgraded == expected, "the next version has stored {expected:?}, but its field has {upgraded:?}");
    if !upgraded.is_empty() && upgraded.last() != log.last() {
        history.count("turn: keeps an unknown field");
    }
    Ok(())
}
