//! Stores the grains that subscribe to an untyped topic, so that its next activation finds them.
//!
//! A subscriber first changes the stored list, and then tells the topic. So each activation of the topic either loads
//! the change or is told of it.
//!
//! If the cluster cannot store the list, only the topic has it, and hands it over when it moves. So it does with a
//! stored list that its successor may be unable to read.
//!
//! Such a list must fit into a parcel, and is lost wherever a movable grain loses its state. A topic with the only copy
//! does not become idle. A loss is logged, and counted in `lost_moved_states` or `lost_memory_states`.
//!
//! A topic that cannot read its list within a second of its activation serves its streams, warns, and keeps trying. The
//! grains miss what is published meanwhile, and no receipt lists them.

use bytes::Bytes;
use gristmill_core::topic::log::{MAX_SUBSCRIBERS, Subscription, subscriber_rows};
use gristmill_core::topic::{Subscriber, Topic};
use gristmill_messages::ClusterIdentity;
use gristmill_messages::cluster::Subscribers;
use gristmill_storage::StorageError;
use prost::Message as _;

use crate::call::request_error::RequestError;
use crate::call::reserved::TOPIC_KIND;
use crate::call::{ErrorCode, GrainError};
use crate::grain::GrainContext;
use crate::node::context::ClusterContext;
use crate::request::GrainRef;
use crate::system::topic::protocol::{self, FULL, SUBSCRIBERS, SubscriptionChange};
use crate::telemetry::losses::Loss;

/// The grain that stores the list. `None` if no member could host it.
fn list_of(cluster: &ClusterContext, topic: &str) -> Option<GrainRef> {
    let list = protocol::untyped(topic);
    let exists = list.validate().is_ok() && cluster.current_node().owner(&list).is_some();
    exists.then(|| cluster.grain(list).idempotent())
}

/// Adds a grain to the stored list, or removes it. Returns `false` if the cluster cannot store the list.
pub(super) async fn store(
    cluster: &ClusterContext,
    topic: &str,
    grain: &ClusterIdentity,
    change: SubscriptionChange,
) -> Result<bool, RequestError> {
    ClusterIdentity::new(TOPIC_KIND, topic).validate()?;
    let Some(list) = list_of(cluster, topic) else { return Ok(false) };
    let request: Bytes = Subscription { grain: grain.clone(), ..Subscription::default() }.encode_to_vec().into();
    let method = change.method();
    let mut result = list.request_encoded(method, request.clone()).await;
    // The first commit of an activation fails if the cleanup has removed its record.
    if matches!(&result, Err(RequestError::Rejected(error)) if error.code == ErrorCode::Aborted) {
        result = list.request_encoded(method, request).await;
    }
    match result {
        Ok(_) => Ok(true),
        Err(RequestError::Rejected(error)) if error.code == ErrorCode::Unimplemented => Ok(false),
        Err(RequestError::Rejected(error)) if error.code.as_str() == FULL => Err(RequestError::Overloaded),
        Err(error) => Err(error),
    }
}

/// Reads the stored list. `None` if the cluster cannot store one.
pub(super) async fn load(cluster: &ClusterContext, topic: &str) -> Result<Option<Vec<Subscriber>>, GrainError> {
    if protocol::untyped(topic).validate().is_err() {
        return Ok(None);
    }
    // Most topics have no list, so a member with a storage backend does not activate its grain.
    if let Some(storage) = cluster.storage() {
        let rows = match storage.first_rows(subscriber_rows(&protocol::untyped(topic)), MAX_SUBSCRIBERS).await {
            Err(StorageError::NoTurns) => return Ok(None),
            rows => rows?,
        };
        let subscriber = |(_, row)| Subscription::decode(row).map(|row| Subscriber::Grain(row.grain.into()));
        return rows.into_iter().map(subscriber).collect::<Result<_, _>>().map(Some).map_err(GrainError::internal);
    }
    let Some(list) = list_of(cluster, topic) else { return Ok(None) };
    let Subscribers { subscribers } = match list.request_encoded(SUBSCRIBERS, Bytes::new()).await {
        Err(RequestError::Rejected(error)) if error.code == ErrorCode::Unimplemented => return Ok(None),
        reply => reply?.data.decode().map_err(GrainError::internal)?,
    };
    subscribers.into_iter().map(Subscriber::try_from).collect::<Result<_, _>>().map(Some).map_err(GrainError::internal)
}

/// The list that the previous activation has handed over.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct MovedSubscribers {
    #[prost(message, repeated, tag = "1")]
    grains: Vec<ClusterIdentity>,
    #[prost(bool, tag = "2")]
    pub(super) is_only_copy: bool,
}

impl MovedSubscribers {
    pub(super) fn into_subscribers(self) -> impl Iterator<Item = Subscriber> {
        self.grains.into_iter().filter(|grain| grain.validate().is_ok()).map(|grain| Subscriber::Grain(grain.into()))
    }
}

pub(super) fn hand_over(context: &GrainContext, topic: &Topic, is_only_copy: bool) {
    let may_be_down = context.cluster().storage().is_some_and(|storage| storage.monitor().may_be_down());
    let is_needed = is_only_copy || may_be_down && context.has_successor();
    if is_needed && subscribed_to(topic).next().is_some() {
        context.hand_over(&MovedSubscribers { grains: subscribed_to(topic).cloned().collect(), is_only_copy });
    }
}

pub(super) fn report_loss(context: &GrainContext, topic: &Topic) {
    let grains = subscribed_to(topic).count();
    if grains > 0 {
        context.report_loss(Loss::Subscriptions, &format_args!("subscribed grains: {grains}"));
    }
}

fn subscribed_to(topic: &Topic) -> impl Iterator<Item = &ClusterIdentity> {
    topic.subscribers().filter_map(|subscriber| match subscriber {
        Subscriber::Grain(grain) => Some(&**grain),
        Subscriber::Member(_) => None,
    })
}
