//! Paces the drains of the kinds that have an `on_deactivate`.
//!
//! The hooks of a kind usually share a store. If thousands began together, they would spend their timeouts in its
//! queue, and a grain that a caller waits for could not overtake them. So there are three rules:
//!
//! 1. A limited number of drains run at a time. The others are queued, without a timeout.
//! 2. While many drains run, the end of one restarts the timeouts of those that began after it. This covers a very slow
//!    store, and the drains that bypass the queue.
//! 3. A shutdown gives up the limit if the queue would outlast its grace period, since the hooks may be independent.
//!
//! Idleness, the memory budget, a handover, a drain and a shutdown are all paced. Urgent drains bypass the queue: that
//! of a grain for which a caller waits, of one that stops itself, and of those that the memory budget ends while the
//! process is above 75 % of its limit. A requested deactivation and a discard bypass it too, and their timeout is never
//! restarted.
//!
//! By rule 2, a hook that hangs is stopped one timeout after those ahead of it have finished. The calls that a hook
//! awaits keep their own deadlines. For rule 3, the rate is measured at least every second, and the queue should be
//! empty after three quarters of the grace period.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::ActivationId;

use crate::grace::{last_drains, rate_interval};
use crate::member::KindName;
use crate::time::Timestamp;

/// The drains of a kind that run at a time. A call waits under 5 s behind them if a store takes four writes a second.
pub(super) const CONCURRENT_DRAINS: usize = 16;

/// One more drain runs for this many queued ones. That bounds the queue if grains keep becoming idle.
pub(super) const QUEUED_PER_EXTRA_DRAIN: usize = 256;

/// Up to this many drains are not taken to delay each other, so their timeouts are exact.
pub(super) const UNCONTENDED_DRAINS: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    kinds: BTreeMap<KindName, DrainQueue>,
    shutdown: Option<RateCheck>,
}

/// The drains of one kind.
#[derive(Debug, Default)]
pub(super) struct DrainQueue {
    /// The oldest activation is next.
    queued: BTreeSet<ActivationId>,
    /// Each with its position in the order in which they began.
    running: BTreeMap<ActivationId, u64>,
    next_position: u64,
    /// The ends that may still restart a timeout, ascending in both position and time.
    ends: VecDeque<DrainEnd>,
    ended_since_check: u32,
    is_unlimited: bool,
}

#[derive(Debug)]
struct DrainEnd {
    position: u64,
    /// No later drain times out before this.
    deadline: Timestamp,
}

#[derive(Debug)]
struct RateCheck {
    at: Timestamp,
    interval: Duration,
    /// When the queues should be empty.
    target: Timestamp,
}

impl Pacing {
    pub(super) fn insert(&mut self, kind: KindName) {
        self.kinds.entry(kind).or_default();
    }

    /// `None` if the kind is not paced.
    pub(super) fn of_kind(&mut self, kind: &str) -> Option<&mut DrainQueue> {
        self.kinds.get_mut(kind)
    }

    pub(super) fn begin_shutdown(&mut self, now: Timestamp, grace: Duration) {
        let interval = rate_interval(grace);
        self.shutdown = Some(RateCheck { at: now + interval, interval, target: last_drains(now, grace) });
        for queue in self.kinds.values_mut() {
            queue.ended_since_check = 0;
        }
    }

    pub(super) fn shorten_shutdown(&mut self, now: Timestamp, grace: Duration) {
        if self.shutdown.as_ref().is_some_and(|check| last_drains(now, grace) < check.target) {
            self.begin_shutdown(now, grace);
        }
    }

    /// Forgets all drains, because their grains are stopped.
    pub(super) fn halt(&mut self) {
        self.kinds.clear();
    }

    /// Returns the queued drains that begin now.
    pub(super) fn poll(&mut self, now: Timestamp) -> Vec<ActivationId> {
        if let Some(check) = self.shutdown.as_mut().filter(|check| check.at <= now) {
            check.at = now + check.interval;
            for queue in self.kinds.values_mut() {
                queue.check_rate(check.interval, check.target.since(now));
            }
        }

        let mut begun = Vec::new();
        for queue in self.kinds.values_mut() {
            while queue.has_room()
                && let Some(activation) = queue.queued.pop_first()
            {
                queue.begin(activation);
                begun.push(activation);
            }
        }
        begun
    }

    /// When [`poll`](Self::poll) is due, even if no drain ends.
    pub(super) fn poll_at(&self) -> Option<Timestamp> {
        let check = self.shutdown.as_ref()?;
        self.kinds.values().any(|queue| !queue.queued.is_empty()).then_some(check.at)
    }
}

impl DrainQueue {
    /// Adds a drain, and returns whether it begins now.
    pub(super) fn add(&mut self, activation: ActivationId) -> bool {
        let begins = self.queued.is_empty() && self.has_room();
        if begins {
            self.begin(activation);
        } else {
            self.queued.insert(activation);
        }
        begins
    }

    /// Begins a drain regardless of the limit. Returns `false` unless it was queued.
    pub(super) fn expedite(&mut self, activation: ActivationId) -> bool {
        let was_queued = self.queued.remove(&activation);
        if was_queued {
            self.begin(activation);
        }
        was_queued
    }

    /// Exempts a running drain from all rules: it takes up no place, and its timeout is final.
    pub(super) fn exempt(&mut self, activation: ActivationId) {
        self.running.remove(&activation);
    }

    pub(super) fn ended(&mut self, now: Timestamp, activation: ActivationId, timeout: Duration) {
        self.queued.remove(&activation);
        let Some(position) = self.running.remove(&activation) else { return };
        self.ended_since_check = self.ended_since_check.saturating_add(1);
        if self.running.is_empty() {
            self.ends = VecDeque::new();
        } else if self.running.len() >= UNCONTENDED_DRAINS {
            self.ends.drain(..self.ends.partition_point(|end| end.deadline <= now));
            self.ends.truncate(self.ends.partition_point(|end| end.position < position));
            self.ends.push_back(DrainEnd { position, deadline: now + timeout });
        }
    }

    /// The deadline of a drain whose timeout was restarted.
    pub(super) fn extended_deadline(&self, activation: ActivationId) -> Option<Timestamp> {
        let position = *self.running.get(&activation)?;
        let earlier = self.ends.partition_point(|end| end.position < position);
        Some(self.ends.get(earlier.checked_sub(1)?)?.deadline)
    }

    fn has_room(&self) -> bool {
        self.is_unlimited || self.running.len() < CONCURRENT_DRAINS + self.queued.len() / QUEUED_PER_EXTRA_DRAIN
    }

    fn begin(&mut self, activation: ActivationId) {
        self.running.insert(activation, self.next_position);
        self.next_position += 1;
    }

    fn check_rate(&mut self, interval: Duration, time_left: Duration) {
        let ended = core::mem::take(&mut self.ended_since_check);
        let remaining = u32::try_from(self.queued.len() + self.running.len()).unwrap_or(u32::MAX);
        let needed = interval.saturating_mul(remaining).checked_div(ended);
        if !self.queued.is_empty() && needed.is_none_or(|needed| needed >= time_left) {
            self.is_unlimited = true;
        }
    }
}
