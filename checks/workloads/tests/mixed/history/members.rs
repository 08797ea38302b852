//! The changes of membership that no event reports.

use gristmill::membership::MemberId;
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::FaultKind;
use gristmill_testkit::internal::Event;

use super::History;
use crate::recorder::Moment;

impl History {
    /// Whether a node has formed a new cluster by then, because this member could not reach the database. The member
    /// learns of that eviction only when it does.
    pub(crate) fn is_replaced(&self, member: MemberId, by: Moment) -> bool {
        let starts = self.events.iter().filter_map(|event| Some((event.at, started_member(&event.value)?)));
        let mut later = starts.skip_while(|(_, id)| *id != member).skip(1).take_while(|(at, _)| *at <= by);
        later.any(|(at, new)| {
            let mut faults = self.faults_during(&(at..at));
            faults.any(|fault| fault.action.kind() == Some(FaultKind::Outage)) && !self.have_met(member, new)
        })
    }

    /// Whether any topology lists both.
    fn have_met(&self, first: MemberId, second: MemberId) -> bool {
        self.events.iter().any(|event| {
            let Event::Cluster(ClusterEvent::TopologyUpdated(update)) = &event.value else { return false };
            let is_listed =
                |id| update.topology.members().iter().chain(update.topology.leaving()).any(|it| it.id == id);
            is_listed(first) && is_listed(second)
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
