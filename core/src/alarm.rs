//! One timer for many deadlines.
//!
//! A machine with several deadlines passes the earliest to its `Alarm` after each input. At most one timer is valid at
//! a time: setting a new one makes the earlier ones stale, and stale timers are ignored.

use core::time::Duration;

use gristmill_messages::number;

use crate::time::Timestamp;

number! {
    /// The sequence number of a machine's timer. Only the latest timer is valid.
    TimerEpoch
}

/// A timer to set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SetTimer {
    /// The delay from now.
    pub after: Duration,
    /// The epoch to pass back when the timer fires.
    pub epoch: TimerEpoch,
}

/// Tracks the valid timer of a machine.
#[derive(Debug)]
pub(crate) struct Alarm {
    armed: Option<Timestamp>,
    epoch: TimerEpoch,
}

impl Alarm {
    /// Creates an alarm with no timer set.
    pub(crate) const fn new() -> Self {
        Self { armed: None, epoch: TimerEpoch(0) }
    }

    /// The timer to set so that the machine wakes no later than `deadline`; `None` if the current timer suffices. An
    /// earlier timer is kept, because a spurious wake-up is cheaper than setting a timer for every input.
    pub(crate) fn wake_at(&mut self, now: Timestamp, deadline: Option<Timestamp>) -> Option<SetTimer> {
        let deadline = deadline?;
        if self.armed.is_some_and(|armed| armed <= deadline) {
            return None;
        }
        self.armed = Some(deadline);
        self.epoch = TimerEpoch(self.epoch.0.saturating_add(1));
        Some(SetTimer { after: deadline.since(now), epoch: self.epoch })
    }

    /// Whether the timer that fired is the valid one. Returns true at most once per timer.
    pub(crate) fn fired(&mut self, epoch: TimerEpoch) -> bool {
        epoch == self.epoch && self.armed.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(milliseconds: u64) -> Timestamp {
        Timestamp::from_millis(milliseconds)
    }

    #[test]
    fn only_an_earlier_deadline_replaces_the_timer() {
        let mut alarm = Alarm::new();
        let first = alarm.wake_at(at(0), Some(at(50))).unwrap();
        assert_eq!(first, SetTimer { after: Duration::from_millis(50), epoch: TimerEpoch(1) });
        assert_eq!(alarm.wake_at(at(1), Some(at(60))), None);
        let second = alarm.wake_at(at(2), Some(at(12))).unwrap();
        assert_eq!(second, SetTimer { after: Duration::from_millis(10), epoch: TimerEpoch(2) });
        assert!(!alarm.fired(first.epoch));
        assert!(alarm.fired(second.epoch));
        assert!(!alarm.fired(second.epoch), "a timer counts once");
        assert_eq!(alarm.wake_at(at(12), None), None);
    }

    #[test]
    fn nothing_fires_before_it_was_set() {
        assert!(!Alarm::new().fired(TimerEpoch::default()));
    }
}
