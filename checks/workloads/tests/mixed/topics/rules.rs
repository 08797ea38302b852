//! `docs/semantics/topics.md`.

use std::collections::BTreeSet;

use gristmill_core::transaction::keys::Table;
use gristmill_testkit::stored::WorkKind;

use super::log::{StoredMessage, stored_messages, stored_subscribers};
use super::subscriptions::{Subscription, subscribing_turn};
use super::{Published, Publishing, Received};
use crate::caller::TIMEOUT;
use crate::change::{ChangeId, Delivery, ErrorKind, Grain};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::Execution;
use crate::history::{Committed, History, ordered_pairs};
use crate::operator::{Command, is_commanded};
use crate::recorder::{Moment, Observed};

pub(super) const RULES: &[Rule] = rules![
    subscriber_commits_a_message_at_most_once,
    at_most_once_handler_never_runs_again,
    stream_receives_a_message_at_most_once,
    subscriber_misses_no_durable_message,
    at_most_once_message_is_not_lost_without_a_cause,
    handled_message_leaves_the_log,
    only_a_subscriber_handles_messages,
    topic_stores_exactly_its_subscribers,
    topic_has_one_order,
];

const TOPICS: [Delivery; 2] = [Delivery::Durable, Delivery::AtMostOnce];

/// A message that its topic has received, or will receive.
struct Publication {
    message: ChangeId,
    started: Moment,
    /// `None` for a caller.
    publisher: Option<Grain>,
}

/// Messages in the order in which one party has published or received them.
#[derive(Debug)]
struct Sequence {
    party: String,
    messages: Vec<ChangeId>,
}

fn subscriber_commits_a_message_at_most_once(history: &History) -> Verdict {
    for delivery in TOPICS {
        for commit in handled(history, delivery) {
            history.count(format!("topic: {delivery:?}"));
            for earlier in
                history.commits_of(commit.change.id).filter(|it| it.grain == commit.grain && it.is_before(&commit))
            {
                let is_new_grain = history.deletions(commit.grain).any(|at| earlier.at <= at && at < commit.at);
                ensure!(
                    history.permits("may receive messages of its old subscription", is_new_grain),
                    "{:?} is a duplicate",
                    commit.execution
                );
            }
        }
    }
    Ok(())
}

fn at_most_once_handler_never_runs_again(history: &History) -> Verdict {
    for message in messages(history, Delivery::AtMostOnce) {
        let mut seen = BTreeSet::new();
        for execution in history.executions_of(message) {
            ensure!(seen.insert(execution.grain), "{execution:?} is a duplicate");
        }
    }
    Ok(())
}

fn stream_receives_a_message_at_most_once(history: &History) -> Verdict {
    for received in history.observed::<Received>() {
        let mut remaining = messages(history, received.delivery);
        for message in &received.messages {
            ensure!(remaining.remove(message), "{message:?} is a duplicate or was not published: {received:?}");
        }
    }
    Ok(())
}

fn subscriber_misses_no_durable_message(history: &History) -> Verdict {
    for subscription in Subscription::all(history, Delivery::Durable) {
        let Subscription { grain, began, .. } = subscription;
        for message in required_messages(history, &subscription) {
            if was_dead_letter(history, grain, message) {
                history.count("topic: dead letter");
                let is_refused =
                    history.executions_of(message).any(|it| it.grain == grain && it.error == Some(ErrorKind::Refusal));
                ensure!(is_refused, "{message:?} is a dead letter of {grain:?}, but was not refused");
            } else if !is_discarded(history, grain, message) {
                let is_handled = history.commits_of(message).any(|commit| commit.grain == grain);
                ensure!(is_handled, "{grain:?} has subscribed at {began:?}, but misses {message:?}");
            }
        }
    }
    Ok(())
}

fn is_discarded(history: &History, grain: Grain, message: ChangeId) -> bool {
    let mut deferred = history.stored_calls.iter().filter(|stored| stored.is_deferred);
    let was_deferred = deferred.any(|stored| stored.target == grain && stored.change.id == message);
    if was_deferred {
        history.count("topic: deferred");
    }
    was_deferred && is_commanded(history, Command::Discard, message)
}

/// A subscription that has ended or is blocked needs only the messages before the last one that it has reached.
fn required_messages(history: &History, subscription: &Subscription<'_>) -> Vec<ChangeId> {
    let Subscription { grain, began, ended, commits } = subscription;
    let log = stored_messages(history);
    let position = |message| log.iter().position(|stored| stored.id == message);
    let publications = publications(history, Delivery::Durable);
    let mut required: Vec<_> = publications.iter().filter(|it| it.started > *began).map(|it| it.message).collect();

    if ended.is_some() {
        let handled = commits.iter().map(|commit| commit.change.id);
        let last = handled.filter(|message| !was_dead_letter(history, *grain, *message)).filter_map(position).max();
        required.retain(|message| position(*message).is_some() && position(*message) < last);
    } else if let Some(blocking) = blocking_message(history, *grain)
        && has_backlog(history, *grain)
    {
        required.retain(|message| position(*message) < position(blocking));
    }
    required
}

/// The end of a subscription drops the messages in flight, so this judges those that last.
fn at_most_once_message_is_not_lost_without_a_cause(history: &History) -> Verdict {
    let publications = publications(history, Delivery::AtMostOnce);
    let subscriptions = Subscription::all(history, Delivery::AtMostOnce);
    for Subscription { grain, began, .. } in subscriptions.iter().filter(|it| it.ended.is_none()) {
        for Publication { message, started, .. } in publications.iter().filter(|it| it.started > *began) {
            if history.executions_of(*message).any(|execution| execution.grain == *grain) {
                continue;
            }
            let in_flight = history.period_with_recovery(*started, TIMEOUT);
            let is_disturbed = history.has_faults(&in_flight) || history.loses_a_peer(&in_flight);
            ensure!(
                history.permits("A grain misses a message […] if there is no answer", is_disturbed),
                "{grain:?} has subscribed at {began:?}, but misses {message:?}"
            );
        }
    }
    Ok(())
}

/// A run does not wait for the topic to end a backoff, or to resume after a move or a fault.
fn handled_message_leaves_the_log(history: &History) -> Verdict {
    let mut attempts = Grain::SUBSCRIBERS.into_iter().filter_map(|grain| last_attempt(history, grain));
    let may_back_off = attempts.any(|attempt| attempt.error.is_some());
    for StoredMessage { id, row } in stored_messages(history) {
        if row.removed.is_some() {
            history.count("topic: removed from the log");
            continue;
        }
        let stored = row.written..history.settled_at();
        let is_disturbed = history.has_faults(&stored) || history.loses_a_peer(&stored);
        ensure!(may_back_off || is_disturbed, "{id:?} has been in the log since {:?}", row.written);
    }
    Ok(())
}

fn only_a_subscriber_handles_messages(history: &History) -> Verdict {
    for delivery in TOPICS {
        let subscriptions = Subscription::all(history, delivery);
        for execution in attempts(history, delivery) {
            let mut own = subscriptions.iter().filter(|it| it.grain == execution.grain);
            let is_subscribed = if history.committed_at(execution.id).is_some() {
                own.flat_map(|it| &it.commits).any(|commit| commit.id == execution.id)
            } else {
                own.any(|it| it.contains(execution.at)) || has_unstored_subscription(history, execution, delivery)
            };
            ensure!(is_subscribed, "{execution:?} runs without a subscription");
        }
    }
    Ok(())
}

/// Whether the activation is about to commit its subscription, or has missed the late commit that ends it.
fn has_unstored_subscription(history: &History, execution: &Observed<Execution>, delivery: Delivery) -> bool {
    let Some(turn) = subscribing_turn(history, execution, delivery) else { return false };
    let Some(stored_at) = history.committed_at(turn).filter(|at| *at < execution.at) else { return true };
    history.permits("An abandoned commit may still be applied", history.has_faults(&(stored_at..execution.at)))
}

fn topic_stores_exactly_its_subscribers(history: &History) -> Verdict {
    for delivery in TOPICS {
        let stored = stored_subscribers(history, delivery);
        let subscriptions = Subscription::all(history, delivery);
        for grain in Grain::SUBSCRIBERS {
            let Some(last) = subscriptions.iter().rfind(|it| it.grain == grain) else { continue };
            if history.deletions(grain).any(|at| last.ended == Some(at)) {
                history.count("topic: deleted subscriber");
            }
            let ended = last.ended;
            let is_recent = ended.unwrap_or(last.began) > history.settled_at();
            ensure!(
                is_recent || stored.contains(&grain) == ended.is_none(),
                "{delivery:?} stores {stored:?}, but the subscription of {grain:?} has ended at {ended:?}"
            );
        }
    }
    Ok(())
}

fn topic_has_one_order(history: &History) -> Verdict {
    for delivery in TOPICS {
        for (one, other) in ordered_pairs(&sequences(history, delivery)) {
            let positions =
                one.messages.iter().filter_map(|message| other.messages.iter().position(|it| it == message));
            ensure!(
                positions.is_sorted(),
                "{delivery:?}: {} has {:?}, but {} has {:?}",
                one.party,
                one.messages,
                other.party,
                other.messages
            );
        }
    }
    Ok(())
}

fn sequences(history: &History, delivery: Delivery) -> Vec<Sequence> {
    let publications = publications(history, delivery);
    let handled = handled(history, delivery);
    let mut sequences = Vec::new();
    for grain in Grain::STORED {
        let published = publications.iter().filter(|it| it.publisher == Some(grain)).map(|it| it.message);
        sequences.push(Sequence { party: format!("the publisher {grain:?}"), messages: published.collect() });

        // After a deletion, the grain is another subscriber.
        let commits: Vec<_> = handled.iter().filter(|it| it.grain == grain).collect();
        let deletions_before = |commit: &Committed<'_>| history.deletions(grain).filter(|at| *at < commit.at).count();
        for commits in commits.chunk_by(|one, next| deletions_before(one) == deletions_before(next)) {
            let mut messages: Vec<_> = commits.iter().map(|it| it.change.id).collect();
            // "A dead letter that is sent again is out of order."
            messages.retain(|message| !was_dead_letter(history, grain, *message));
            sequences.push(Sequence { party: format!("the subscriber {grain:?}"), messages });
        }
    }
    for published in history.observed::<Published>().filter(|it| it.delivery == delivery) {
        sequences.push(Sequence { party: "a caller".into(), messages: published.messages.clone() });
    }
    for received in history.observed::<Received>().filter(|it| it.delivery == delivery) {
        sequences.push(Sequence { party: "a stream".into(), messages: received.messages.clone() });
    }
    sequences
}

fn publications(history: &History, delivery: Delivery) -> Vec<Publication> {
    let mut all = Vec::new();
    for commit in history.committed() {
        let started = if history.may_stay_in_memory(&commit) { commit.execution.at } else { commit.at };
        let publisher = Some(commit.grain);
        all.extend(commit.change.messages(delivery).map(|message| Publication { message, started, publisher }));
    }
    for published in history.observed::<Published>().filter(|it| it.delivery == delivery) {
        let started = published.started;
        all.extend(published.messages.iter().map(|&message| Publication { message, started, publisher: None }));
    }
    all
}

/// Includes those whose publication has an unknown outcome, and those of a change that was lost.
fn messages(history: &History, delivery: Delivery) -> BTreeSet<ChangeId> {
    let attempts = history.observed::<Publishing>().filter(|it| it.delivery == delivery).map(|it| it.message);
    let unsaved = history.observed::<Execution>().filter(|it| it.error.is_none() && history.may_stay_in_memory(it));
    let unsaved = unsaved.flat_map(|it| it.change.messages(delivery));
    publications(history, delivery).iter().map(|it| it.message).chain(attempts).chain(unsaved).collect()
}

fn handled(history: &History, delivery: Delivery) -> Vec<Committed<'_>> {
    let messages = messages(history, delivery);
    history.committed().filter(|commit| messages.contains(&commit.change.id)).collect()
}

/// The runs of handlers. A dead letter that is sent again is a durable call instead.
fn attempts(history: &History, delivery: Delivery) -> impl DoubleEndedIterator<Item = &Observed<Execution>> {
    let messages = messages(history, delivery);
    let executions = history.observed::<Execution>().filter(move |it| messages.contains(&it.change.id));
    executions.filter(|it| dead_since(history, it.grain, it.change.id).is_none_or(|since| it.at < since))
}

fn last_attempt(history: &History, grain: Grain) -> Option<&Observed<Execution>> {
    attempts(history, Delivery::Durable).rfind(|attempt| attempt.grain == grain)
}

/// The last durable message that a grain has reached, if its handler always fails.
pub(crate) fn blocking_message(history: &History, grain: Grain) -> Option<ChangeId> {
    let change = &last_attempt(history, grain)?.change;
    change.always_fails().then_some(change.id)
}

fn was_dead_letter(history: &History, grain: Grain, message: ChangeId) -> bool {
    dead_since(history, grain, message).is_some()
}

fn dead_since(history: &History, grain: Grain, message: ChangeId) -> Option<Moment> {
    let mut letters = history.stored_calls.iter().filter(|stored| stored.table == Table::DeadLetters);
    letters.find(|letter| letter.target == grain && letter.change.id == message).map(|letter| letter.at)
}

fn has_backlog(history: &History, grain: Grain) -> bool {
    history.unfinished.work.iter().any(|work| work.kind == WorkKind::TopicMessages && work.grain == grain.identity())
}
