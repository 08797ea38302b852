//! A timer queue: many deadlines multiplexed onto one timer.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use crate::alarm::{Alarm, SetTimer, TimerEpoch};
use crate::time::Timestamp;

/// Each task has at most one deadline: scheduling it again moves it.
#[derive(Debug)]
pub(crate) struct TimerQueue<Task> {
    by_task: BTreeMap<Task, Timestamp>,
    by_time: BTreeSet<(Timestamp, Task)>,
    alarm: Alarm,
}

impl<Task: Ord + Copy> TimerQueue<Task> {
    pub(crate) const fn new() -> Self {
        Self { by_task: BTreeMap::new(), by_time: BTreeSet::new(), alarm: Alarm::new() }
    }

    pub(crate) fn schedule(&mut self, task: Task, at: Timestamp) {
        self.cancel(task);
        self.by_task.insert(task, at);
        self.by_time.insert((at, task));
    }

    pub(crate) fn cancel(&mut self, task: Task) {
        if let Some(at) = self.by_task.remove(&task) {
            self.by_time.remove(&(at, task));
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new();
    }

    pub(crate) fn deadline(&self, task: Task) -> Option<Timestamp> {
        self.by_task.get(&task).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_task.is_empty()
    }

    pub(crate) fn fired(&mut self, epoch: TimerEpoch) -> bool {
        self.alarm.fired(epoch)
    }

    /// Removes and returns the earliest task, if it is due.
    pub(crate) fn pop_due(&mut self, now: Timestamp) -> Option<Task> {
        let (at, task) = self.by_time.first().copied().filter(|(at, _)| *at <= now)?;
        self.by_time.remove(&(at, task));
        self.by_task.remove(&task);
        Some(task)
    }

    /// How long ago the earliest task was due.
    pub(crate) fn lateness(&self, now: Timestamp) -> Duration {
        self.by_time.first().map_or(Duration::ZERO, |(at, _)| now.since(*at))
    }

    pub(crate) fn postpone(&mut self, by: Duration, chosen: impl Fn(&Task) -> bool) {
        let chosen: Vec<_> =
            self.by_task.iter().filter(|(task, _)| chosen(task)).map(|(task, at)| (*task, *at)).collect();
        for (task, at) in chosen {
            self.schedule(task, at + by);
        }
    }

    /// The timer to set now, if any.
    pub(crate) fn arm(&mut self, now: Timestamp) -> Option<SetTimer> {
        self.alarm.wake_at(now, self.by_time.first().map(|(at, _)| *at))
    }
}
