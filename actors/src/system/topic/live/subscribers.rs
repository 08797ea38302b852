//! How a live topic learns of its subscribed grains.

use std::time::Duration;

use bytes::Bytes;
use gristmill_core::departure::Activity;
use gristmill_core::topic::log::{MAX_SUBSCRIBERS, Subscription, Subscriptions, subscriber_rows};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::Table;
use gristmill_messages::ClusterIdentity;
use gristmill_storage::StorageError;
use prost::Message;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::compat::is_from_older_member;
use super::protocol::{self, DELETED, STORED};
use crate::call::GrainError;
#[cfg(feature = "serde")]
use crate::call::request_error::RequestError;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::system::topic::protocol::{SUBSCRIBE, SUBSCRIPTIONS, SubscriptionChange, typed};
use crate::telemetry::warn_throttled;

/// How long a change is retried. After that, the topic reads the list anyway.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(30);

const LOAD_BACKOFF: Duration = Duration::from_millis(500);

/// Tells the topic of a subscription that is about to commit.
#[cfg(feature = "serde")]
pub(crate) fn announce(cluster: &ClusterContext, topic: &str, subscription: &Subscription) -> JoinHandle<()> {
    notify(cluster, topic, protocol::SUBSCRIBE, subscription)
}

/// Tells the topic that its stored list has changed.
pub(crate) fn confirm(cluster: &ClusterContext, topic: &str, change: SubscriptionChange, grain: &ClusterIdentity) {
    let method = match change {
        SubscriptionChange::Subscribe => STORED,
        SubscriptionChange::Unsubscribe => DELETED,
    };
    drop(notify(cluster, topic, method, grain));
}

#[cfg(feature = "serde")]
pub(crate) async fn remove(cluster: &ClusterContext, topic: &str, grain: &ClusterIdentity) -> Result<(), RequestError> {
    let topic = protocol::reference(cluster, topic).idempotent();
    topic.request_encoded(protocol::REMOVE, grain.encode_to_vec().into()).await.map(drop)
}

/// Reads the stored list. A failure is returned after a backoff.
pub(super) async fn load(cluster: ClusterContext, topic: String) -> Option<Vec<Subscription>> {
    let loaded = match cluster.storage() {
        Some(storage) => read_rows(&storage, &typed(&topic)).await,
        None => ask_stored_topic(&cluster, typed(&topic)).await,
    };
    if let Err(error) = &loaded {
        let node = cluster.original_node();
        warn_throttled!(node, topic, %error, "a topic cannot read its subscribers, and serves those that it knows");
        sleep(LOAD_BACKOFF).await;
    }
    loaded.ok()
}

fn notify(cluster: &ClusterContext, topic: &str, method: &'static str, request: &impl Message) -> JoinHandle<()> {
    let topic = protocol::reference(cluster, topic).idempotent().deadline(NOTIFICATION_TIMEOUT);
    let request = request.encode_to_vec().into();
    cluster.current_node().runtime.spawn(async move {
        let node = topic.cluster().original_node();
        if let Some(Err(error)) = node.departure.during(Activity::Streams, topic.request_encoded(method, request)).await
            && !is_from_older_member(&error)
        {
            warn_throttled!(node, topic = %topic.identity(), %error, "failed to notify a topic of a subscription");
        }
    })
}

/// A subscription moves from the inbox to the list, so they are read in that order.
async fn read_rows(storage: &Store, topic: &ClusterIdentity) -> Result<Vec<Subscription>, GrainError> {
    let inbox = match storage.first_rows(Table::Inbox.of_grain(topic), MAX_SUBSCRIBERS).await {
        Err(StorageError::NoTurns) => return Ok(Vec::new()),
        rows => rows?,
    };
    let listed = storage.first_rows(subscriber_rows(topic), MAX_SUBSCRIBERS).await?;

    let calls = inbox.into_iter().filter_map(|(_, row)| StoredCall::decode(row).ok());
    let requests = calls.filter(|call| call.method == SUBSCRIBE).map(|call| call.message);
    let rows = requests.chain(listed.into_iter().map(|(_, row)| row));
    rows.map(Subscription::decode).collect::<Result<_, _>>().map_err(GrainError::internal)
}

async fn ask_stored_topic(cluster: &ClusterContext, topic: ClusterIdentity) -> Result<Vec<Subscription>, GrainError> {
    if cluster.current_node().owner(&topic).is_none() {
        return Ok(Vec::new());
    }
    match cluster.grain(topic).idempotent().request_encoded(SUBSCRIPTIONS, Bytes::new()).await {
        Err(error) if is_from_older_member(&error) => Ok(Vec::new()),
        reply => Ok(reply?.data.decode::<Subscriptions>().map_err(GrainError::internal)?.subscriptions),
    }
}
