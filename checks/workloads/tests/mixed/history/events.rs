//! Questions about the simulation's own history, on which the exceptions of several rules depend.

use std::ops::RangeBounds;

use gristmill::generated::simulation::ActivityKind;
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::internal::{Action, Event, Fault};

use super::History;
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

    pub(crate) fn faults(&self) -> impl Iterator<Item = Fault> {
        self.events.iter().filter_map(|event| if let Event::Fault(fault) = event.value { Some(fault) } else { None })
    }

    pub(crate) fn has_clock_skew(&self) -> bool {
        self.faults().any(|fault| matches!(fault.action, Action::ClockAhead | Action::ClockBehind))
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

    pub(crate) fn is_deactivated(&self, grain: Grain, period: &impl RangeBounds<Moment>) -> bool {
        self.activities(grain, period).any(|activity| matches!(activity, ActivityKind::Deactivated { .. }))
    }

    pub(crate) fn fails_to_activate(&self, grain: Grain, period: &impl RangeBounds<Moment>) -> bool {
        self.activities(grain, period).any(|activity| matches!(activity, ActivityKind::ActivationFailed { .. }))
    }
}
