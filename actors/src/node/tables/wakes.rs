//! The wakes that a node has yet to send. A queued wake needs far less memory than the activation that it causes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use gristmill_core::transaction::Due;
use gristmill_messages::ClusterIdentity;

use crate::runtime::hash::HashMap;
use crate::runtime::sync::lock;

/// The number of wakes in one lane. Further ones are dropped, and the sweeper repeats them.
const MAX_QUEUED: usize = 50_000;

#[derive(Default)]
pub(crate) struct Wakes(Mutex<WakesState>);

#[derive(Default)]
struct WakesState {
    /// A lane exists for as long as a task serves it.
    lanes: BTreeMap<WakeLane, VecDeque<WakeTarget>>,
    /// The wakes that are queued, and without their message those that are in flight. Each of those has an activation.
    pending: HashMap<WakeTarget, Option<Due>>,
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

impl Wakes {
    /// Queues a wake, unless its target has one. Returns `true` if the caller has to serve the lane.
    pub(crate) fn push(&self, lane: &WakeLane, target: WakeTarget, due: Due) -> bool {
        let WakesState { lanes, pending } = &mut *lock(&self.0);
        if pending.contains_key(&target) {
            return false;
        }
        let is_new = !lanes.contains_key(lane);
        let queue = lanes.entry(lane.clone()).or_default();
        if queue.len() < MAX_QUEUED {
            queue.push_back(target.clone());
            pending.insert(target, Some(due));
        }
        is_new
    }

    /// Takes the next wake, which is in flight until it is [finished](Self::finish). `None` removes the lane.
    pub(crate) fn pop(&self, lane: &WakeLane) -> Option<(WakeTarget, Due)> {
        let WakesState { lanes, pending } = &mut *lock(&self.0);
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

    pub(crate) fn is_in_flight(&self, target: &WakeTarget) -> bool {
        matches!(lock(&self.0).pending.get(target), Some(None))
    }

    pub(crate) fn finish(&self, target: &WakeTarget) {
        let pending = &mut lock(&self.0).pending;
        pending.remove(target);
        if pending.is_empty() {
            pending.shrink_to(MAX_QUEUED / 64);
        }
    }
}
