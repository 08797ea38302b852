//! The sections "Joining and leaving" and "Merges" of `docs/semantics/membership.md`. The simulation also deploys
//! members with a late network, and beside a second cluster.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::internal::{Action, Event, Fault, Internals as _};
use tokio::time::sleep;

use crate::caller::{Caller, Sent};
use crate::change::Grain;
use crate::feature::Clusters::WithoutDatabase;
use crate::feature::{Feature, Verdict, ensure, operation, rules};
use crate::history::{History, started_member};
use crate::moves::change_all;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(play_on_a_late_member).rarity(6).on(WithoutDatabase),
        operation!(replace_a_stalled_majority).rarity(6).on(WithoutDatabase),
    ],
    final_operations: &[],
    rules: rules![clusters_stay_apart, late_member_replaces_no_state, start_fails_only_after_a_failure],
    expected_counts: &["join: a late member runs a grain twice"],
};

/// A run has at most one of the operations, because they are slow.
struct SecondClusterFormed;

/// Both clusters may then have run the same grains.
async fn play_on_a_late_member(mut caller: Caller) {
    if !is_first(&caller) {
        return;
    }
    change_all(&mut caller).await;
    let delay = caller.random.milliseconds(2_000..6_000);
    caller.recorder.world.inject(Fault::new(Action::LateNetwork, 0, delay));
    sleep(caller.random.milliseconds(1_500..6_000)).await;
    let extra_member = caller.setup.members;
    play_on(caller.fork(), extra_member).await;
}

/// The remaining member restarts, and forms a new cluster. The others have calls waiting when they resume.
async fn replace_a_stalled_majority(mut caller: Caller) {
    if !is_first(&caller) {
        return;
    }
    change_all(&mut caller).await;
    let world = caller.recorder.world.clone();
    let restarted = caller.random.range(0..caller.setup.members);
    let stall = caller.random.milliseconds(20_000..35_000);
    for member in 0..caller.setup.members {
        let fault = if member == restarted { (Action::Crash, Duration::ZERO) } else { (Action::Stall, stall) };
        world.inject(Fault::new(fault.0, member, fault.1));
    }

    sleep(stall - Duration::from_secs(1)).await;
    let serves = caller.random.range(0..4) > 0;
    let members = (0..caller.setup.members).filter(|member| serves || *member != restarted);
    join_all(Vec::from_iter(members.map(|member| play_on(caller.fork(), member)))).await;
}

fn is_first(caller: &Caller) -> bool {
    caller.recorder.record(SecondClusterFormed);
    caller.recorder.recorded::<SecondClusterFormed>(|_| true) == 1
}

/// It does nothing unless that member has started.
async fn play_on(mut caller: Caller, member: usize) {
    let world = caller.recorder.world.clone();
    let play = async move |context| {
        caller.context = context;
        change_all(&mut caller).await;
    };
    _ = world.spawn_on(member, play).await;
}

/// The history has no process of the second cluster.
fn clusters_stay_apart(history: &History) -> Verdict {
    for event in &history.events {
        let Event::Cluster(ClusterEvent::TopologyUpdated(update)) = &event.value else { continue };
        for member in update.topology.members() {
            let reports_itself = history.events.iter().any(|it| match &it.value {
                Event::Cluster(ClusterEvent::MemberStatusChanged { member: own, .. }) if own.id == member.id => {
                    it.process.is_some_and(|process| process.host.address() == member.address.as_str())
                }
                other => started_member(other) == Some(member.id),
            });
            ensure!(reports_itself, "{:?} has {member:?} in its topology at {:?}", event.process, event.at);
        }
    }
    Ok(())
}

/// The existing cluster is the larger one, so its state remains unless it fails.
fn late_member_replaces_no_state(history: &History) -> Verdict {
    let movable = history.activations.iter().filter(|it| Grain::MOVABLE.contains(&it.grain));
    for rival in movable.filter(|it| history.is_late_rival(it)) {
        let period = rival.began..rival.ended.unwrap_or_else(|| history.moment_at(Duration::MAX));
        if history.has_silent_member(&period) {
            continue;
        }
        history.count("join: a late member runs a grain twice");
        let mut existing = history.activations.iter().filter(|it| it.process != rival.process && it.overlaps(rival));
        let discarded = existing.find(|it| it.began < period.end && it.reason.as_deref() == Some("discarded"));
        ensure!(discarded.is_none(), "{rival:?} replaces {discarded:?}");

        // The existing activation may also end before the merge, and a request can end a state in transit.
        let others = history.activations.iter().filter(|it| it.grain == rival.grain && it.process != rival.process);
        let has_ended_earlier =
            others.filter(|it| it.ended.is_some_and(|at| period.contains(&at))).any(|it| !it.has_moved())
                || history.is_deactivation_requested(rival.grain, &period);
        ensure!(!history.passes_state_on(rival) || has_ended_earlier, "the state of {rival:?} remains");
        for execution in history.executions_in(rival) {
            let sent = history.observed::<Sent>().find(|sent| sent.change == execution.change.id).unwrap();
            ensure!(sent.process == Some(rival.process) || has_ended_earlier, "{rival:?} answers {sent:?}");
        }
    }
    Ok(())
}

/// A seed of another cluster is no failure.
fn start_fails_only_after_a_failure(history: &History) -> Verdict {
    for event in history.events.iter().filter(|_| !history.setup.has_database()) {
        let Event::Note(text) = &event.value else { continue };
        let Some(process) = event.process.filter(|_| text.starts_with("fails to start")) else { continue };
        let start = history.events_of(process).next().unwrap().at..event.at;
        ensure!(history.has_failures(&start), "{} {text} at {:?}", process.host, event.at);
    }
    Ok(())
}
