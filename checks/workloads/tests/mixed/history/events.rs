//! Questions about the simulation's own history, on which the exceptions of several rules depend.

use std::ops::RangeBounds;
use std::time::Duration;

use gristmill::generated::simulation::ActivityKind;
use gristmill::monitoring::{ClusterEvent, Operation};
use gristmill::storage::StorageError;
use gristmill_testkit::internal::{CommitOutcome, Event, ProcessId};

use super::{History, begins_a_shutdown};
use crate::change::Grain;
use crate::recorder::Moment;

impl History {
    pub(crate) fn events_during(&self, period: &impl RangeBounds<Moment>) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|event| period.contains(&event.at)).map(|event| &event.value)
    }

    pub(crate) fn activities(
        &self,
        grain: Grain,
        period: &impl RangeBounds<Moment>,
    ) -> impl Iterator<Item = &ActivityKind> {
        self.events_during(period).filter_map(move |event| match event {
            Event::Activity(activity) if Grain::of(&activity.grain) == Some(grain) => Some(&activity.kind),
            _ => None,
        })
    }

    /// The moment that follows all events up to a time.
    pub(crate) fn moment_at(&self, time: Duration) -> Moment {
        let position = self.events.partition_point(|event| event.at.time <= time);
        Moment::before_entry(position, time)
    }

    /// The processes in which a grain has done anything by then, with repetitions.
    pub(crate) fn hosts(&self, grain: Grain, by: Moment) -> impl Iterator<Item = ProcessId> {
        self.events.iter().take_while(move |event| event.at < by).filter_map(move |event| match &event.value {
            Event::Activity(activity) if Grain::of(&activity.grain) == Some(grain) => event.process,
            _ => None,
        })
    }

    /// Whether a connection breaks, or a member dies, leaves or rejoins.
    pub(crate) fn loses_a_peer(&self, period: &impl RangeBounds<Moment>) -> bool {
        use ClusterEvent::{Fenced, MemberQuarantined, PeerDisconnected};

        self.events_during(period).any(|event| {
            matches!(
                event,
                Event::Ended | Event::Cluster(PeerDisconnected { .. } | MemberQuarantined { .. } | Fenced { .. })
            )
        })
    }

    /// Whether the members change, or one is told to leave.
    pub(crate) fn may_move_grains(&self, period: &impl RangeBounds<Moment>) -> bool {
        self.events_during(period).any(|event| match event {
            Event::Cluster(ClusterEvent::Ordered { operation, .. }) => {
                matches!(operation, Operation::Drain | Operation::Host)
            }
            Event::Cluster(ClusterEvent::TopologyUpdated(_) | ClusterEvent::MemberStatusChanged { .. }) => true,
            other => begins_a_shutdown(other),
        })
    }

    pub(crate) fn has_conflict(&self, period: &impl RangeBounds<Moment>) -> bool {
        self.events_during(period)
            .any(|event| matches!(event, Event::Commit(_, CommitOutcome::Rejected(StorageError::StaleWriter))))
    }

    pub(crate) fn is_deactivated(&self, grain: Grain, period: &impl RangeBounds<Moment>) -> bool {
        self.activities(grain, period).any(|activity| matches!(activity, ActivityKind::Deactivated { .. }))
    }

    pub(crate) fn fails_to_activate(&self, grain: Grain, period: &impl RangeBounds<Moment>) -> bool {
        self.activities(grain, period).any(|activity| matches!(activity, ActivityKind::ActivationFailed { .. }))
    }
}
