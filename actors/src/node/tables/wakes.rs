//! The wakes that a node has yet to send. A queued wake needs far less memory than the activation that it causes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use bytes::Bytes;
use gristmill_core::transaction::Due;
use gristmill_messages::ClusterIdentity;

use crate::runtime::hash::HashMap;
use crate::runtime::sync::lock;

/// The number of wakes in one lane. Further ones are dropped, and the sweeper repeats them.
const MAX_QUEUED: usize = 50_000;

/// The number of wakes in one lane that keep the call that they carry. It saves an active grain a scan of its inbox.
const MAX_CARRIED: usize = 256;

#[derive(Default)]
pub(crate) struct Wakes(Mutex<WakesState>);

#[derive(Default)]
struct WakesState {
    /// A lane exists for as long as a task serves it.
    lanes: BTreeMap<WakeLane, VecDeque<WakeTarget>>,
    /// The wakes that are queued, and without their message those that are in flight. Each of those has an activation.
    pending: HashMap<WakeTarget, Option<Due>>,
    /// The grains that the application has just woken, and whether it has asked for another wake since.
    requested: HashMap<ClusterIdentity, bool>,
}

/// The wakes that wait behind each other.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WakeLane {
    pub(crate) kind: String,
    /// The method of their calls, as far as it is known.
    pub(crate) method: String,
}

/// The inbox or the schedule of a grain.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct WakeTarget {
    pub(crate) grain: ClusterIdentity,
    pub(crate) is_inbox: bool,
}

/// The result of [`Wakes::push`].
#[derive(Debug, PartialEq)]
pub(crate) enum Pushed {
    /// The caller has to serve the lane.
    NewLane,
    /// A queued wake covers it, or the sweeper will repeat it.
    Covered,
    /// The target has a wake in flight, so this one is not queued.
    InFlight(Due),
}

impl Wakes {
    /// Queues a wake, unless its target has one.
    pub(crate) fn push(&self, lane: &WakeLane, target: &WakeTarget, mut due: Due) -> Pushed {
        let WakesState { lanes, pending, .. } = &mut *lock(&self.0);
        match pending.get_mut(target) {
            Some(Some(queued)) => {
                // Only a scan finds the calls of both.
                queued.call = Bytes::new();
                return Pushed::Covered;
            }
            Some(None) => return Pushed::InFlight(due),
            None => {}
        }
        let is_new = !lanes.contains_key(lane);
        let queue = lanes.entry(lane.clone()).or_default();
        if queue.len() >= MAX_CARRIED {
            due.call = Bytes::new();
        }
        if queue.len() < MAX_QUEUED {
            queue.push_back(target.clone());
            pending.insert(target.clone(), Some(due));
        }
        if is_new { Pushed::NewLane } else { Pushed::Covered }
    }

    /// Takes the next wake, which is in flight until it is [finished](Self::finish). `None` removes the lane.
    pub(crate) fn pop(&self, lane: &WakeLane) -> Option<(WakeTarget, Due)> {
        let WakesState { lanes, pending, .. } = &mut *lock(&self.0);
        while let Some(target) = lanes.get_mut(lane)?.pop_front() {
            if let Some(due) = pending.get_mut(&target).and_then(Option::take) {
                return Some((target, due));
            }
        }
        lanes.remove(lane);
        None
    }

    /// Marks a wake as in flight, in place of a queued one. Returns `false` if its target has one in flight.
    pub(crate) fn begin(&self, target: &WakeTarget) -> bool {
        !matches!(lock(&self.0).pending.insert(target.clone(), None), Some(None))
    }

    pub(crate) fn finish(&self, target: &WakeTarget) {
        let pending = &mut lock(&self.0).pending;
        pending.remove(target);
        if pending.is_empty() {
            pending.shrink_to(MAX_QUEUED / 64);
        }
    }

    /// Notes that the application asks for a wake. Returns `true` if the caller has to send it, and the further ones.
    /// Beyond [`MAX_QUEUED`] grains, that is left to the sweeper.
    pub(crate) fn request(&self, grain: &ClusterIdentity) -> bool {
        let requested = &mut lock(&self.0).requested;
        if let Some(is_requested_again) = requested.get_mut(grain) {
            *is_requested_again = true;
            return false;
        }
        requested.len() < MAX_QUEUED && requested.insert(grain.clone(), false).is_none()
    }

    /// Returns whether another wake was [requested](Self::request). If not, the next request is the first again.
    pub(crate) fn take_request(&self, grain: &ClusterIdentity) -> bool {
        let requested = &mut lock(&self.0).requested;
        if requested.get_mut(grain).is_some_and(std::mem::take) {
            return true;
        }
        requested.remove(grain);
        if requested.is_empty() {
            requested.shrink_to(MAX_QUEUED / 64);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::*;

    const LANE: WakeLane = WakeLane { kind: String::new(), method: String::new() };

    fn push(wakes: &Wakes, grain: usize) -> Pushed {
        let target = WakeTarget { grain: ClusterIdentity::new("account", grain.to_string()), is_inbox: true };
        wakes.push(&LANE, &target, Due { call: "deposit".into(), ..Due::default() })
    }

    fn carried_calls(wakes: &Wakes) -> usize {
        from_fn(|| wakes.pop(&LANE)).filter(|(_, due)| !due.call.is_empty()).count()
    }

    #[test]
    fn only_the_front_of_a_lane_keeps_its_calls() {
        let wakes = Wakes::default();
        (0..2 * MAX_CARRIED).for_each(|grain| drop(push(&wakes, grain)));
        assert_eq!(carried_calls(&wakes), MAX_CARRIED);
    }

    #[test]
    fn wake_that_a_full_lane_has_dropped_can_be_repeated() {
        let wakes = Wakes::default();
        (0..=MAX_QUEUED).for_each(|grain| drop(push(&wakes, grain)));
        assert_eq!(from_fn(|| wakes.pop(&LANE)).count(), MAX_QUEUED);
        assert_eq!(push(&wakes, MAX_QUEUED), Pushed::NewLane);
    }

    #[test]
    fn requests_are_limited() {
        let wakes = Wakes::default();
        let request = |grain: &usize| wakes.request(&ClusterIdentity::new("account", grain.to_string()));
        assert_eq!((0..2 * MAX_QUEUED).filter(request).count(), MAX_QUEUED);
    }

    #[test]
    fn second_call_to_a_grain_is_not_missed() {
        let wakes = Wakes::default();
        assert_eq!([push(&wakes, 0), push(&wakes, 0)], [Pushed::NewLane, Pushed::Covered]);
        assert_eq!(carried_calls(&wakes), 0);
        assert!(matches!(push(&wakes, 0), Pushed::InFlight(_)));
    }
}
