//! The processes through which a message may have passed.

use std::collections::BTreeSet;
use std::ops::Range;

use gristmill::generated::simulation::ActivityKind::{Activated, Deactivated};
use gristmill::membership::MemberId;
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::internal::{Event, ProcessId};

use crate::caller::Sent;
use crate::change::Grain;
use crate::history::History;
use crate::recorder::{Moment, Observed};

/// Whether a connection on the path of a message breaks, or a member on it dies, leaves or rejoins.
pub(super) fn is_broken(history: &History, sent: &Observed<Sent>, period: &Range<Moment>) -> bool {
    // The history does not show an owner that is lost before it has activated the grain.
    if !stays_active(history, sent.target, &(sent.at..period.end)) {
        return history.loses_a_peer(period);
    }

    // The sender may have cached any earlier activation.
    let path: BTreeSet<_> = history.hosts(sent.target, period.end).chain(sent.process).collect();
    let is_on_path = |process: Option<ProcessId>| process.is_none_or(|process| path.contains(&process));
    let mut events = history.events.iter().filter(|event| period.contains(&event.at) && is_on_path(event.process));
    events.any(|event| match &event.value {
        Event::Ended | Event::Cluster(ClusterEvent::Fenced { .. } | ClusterEvent::Rejoined { .. }) => true,
        Event::Cluster(ClusterEvent::PeerDisconnected { peer, .. }) => is_on_path(process_of(history, *peer)),
        Event::Cluster(ClusterEvent::MemberQuarantined { member, .. }) => is_on_path(process_of(history, member.id)),
        _ => false,
    })
}

pub(super) fn stays_active(history: &History, grain: Grain, period: &Range<Moment>) -> bool {
    let before = ..period.start;
    let last = history.activities(grain, &before).filter(|it| matches!(it, Activated | Deactivated { .. })).last();
    let has_changed = history.activities(grain, period).any(|it| matches!(it, Activated | Deactivated { .. }));
    matches!(last, Some(Activated)) && !has_changed
}

fn process_of(history: &History, id: MemberId) -> Option<ProcessId> {
    let start = history.events.iter().find(|event| match event.value {
        Event::Cluster(ClusterEvent::Started { member, .. } | ClusterEvent::Rejoined { new: member, .. }) => {
            member == id
        }
        _ => false,
    });
    start?.process
}
