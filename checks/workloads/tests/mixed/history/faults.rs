//! Which injected faults may have affected a period.

use std::ops::Range;
use std::time::Duration;

use gristmill_testkit::FaultKind;
use gristmill_testkit::internal::{Action, Event, Fault};

use super::History;
use crate::recorder::{Moment, Observed};

/// The time after the end of a fault within which its evictions and restarts are over.
const RECOVERY: Duration = Duration::from_secs(15);

/// Fast timers gain 5 %.
const DRIFT_RATIO: u32 = 20;

impl History {
    /// The faults that were active during a period, or from which the cluster was recovering.
    pub(crate) fn faults_during(&self, period: &Range<Moment>) -> impl Iterator<Item = Fault> + use<'_> {
        let Range { start, end } = *period;
        let faults = self.faults().filter(move |fault| fault.at.time <= end.time && start.time < recovery_of(fault));
        faults.map(|fault| fault.value)
    }

    pub(crate) fn has_faults(&self, period: &Range<Moment>) -> bool {
        self.faults_during(period).next().is_some()
    }

    /// Whether a period has a fault other than a graceful restart or a deploy.
    pub(crate) fn has_failures(&self, period: &Range<Moment>) -> bool {
        self.faults_during(period)
            .any(|it| !matches!(it.action.kind(), None | Some(FaultKind::Restart | FaultKind::Rollback)))
    }

    /// The most by which the faults of a period make two readings of clocks disagree.
    pub(crate) fn clock_offset(&self, period: &Range<Moment>) -> Duration {
        let offset = |fault: Fault| match fault.action {
            Action::ClockAhead | Action::ClockBehind => fault.duration,
            Action::ClockFast => fault.duration / DRIFT_RATIO,
            _ => Duration::ZERO,
        };
        self.faults_during(period).map(offset).sum()
    }

    /// A period of this length, which is extended until the cluster has recovered from the faults in it.
    pub(crate) fn period_with_recovery(&self, start: Moment, length: Duration) -> Range<Moment> {
        let mut end = start.time + length;
        for fault in self.faults() {
            if fault.at.time <= end {
                end = end.max(recovery_of(&fault));
            }
        }
        start..self.moment_at(end)
    }

    pub(crate) fn faults(&self) -> impl Iterator<Item = Observed<Fault>> {
        self.events.iter().filter_map(|event| {
            let Event::Fault(value) = event.value else { return None };
            Some(Observed { at: event.at, process: event.process, value })
        })
    }
}

pub(super) fn recovery_of(fault: &Observed<Fault>) -> Duration {
    fault.at.time + fault.duration + RECOVERY
}
