//! The causes for which a state may be lost between two activations.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use gristmill::membership::{MemberId, MemberStatus};
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::FaultKind;
use gristmill_testkit::internal::{Action, Event};

use crate::history::{Activation, History, begins_a_shutdown, started_member};
use crate::recorder::Moment;

/// Without faults, including a retry of the activation.
pub(crate) const MAX_TRANSIT: Duration = Duration::from_secs(2);

/// The history does not show which members hold a parcel, so the fault of any member counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransitCause {
    Crash,
    Eviction,
    Discard,
    NoSuccessor,
    UnreachableSuccessor,
    /// Only for unsaved changes.
    OtherWriter,
}

/// From the end of an activation until the next one has begun, or should have.
pub(super) fn period_after(history: &History, activation: &Activation, ended: Moment) -> Range<Moment> {
    let latest = history.period_with_recovery(ended, MAX_TRANSIT).end;
    let next = history.activations.iter().find(|it| it.grain == activation.grain && it.began > ended);
    ended..next.map_or(latest, |next| next.began.min(latest))
}

pub(super) fn cause(history: &History, transit: &Range<Moment>) -> Option<TransitCause> {
    let occurs = |matches: fn(&Event) -> bool| history.events_during(transit).any(matches);
    if occurs(|event| matches!(event, Event::Fault(fault) if fault.action.kind() == Some(FaultKind::Crash))) {
        Some(TransitCause::Crash)
    } else if occurs(|event| matches!(event, Event::Cluster(ClusterEvent::Fenced { .. }))) {
        Some(TransitCause::Eviction)
    } else if occurs(|event| matches!(event, Event::Cluster(ClusterEvent::ActivationsDiscarded { .. }))) {
        Some(TransitCause::Discard)
    } else if lacks_a_host(history, transit) {
        Some(TransitCause::NoSuccessor)
    } else {
        let mut actions = history.faults_during(transit).map(|fault| fault.action);
        actions.any(separates_members).then_some(TransitCause::UnreachableSuccessor)
    }
}

/// Whether all members are down, replaced, drained or leaving at some moment of a period.
pub(super) fn lacks_a_host(history: &History, period: &Range<Moment>) -> bool {
    use ClusterEvent::{Fenced, MemberStatusChanged};

    let mut hosts = BTreeMap::new();
    for event in history.events.iter().take_while(|event| event.at < period.end) {
        if hosts.is_empty() && event.at >= period.start {
            return true;
        }
        if let Some(new) = started_member(&event.value) {
            hosts.retain(|_, host| !history.is_replaced(*host, event.at));
            if is_host(history, new) {
                hosts.insert(event.process, new);
            }
        }
        match &event.value {
            Event::Cluster(MemberStatusChanged { member, to: MemberStatus::Leaving, .. }) => {
                hosts.retain(|_, host| *host != member.id);
            }
            Event::Ended | Event::Cluster(Fenced { .. }) => _ = hosts.remove(&event.process),
            other if begins_a_shutdown(other) => _ = hosts.remove(&event.process),
            _ => {}
        }
    }
    hosts.is_empty()
}

/// A member hosts all kinds of the workload, or none.
fn is_host(history: &History, id: MemberId) -> bool {
    let member = history.events.iter().find_map(|event| match &event.value {
        Event::Cluster(ClusterEvent::TopologyUpdated(update)) => update.topology.member(id),
        _ => None,
    });
    member.is_some_and(|member| member.kinds.iter().any(|kind| kind.as_str() == "room"))
}

/// A fault of the database or of a clock does not, and a connection that was reset is opened again at once.
fn separates_members(action: Action) -> bool {
    matches!(action.kind(), Some(FaultKind::Crash | FaultKind::Stall | FaultKind::Network))
        && action != Action::ResetConnections
}
