//! What an activation remembers of its subscriptions, so that most messages need no read.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use gristmill_core::topic::log::{Admission, LiveNumber, Published};
use gristmill_messages::ClusterIdentity;

use crate::runtime::sync::lock;

#[derive(Default)]
pub(crate) struct SubscriptionCache(Mutex<CacheState>);

#[derive(Default)]
struct CacheState {
    /// The at-most-once topics, by the name of the topic's grain.
    topics: BTreeMap<String, Status>,
    /// The highest number that was seen of each stored topic: see [`Published::is_new_after`].
    highest: BTreeMap<String, u64>,
    last_update: u64,
    /// The last turn that has stopped at refusals, with their rows. A later turn writes the dead letter of its message.
    refusals: Option<(u128, Vec<Bytes>)>,
}

/// Identifies a read or a commit. Its result is ignored if the subscription has changed again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct UpdateId(u64);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    /// A turn has subscribed. This remains if the turn is undone.
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains subscribe"))]
    Committing(UpdateId),
    Reading(UpdateId),
    /// With the last message that was admitted.
    Subscribed(LiveNumber),
    Unsubscribed,
}

impl SubscriptionCache {
    pub(super) fn keep_refusals(&self, turn: u128, rows: Vec<Bytes>) {
        lock(&self.0).refusals = Some((turn, rows));
    }

    pub(super) fn take_refusals(&self, turn: u128) -> Vec<Bytes> {
        lock(&self.0).refusals.take_if(|(id, _)| *id == turn).map(|(_, rows)| rows).unwrap_or_default()
    }

    /// Returns `None` if the grain is known to be subscribed already.
    #[cfg(feature = "serde")]
    pub(crate) fn begin_commit(&self, topic: &str) -> Option<UpdateId> {
        let mut state = lock(&self.0);
        let is_subscribed = matches!(state.topics.get(topic), Some(Status::Subscribed(_)));
        (!is_subscribed).then(|| state.begin(topic, Status::Committing))
    }

    /// Returns `None` if the subscription is known, or is being read.
    pub(super) fn begin_read(&self, topic: &str) -> Option<UpdateId> {
        let mut state = lock(&self.0);
        let is_unknown = matches!(state.topics.get(topic), None | Some(Status::Committing(_)));
        is_unknown.then(|| state.begin(topic, Status::Reading))
    }

    /// `is_subscribed` is `None` after a failure.
    pub(crate) fn finish(&self, topic: &str, update: UpdateId, is_subscribed: Option<bool>) {
        let topics = &mut lock(&self.0).topics;
        if !matches!(topics.get(topic), Some(Status::Committing(id) | Status::Reading(id)) if *id == update) {
            return;
        }
        match is_subscribed {
            Some(true) => topics.insert(topic.into(), Status::Subscribed(LiveNumber::default())),
            Some(false) => topics.insert(topic.into(), Status::Unsubscribed),
            None => topics.remove(topic),
        };
    }

    #[cfg(feature = "serde")]
    pub(super) fn forget(&self, topic: &str) {
        lock(&self.0).topics.remove(topic);
        self.forget_highest(topic);
    }

    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        matches!(lock(&self.0).topics.get(topic), Some(Status::Subscribed(_)))
    }

    pub(super) fn is_unsubscribed(&self, topic: &str) -> bool {
        lock(&self.0).topics.get(topic) == Some(&Status::Unsubscribed)
    }

    pub(super) fn highest(&self, topic: &str) -> Option<u64> {
        lock(&self.0).highest.get(topic).copied()
    }

    pub(super) fn raise_highest(&self, topic: &str, number: u64) {
        let all = &mut lock(&self.0).highest;
        if let Some(highest) = all.get_mut(topic) {
            *highest = number.max(*highest);
        } else {
            all.insert(topic.into(), number);
        }
    }

    pub(super) fn forget_highest(&self, topic: &str) {
        lock(&self.0).highest.remove(topic);
    }

    pub(super) fn admit(&self, published: Published, grain: &ClusterIdentity) -> Admission {
        match lock(&self.0).topics.get_mut(&published.topic.identity) {
            Some(Status::Subscribed(last)) => published.admit_live(grain, last),
            Some(Status::Unsubscribed) => Admission::Unsubscribed,
            Some(Status::Committing(_) | Status::Reading(_)) | None => Admission::Early,
        }
    }
}

impl CacheState {
    fn begin(&mut self, topic: &str, status: fn(UpdateId) -> Status) -> UpdateId {
        self.last_update += 1;
        let update = UpdateId(self.last_update);
        self.topics.insert(topic.into(), status(update));
        update
    }
}
