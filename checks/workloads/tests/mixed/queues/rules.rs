//! `docs/semantics/queues.md`.

use std::time::Duration;

use gristmill_core::transaction::keys::{self, RowKind};

use super::log::{Log, Step};
use super::{Command, Commanded, Discarded};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::dispatcher::{CONCURRENCY, Entry, NARROW_CONCURRENCY, PERIOD, Plan, Queue, is_paused};
use crate::history::{History, ordered_pairs};
use crate::recorder::Moment;

pub(super) const RULES: &[Rule] = rules![
    queued_job_has_one_outcome,
    cancelled_job_is_not_opened,
    discarded_job_is_not_opened,
    steps_keep_their_concurrency,
    steps_keep_their_rate,
    one_open_job_keeps_the_order,
    paused_queue_begins_no_step,
    parent_gets_the_result_of_its_child,
    ended_queues_leave_no_rows,
];

pub(super) const EXPECTED_COUNTS: &[&str] = &[
    "queue: concurrency reached",
    "queue: rate reached",
    "queue: job cancelled",
    "queue: job deleted",
    "queue: job discarded",
    "queue: job paused",
    "child: returned",
    "child: refused",
    "child: deleted",
    "child: cancelled",
];

/// How long a step can continue after another activation has ended its job.
const CANCELLATION_DELAY: Duration = Duration::from_millis(1_100);

/// How long a job needs from its last update to its end, without a fault.
const RETURN_TIME: Duration = Duration::from_millis(100);

/// It needs no call to end, unless an operator has paused it.
fn queued_job_has_one_outcome(history: &History) -> Verdict {
    let log = Log::read(history);
    for task in log.tasks() {
        let done = Vec::from_iter(log.all(Entry::Done(task.id)));
        let fallbacks = Vec::from_iter(log.all(Entry::FellBack(task.id)));
        let is_sent = log.position(&Entry::Sent(task.id)).is_some();
        ensure!(done.len() + fallbacks.len() <= 1, "{task:?} has {done:?} and {fallbacks:?}");
        ensure!(is_sent || done.is_empty() || log.parent_of(task).is_some(), "{task:?} was not sent: {done:?}");
        if let Some(fallback) = fallbacks.first() {
            ensure!(log.may_be_deleted(task, fallback.at), "{fallback:?} has no cause");
            history.count("queue: job deleted");
        }

        let is_in_time = |at| task.queue == Queue::Operated || at < history.settled_at();
        let has_ended = done.iter().chain(&fallbacks).any(|outcome| is_in_time(outcome.at));
        let is_removed =
            log.cancellation_of(task).is_some() || log.may_be_discarded(task, history.moment_at(Duration::MAX));
        ensure!(!is_sent || has_ended || is_removed, "{task:?} has not ended");
    }
    Ok(())
}

fn cancelled_job_is_not_opened(history: &History) -> Verdict {
    let log = Log::read(history);
    for task in log.tasks() {
        let Some((position, at)) = log.cancellation_of(task) else { continue };
        let done = log.position(&Entry::Done(task.id));
        ensure!(done.is_none_or(|done| done < position), "{task:?} is done after its cancellation at {at:?}");
        for step in log.steps.iter().filter(|step| step.task.id == task.id && step.began > at) {
            ensure!(may_be_stale(history, step, at), "{step:?} follows its cancellation at {at:?}");
        }
        if done.is_none() {
            history.count("queue: job cancelled");
        }
    }
    Ok(())
}

/// The jobs of the operated queue are queued in the commit that sends them.
fn discarded_job_is_not_opened(history: &History) -> Verdict {
    let log = Log::read(history);
    for discard in history.observed::<Discarded>() {
        let own = log.tasks().filter(|task| task.queue == Queue::Operated && task.dispatcher == discard.0.dispatcher);
        for task in own.filter(|task| log.all(Entry::Sent(task.id)).any(|sent| sent.at < discard.0.started)) {
            let done = log.all(Entry::Done(task.id)).next();
            ensure!(done.is_none_or(|done| done.at < discard.at), "{done:?} follows its discard at {:?}", discard.at);
            for step in log.steps.iter().filter(|step| step.task.id == task.id && step.began > discard.at) {
                ensure!(may_be_stale(history, step, discard.0.started), "{step:?} follows its discard");
            }
            if done.is_none() {
                history.count("queue: job discarded");
            }
        }
    }
    Ok(())
}

fn steps_keep_their_concurrency(history: &History) -> Verdict {
    let log = Log::read(history);
    for (index, step) in log.steps.iter().enumerate() {
        let is_running = |other: &&Step<'_>| {
            other.task.dispatcher == step.task.dispatcher && other.ended.is_none_or(|ended| step.began < ended)
        };
        let others = Vec::from_iter(log.steps[..index].iter().filter(is_running));
        let in_queue = Vec::from_iter(others.iter().copied().filter(|other| other.task.queue == step.task.queue));
        let limit_of_queue = match step.task.queue {
            Queue::Narrow => NARROW_CONCURRENCY,
            Queue::Ordered => 1,
            Queue::Paced | Queue::Operated => CONCURRENCY,
        };
        for (others, limit) in [(others, CONCURRENCY), (in_queue, limit_of_queue)] {
            if others.len() >= limit {
                let counted = others.iter().filter(|other| !may_be_uncounted(&log, other, step)).count();
                ensure!(
                    history.permits("a step can exceed a limit", counted < limit),
                    "{step:?} begins beside {others:?}"
                );
            } else if others.len() + 1 == limit && limit > 1 {
                history.count("queue: concurrency reached");
            }
        }
    }
    Ok(())
}

fn steps_keep_their_rate(history: &History) -> Verdict {
    let log = Log::read(history);
    let paced = Vec::from_iter(log.steps.iter().filter(|step| step.task.queue == Queue::Paced));
    for (first, second) in ordered_pairs(&paced).filter(|(one, other)| one.task.dispatcher == other.task.dispatcher) {
        let gap = second.wall_time.saturating_sub(first.wall_time);
        if gap < PERIOD {
            let is_excused = gap + history.clock_offset(&(first.began..second.began)) >= PERIOD
                || log.may_be_deleted(first.task, second.began)
                || may_have_two_activations(history, first, second);
            ensure!(history.permits("a step can exceed a rate", is_excused), "{second:?} follows {first:?}");
        } else if gap < PERIOD + PERIOD / 10 {
            history.count("queue: rate reached");
        }
    }
    Ok(())
}

/// Durable calls from different grains have no order, so this compares the jobs of one sender.
fn one_open_job_keeps_the_order(history: &History) -> Verdict {
    let log = Log::read(history);
    let mut ordered = Vec::new();
    for task in log.tasks().filter(|task| task.queue == Queue::Ordered) {
        if let Some((sent, done)) = log.position(&Entry::Sent(task.id)).zip(log.position(&Entry::Done(task.id))) {
            ordered.push((sent, done, (&log.entries[sent].dispatcher, &task.dispatcher), task.id));
        }
    }
    ordered.sort();
    for ((_, done, route, first), (_, later_done, later_route, second)) in ordered_pairs(&ordered) {
        ensure!(route != later_route || done < later_done, "the task {second} has overtaken {first}");
    }
    Ok(())
}

fn paused_queue_begins_no_step(history: &History) -> Verdict {
    let log = Log::read(history);
    for step in &log.steps {
        let stored = || log.entries.iter().filter(|it| it.dispatcher == step.task.dispatcher && it.at < step.began);
        let entries = Vec::from_iter(stored().map(|stored| stored.entry.clone()));
        let pause = stored().rfind(|stored| stored.entry == Entry::Paused(step.task.queue));
        let by_program = pause.map(|pause| pause.at).filter(|_| is_paused(&entries, step.task.queue));
        if let Some(since) = by_program.or_else(|| paused_by_operator(history, step)) {
            ensure!(may_be_stale(history, step, since), "{step:?} is paused since {since:?}");
        } else if pause.is_some_and(|pause| log.all(Entry::Sent(step.task.id)).any(|sent| sent.at < pause.at)) {
            history.count("queue: job paused");
        }
    }
    Ok(())
}

fn parent_gets_the_result_of_its_child(history: &History) -> Verdict {
    let log = Log::read(history);
    for stored in &log.entries {
        let Entry::Answered(id, result) = &stored.entry else { continue };
        let child = log.tasks().find(|task| task.id == *id).unwrap();
        let done = log.all(Entry::Done(*id)).find(|done| done.at <= stored.at);
        let is_done = done.is_some();
        // A child returns its result in a later commit than its last update.
        let end_of_child = done.filter(|done| !history.has_failures(&(done.at..stored.at)));
        let end_of_child = end_of_child.map_or(stored.at, |done| history.moment_at(done.at.time + RETURN_TIME));
        let (is_right, case) = match (result, &child.plan) {
            (Ok(value), _) => (value == id && is_done, "child: returned"),
            (Err(error), Plan::Refuse) if !error.to_string().contains("deleted") => (!is_done, "child: refused"),
            (Err(error), _) => {
                let may_be_deleted = log.may_be_deleted(child, end_of_child.min(stored.at));
                (may_be_deleted && (!is_done || error.to_string().contains("deleted")), "child: deleted")
            }
        };
        ensure!(is_right, "{stored:?} is not the result of {child:?}");
        history.count(case);
    }
    Ok(())
}

/// A hanging child that is not cancelled leaves its rows. The row of a queue may still hold the time of its last step.
fn ended_queues_leave_no_rows(history: &History) -> Verdict {
    for row in history.rows.iter().filter(|row| row.removed.is_none() && row.key.starts_with(b"J")) {
        let Some((grain, kind)) = keys::classify(&row.key) else { continue };
        ensure!(grain.kind != "dispatcher" || kind == RowKind::JobQueue, "{grain} keeps {:?}", row.key);
    }
    if Log::read(history).steps.iter().any(|step| matches!(step.task.plan, Plan::Hang)) {
        history.count("child: cancelled");
    }
    Ok(())
}

/// Since when the queue of a step is certain to be paused by an operator. A command that has failed can arrive later.
fn paused_by_operator(history: &History, step: &Step<'_>) -> Option<Moment> {
    let is_own = |command: &Command| step.task.queue == Queue::Operated && command.dispatcher == step.task.dispatcher;
    let pause = history.observed::<Commanded>().rfind(|it| is_own(&it.0) && it.0.is_paused && it.at < step.began)?;
    let mut resumptions = history.observed::<Command>().filter(|it| is_own(it) && !it.is_paused && it.at < step.began);
    let is_earlier = |command: &Command| {
        let mut replies = history.observed::<Commanded>().filter(|reply| reply.0.started == command.started);
        replies.any(|reply| reply.at < pause.0.started && !history.has_failures(&(command.started..reply.at)))
    };
    resumptions.all(|command| is_earlier(command)).then_some(pause.at)
}

/// Whether the member of a step may not know of a commit, because it was replaced.
fn may_be_stale(history: &History, step: &Step<'_>, commit: Moment) -> bool {
    history.permits("with two activations", history.may_be_evicted(step.process.host, &(commit..step.began)))
}

fn may_have_two_activations(history: &History, first: &Step<'_>, second: &Step<'_>) -> bool {
    let may_be_evicted = |step: &Step<'_>| history.may_be_evicted(step.process.host, &(first.began..second.began));
    first.process != second.process && (may_be_evicted(first) || may_be_evicted(second))
}

/// Whether the activation that begins a step cannot know that an earlier one is still running.
fn may_be_uncounted(log: &Log<'_>, earlier: &Step<'_>, step: &Step<'_>) -> bool {
    let ends_soon = earlier.ended.is_some_and(|ended| ended.time <= step.began.time + CANCELLATION_DELAY);
    may_have_two_activations(log.history, earlier, step) || ends_soon && log.may_be_ended(earlier.task, step.began)
}
