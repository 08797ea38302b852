//! What `docs/semantics/activations.md` promises for a state that has moved.

use std::time::Duration;

use crate::change::Grain;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::movable::{Closed, Opened, StartFailed};
use crate::grains::room::{Hung, RoomTick, TURN_TIMEOUT};
use crate::history::{History, Succession};
use crate::memory::{MAX_TRANSIT, lacks_a_host, lacks_a_host_that_joined};
use crate::operator::was_drained;

pub(super) const RULES: &[Rule] = rules![
    grain_never_starts_from_an_older_state,
    only_a_move_keeps_memory,
    moved_grain_resumes_without_a_caller,
    timers_move_with_their_state,
    member_takes_no_grain_in_its_warm_up,
];

/// A tick waits for the turns ahead of it.
const MAX_TICK_DELAY: Duration = Duration::from_secs(1);

/// Between two attempts to start a grain.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

fn grain_never_starts_from_an_older_state(history: &History) -> Verdict {
    for Succession { old, new } in history.successions().into_iter().filter(|it| !it.is_reset()) {
        let found = &new.opened.found;
        if found.opening != Some(old.opened.number) {
            let source = history.observed::<Opened>().find(|opened| Some(opened.number) == found.opening).unwrap();
            let hosts = [source.process.unwrap().host, old.activation.process.host];
            // Without a database, the source may also be a later activation in a second cluster.
            let start = if history.setup.has_database() { source.at } else { source.at.min(old.opened.at) };
            let end = if history.setup.has_database() { old.opened.at } else { source.at.max(old.opened.at) };
            let is_split = history.may_be_split(hosts, &(start..end));
            // A member that has stalled cannot learn of a second cluster that does not respond.
            let is_hidden = history.may_have_second_cluster(&(start..end))
                && history.is_silent_after_a_stall(old.activation.process, &(old.opened.at..new.opened.at));
            ensure!(history.permits("Split brain", is_split || is_hidden), "{:?} follows {:?}", new.opened, old.opened);
            continue;
        }

        let closed = history.observed::<Closed>().find(|closed| closed.0.opening == found.opening);
        let is_last = closed.map_or(old.activation.is_cut_off(), |closed| closed.0 == *found);
        ensure!(is_last, "{:?} follows {closed:?}", new.opened);
        for execution in history.executions_in(old.activation) {
            let is_kept = found.log.contains(&execution.id);
            let is_committed = history.committed_at(execution.id).is_some();
            if is_committed || history.is_acknowledged(execution.id) {
                ensure!(is_kept, "{:?} lacks {execution:?}", new.opened);
            } else if !history.may_stay_in_memory(execution) {
                ensure!(!is_kept, "{:?} has {execution:?}, whose commit has failed", new.opened);
            }
        }
    }
    Ok(())
}

fn only_a_move_keeps_memory(history: &History) -> Verdict {
    for Succession { old, new } in moves(history) {
        let is_cut_off = old.activation.is_cut_off() && history.may_move_grains(&(old.opened.at..new.opened.at));
        ensure!(
            old.activation.has_moved() || history.permits("the state before it moves", is_cut_off),
            "{:?} follows {:?}",
            new.opened,
            old.activation
        );
    }
    Ok(())
}

fn moved_grain_resumes_without_a_caller(history: &History) -> Verdict {
    for Succession { old, new } in moves(history) {
        let Some(ended) = old.activation.ended else { continue };
        let transit = ended..new.opened.at;
        let failure =
            history.observed::<StartFailed>().rfind(|it| it.0 == new.opened.grain && transit.contains(&it.at));
        // The lobby also fails once after it has opened.
        let attempt = history.observed::<Opened>().rfind(|it| it.grain == new.opened.grain && transit.contains(&it.at));
        let failed_at = failure.map(|it| it.at).max(attempt.map(|it| it.at));
        let due = failed_at.map_or(ended.time, |at| at.time + MAX_BACKOFF);
        let is_prompt = transit.end.time <= due + MAX_TRANSIT;
        let is_delayed = history.has_faults(&transit) || lacks_a_host(history, &transit);
        let is_recovering = is_delayed && transit.end < history.settled_at();
        ensure!(is_prompt || is_recovering, "{:?} is late for a move at {ended:?}", new.opened);

        history.count(format!("move: {:?}", new.opened.grain));
        if new.opened.grain == Grain::Room && history.observed::<Hung>().any(|hung| old.activation.contains(hung.at)) {
            history.count("move: follows a turn timeout");
        }
        if failure.is_some() {
            history.count("move: outlasts failing starts");
        } else if history.fails_to_activate(new.opened.grain, &transit) {
            history.count("move: repeats on_activate");
        }
    }
    Ok(())
}

fn timers_move_with_their_state(history: &History) -> Verdict {
    for tick in history.observed::<RoomTick>() {
        ensure!(tick.is_expected, "{tick:?} belongs to another state");
    }
    for Succession { new, .. } in moves(history) {
        let began = new.activation.began;
        let hung_turns = history.observed::<Hung>().filter(|hung| new.activation.contains(hung.at));
        let max_delay = hung_turns.fold(MAX_TICK_DELAY, |delay, _| delay + TURN_TIMEOUT);
        for timer in &new.opened.found.timers {
            let period = began..history.moment_at(began.time + timer.period + max_delay);
            if history.observed::<RoomTick>().any(|tick| tick.starter == timer.starter && period.contains(&tick.at)) {
                history.count("move: timer continues");
                continue;
            }
            let is_disturbed = !new.activation.contains(period.end) || history.has_failures(&period);
            ensure!(is_disturbed, "{timer:?} does not tick after {:?}", new.opened);
        }
    }
    Ok(())
}

/// Otherwise a version that crashes would take memory with it.
fn member_takes_no_grain_in_its_warm_up(history: &History) -> Verdict {
    let warm_up = history.setup.warm_up;
    for activation in history.activations.iter().filter(|it| Grain::MOVABLE.contains(&it.grain)) {
        let start = history.events_of(activation.process).next().unwrap().at;
        let period = start..activation.began;
        if period.end.time + history.clock_offset(&period) < start.time + warm_up {
            let warm = history.moment_at(start.time.saturating_sub(warm_up));
            let is_needed = lacks_a_host_that_joined(history, warm, &period)
                || history.has_silent_member(&period)
                || !history.setup.has_database() && was_drained(history, activation.process, activation.began)
                || history.has_late_network(activation.process.host, &period);
            ensure!(is_needed, "{activation:?} begins in a process that has started at {start:?}");
        }
    }
    Ok(())
}

fn moves(history: &History) -> impl Iterator<Item = Succession<'_>> {
    history.successions().into_iter().filter(|it| it.new.opened.found.opening == Some(it.old.opened.number))
}
