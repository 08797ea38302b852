//! Stores the grains that subscribe to an untyped topic, so that its next activation finds them.
//!
//! A subscriber first changes the stored list, and then tells the topic. So each activation of the topic either loads
//! the change or is told of it.

use bytes::Bytes;
use gristmill_core::topic::Subscriber;
use gristmill_core::topic::log::{MAX_SUBSCRIBERS, Subscription, subscriber_rows};
use gristmill_messages::ClusterIdentity;
use gristmill_messages::cluster::Subscribers;
use gristmill_storage::StorageError;
use prost::Message as _;

use crate::call::request_error::RequestError;
use crate::call::reserved::TOPIC_KIND;
use crate::call::{ErrorCode, GrainError};
use crate::node::context::ClusterContext;
use crate::request::GrainRef;
use crate::system::topic::protocol::{self, FULL, SUBSCRIBERS, SubscriptionChange};

/// The grain that stores the list. `None` if no member could host it.
fn list_of(cluster: &ClusterContext, topic: &str) -> Option<GrainRef> {
    let list = protocol::untyped(topic);
    let exists = list.validate().is_ok() && cluster.node().owner(&list).is_some();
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
    let request = Subscription { grain: grain.clone(), ..Subscription::default() }.encode_to_vec().into();
    match list.request_encoded(change.method(), request).await {
        Ok(_) => Ok(true),
        Err(RequestError::Rejected(error)) if error.code == ErrorCode::Unimplemented => Ok(false),
        Err(RequestError::Rejected(error)) if error.code.as_str() == FULL => Err(RequestError::Overloaded),
        Err(error) => Err(error),
    }
}

/// Reads the stored list. It is empty if the cluster cannot store one.
pub(super) async fn load(cluster: &ClusterContext, topic: &str) -> Result<Vec<Subscriber>, GrainError> {
    // Most topics have no list, so a member with a storage backend does not activate its grain.
    if let Some(storage) = cluster.storage() {
        let rows = match storage.first_rows(subscriber_rows(&protocol::untyped(topic)), MAX_SUBSCRIBERS).await {
            Err(StorageError::NoTurns) => Vec::new(),
            rows => rows?,
        };
        let subscriber = |(_, row)| Subscription::decode(row).map(|row| Subscriber::Grain(row.grain.into()));
        return rows.into_iter().map(subscriber).collect::<Result<_, _>>().map_err(GrainError::internal);
    }
    let Some(list) = list_of(cluster, topic) else { return Ok(Vec::new()) };
    let Subscribers { subscribers } = match list.request_encoded(SUBSCRIBERS, Bytes::new()).await {
        Err(RequestError::Rejected(error)) if error.code == ErrorCode::Unimplemented => return Ok(Vec::new()),
        reply => reply?.data.decode().map_err(GrainError::internal)?,
    };
    subscribers.into_iter().map(Subscriber::try_from).collect::<Result<_, _>>().map_err(GrainError::internal)
}
