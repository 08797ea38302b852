//! Which members belong to a cluster, and when they are evicted.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use gristmill::membership::MemberId;
use gristmill::monitoring::{ClusterEvent, Operation};
use gristmill_testkit::internal::{Event, ProcessId};

use super::History;
use crate::recorder::Moment;

/// It begins when any node removes the member, or the member stops its grains.
pub(crate) struct Eviction {
    member: MemberId,
    began: Moment,
}

impl Eviction {
    pub(crate) fn covers(&self, member: Option<MemberId>, at: Moment) -> bool {
        Some(self.member) == member && self.began < at
    }
}

impl History {
    /// Nodes that replace all members report none.
    pub(crate) fn evictions(&self) -> Vec<Eviction> {
        let mut first_reports = BTreeMap::new();
        for event in self.events.iter().filter(|event| event.process.is_some()) {
            if let Some(member) = evicted_member(&event.value) {
                first_reports.entry(member).or_insert(event.at);
            }
        }
        first_reports.into_iter().map(|(member, began)| Eviction { member, began }).collect()
    }

    /// The id under which a process has last joined.
    pub(crate) fn member_of(&self, process: ProcessId, by: Moment) -> Option<MemberId> {
        let own = self.events.iter().filter(|event| event.at < by && event.process == Some(process));
        own.filter_map(|event| started_member(&event.value)).next_back()
    }

    /// The start of a drain of this process that has not ended at this moment.
    pub(crate) fn drain_of(&self, process: ProcessId, at: Moment) -> Option<Moment> {
        let earlier = self.events_of(process).rev().filter(|event| event.at < at);
        let mut since_join = earlier.take_while(|event| started_member(event).is_none());
        since_join.find(|event| is_drain(event)).map(|drain| drain.at)
    }

    /// Whether any topology of a period lists both.
    pub(crate) fn share_a_topology(
        &self,
        first: MemberId,
        second: MemberId,
        period: &impl RangeBounds<Moment>,
    ) -> bool {
        self.events_during(period).any(|event| {
            let Event::Cluster(ClusterEvent::TopologyUpdated(update)) = event else { return false };
            update.topology.member(first).is_some() && update.topology.member(second).is_some()
        })
    }
}

/// The id under which a process has joined or rejoined.
pub(crate) const fn started_member(event: &Event) -> Option<MemberId> {
    use ClusterEvent::{Rejoined, Started, WithdrawalEnded};

    match event {
        Event::Cluster(Started { member: new } | Rejoined { new, .. } | WithdrawalEnded { new, .. }) => Some(*new),
        _ => None,
    }
}

pub(crate) fn begins_a_shutdown(event: &Event) -> bool {
    matches!(event, Event::Note(text) if text == "begins a graceful shutdown")
}

const fn is_drain(event: &Event) -> bool {
    matches!(event, Event::Cluster(ClusterEvent::Ordered { operation: Operation::Drain, .. }))
}

fn evicted_member(event: &Event) -> Option<MemberId> {
    match event {
        Event::Cluster(ClusterEvent::MemberQuarantined { member, .. }) => Some(member.id),
        Event::Cluster(ClusterEvent::Fenced { member, .. }) => Some(*member),
        _ => None,
    }
}
