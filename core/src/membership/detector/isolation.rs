//! Isolation detection. A node that hears from no other member is probably the one that is cut off, so it declares no
//! member dead.

use core::mem;
use core::time::Duration;

use super::Detector;
use super::suspicion::Suspicions;
use crate::membership::context::{Context, Phase};
use crate::membership::protocol::event::Event;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(crate) struct Isolation {
    heard_at: Timestamp,
    is_isolated: bool,
}

impl Isolation {
    pub(crate) const fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// Resets the timer when this node hears from a member or has just joined.
    pub(crate) const fn heard(&mut self, now: Timestamp) {
        self.heard_at = now;
    }

    /// Excludes the duration of a local stall.
    pub(crate) fn postpone(&mut self, by: Duration) {
        self.heard_at = self.heard_at + by;
    }

    /// Enters isolation after `isolated_after` of silence. In a cluster of two, neither member can know which one is
    /// cut off. Refused connections do not count as silence.
    pub(crate) fn listen(&mut self, detector: &Detector, cx: &mut Context) {
        let silent = cx.now.since(self.heard_at) >= cx.config.isolated_after;
        if silent && !self.is_isolated && cx.phase == Phase::Up && cx.table.size() > 2 && !cx.is_witness_in_charge {
            self.is_isolated = !cx.table.live().any(|record| detector.refused_recently(record.id(), cx));
            if self.is_isolated {
                cx.out.event(Event::Isolated);
            }
        }
    }

    /// Leaves isolation and restarts all suspicion timeouts, because this node may have missed refutations.
    pub(crate) fn end(&mut self, suspicions: &mut Suspicions, detector: &mut Detector, cx: &mut Context) {
        if mem::take(&mut self.is_isolated) {
            cx.out.event(Event::IsolationEnded);
            suspicions.restart(cx);
            for suspect in suspicions.suspects() {
                detector.prioritize(suspect);
            }
        }
    }
}
