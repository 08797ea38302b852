//! Which members belong to a cluster, and when they are evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use gristmill::membership::MemberId;
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::internal::{Action, Event, Fault, Host, ProcessId};

use super::History;
use crate::recorder::Moment;
use crate::setup::Membership;

/// It begins when any node removes the member, or the member stops its grains.
pub(crate) struct Eviction {
    member: MemberId,
    began: Moment,
    /// When the member has merged with a cluster that does not know of it.
    ended: Option<Moment>,
    /// The running members that know of it.
    informed: BTreeSet<ProcessId>,
}

impl Eviction {
    pub(crate) fn covers(&self, member: Option<MemberId>, at: Moment) -> bool {
        Some(self.member) == member && self.began < at && self.ended.is_none_or(|ended| at < ended)
    }
}

impl History {
    /// Nodes that replace all members report none.
    pub(crate) fn evictions(&self) -> Vec<Eviction> {
        let mut evictions: Vec<Eviction> = Vec::new();
        let mut ids = BTreeMap::new();
        for event in &self.events {
            let Some(process) = event.process else { continue };
            let mut open = evictions.iter_mut().filter(|eviction| eviction.ended.is_none());
            if let Some(member) = started_member(&event.value) {
                ids.insert(process, member);
            } else if let Some(member) = evicted_member(&event.value) {
                let informed = (process.host != Host::Client).then_some(process).into_iter();
                match open.find(|eviction| eviction.member == member) {
                    Some(eviction) => eviction.informed.extend(informed),
                    None => {
                        evictions.push(Eviction { member, began: event.at, ended: None, informed: informed.collect() })
                    }
                }
            } else if matches!(event.value, Event::Ended) {
                for eviction in open {
                    eviction.informed.remove(&process);
                }
            } else if matches!(event.value, Event::Cluster(ClusterEvent::ActivationsDiscarded { .. }))
                && let Some(eviction) = open.find(|eviction| ids.get(&process) == Some(&eviction.member))
                && self.permits("no member remembers the eviction", self.is_forgotten(eviction, process.host))
            {
                eviction.ended = Some(event.at);
            }
        }
        evictions
    }

    /// The id under which a process has last joined.
    pub(crate) fn member_of(&self, process: ProcessId, by: Moment) -> Option<MemberId> {
        let own = self.events.iter().filter(|event| event.at < by && event.process == Some(process));
        own.filter_map(|event| started_member(&event.value)).next_back()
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

    /// Whether the member has missed its eviction in a stall, and no other knows of it. A witness would.
    fn is_forgotten(&self, eviction: &Eviction, host: Host) -> bool {
        let is_stall = |fault: Fault| fault.action == Action::Stall && Host::Member(fault.member) == host;
        self.setup.membership == Membership::Majority
            && eviction.informed.is_empty()
            && self.faults_during(&(eviction.began..eviction.began)).any(is_stall)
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

fn evicted_member(event: &Event) -> Option<MemberId> {
    match event {
        Event::Cluster(ClusterEvent::MemberQuarantined { member, .. }) => Some(member.id),
        Event::Cluster(ClusterEvent::Fenced { member, .. }) => Some(*member),
        _ => None,
    }
}
