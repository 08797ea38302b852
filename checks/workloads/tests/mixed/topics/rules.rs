//! The section "Topics" of `docs/semantics.md`.

use std::collections::BTreeSet;

use gristmill_core::transaction::keys::Table;
use gristmill_testkit::stored::WorkKind;

use super::{Published, Publishing, Received};
use crate::change::{ChangeId, Delivery, Effect, ErrorKind, Grain};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::history::{Committed, History, ordered_pairs};
use crate::recorder::Moment;

pub(super) const RULES: &[Rule] = rules![
    subscriber_commits_a_message_at_most_once,
    at_most_once_handler_never_runs_again,
    stream_receives_a_message_at_most_once,
    subscriber_misses_no_durable_message,
    only_a_subscriber_handles_messages,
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
    let publications = publications(history, Delivery::Durable);
    for grain in Grain::LEDGERS.into_iter().filter(|grain| !is_stuck(history, *grain)) {
        let Some(since) = subscribed_since(history, grain, Delivery::Durable, None) else { continue };
        for Publication { message, .. } in publications.iter().filter(|publication| publication.started > since) {
            if was_dead_letter(history, grain, *message) {
                history.count("topic: dead letter");
                let is_refused = history.executions_of(*message).any(|it| it.error == Some(ErrorKind::Refusal));
                ensure!(is_refused, "{message:?} is a dead letter of {grain:?}, but was not refused");
            } else {
                let is_handled = history.commits_of(*message).any(|commit| commit.grain == grain);
                ensure!(is_handled, "{grain:?} has subscribed at {since:?}, but misses {message:?}");
            }
        }
    }
    Ok(())
}

/// A dead letter that is sent again is a durable call.
fn only_a_subscriber_handles_messages(history: &History) -> Verdict {
    for delivery in TOPICS {
        for commit in handled(history, delivery) {
            ensure!(
                subscribed_since(history, commit.grain, delivery, Some(commit)).is_some()
                    || was_dead_letter(history, commit.grain, commit.change.id),
                "{:?} is committed without a subscription",
                commit.execution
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
            messages.retain(|message| {
                let is_resent = was_dead_letter(history, grain, *message);
                !history.permits("A dead letter that is sent again is out of order", is_resent)
            });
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
        for effect in &commit.change.effects {
            if let Effect::Publish(topic, message) = effect
                && *topic == delivery
            {
                all.push(Publication { message: message.id, started: commit.at, publisher: Some(commit.grain) });
            }
        }
    }
    for published in history.observed::<Published>().filter(|it| it.delivery == delivery) {
        let started = published.started;
        all.extend(published.messages.iter().map(|&message| Publication { message, started, publisher: None }));
    }
    all
}

/// Includes those whose publication has an unknown outcome.
fn messages(history: &History, delivery: Delivery) -> BTreeSet<ChangeId> {
    let attempts = history.observed::<Publishing>().filter(|it| it.delivery == delivery).map(|it| it.message);
    publications(history, delivery).iter().map(|it| it.message).chain(attempts).collect()
}

fn handled(history: &History, delivery: Delivery) -> Vec<Committed<'_>> {
    let messages = messages(history, delivery);
    history.committed().filter(|commit| messages.contains(&commit.change.id)).collect()
}

/// The start of the subscription that a grain has before a commit, or else at the end.
fn subscribed_since(
    history: &History,
    grain: Grain,
    delivery: Delivery,
    before: Option<Committed<'_>>,
) -> Option<Moment> {
    let deletion = history.deletions(grain).rfind(|at| before.is_none_or(|end| *at < end.at));
    let commits = history.committed().take_while(|commit| before.is_none_or(|end| commit.is_before(&end)));
    let mut since = None;
    for commit in commits.filter(|commit| commit.grain == grain && Some(commit.at) > deletion) {
        if commit.change.effects.contains(&Effect::Subscribe(delivery)) {
            since.get_or_insert(commit.at);
        } else if commit.change.effects.contains(&Effect::Unsubscribe(delivery)) {
            since = None;
        }
    }
    since
}

fn was_dead_letter(history: &History, grain: Grain, message: ChangeId) -> bool {
    history
        .stored_calls
        .iter()
        .any(|it| it.table == Table::DeadLetters && it.target == grain && it.change.id == message)
}

/// The rules of liveness judge such a subscriber.
fn is_stuck(history: &History, grain: Grain) -> bool {
    history.unfinished.work.iter().any(|work| work.kind == WorkKind::TopicMessages && work.grain == grain.identity())
}
