//! The pages on activations, membership and partitions in `docs/semantics/`.

use std::collections::BTreeSet;
use std::time::Duration;

use gristmill::generated::simulation::ActivityKind;
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::internal::{Action, Event, Host};

use super::FinalCall;
use crate::caller::{Returned, Sent};
use crate::change::Grain;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::history::{Activation, History, ordered_pairs};
use crate::recorder::Moment;
use crate::setup::Membership;

pub(super) const RULES: &[Rule] = rules![
    activation_runs_one_turn_at_a_time,
    activations_overlap_only_after_an_eviction,
    replaced_activation_starts_no_turn,
    evicted_member_starts_no_turn,
    each_grain_answers_after_the_recovery,
];

/// A read of the roster that was lost in a fault delays the next one by this long.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(2);

fn activation_runs_one_turn_at_a_time(history: &History) -> Verdict {
    let mut running = BTreeSet::new();
    for event in &history.events {
        let Event::Activity(activity) = &event.value else { continue };
        let Some(grain) = Grain::of(&activity.grain) else { continue };
        match activity.kind {
            ActivityKind::TurnBegan { .. } => {
                ensure!(running.insert((grain, event.process)), "{activity} begins at {:?}, during another", event.at);
            }
            ActivityKind::TurnEnded { .. } | ActivityKind::Deactivated { .. } => {
                running.remove(&(grain, event.process));
            }
            _ => {}
        }
    }
    Ok(())
}

/// A member that has paused keeps its activations until it learns of its eviction.
fn activations_overlap_only_after_an_eviction(history: &History) -> Verdict {
    let evictions = history.evictions();
    let is_evicted_before = |old: &Activation, new: &Activation| {
        // No event names the member of an activation that is aborted at once.
        let member = old.member.or_else(|| history.member_of(old.process, old.began).filter(|_| old.turns.is_empty()));
        evictions.iter().any(|eviction| eviction.covers(member, new.began))
    };
    for (first, second) in ordered_pairs(&history.activations).filter(|(first, second)| first.overlaps(second)) {
        // An activation that was loading its state during the eviction begins after the one that replaces it.
        let is_evicted = is_evicted_before(first, second) || is_evicted_before(second, first);
        ensure!(
            history.permits("A member stalls and is declared dead", is_evicted)
                || history.permits("Split brain", is_split_brain(history, first, second))
                || history.permits("members that start without contact", lack_contact(history, first, second)),
            "{first:?} overlaps {second:?}"
        );
    }
    Ok(())
}

fn replaced_activation_starts_no_turn(history: &History) -> Verdict {
    for (first, second) in ordered_pairs(&history.activations).filter(|(first, second)| first.overlaps(second)) {
        let Some(takeover) = second.turns.first() else { continue };
        ensure!(
            first.turns.iter().all(|turn| turn < takeover)
                || history.permits("Split brain", is_cut_off_survivor(history, first, second))
                || history.permits("members that start without contact", serve_apart(history, first, second)),
            "{first:?} continues after {second:?}"
        );
    }
    Ok(())
}

fn evicted_member_starts_no_turn(history: &History) -> Verdict {
    for eviction in history.evictions() {
        for activation in &history.activations {
            let late = activation.turns.iter().find(|turn| eviction.covers(activation.member, **turn));
            ensure!(late.is_none(), "{activation:?} starts a turn at {late:?}, after its eviction");
        }
    }
    for event in &history.events {
        match event.value {
            Event::Cluster(ClusterEvent::Fenced { .. }) => history.count("member: evicted while running"),
            Event::Cluster(ClusterEvent::Rejoined { .. }) => history.count("member: rejoins"),
            Event::Cluster(ClusterEvent::WithdrawalEnded { .. }) => history.count("member: ends a withdrawal"),
            _ => {}
        }
    }
    Ok(())
}

fn each_grain_answers_after_the_recovery(history: &History) -> Verdict {
    for call in history.observed::<FinalCall>() {
        let first = history.observed::<Returned>().find(|returned| returned.change == call.0).unwrap();
        ensure!(first.result.is_ok(), "{first:?}");
    }
    Ok(())
}

/// Whether a fault has put their members into separate clusters, of which one gives up. Nodes that replace all members,
/// or that take over the backend of a stalled cluster, report no eviction.
fn is_split_brain(history: &History, first: &Activation, second: &Activation) -> bool {
    let is_stopped = |activation: &Activation| {
        let mut later =
            history.events.iter().filter(|it| it.at > second.began && it.process == Some(activation.process));
        later.any(|event| match event.value {
            Event::Cluster(ClusterEvent::Fenced { member, .. }) => Some(member) == activation.member,
            Event::Cluster(ClusterEvent::ActivationsDiscarded { .. }) => true,
            // A member that has stalled in its shutdown aborts its grains before it exits.
            Event::Ended => Some(event.at) == activation.ended || activation.reason.as_deref() == Some("aborted"),
            _ => false,
        })
    };
    let is_separated = |it: &Activation| history.may_be_evicted(it.process.host, &(first.began..second.began));
    !is_one_cluster(history, first, second)
        && (is_separated(first) || is_separated(second))
        && (is_stopped(first) || is_stopped(second) || is_cut_off_survivor(history, first, second))
}

/// Without a database, only a merge ends a second cluster. A warm-up keeps a late member from starting a singleton.
fn lack_contact(history: &History, first: &Activation, second: &Activation) -> bool {
    let period = first.began..second.began;
    let is_called = |it: &Activation| {
        let mut calls = history.observed::<Sent>().filter(|sent| sent.process == Some(it.process));
        calls.any(|sent| sent.target == it.grain && sent.at < it.began)
    };
    let is_separated = |it: &Activation| {
        history.has_late_network(it.process.host, &period) && (history.setup.warm_up.is_zero() || is_called(it))
            || history.may_be_evicted(it.process.host, &period)
    };
    history.may_have_second_cluster(&period) && (is_separated(first) || is_separated(second))
}

/// A member that has only stalled merges before it serves. It cannot learn of an activation whose member has ended by
/// then, or does not respond. A node that has stalled in its join has no older state, and does not wait.
fn serve_apart(history: &History, first: &Activation, second: &Activation) -> bool {
    let next_turn = first.turns.iter().find(|turn| **turn > second.began);
    let has_ended = history.is_forgotten_rival(second) && second.ended.as_ref() < next_turn;
    let is_split = history.may_be_split([first.process.host, second.process.host], &(second.began..second.began));
    let is_silent = next_turn.is_some_and(|turn| history.is_silent(second.process, &(second.began..*turn)));
    let stall = history.stall_before(second.process.host, second.began);
    let has_just_formed = stall.is_some_and(|stall| history.member_of(second.process, stall) != second.member);
    lack_contact(history, first, second) && (is_split || has_ended || is_silent || has_just_formed)
}

/// A member that reaches neither the others nor the database cannot notice that a new node forms a second cluster.
/// Without a witness, it survives if it is the older half. With one, it does if the others had left.
fn is_cut_off_survivor(history: &History, first: &Activation, second: &Activation) -> bool {
    let is_cut_off = history.faults().any(|fault| {
        fault.value.action == Action::Disconnect
            && first.process.host == Host::Member(fault.value.member)
            && (fault.at.time..fault.at.time + fault.value.duration + WITNESS_TIMEOUT).contains(&second.began.time)
    });
    let may_survive = history.setup.membership == Membership::Majority || is_last_member(history, first, second.began);
    may_survive && is_cut_off && !is_one_cluster(history, first, second)
}

/// Whether the process of an activation knows of no other member at that moment.
fn is_last_member(history: &History, activation: &Activation, at: Moment) -> bool {
    let own = history.events.iter().filter(|event| event.at < at && event.process == Some(activation.process));
    let mut sizes = own.filter_map(|event| match &event.value {
        Event::Cluster(ClusterEvent::TopologyUpdated(update)) => Some(update.topology.members().len()),
        _ => None,
    });
    sizes.next_back() == Some(1)
}

fn is_one_cluster(history: &History, first: &Activation, second: &Activation) -> bool {
    first.member.zip(second.member).is_some_and(|(old, new)| history.share_a_topology(old, new, &(..second.began)))
}
