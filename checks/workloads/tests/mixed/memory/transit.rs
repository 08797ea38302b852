//! The causes for which a state may be lost between two activations.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use gristmill::generated::simulation::ActivityKind;
use gristmill::membership::{MemberId, MemberStatus};
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::internal::{Event, ProcessId};

use crate::change::Grain;
use crate::history::{Activation, History, begins_a_shutdown, started_member};
use crate::recorder::Moment;

/// Without faults, including a retry of the activation.
pub(crate) const MAX_TRANSIT: Duration = Duration::from_secs(2);

/// The part of its grace period of 8 s for which a process must have tried to pass a state on.
const MIN_WAIT: Duration = Duration::from_millis(5_500);

/// From the last answer of another host until the grains of a member that leaves have ended.
const ANNOUNCEMENT: Duration = Duration::from_millis(250);

/// What has happened to the process that held the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TransitCause {
    Crash,
    Eviction,
    /// It was shut down, and no other host was running within its reach.
    NoSuccessor,
    /// It was shut down, and its grace period has ended during a fault.
    UnreachableSuccessor,
    /// It had begun to leave, which cannot be undone, when the last other host failed or was shut down.
    FailedSuccessor,
    /// Without a database, a second cluster has run the grain too. Any member of either may drop the state.
    Merge,
    /// Only for unsaved changes.
    OtherWriter,
}

/// From the end of an activation until the next one has begun, or the run ends.
pub(super) fn period_after(history: &History, activation: &Activation, ended: Moment) -> Range<Moment> {
    let mut later = history.activations.iter().filter(|it| it.grain == activation.grain && it.began > ended);
    ended
        ..later
            .find(|it| !it.turns.is_empty() && !history.is_late_rival(it))
            .map_or(history.moment_at(Duration::MAX), |next| next.began)
}

pub(super) fn cause(history: &History, grain: Grain, transit: &Range<Moment>) -> Option<TransitCause> {
    // A report of the loss excuses nothing, but it shows whose fault could.
    let mut holders = reports(history, grain, transit, |kind| matches!(kind, ActivityKind::StateLost { .. }));
    if holders.is_empty() {
        let end = history.period_with_recovery(transit.start, MAX_TRANSIT).end.min(transit.end);
        holders.extend(history.processes_during(&(transit.start..end)).map(|process| (process, end)));
    }
    let receivers = reports(history, grain, transit, |kind| matches!(kind, ActivityKind::StateArrived));
    holders.extend(receivers.last().map(|(process, _)| (*process, transit.end)));
    let cause =
        holders.into_iter().filter_map(|(process, end)| cause_on(history, process, &(transit.start..end))).min();
    let is_replaced = receivers.last().is_some_and(|(holder, _)| is_replaced_in_a_stall(history, *holder, transit.end));
    cause.or(is_replaced.then_some(TransitCause::Merge))
}

/// Whether an activation begins at this moment in a second cluster, which has formed while the holder stalls.
fn is_replaced_in_a_stall(history: &History, holder: ProcessId, at: Moment) -> bool {
    let next = history.activations.iter().find(|activation| activation.began == at);
    history.may_have_second_cluster(&(at..at)) && next.is_some_and(|it| history.is_unknown_to(holder, it.process, at))
}

/// Whether the holder of a state drops it together with its activations. That alone excuses no loss.
pub(super) fn is_discarded(history: &History, grain: Grain, transit: &Range<Moment>) -> bool {
    let losses = reports(history, grain, transit, |kind| matches!(kind, ActivityKind::StateLost { .. }));
    losses.into_iter().any(|(holder, at)| {
        let mut events = history.events_of(holder).filter(|event| event.at.time == at.time);
        events.any(|event| matches!(event.value, Event::Cluster(ClusterEvent::ActivationsDiscarded { .. })))
    })
}

/// Whether any member has reported the loss of an activation's state.
pub(super) fn is_reported(history: &History, activation: &Activation) -> bool {
    let later = activation.ended.unwrap_or(activation.began)..history.moment_at(Duration::MAX);
    !reports(history, activation.grain, &later, |kind| matches!(kind, ActivityKind::StateLost { .. })).is_empty()
}

/// Whether another member has received the unsaved changes of a tracker, and has reported their loss instead.
pub(super) fn is_lost_on_arrival(history: &History, activation: &Activation) -> bool {
    let Some(ended) = activation.ended.filter(|_| activation.grain == Grain::Tracker) else { return false };
    let transit = ended..history.moment_at(ended.time + MAX_TRANSIT);
    let losses = reports(history, activation.grain, &transit, |kind| matches!(kind, ActivityKind::StateLost { .. }));
    let arrivals = reports(history, activation.grain, &transit, |kind| matches!(kind, ActivityKind::StateArrived));
    let mut receivers = arrivals.iter().filter(|(process, _)| *process != activation.process);
    receivers.any(|(receiver, _)| losses.iter().any(|(process, _)| process == receiver))
}

fn reports(
    history: &History,
    grain: Grain,
    period: &Range<Moment>,
    matches: fn(&ActivityKind) -> bool,
) -> Vec<(ProcessId, Moment)> {
    let events = history.events.iter().filter(|event| event.at.time >= period.start.time && event.at < period.end);
    let is_report = |event: &Event| match event {
        Event::Activity(activity) => activity.grain == grain.identity() && matches(&activity.kind),
        _ => false,
    };
    events.filter(|event| is_report(event)).filter_map(|event| Some((event.process?, event.at))).collect()
}

fn cause_on(history: &History, holder: ProcessId, period: &Range<Moment>) -> Option<TransitCause> {
    if history.crash_of(holder).is_some_and(|crash| crash <= period.end) {
        return Some(TransitCause::Crash);
    }
    if history.is_rightly_evicted(holder, period) {
        return Some(TransitCause::Eviction);
    }
    // A moment later, the same event would have cost the state on that host.
    if history.loses_process_beside(holder, &(departure_of(history, holder, period)..period.end))
        && lacks_a_host(history, period)
        && (history.shutdown_of(holder).is_none_or(|it| it.start >= period.end) || history.has_silent_member(period))
    {
        return Some(TransitCause::FailedSuccessor);
    }

    let shutdown = history.shutdown_of(holder).filter(|shutdown| shutdown.start < period.end)?;
    let has_waited = shutdown.end.time >= shutdown.start.time + MIN_WAIT;
    let last_chance = history.moment_at(shutdown.start.time + MIN_WAIT)..shutdown.end;
    let lacks_a_successor = if history.setup.waits_for_successor {
        has_waited && lacks_a_host(history, &last_chance)
    } else {
        let is_known = |host, _| !history.is_unknown_to(host, holder, shutdown.start);
        lacks_a_host_among(history, &shutdown, is_known) || history.is_isolated(holder.host, shutdown.start)
    };
    if lacks_a_successor {
        Some(TransitCause::NoSuccessor)
    } else {
        (has_waited && history.has_silent_member(&shutdown)).then_some(TransitCause::UnreachableSuccessor)
    }
}

/// When the holder of a state in transit has last relied on another host. A long turn or an outage can delay
/// the move after it has begun to leave.
fn departure_of(history: &History, holder: ProcessId, transit: &Range<Moment>) -> Moment {
    let shutdown = history.shutdown_of(holder).map(|shutdown| shutdown.start);
    let began = history.drain_of(holder, transit.end).into_iter().chain(shutdown).fold(transit.start, Moment::min);
    history.moment_at(began.time.saturating_sub(ANNOUNCEMENT))
}

/// Whether all members are down, drained or leaving at some moment of a period.
pub(crate) fn lacks_a_host(history: &History, period: &Range<Moment>) -> bool {
    lacks_a_host_that_joined(history, period.end, period)
}

/// Like [`lacks_a_host`], but ignores the members that join after `by`.
pub(crate) fn lacks_a_host_that_joined(history: &History, by: Moment, period: &Range<Moment>) -> bool {
    lacks_a_host_among(history, period, |_, joined| joined < by)
}

/// `counts` gets each process with the moment of its join.
fn lacks_a_host_among(history: &History, period: &Range<Moment>, counts: impl Fn(ProcessId, Moment) -> bool) -> bool {
    use ClusterEvent::{Fenced, MemberQuarantined, MemberStatusChanged};

    let mut hosts = BTreeMap::new();
    for event in history.events.iter().take_while(|event| event.at < period.end) {
        if hosts.is_empty() && event.at >= period.start {
            return true;
        }
        if let Some(new) = started_member(&event.value)
            && event.process.is_some_and(|process| counts(process, event.at))
            && is_host(history, new)
        {
            hosts.insert(event.process, new);
        }
        match &event.value {
            Event::Cluster(
                MemberStatusChanged { member, to: MemberStatus::Leaving, .. } | MemberQuarantined { member, .. },
            ) => {
                hosts.retain(|_, host| *host != member.id);
            }
            Event::Ended | Event::Cluster(Fenced { .. }) => _ = hosts.remove(&event.process),
            other if begins_a_shutdown(other) => _ = hosts.remove(&event.process),
            _ => {}
        }
    }
    hosts.is_empty()
}

/// A member hosts all kinds of the workload, or none. It has none yet in its warm-up.
fn is_host(history: &History, id: MemberId) -> bool {
    let mut entries = history.events.iter().filter_map(|event| match &event.value {
        Event::Cluster(ClusterEvent::TopologyUpdated(update)) => update.topology.member(id),
        _ => None,
    });
    entries.any(|member| member.kinds.iter().any(|kind| kind.as_str() == "room"))
}
