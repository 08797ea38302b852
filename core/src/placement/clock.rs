//! The cluster-wide clock that assigns activation epochs, in microseconds since 1970.
//!
//! It starts from the wall clock of the member that forms the cluster. Members piggyback it on handover messages and
//! deactivation announcements, and the receiver advances to it, as with a hybrid logical clock. The wall clock of a
//! joining member is not used, so that a wrong clock cannot corrupt the cluster's epochs.
//!
//! Members also inherit the time at which their cluster was formed, which gives it its age in a merge.

use core::time::Duration;

use gristmill_messages::ActivationEpoch;

use crate::time::Timestamp;

#[derive(Debug)]
pub(super) struct Clock {
    /// The wall clock at [`Timestamp::ZERO`].
    wall: u64,
    /// The shared clock at [`Timestamp::ZERO`]; `None` until it has started.
    offset: Option<u64>,
    now: Timestamp,
    /// Greater than all epochs that this node has assigned.
    next: u64,
    /// The maximum until it is known.
    formed_at: ActivationEpoch,
}

impl Clock {
    /// About the year 148,000. A later time is the sender's error and is ignored, because the clock could not advance
    /// from `u64::MAX`.
    const MAX_TIME: u64 = 1 << 62;

    pub(super) fn new(since_1970: Duration) -> Self {
        let formed_at = ActivationEpoch::new(u64::MAX);
        Self { wall: microseconds(since_1970), offset: None, now: Timestamp::ZERO, next: 0, formed_at }
    }

    pub(super) const fn advance(&mut self, now: Timestamp) {
        self.now = now;
    }

    /// Starts the shared clock from this node's wall clock, unless it was already received from another member.
    pub(super) const fn start(&mut self) {
        if self.offset.is_none() {
            self.offset = Some(self.wall);
        }
    }

    pub(super) const fn has_started(&self) -> bool {
        self.offset.is_some()
    }

    /// Advances to another member's clock, if that is ahead.
    pub(super) fn follow(&mut self, other: ActivationEpoch) {
        if (1..=Self::MAX_TIME).contains(&other.get()) {
            let offset = other.get().saturating_sub(microseconds(self.now.since_origin()));
            self.offset = self.offset.max(Some(offset));
        }
    }

    pub(super) const fn formed_at(&self) -> ActivationEpoch {
        self.formed_at
    }

    /// Reports that the cluster has existed at this time.
    pub(super) fn follow_formation(&mut self, at: ActivationEpoch) {
        self.formed_at = self.formed_at.min(at);
    }

    /// The epoch that the next activation would have; 0 if the clock has not started.
    pub(super) fn read(&self) -> ActivationEpoch {
        let Some(offset) = self.offset else { return ActivationEpoch::default() };
        let now = offset.saturating_add(microseconds(self.now.since_origin()));
        ActivationEpoch::new(now.max(self.next))
    }

    /// The epoch of an activation that starts now.
    pub(super) fn take(&mut self) -> ActivationEpoch {
        let epoch = self.read();
        self.next = epoch.get().saturating_add(1);
        epoch
    }
}

fn microseconds(time: Duration) -> u64 {
    time.as_micros().try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_grow_within_a_microsecond() {
        let mut clock = Clock::new(Duration::from_secs(1));
        clock.start();
        clock.advance(Timestamp::from_millis(2));
        let taken = [clock.take(), clock.take(), clock.read()];
        assert_eq!(taken.map(ActivationEpoch::get), [1_002_000, 1_002_001, 1_002_002]);
    }

    #[test]
    fn clock_never_goes_back() {
        let mut clock = Clock::new(Duration::from_secs(1));
        clock.follow(ActivationEpoch::new(5_000));
        clock.follow(ActivationEpoch::new(3_000));
        clock.advance(Timestamp::from_millis(1));
        assert_eq!(clock.read().get(), 6_000);
    }

    #[test]
    fn impossible_clock_is_ignored() {
        let mut clock = Clock::new(Duration::from_secs(1));
        clock.start();
        clock.follow(ActivationEpoch::new(u64::MAX));
        assert_eq!([clock.take(), clock.take()].map(ActivationEpoch::get), [1_000_000, 1_000_001]);
    }
}
