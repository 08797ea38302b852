//! One pub/sub topic: its subscribers and the delivery state of its publications.
//!
//! A batch goes to all subscribers concurrently, so a slow or dead one does not delay the others. Each publication is
//! answered exactly once, within the delivery timeout, with a list of the subscribers that did not receive it. Delivery
//! is at most once: nothing is resent. Subscriptions do not outlive this machine: members renew theirs, and its driver
//! restores those of grains from storage.
//!
//! | subscriber | stands for | ends |
//! | --- | --- | --- |
//! | [`Subscriber::Member`] | all streams and local actors of one member or client | `Unsubscribe`, its member is blocked, it is reported unreachable, its lease expires |
//! | [`Subscriber::Grain`] | a grain, wherever it runs | `Unsubscribe` only |
//!
//! ```text
//!   Publish ──> no subscriber ───────────────────────────────────────────> Answer, at once
//!     │ └─────> for each: Deliver ──> Delivered / timeout / gone ──> last one: Answer
//!     v
//!   too many publications in flight: Answer Overloaded
//! ```
//!
//! The driver keeps the payload until the publish request is answered. A slow subscriber delays the answers, which
//! applies backpressure to the publishers that wait for them.
//!
//! Source: protoactor-go `cluster/pubsub_topic.go` (which delivers one batch at a time, so that one slow subscriber
//! delays all) and `cluster/pubsub_delivery.go`. Leases are an addition.
//!
//! ```
//! use gristmill_core::topic::{Config, Effect, Input, Subscriber, Topic};
//! use gristmill_core::{Outbox, RequestId, Timestamp};
//! use gristmill_messages::MemberId;
//!
//! let mut topic = Topic::new(Config::lan());
//! let mut out = Outbox::new();
//! let subscriber = Subscriber::Member(MemberId::new(1));
//! let request = RequestId::new(1);
//! topic.handle(Timestamp::ZERO, Input::Subscribe { request, subscriber: subscriber.clone() }, &mut out);
//! let publication = RequestId::new(2);
//! topic.handle(Timestamp::ZERO, Input::Publish { publication }, &mut out);
//! let deliver = Effect::Deliver { publication, subscriber };
//! assert!(out.drain_effects().any(|effect| effect == deliver));
//! ```

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;

use gristmill_messages::{ClusterIdentity, MemberId};

use crate::alarm::{Alarm, SetTimer, TimerEpoch};
use crate::outbox::{Outbox, RequestId};
use crate::time::Timestamp;

#[doc(hidden)]
pub mod cleanup;
mod config;
#[doc(hidden)]
pub mod handover;
#[doc(hidden)]
pub mod live;
#[doc(hidden)]
pub mod log;
mod wire;

pub use config::Config;

/// A receiver of publications.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Subscriber {
    /// All local subscribers of one member or client.
    Member(MemberId),
    /// A grain.
    Grain(Arc<ClusterIdentity>),
}

impl PartialOrd for Subscriber {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Subscriber {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl Subscriber {
    /// The sort key. Members sort before grains.
    fn key(&self) -> (Option<(&str, &str)>, Option<MemberId>) {
        match self {
            Self::Member(member) => (None, Some(*member)),
            Self::Grain(grain) => (Some((&grain.kind, &grain.identity)), None),
        }
    }
}

/// The outcome of delivering one publication to one subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DeliveryStatus {
    /// The subscriber accepted the publication.
    Delivered,
    /// The subscriber is gone.
    NoLongerReachable,
    /// The subscriber did not answer in time, and may have received the publication.
    Timeout,
    /// The subscriber's queue stayed full for too long, and it did not receive the publication.
    Overloaded,
    /// The subscriber failed to accept the publication.
    Failed,
}

/// The outcome of a publication.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PublishReceipt {
    /// The number of subscribers that it was sent to.
    pub accepted: u32,
    /// The number of subscribers that received it.
    pub delivered: u32,
    /// The other subscribers, each with the reason.
    pub failed: Vec<(Subscriber, DeliveryStatus)>,
}

/// A topic's answer to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The subscription is active; a member's lasts for [`Config::lease`].
    Subscribed,
    /// The subscriber is not subscribed any more, or never was.
    Unsubscribed,
    /// The publication is complete.
    Published(PublishReceipt),
    /// The topic has reached its limit of subscribers or of publications in flight. Nothing was done; retry with
    /// backoff.
    Overloaded,
}

/// An input to a [`Topic`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// A new subscriber, or a renewal.
    Subscribe {
        /// Correlates the answer.
        request: RequestId,
        /// The subscriber.
        subscriber: Subscriber,
    },
    /// A subscriber ends its subscription.
    Unsubscribe {
        /// Correlates the answer.
        request: RequestId,
        /// The subscriber.
        subscriber: Subscriber,
    },
    /// A batch is published.
    Publish {
        /// Correlates the answer. Must be greater than all earlier ids.
        publication: RequestId,
    },
    /// A subscriber's node reports on a delivery. Ignored after the publication was answered.
    Delivered {
        /// The publication from [`Effect::Deliver`].
        publication: RequestId,
        /// The subscriber from [`Effect::Deliver`].
        subscriber: Subscriber,
        /// The outcome.
        status: DeliveryStatus,
    },
    /// A member was blocked, which ends its subscription.
    MemberGone(MemberId),
    /// A timer of [`Effect::SetTimer`] fired; ignored unless it is the latest.
    TimerFired(TimerEpoch),
}

/// An action for the topic's actor to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a publication to a subscriber, in the order of publication, and report [`Input::Delivered`].
    Deliver {
        /// The id from [`Input::Publish`].
        publication: RequestId,
        /// The receiver.
        subscriber: Subscriber,
    },
    /// Answer a request; the payload of a publication is no longer needed.
    Answer {
        /// The id from the input.
        request: RequestId,
        /// The outcome.
        answer: Answer,
    },
    /// Set a timer that delivers [`Input::TimerFired`].
    SetTimer(SetTimer),
}

/// An event emitted by a [`Topic`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A subscriber was added.
    Subscribed(Subscriber),
    /// A subscription has ended.
    Unsubscribed(Subscriber, UnsubscribeReason),
}

/// Why a subscription has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum UnsubscribeReason {
    /// The subscriber unsubscribed.
    Asked,
    /// Its member was blocked.
    MemberGone,
    /// It was reported to be no longer reachable.
    NoLongerReachable,
    /// It was not renewed in time.
    LeaseExpired,
}

#[derive(Debug)]
struct Publication {
    published: Timestamp,
    pending: BTreeSet<Subscriber>,
    receipt: PublishReceipt,
}

type TopicOut = Outbox<Effect, Event>;

/// The state of one topic. See the [module](self).
#[derive(Debug)]
pub struct Topic {
    config: Config,
    /// Subscribers and when they last subscribed or renewed.
    subscribers: BTreeMap<Subscriber, Timestamp>,
    /// Oldest first, because request ids increase.
    publications: BTreeMap<RequestId, Publication>,
    /// No lease expires before this time.
    next_expiry: Option<Timestamp>,
    alarm: Alarm,
}

impl Topic {
    /// A topic without subscribers.
    #[must_use]
    pub const fn new(config: Config) -> Self {
        Self {
            config,
            subscribers: BTreeMap::new(),
            publications: BTreeMap::new(),
            next_expiry: None,
            alarm: Alarm::new(),
        }
    }

    /// Processes one input, appending effects and events to `out`.
    pub fn handle(&mut self, now: Timestamp, input: Input, out: &mut TopicOut) {
        match input {
            Input::Subscribe { request, subscriber } => {
                let answer = self.subscribe(now, subscriber, out);
                out.effect(Effect::Answer { request, answer });
            }
            Input::Unsubscribe { request, subscriber } => {
                self.remove(&subscriber, UnsubscribeReason::Asked, out);
                out.effect(Effect::Answer { request, answer: Answer::Unsubscribed });
            }
            Input::Publish { publication } => self.publish(now, publication, out),
            Input::Delivered { publication, subscriber, status } => {
                self.delivered(publication, &subscriber, status, out);
            }
            Input::MemberGone(member) => self.member_gone(member, out),
            Input::TimerFired(epoch) => {
                if self.alarm.fired(epoch) {
                    self.time_out(now, out);
                    self.expire(now, out);
                }
            }
        }
        self.set_timer(now, out);
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Members by id, then grains by kind and identity.
    pub fn subscribers(&self) -> impl Iterator<Item = &Subscriber> {
        self.subscribers.keys()
    }

    /// Whether the topic has no subscribers and no publications in flight, so that it can be dropped.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.subscribers.is_empty() && self.publications.is_empty()
    }

    fn subscribe(&mut self, now: Timestamp, subscriber: Subscriber, out: &mut TopicOut) -> Answer {
        let is_new = !self.subscribers.contains_key(&subscriber);
        if is_new && self.subscribers.len() >= self.config.max_subscribers {
            return Answer::Overloaded;
        }
        if matches!(subscriber, Subscriber::Member(_)) {
            self.next_expiry = self.next_expiry.or(Some(now + self.config.lease));
        }
        self.subscribers.insert(subscriber.clone(), now);
        if is_new {
            out.event(Event::Subscribed(subscriber));
        }
        Answer::Subscribed
    }

    fn remove(&mut self, subscriber: &Subscriber, reason: UnsubscribeReason, out: &mut TopicOut) {
        if let Some((subscriber, _)) = self.subscribers.remove_entry(subscriber) {
            out.event(Event::Unsubscribed(subscriber, reason));
        }
    }

    fn member_gone(&mut self, member: MemberId, out: &mut TopicOut) {
        let subscriber = Subscriber::Member(member);
        self.remove(&subscriber, UnsubscribeReason::MemberGone, out);
        for id in self.publications.keys().copied().collect::<Vec<_>>() {
            self.settle(id, &subscriber, DeliveryStatus::NoLongerReachable, out);
        }
    }

    /// Sets the timer for the next delivery timeout or lease expiry.
    fn set_timer(&mut self, now: Timestamp, out: &mut TopicOut) {
        let timeout = self.publications.values().next().map(|oldest| oldest.published + self.config.delivery_timeout);
        if let Some(timer) = self.alarm.wake_at(now, timeout.into_iter().chain(self.next_expiry).min()) {
            out.effect(Effect::SetTimer(timer));
        }
    }

    fn publish(&mut self, now: Timestamp, id: RequestId, out: &mut TopicOut) {
        if self.publications.len() >= self.config.max_publications {
            out.effect(Effect::Answer { request: id, answer: Answer::Overloaded });
            return;
        }
        let pending: BTreeSet<_> = self.subscribers.keys().cloned().collect();
        let accepted = u32::try_from(pending.len()).unwrap_or(u32::MAX);
        let receipt = PublishReceipt { accepted, ..PublishReceipt::default() };
        if pending.is_empty() {
            out.effect(Effect::Answer { request: id, answer: Answer::Published(receipt) });
            return;
        }
        for subscriber in &pending {
            out.effect(Effect::Deliver { publication: id, subscriber: subscriber.clone() });
        }
        self.publications.insert(id, Publication { published: now, pending, receipt });
    }

    fn delivered(&mut self, id: RequestId, subscriber: &Subscriber, status: DeliveryStatus, out: &mut TopicOut) {
        let Some(published) = self.settle(id, subscriber, status, out) else { return };
        let unreachable = status == DeliveryStatus::NoLongerReachable && matches!(subscriber, Subscriber::Member(_));
        // A renewal after the publication is newer than the report.
        let renewed = self.subscribers.get(subscriber).is_some_and(|renewed| *renewed > published);
        if unreachable && !renewed {
            self.remove(subscriber, UnsubscribeReason::NoLongerReachable, out);
        }
    }

    /// Records the outcome of a delivery, and answers the publication after the last one. Returns the time of
    /// publication, or `None` if the delivery was not pending.
    fn settle(
        &mut self,
        id: RequestId,
        subscriber: &Subscriber,
        status: DeliveryStatus,
        out: &mut TopicOut,
    ) -> Option<Timestamp> {
        let publication = self.publications.get_mut(&id)?;
        let subscriber = publication.pending.take(subscriber)?;
        let published = publication.published;
        if status == DeliveryStatus::Delivered {
            publication.receipt.delivered += 1;
        } else {
            publication.receipt.failed.push((subscriber, status));
        }
        if publication.pending.is_empty()
            && let Some(Publication { receipt, .. }) = self.publications.remove(&id)
        {
            out.effect(Effect::Answer { request: id, answer: Answer::Published(receipt) });
        }
        Some(published)
    }

    fn time_out(&mut self, now: Timestamp, out: &mut TopicOut) {
        while let Some((&id, oldest)) = self.publications.first_key_value()
            && oldest.published + self.config.delivery_timeout <= now
        {
            for subscriber in oldest.pending.clone() {
                self.settle(id, &subscriber, DeliveryStatus::Timeout, out);
            }
        }
    }

    fn expire(&mut self, now: Timestamp, out: &mut TopicOut) {
        if self.next_expiry.is_none_or(|next| next > now) {
            return;
        }
        let lease = self.config.lease;
        let is_member = |subscriber: &Subscriber| matches!(subscriber, Subscriber::Member(_));
        let expired =
            |subscriber: &Subscriber, renewed: &mut Timestamp| is_member(subscriber) && *renewed + lease <= now;
        for (subscriber, _) in self.subscribers.extract_if(.., expired) {
            out.event(Event::Unsubscribed(subscriber, UnsubscribeReason::LeaseExpired));
        }
        let members = self.subscribers.iter().filter(|(subscriber, _)| is_member(subscriber));
        self.next_expiry = members.map(|(_, renewed)| *renewed + lease).min();
    }

    /// Panics if the state is inconsistent; for tests and debug builds.
    pub fn check_invariants(&self) {
        assert!(self.subscribers.len() <= self.config.max_subscribers);
        assert!(self.publications.len() <= self.config.max_publications);
        for (id, Publication { pending, receipt, .. }) in &self.publications {
            assert!(!pending.is_empty(), "{id} waits for no subscriber");
            assert_eq!(receipt.accepted as usize, receipt.delivered as usize + receipt.failed.len() + pending.len());
        }
        let leases = self.subscribers.iter().filter(|(subscriber, _)| matches!(subscriber, Subscriber::Member(_)));
        let first = leases.map(|(_, renewed)| *renewed + self.config.lease).min();
        assert!(
            first.is_none_or(|first| self.next_expiry.is_some_and(|next| next <= first)),
            "a lease has no expiry scheduled"
        );
    }
}

#[cfg(test)]
mod tests;
